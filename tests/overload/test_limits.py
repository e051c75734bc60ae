"""The longest values and the largest commands, with the default limits, in each kind of bucket.

Without PEERAGE_FULL, only one MULTI has all 500,000 keys, and only one bucket gets every type.
"""

import os
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from harness import IS_FULL, IS_TIMED, ErrorReply, encode, wait_for
from harness.case import Case

VALUE = os.urandom(8 << 20).hex()
KEYS_MAX = 500_000
STANDALONE = ("--redis-mode", "standalone")


def attempt(send):
    """The reply in a list, or `None` if a busy machine has not finished the command in time."""
    try:
        return [send()]
    except ErrorReply as error:
        is_late = str(error).startswith(("UNKNOWN", "UNAVAILABLE", "OVERLOADED"))
        if IS_TIMED or not (is_late or "timed out" in str(error)):
            raise
        return None


def patiently(client, *words):
    return wait_for(words[0], lambda: attempt(lambda: client.call(*words)))[0]


def check_write(send, reply, reader, read, expected):
    """Checks the reply and the effect of a write. A late one is repeated until it has an effect."""

    def has_effect():
        return patiently(reader, *read) == expected

    if first := attempt(send):
        assert first == [reply], f"the reply begins with {str(first)[:100]}"
    else:
        wait_for(read[0], lambda: has_effect() or attempt(send))
    assert has_effect(), read[:2]


def multi(client, keys, value):
    sets = b"".join(b"SET %s %d\r\n" % (key, value) for key in keys)
    client.socket.sendall(encode("MULTI") + sets)
    for _ in range(len(keys) + 1):
        client.read_line()
    return client.call("EXEC")


def mset(client, keys, value):
    return client.call("MSET", *(word for key in keys for word in (key, value)))


def names(count):
    return [b"key:%d" % number for number in range(count)]


class Limits(Case):
    def start(self, count, *flags):
        nodes = self.cluster(count, "--shards", 1 if count > 1 else 2, *flags)
        for node in nodes:
            self.addCleanup(node.kill)
        return nodes

    def connect(self, node, database=0):
        return self.enterContext(node.connect(database))

    def check_values(self, nodes, database=0):
        writer, reader = self.connect(nodes[0], database), self.connect(nodes[-1], database)
        kinds = [
            (("SET", "string"), ("GET", "string"), VALUE),
            (("RPUSH", "list", "first"), ("LINDEX", "list", 1), VALUE),
            (("HSET", "hash", "field"), ("HGET", "hash", "field"), VALUE),
            (("SADD", "set"), ("SMEMBERS", "set"), [VALUE]),
            (("ZADD", "sorted", 1), ("ZRANGE", "sorted", 0, -1), [VALUE]),
            (("XADD", "stream", "1-1", "f"), ("XRANGE", "stream", 1, 1), [["1-1", ["f", VALUE]]]),
        ]
        has_all = IS_FULL or len(nodes) == 1 and database == 1
        for write, read, expected in kinds if has_all else kinds[:1]:
            reply = {"SET": "OK", "RPUSH": 2, "XADD": "1-1"}.get(write[0], 1)
            check_write(partial(writer.call, *write, VALUE), reply, reader, read, expected)
            patiently(writer, "DEL", write[1])
        reader.call("SUBSCRIBE", "news")
        writer.call("PUBLISH", "news", VALUE)
        self.assertTrue(reader.receive() == ["message", "news", VALUE])
        reader.close()

    def check_keys(self, nodes, database=0):
        writer, reader = self.connect(nodes[0], database), self.connect(nodes[-1], database)
        keys = names(KEYS_MAX if IS_FULL else 12_000)
        sample = keys[:: len(keys) // 100] + keys[-1:]
        for send, reply, value in [
            (partial(mset, writer, keys, b"1"), "OK", "1"),
            (partial(multi, writer, keys, 2), ["OK"] * len(keys), "2"),
            (partial(writer.call, "DEL", *keys), len(keys), None),
        ]:
            check_write(send, reply, reader, ("MGET", *sample), [value] * len(sample))

    def check_sharded(self, count):
        nodes = self.start(count)
        nodes[0].cli("bucket", "create", "db1", "--linearizable")
        for database in (0, 1):
            self.check_keys(nodes, database)
        for database in (0, 1):
            self.check_values(nodes, database)

    def test_ordinary_and_linearizable_buckets_on_one_node(self):
        self.check_sharded(1)

    def test_ordinary_and_linearizable_buckets_on_five_nodes(self):
        self.check_sharded(5)

    def test_standalone_mode_on_one_node(self):
        nodes = self.start(1, *STANDALONE)
        self.check_values(nodes)
        self.check_keys(nodes)
        client = self.connect(nodes[0])
        send = partial(multi, client, names(KEYS_MAX), 3)
        check_write(send, ["OK"] * KEYS_MAX, client, ("DBSIZE",), KEYS_MAX)

    def test_standalone_mode_on_five_nodes(self):
        nodes = self.start(5, *STANDALONE)
        self.check_keys(nodes)
        self.check_values(nodes)

    def test_the_longest_element_comes_back_from_a_backup_and_an_export(self):
        (node,), backup, lines = self.start(1), self.folder / "backup", self.folder / "all.jsonl"
        client = self.connect(node)
        patiently(client, "ZADD", "sorted", 1, VALUE)
        node.cli("backup", "create", backup)
        node.cli("export", lines)
        for words in [("backup", "restore", backup, "--yes"), ("import", lines)]:
            patiently(client, "DEL", "sorted")
            node.cli(*words)
            self.assertTrue(patiently(client, "ZRANGE", "sorted", 0, -1) == [VALUE], words)

    def test_a_command_beyond_a_limit_applies_nothing(self):
        (node,) = self.start(1, "--memory-bytes", "512MiB")
        client, keys = self.connect(node), names(KEYS_MAX + 1)
        patiently(client, "SET", keys[0], "old")
        for reason, send in [
            ("the limit is 16777216", lambda: client.call("RPUSH", "list", "a", VALUE + "x")),
            ("at most 500000 keys", lambda: client.call("DEL", *keys)),
            ("batch is too large", lambda: mset(client, keys[:5], VALUE)),
            ("raise memory_bytes", lambda: mset(client, keys[:400_000], b"1")),
        ]:
            self.assertRaisesRegex(ErrorReply, reason, wait_for, reason, partial(attempt, send))
        self.assertEqual(patiently(client, "GET", keys[0]), "old")
        self.assertEqual(patiently(client, "DBSIZE"), 1)

    def test_ten_writers_of_the_longest_values_stay_within_the_memory_budget(self):
        for count, budget in [(1, 256 << 20), (5, 512 << 20)][: 2 if IS_FULL else 1]:
            nodes = self.start(count, "--memory-bytes", budget)
            clients = [self.connect(nodes[0]) for _ in range(10)]

            def write(number, client):
                return [patiently(client, "SET", number, VALUE) for _ in range(2)]

            with ThreadPoolExecutor(10) as pool:
                self.assertEqual(list(pool.map(write, range(10), clients)), [["OK"] * 2] * 10)
            self.assertLess(max(node.memory_bytes("VmHWM") for node in nodes), budget)
