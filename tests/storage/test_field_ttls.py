"""Fields of hashes expire on every path, and keep their TTLs in every copy.

`redis/newer_commands.rs` compares the replies of the commands with those of Redis. $REDIS_NEW
names a Redis 7.4 or later, with which dumps and RDB files are exchanged.
"""

import json
import os
import time
import unittest

from harness import ErrorReply, wait_for
from harness.case import Case

LATER_MS = 4_000_000_000_123
#: Enough fields for pages, and for several writes of the collector.
MANY = [f"field:{number}" for number in range(3_000)]
#: Runs a command with the payload of a key, which need not be text.
COPY_BY_DUMP = "return redis.call('restore', KEYS[2], 0, redis.call('dump', KEYS[1]))"


def fields(*names):
    return "FIELDS", len(names), *names


def fill(client, key, names, *options):
    pairs = (word for name in names for word in (name, "secret"))
    client.call("HSETEX", key, *options, "FIELDS", len(names), *pairs)


def now_ms(client):
    seconds, microseconds = map(int, client.call("TIME"))
    return seconds * 1_000 + microseconds // 1_000


def expire(client, keys):
    """Lets the given fields of each key expire together, and returns just after that."""
    at_ms = now_ms(client) + 300
    client.pipeline([("HPEXPIREAT", key, at_ms, *fields(*names)) for key, names in keys.items()])
    while (left_ms := at_ms + 2 - now_ms(client)) > 0:
        time.sleep(left_ms / 1_000)


def fill_lasting(client):
    """Hashes whose fields do not expire during a test, in each form."""
    for key, names in [("small", MANY[:2]), ("large", MANY)]:
        fill(client, f"{key}:all", names, "PXAT", LATER_MS)
        fill(client, f"{key}:some", names)
        client.call("HPEXPIREAT", f"{key}:some", LATER_MS + 1, *fields(max(names)))
    client.call("PEXPIREAT", "large:all", LATER_MS + 2)


def contents(client):
    found = {}
    for key in client.call("KEYS", "*"):
        names = sorted(client.call("HKEYS", key))
        reads = [("HMGET", key, *names), ("HPEXPIRETIME", key, *fields(*names))]
        found[key] = names, client.pipeline([*reads, ("PEXPIRETIME", key)])
    return found


class OneNode(Case):
    NODES = 1

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.nodes = cls.cluster(cls.NODES, "--partitions", 8, "--notify-keyspace-events", "Kghx")

    def setUp(self):
        self.client = self.enterContext(self.nodes[0].connect())
        self.client.call("FLUSHALL")

    def test_no_read_shows_an_expired_field(self):
        node, name = self.nodes[-1], MANY[-1]
        script = "return redis.call('hlen', ARGV[1])"
        reads = [
            (("HGET", "@", name), None),
            (("HEXISTS", "@", name), 0),
            (("HLEN", "@"), 1),
            (("HGETALL", "@"), ["name", "Ada"]),
            (("HRANDFIELD", "@", -3), ["name"] * 3),
            (("HSCAN", "@", 0, "COUNT", 9_999, "NOVALUES"), ["0", ["name"]]),
            (("HTTL", "@", *fields(name, "name")), [-2, -1]),
            (("HDEL", "@", name), 0),
            (("HSETNX", "@", name, "new"), 1),
            (("HINCRBY", "@", name, 5), 5),
            (("EVAL", script, 1, "@", "@"), 1),
            (("EVAL", script, 0, "@"), 1),
            (("EVAL", "return redis.call('hlen', KEYS[2])", 3, "a", "@", "b"), 1),
        ]
        with node.connect() as reader:
            for names in [MANY[-1:], MANY]:
                # Each read has a key of its own, so that it is the first to find the fields due.
                keys = [f"{len(names)}:{number}" for number in range(len(reads) + 3)]
                for key in keys:
                    self.client.call("HSET", key, "name", "Ada")
                    fill(self.client, key, names)
                expire(self.client, dict.fromkeys(keys, names))
                self.assertEqual(node.ask("GET", key=keys[-1])["value"], '{"name":"Ada"}')
                self.assertEqual(node.get(f"/v1/kv/default/{keys[-3]}").json, {"name": "Ada"})
                for key, (words, expected) in zip(keys, reads):
                    found = reader.call(*(key if word == "@" else word for word in words))
                    self.assertEqual(found, expected, (key, words))
                reader.call("EVAL", COPY_BY_DUMP, 2, keys[-2], f"copy:{len(names)}")
                self.assertEqual(reader.call("HKEYS", f"copy:{len(names)}"), ["name"])

    def test_a_hash_goes_with_its_last_field(self):
        keys = {"small": MANY[:2], "large": MANY}
        for key, names in keys.items():
            fill(self.client, key, names)
        expire(self.client, keys)
        reads = [("EXISTS", *keys), ("TYPE", "large"), ("DBSIZE",), ("KEYS", "*"), ("TTL", "small")]
        self.assertEqual(self.client.pipeline(reads), [0, "none", 0, [], -2])

    def test_a_key_keeps_its_own_ttl_beside_those_of_its_fields(self):
        for key, names in [("small", MANY[:2]), ("large", MANY)]:
            fill(self.client, key, names, "PXAT", LATER_MS)
            self.assertEqual(self.client.pipeline([("TTL", key), ("PERSIST", key)]), [-1, 0])
            self.assertNotIn("expires_ms", self.nodes[-1].ask("GET", key=key))
            self.client.call("PEXPIREAT", key, LATER_MS + 5, "NX")
            self.client.call("RENAME", key, "moved")
            self.assertEqual(self.client.call("PEXPIRETIME", "moved"), LATER_MS + 5)
            self.client.call("COPY", "moved", key)
            self.client.call("HPERSIST", key, *fields(names[0]))
            self.client.call("SET", "moved", "text", "KEEPTTL")
            for name in [key, "moved"]:
                self.assertEqual(self.client.call("PEXPIRETIME", name), LATER_MS + 5)

    def test_untouched_fields_are_announced_and_leave_the_disk_after_a_restart_too(self):
        for restarts in [False, True]:
            with self.nodes[0].connect() as client:
                client.call("HSET", "large", "name", "Ada")
                fill(client, "large", MANY, "PX", 5_000 if restarts else 1_000)
                fill(client, "gone", MANY[:1], "PX", 5_000 if restarts else 1_000)
            if restarts:
                for node in self.nodes:
                    node.kill()
                    node.start()
                for node in self.nodes:
                    node.wait_ready()
            with self.nodes[0].connect() as listener:
                listener.call("PSUBSCRIBE", "__keyspace@0__:*")
                events = []
                while len(events) < 3:
                    _, _, channel, event = listener.receive()
                    events += [(channel.split(":")[1], event)] * (event not in ["hset", "hexpire"])
            expected = [("gone", "del"), ("gone", "hexpired"), ("large", "hexpired")]
            self.assertEqual(sorted(events), expected)
            with self.nodes[0].connect() as client:
                wait_for("the collector", lambda: client.call("MEMORY", "USAGE", "large") < 99)

    def test_exec_fails_if_a_field_of_a_watched_hash_has_expired(self):
        fill(self.client, "cart", MANY[:2])
        self.client.call("HPEXPIRE", "cart", 300, *fields(MANY[0]))
        self.client.call("WATCH", "cart")
        with self.nodes[-1].connect() as other:
            wait_for("the expiry", lambda: other.call("HLEN", "cart") == 1)
        self.assertIsNone(self.client.pipeline([("MULTI",), ("SET", "a", 1), ("EXEC",)])[-1])

    def test_backups_and_exports_keep_the_ttls(self):
        fill_lasting(self.client)
        expected, node = contents(self.client), self.nodes[-1]
        shown = json.loads(node.ask("GET", key="small:some")["value"])
        self.assertEqual(shown, {MANY[0]: "secret", MANY[1]: ["secret", LATER_MS + 1]})
        for name, write, read in [
            ("backup", ["backup", "create"], ["backup", "restore", "--yes"]),
            ("export.jsonl", ["export"], ["import"]),
            ("export.rdb", ["export", "--rdb"], ["import"]),
        ]:
            node.cli(*write, self.folder / name)
            self.client.call("FLUSHALL")
            node.cli(*read, self.folder / name)
            found = contents(self.client)
            # An import copies the TTL of a key as a span.
            self.assertAlmostEqual(found["large:all"][1].pop(), LATER_MS + 2, delta=10_000)
            found["large:all"][1].append(LATER_MS + 2)
            self.assertTrue(found == expected, name)

    def test_an_increment_of_a_continuous_backup_has_the_changed_ttls(self):
        node, directory = self.nodes[-1], self.folder / "points"
        fill_lasting(self.client)
        fill(self.client, "plain", MANY)
        node.cli("backup", "follow", directory, "--once")
        self.client.call("HPERSIST", "large:all", *fields(MANY[7]))
        self.client.call("HPERSIST", "large:some", *fields(max(MANY)))
        self.client.call("HPEXPIREAT", "plain", LATER_MS + 3, *fields(MANY[8]))
        expire(self.client, {"small:some": MANY[:1], "plain": MANY[1_000:]})
        node.cli("backup", "follow", directory, "--once")
        expected = contents(self.client)
        self.client.call("FLUSHALL")
        node.cli("backup", "restore", directory, "--yes")
        self.assertTrue(contents(self.client) == expected)


class ThreeNodes(OneNode):
    NODES = 3


class Limits(Case):
    def test_an_upload_survives_a_part_whose_fields_have_all_expired(self):
        [node] = self.cluster(1)
        parts = [{"old": ["secret", 1]}, {"name": "Ada", "older": ["secret", 1]}]
        with node.connect_json() as client:
            for number, part in enumerate(parts, 1):
                upload = {"upload": "u", "part": number, "last": number == len(parts)}
                client.call("SET_PART", key="k", type="hash", value=part, **upload)
            self.assertEqual(client.call("GET", key="k")["value"], '{"name":"Ada"}')

    def test_a_convergent_bucket_refuses_field_ttls_by_name(self):
        [node] = self.cluster(1)
        node.cli("bucket", "set", "db1", "--convergent")
        with node.connect(1) as client:
            client.call("HSET", "cart", "tea", 1)
            with self.assertRaisesRegex(ErrorReply, "HEXPIRE in a convergent bucket"):
                client.call("HEXPIRE", "cart", 60, *fields("tea"))
            self.assertEqual(client.call("HTTL", "cart", *fields("tea")), [-1])
        reply = node.ask("SET", bucket="db1", key="k", type="hash", value={"a": ["1", LATER_MS]})
        self.assertIn("a hash whose fields have TTLs in a convergent bucket", reply["error"])

    def test_search_forgets_an_expired_field(self):
        [node] = self.cluster(1)
        node.cli("bucket", "set", "default", "--search", "text")
        keys = {"small": MANY[:1], "large": MANY}
        with node.connect() as client:
            for key, names in keys.items():
                client.call("HSET", key, "a", "Ada")
                fill(client, key, names)
            self.assertIn("small", str(client.call("KV.SEARCH", "secret")))
            expire(client, keys)
            self.assertNotRegex(str(client.call("KV.SEARCH", "secret")), "small|large")
            self.assertNotIn("secret", str(client.call("KV.SEARCH", "Ada")))


@unittest.skipUnless("REDIS_NEW" in os.environ, "it needs $REDIS_NEW")
class WithRedis(Case):
    def test_the_ttls_come_from_redis_and_return_to_it(self):
        [node], file = self.cluster(1, "--value-bytes-max", "32KiB"), self.folder / "back.rdb"
        with self.new_redis(self.folder / "none.rdb") as (source, port):
            fill_lasting(source)
            source.call("PERSIST", "large:all")
            expected = contents(source)
            node.cli("import", "--from", f"redis://127.0.0.1:{port}", "--verify")
        with node.connect() as client:
            self.assertTrue(contents(client) == expected)
        self.assertIn("only Redis 7.4 or later", node.cli("export", file, "--rdb"))
        with self.new_redis(file) as (redis, _):
            self.assertTrue(contents(redis) == expected)

    def test_redis_expires_the_fields_of_a_dump(self):
        [node] = self.cluster(1)
        as_numbers = "return {redis.call('dump', KEYS[1]):byte(1, -1)}"
        with node.connect() as client, self.new_redis(self.folder / "none.rdb") as (redis, _):
            client.call("HSET", "k", "name", "Ada")
            fill(client, "k", ["code"], "PX", 1_000)
            expected = contents(client)
            redis.call("RESTORE", "k", 0, bytes(client.call("EVAL", as_numbers, 1, "k")))
            client.call("RESTORE", "k", 0, bytes(redis.call("EVAL", as_numbers, 1, "k")), "REPLACE")
            self.assertEqual([contents(redis), contents(client)], [expected] * 2)
            # HLEN counts a field until Redis has removed it in the background.
            wait_for("the expiry in Redis", lambda: redis.call("HLEN", "k") == 1)
