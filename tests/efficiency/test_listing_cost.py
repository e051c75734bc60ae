"""The cost of a request follows what it asks for, in messages and in bytes read."""

from pathlib import Path

from harness import cli
from harness.case import Case

PARTITIONS = 1024


class WholeRing(Case):
    """Asking each partition would take two messages. Anti-entropy may add a few to any count."""

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        flags = ("--partitions", PARTITIONS, "--shards")
        cls.nodes = cls.form([cls.node(f"n{shards}", *flags, shards) for shards in (1, 2, 3)])

    def setUp(self):
        self.redis = self.enterContext(self.nodes[0].connect(level="all"))
        for key in "abc":
            self.redis.call("SET", key, "value")

    def messages(self):
        return sum(node.metrics()["peerage_peer_messages_total"] for node in self.nodes)

    def assert_cheap(self, work, most):
        """A node that answers late is asked about each partition, so the best attempt counts."""
        counts = []
        while len(counts) < 10 and min(counts, default=most) >= most:
            before = self.messages()
            work()
            counts.append(self.messages() - before)
        self.assertLess(min(counts), most)

    def test_dbsize_through_nodes_with_any_number_of_shards(self):
        for node in self.nodes:
            with node.connect() as redis:
                self.assert_cheap(lambda it=redis: self.assertEqual(it.call("DBSIZE"), 3), 20)

    def test_keys(self):
        self.assert_cheap(lambda: self.assertEqual(len(self.redis.call("KEYS", "*")), 3), 50)

    def test_flushall(self):
        self.assert_cheap(lambda: self.redis.call("FLUSHALL"), PARTITIONS / 2)
        self.assertEqual(self.redis.call("DBSIZE"), 0)

    def test_verify(self):
        self.assert_cheap(lambda: self.nodes[0].cli("verify"), PARTITIONS / 2)

    def test_backup(self):
        node, path = self.nodes[0], self.folder / "backup"
        self.assert_cheap(lambda: node.cli("backup", "create", path), PARTITIONS / 2)
        cli("backup", "verify", path)
        self.redis.call("FLUSHDB")
        node.cli("backup", "restore", path)
        self.assertEqual(self.redis.call("EXISTS", *"abc"), 3)


def bytes_read(nodes):
    return sum(int(Path(f"/proc/{it.process.pid}/io").read_text().split()[1]) for it in nodes)


class WithoutValues(Case):
    def test_no_replica_reads_the_values(self):
        nodes, size = self.cluster(3, "--shards", 1), 100_000
        keys = [f"key{number}" for number in range(40)]
        with nodes[0].connect(level="all") as redis:
            for key in keys:
                redis.call("SET", key, "x" * size, "PXAT", 2**42)
        for node in nodes:
            node.stop()
            node.start()
            node.wait_ready()
        redis = self.enterContext(nodes[0].connect())

        def cost():
            before = bytes_read(nodes)
            self.assertEqual(len(redis.call("KEYS", "*")), len(keys))
            self.assertTrue(redis.call("SCAN", 0, "COUNT", 100, "TYPE", "string")[1])
            self.assertEqual(redis.call("EXISTS", *keys), len(keys))
            for key in keys:
                self.assertEqual(redis.call("PEXPIRETIME", key), 2**42)
                self.assertEqual(redis.call("TYPE", key), "string")
                self.assertEqual(nodes[0].ask("TTL", key=key)["expires_ms"], 2**42)
            return bytes_read(nodes) - before

        # No cache holds such values, and background work may read them during one attempt.
        self.assertLess(min(cost() for _ in range(3)), len(keys) * size / 4)
        self.assertEqual(len(redis.call("GET", keys[0])), size)
