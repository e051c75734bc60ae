"""Pipelines whose keys belong to several shards of one node."""

import random
from concurrent.futures import ThreadPoolExecutor

from harness.case import Case
from harness.connection import ErrorReply

KEYS = [f"key:{number}" for number in range(16)]


class SplitPipelines(Case):
    def start(self):
        (node,) = self.cluster(1, "--shards", 3)
        self.addCleanup(node.kill)
        return node

    def connect(self, node):
        connection = self.enterContext(node.connect())
        connection.call("PING")
        return connection

    def test_commands_are_counted_and_writes_survive_a_crash(self):
        node = self.start()
        client = self.connect(node)
        keys = [f"key:{number}" for number in range(200)]
        for _ in range(10):
            self.assertEqual(client.pipeline([("SET", it, it) for it in keys]), ["OK"] * 200)
            self.assertEqual(client.pipeline([("GET", it) for it in keys]), keys)
        self.assertEqual(client.call("MGET", "absent", *keys), [None, *keys])
        info = client.call("INFO", "stats", "commandstats")
        for count in ("_get:calls=2000,", "_set:calls=2000,", "_hits:2200\r", "_misses:1\r"):
            self.assertIn(count, info)
        node.kill()
        node.start()
        node.wait_ready()
        self.assertEqual(self.connect(node).pipeline([("GET", it) for it in keys]), keys)

    def test_a_declined_write_keeps_its_place_and_replaces_every_sibling(self):
        node = self.start()
        client, other = self.connect(node), self.connect(node)
        other.pipeline([("SET", it, "old") for it in KEYS])
        client.pipeline([("GET", it) for it in KEYS])
        # The short path declines a write to siblings that are too large for the cache.
        for key in KEYS[5], KEYS[9]:
            context, _ = other.call("KV.GET", key)
            other.call("SET", key, "x" * 100_000)
            other.call("KV.PUT", key, "unseen", "CONTEXT", context)
            self.assertEqual(len(other.call("KV.GET", key)[1]), 2)
        writes = [("SET", it, "first") for it in KEYS] + [("SET", it, "last") for it in KEYS[:8]]
        self.assertEqual(client.pipeline(writes), ["OK"] * 24)
        self.assertEqual(other.call("MGET", *KEYS[:8]), ["last"] * 8)
        siblings = node.get(f"/v1/kv/default/{KEYS[9]}?siblings=true").json["values"]
        self.assertEqual(siblings, ["first"])

    def test_a_declined_read_keeps_its_place(self):
        client = self.connect(self.start())
        values = [*KEYS[:12], "x" * 100_000, *KEYS[13:]]
        client.pipeline([("SET", *it) for it in zip(KEYS, values, strict=True)])
        self.assertEqual(client.pipeline([("GET", it) for it in KEYS]), values)
        client.call("HSET", "hash", "field", 1)
        with self.assertRaisesRegex(ErrorReply, "WRONGTYPE"):
            client.pipeline([("GET", it) for it in [*KEYS[:12], "hash"]])

    def test_concurrent_clients_that_do_not_wait_for_replies_see_their_own_order(self):
        node = self.start()

        def run(seed):
            rng, model, client = random.Random(seed), {}, self.connect(node)
            for _ in range(20):
                expected = []
                for verb in rng.choices(["GET", "SET", "INCR"], [3, 3, 1], k=3):
                    for key in (f"{seed}:{rng.randrange(8)}" for _ in range(rng.randrange(12))):
                        if verb == "SET":
                            model[key] = str(rng.randrange(1_000))
                        elif verb == "INCR":
                            model[key] = str(int(model.get(key, 0)) + 1)
                        client.send(verb, key, *([model[key]] if verb == "SET" else []))
                        expected.append("OK" if verb == "SET" else str(model.get(key)))
                self.assertEqual([str(client.receive()) for _ in expected], expected)

        with ThreadPoolExecutor(6) as pool:
            list(pool.map(run, range(6)))
