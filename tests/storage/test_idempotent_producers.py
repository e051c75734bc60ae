"""XADD with IDMP or IDMPAUTO answers as in Redis, and its message ids are stored with the stream.

$REDIS_NEW names a Redis 8.8 for the comparison.
"""

import json
import os
import random
import re
import unittest

from harness import ErrorReply, wait_for
from harness.case import Case

#: After an entry with this id, generated ids do not depend on a clock.
FUTURE = "9000000000000-0"
#: `(a|b)` is a choice, `@` is a key, and `_` is an empty word.
TEMPLATES = [
    *["XADD @ (NOMKSTREAM|) IDMP (p|q|r) (1|2|3|4|5|6) (MAXLEN 9|ACKED||) * a (1|2)"] * 12,
    *["XADD @ (MAXLEN 9|) idmpauto (p|q) * (a 1|b 2|ab c|a bc) (a 1|b 2|a 2|)"] * 8,
    "XADD @ (IDMP (p|_) (1|_)|IDMPAUTO (p|_)) (IDMPAUTO p|LIMIT 1||) (*|*|0-0|5-*|x) a (1|1|)",
    "XADD @ NOMKSTREAM NOMKSTREAM (IDMP|IDMP p|IDMP p 1|IDMPAUTO|IDMPAUTO p)",
    "(XADD (none|text) NOMKSTREAM IDMP p 1 * a 1|XCFGSET (none|text) (FOO|)|EXISTS none)",
    "XCFGSET @ (IDMP-MAXSIZE (1|3|3|10000|0|10001|x)|) (idmp-duration (9999|86400|-1|86401)|)",
    "XCFGSET @ (IDMP-MAXSIZE 3|) (IDMP-MAXSIZE|IDMP-MAXSIZE x|FOO 1)",
    "(XADD @ * a 1|XDEL @ 9000000000000-(1|2|3)(0|5|)|XTRIM @ MAXLEN (0|2) (IDMPAUTO p||))",
    "(COPY a b REPLACE|COPY b a REPLACE|XRANGE @ - +)",
    *["XINFO STREAM @ (FULL|)"] * 3,
]


def draw(generator):
    line = generator.choice(TEMPLATES).replace("@", "(a|b)")
    while choice := re.search(r"\(([^()]*)\)", line):
        line = line.replace(choice[0], generator.choice(choice[1].split("|")), 1)
    return [word.strip("_") for word in line.split()]


def comparable(info):
    names = ("radix-tree", "iids-duplicates")
    return [pair for pair in zip(info[::2], info[1::2]) if not pair[0].startswith(names)]


def outcome(client, words, is_queued):
    try:
        if is_queued:
            client.pipeline([("MULTI",), ("EXISTS", "a", "b"), words])
            reply = client.call("EXEC")[1]
        else:
            reply = client.call(*words)
    except ErrorReply as error:
        return f"error: {error}"
    return comparable(reply) if words[0] == "XINFO" else reply


def tracked(client, key):
    info = dict(comparable(client.call("XINFO", "STREAM", key)))
    return info.get("pids-tracked"), info.get("iids-tracked")


def create(client, key):
    """A stream whose messages outlast a test."""
    client.call("XADD", key, FUTURE, "a", 1)
    client.call("XCFGSET", key, "IDMP-DURATION", 9999)


def send(client, key, count):
    """Sends one message from each of so many producers, and returns the ids of the entries."""
    return client.pipeline([("XADD", key, "IDMP", it, "m", "*", "n", it) for it in range(count)])


@unittest.skipUnless("REDIS_NEW" in os.environ, "it needs $REDIS_NEW")
class WithRedis(Case):
    def test_random_commands_answer_as_in_redis(self):
        for page_bytes in [64, 32_768]:
            node = self.node(f"pages{page_bytes}", "--collection-page-bytes", page_bytes)
            self.form([node])
            with node.connect() as ours, self.new_redis(self.folder / "none.rdb") as (redis, _):
                self.compare([ours, redis], random.Random(page_bytes))

    def compare(self, clients, generator):
        def check(*words, is_queued=False):
            ours, redis = (outcome(client, words, is_queued) for client in clients)
            self.assertEqual(ours, redis, words)

        check("SET", "text", 1)
        for key in "ab":
            check("XADD", key, FUTURE, "a", 1)
            check("XADD", key, "IDMPAUTO", "p", "*", "a", 1)
            check("XCFGSET", key, "IDMP-DURATION", 9999)
        for _ in range(1_000):
            check(*draw(generator), is_queued=generator.random() < 0.25)


class ThreeNodes(Case):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.nodes = cls.cluster(3, "--partitions", 8, "--notify-keyspace-events", "Et")

    def test_a_retry_is_known_after_a_restart_a_rename_and_a_copy(self):
        ids = {}
        with self.nodes[0].connect() as client:
            for count in [2, 500]:
                create(client, f"sent:{count}")
                ids[count] = send(client, f"sent:{count}", count)
        for node in self.nodes:
            node.kill()
        for node in self.nodes:
            node.start()
        for node in self.nodes:
            node.wait_ready()
        with self.nodes[1].connect() as client:
            for count, expected in ids.items():
                key = f"sent:{count}"
                for step, command in enumerate(["RENAME", "COPY"] * 2):
                    self.assertEqual(send(client, key, count), expected, key)
                    client.call(command, key, f"{key}:{step}")
                    key += f":{step}"
                self.assertEqual(tracked(client, key), (count, count))

    def test_expired_messages_and_their_producers_go(self):
        with self.nodes[0].connect() as client:
            client.call("XADD", "brief", "*", "a", 1)
            client.call("XCFGSET", "brief", "IDMP-DURATION", 1)
            last = send(client, "brief", 100)[-1]
            retry = "XADD", "brief", "IDMP", 99, "m", "*", "n", 99
            wait_for("the expiry", lambda: client.call(*retry) != last)

            def has_forgotten():
                client.call("XADD", "brief", "*", "a", 1)
                return tracked(client, "brief") == (0, 0)

            wait_for("the removal", has_forgotten)

    def test_neither_a_retry_nor_a_setting_is_announced(self):
        with self.nodes[0].connect() as client, self.nodes[0].connect() as listener:
            listener.call("PSUBSCRIBE", "__keyevent@0__:*")
            create(client, "heard")
            self.assertEqual(send(client, "heard", 1), send(client, "heard", 1))
            client.call("XTRIM", "heard", "MAXLEN", 0)
            events = []
            while "xtrim" not in events:
                _, _, channel, key = listener.receive()
                events += [channel.split(":")[1]] * (key == "heard")
            self.assertEqual(events, ["xadd", "xadd", "xtrim"])


class Copies(Case):
    def test_the_entries_survive_where_the_messages_do_not(self):
        [node] = self.cluster(1)
        by_dump = "redis.call('restore', KEYS[1], 0, redis.call('dump', KEYS[1]), 'replace')"
        keys = {"small": 2, "large": 500}
        with node.connect() as client:

            def shown():
                return {key: json.loads(node.ask("GET", key=key)["value"]) for key in keys}

            def fill():
                client.call("FLUSHALL")
                for key, count in keys.items():
                    create(client, key)
                    send(client, key, count)

            fill()
            expected = shown()
            self.assertEqual(expected["large"]["last_id"], "9000000000000-500")
            for key in keys:
                client.call("EVAL", by_dump, 1, key)
            self.assertEqual((shown(), tracked(client, "large")), (expected, (None, None)))
            for name, write, read in [
                ("backup", ["backup", "create"], ["backup", "restore", "--yes"]),
                ("export.jsonl", ["export"], ["import"]),
                ("export.rdb", ["export", "--rdb"], ["import"]),
            ]:
                fill()
                node.cli(*write, self.folder / name)
                client.call("FLUSHALL")
                node.cli(*read, self.folder / name)
                self.assertEqual(shown(), expected, name)
                self.assertEqual([tracked(client, key) for key in keys], [(None, None)] * 2, name)
