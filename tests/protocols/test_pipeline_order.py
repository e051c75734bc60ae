"""With default settings, pipelines keep their order and reads of several keys see one instant."""

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import count
from threading import Event

from harness.case import Case
from harness.connection import request_id

KEYS = [f"key:{number}" for number in range(8)]


@contextmanager
def counting(node, commands_for):
    """Sends the pipeline for 1, 2, 3 and so on, until the block ends."""
    is_over = Event()

    def write():
        with node.connect() as writer:
            for number in count(1):
                writer.pipeline(commands_for(number))
                if is_over.is_set():
                    return

    with ThreadPoolExecutor(1) as pool:
        writing = pool.submit(write)
        try:
            yield
        finally:
            is_over.set()
        writing.result()


class Order:
    def connect(self):
        return self.enterContext(self.nodes[-1].connect())

    def send_json(self, requests):
        with self.nodes[0].connect_json() as connection:
            connection.socket.sendall("".join(json.dumps(it) + "\n" for it in requests).encode())
            return [json.loads(connection.read_line()) for _ in requests]

    def test_a_later_write_is_never_seen_before_an_earlier_one(self):
        reader = self.connect()
        for verb in "SET", "APPEND":
            keys = [f"{verb}:{it}" for it in KEYS]

            def commands(n, verb=verb, keys=keys):
                return [(verb, key, "x" * n) for key in keys]

            with counting(self.nodes[0], commands):
                for _ in range(25):
                    at_once = reader.call("MGET", *reversed(keys))
                    in_turn = reader.pipeline([("GET", it) for it in reversed(keys)])
                    for values in at_once, in_turn:
                        lengths = [len(it or "") for it in values]
                        self.assertEqual(lengths, sorted(lengths))

    def test_hot_keys_fail_no_read_of_many_keys(self):
        reader, keys = self.connect(), [f"many:{number}" for number in range(500)]
        for hot in 1, 3:

            def commands(n, hot=hot):
                return [("SET", key, n) for key in keys[:hot]]

            with counting(self.nodes[0], commands):
                for _ in range(5):
                    values = reader.call("MGET", *keys)
                    self.assertEqual(values[hot:], [None] * (len(keys) - hot))
                    self.assertLessEqual(reader.call("EXISTS", *keys), hot)

    def test_each_json_request_has_its_own_reply(self):
        self.connect().call("HSET", "json:hash", "field", 1)
        replies = self.send_json([
            {"cmd": "SET", "key": "json:a", "value": "1"},
            {"cmd": "INCR", "key": "json:a"},
            {"cmd": "SET", "key": "json:b", "value": "b", "ttl": 900},
            {"cmd": "MGET", "keys": ["json:a", "json:b", "json:c"]},
            {"cmd": "SET", "key": "json:b", "value": "other", "if_absent": True},
            {"cmd": "DELETE", "key": "json:c"},
            {"cmd": "GET", "key": "json:b"},
            {"cmd": "INCR", "key": "json:hash"},
            {"cmd": "DELETE", "key": "json:a"},
            {"cmd": "GET", "key": "json:a"},
            {"cmd": "APPEND", "key": "json:c", "value": "abc"},
        ])
        fields = ("code", "value", "values", "deleted", "length", "ok")
        shown = [next(it[name] for name in fields if name in it) for it in replies]
        self.assertEqual(shown, [
            True, 2, True, ["2", "b", None], "condition_failed", False, "b", "wrong_type", True,
            "not_found", 3,
        ])
        self.assertIn("expires_ms", replies[6])

    def test_each_json_set_gets_the_context_of_its_own_version(self):
        keys = [f"context:{number % 40}" for number in range(50)]
        replies = self.send_json([{"cmd": "SET", "key": it, "value": "old"} for it in keys])
        swaps = [
            {"cmd": "SET", "key": key, "value": "new", "if_match": reply["context"]}
            for key, reply in zip(keys, replies, strict=True)
        ]
        self.assertEqual([it["ok"] for it in self.send_json(swaps)], [False] * 10 + [True] * 40)

    def test_a_repeated_pipeline_with_request_ids_takes_effect_once(self):
        client, keys = self.connect(), [f"id:{it}" for it in KEYS] * 2
        commands = [it for key in keys for it in (("KV.ID", request_id()), ("INCR", key))]
        for _ in range(2):
            self.assertEqual(client.pipeline(commands)[1::2], [1] * 8 + [2] * 8)

    def test_a_session_reads_its_pipelined_writes(self):
        client, keys = self.connect(), [f"session:{it}" for it in KEYS]
        client.call("KV.SESSION")
        commands = [it for key in keys for it in (("RPUSH", key, key), ("LINDEX", key, 0))]
        self.assertEqual(client.pipeline(commands)[1::2], keys)
        other = self.enterContext(self.nodes[0].connect(level="one"))
        other.call("KV.SESSION", client.call("KV.SESSION"))
        self.assertEqual([other.call("LLEN", it) for it in keys], [1] * len(keys))


class OnThreeNodes(Order, Case):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.nodes = cls.cluster(3, "--shards", 2)


class OnOneNode(Order, Case):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.nodes = cls.cluster(1, "--shards", 3)
