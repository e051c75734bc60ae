"""A search reads each record once, and a flush needs no client."""

import re
import socket
import struct
from pathlib import Path

from harness import wait_for
from harness.case import Case

KEYS = 10_000


class Keyspace(Case):
    def filled(self, name):
        node = self.node(name, "--shards", 2, "--partitions", 64)
        self.form([node])
        self.fill(node)
        return node

    def fill(self, node):
        with node.connect() as redis:
            for first in range(0, KEYS, 500):
                redis.pipeline([("SET", f"key{first + number}", "old") for number in range(500)])

    def begin_flush(self, node):
        """At this level a flush deletes its keys page by page."""
        flusher = socket.create_connection(("127.0.0.1", node.port))
        flusher.sendall(b"KV.CONSISTENCY LEVEL quorum\r\nFLUSHDB\r\n")
        with node.connect(level="quorum") as redis:
            wait_for("the first delete", lambda: redis.call("DBSIZE") < KEYS, pause=0)
        return flusher

    def test_a_sparse_scan_reads_each_record_once_and_caches_none(self):
        node = self.filled("scanned")
        with node.connect() as redis:
            info = str(redis.call("INFO", "storage"))
        stored = int(re.search(r"storage_appended_bytes:(\d+)", info)[1])
        node.stop()
        node.start()
        node.wait_ready()
        redis = self.enterContext(node.connect())

        # Some file systems take two system calls for a record, so bytes are counted.
        def bytes_read():
            return int(Path(f"/proc/{node.process.pid}/io").read_text().split()[1])

        for count in (10, 1000):
            before, cursor, found = bytes_read(), None, []
            while cursor is None or int(cursor) != 0:
                cursor, keys = redis.call("SCAN", cursor or 0, "MATCH", "key77*", "COUNT", count)
                found += keys
            self.assertEqual(len(found), 111)
            # About a quarter of the log is not records of keys.
            self.assertAlmostEqual((bytes_read() - before) / stored, 0.7, delta=0.4)

    def test_a_flush_outlasts_a_reset_and_spares_later_sets(self):
        node = self.filled("reset")
        with self.begin_flush(node) as flusher:
            flusher.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        redis, keys = self.enterContext(node.connect()), [f"key{number}" for number in range(200)]
        redis.pipeline([("SET", key, "new") for key in keys])
        wait_for("the end of the flush", lambda: redis.call("DBSIZE") <= len(keys))
        self.assertEqual(redis.call("EXISTS", *keys), len(keys))

    def test_a_default_flush_hides_all_keys_at_once_and_outlasts_a_crash(self):
        node = self.filled("atomic")
        some = [f"key{number}" for number in range(0, KEYS, 100)]
        with socket.create_connection(("127.0.0.1", node.port)) as flusher, node.connect() as redis:
            flusher.sendall(b"FLUSHDB\r\n")
            wait_for("the flush", lambda: redis.call("EXISTS", "key1") == 0, pause=0)
            self.assertEqual(redis.call("EXISTS", *some), 0)
            redis.call("SET", "key2", "new")
            node.kill()
        node.start()
        node.wait_ready()
        with node.connect() as redis:
            self.assertEqual([redis.call("EXISTS", key) for key in some], [0] * len(some))
            self.assertEqual((redis.call("INCR", "key3"), redis.call("DBSIZE")), (1, 2))

    def test_an_interrupted_flush_is_reported_until_it_is_repeated(self):
        node = self.filled("killed")

        def interrupt():
            with self.begin_flush(node):
                node.kill()
            node.start()
            node.wait_ready()
            with node.connect() as redis:
                # The flush may have been faster than the signal.
                return redis.call("DBSIZE") > 0 or self.fill(node)

        def notes():
            return " ".join(node.ask("STATUS")["notes"])

        wait_for("a flush that is half done", interrupt)
        node.wait_log("a flush of bucket default was interrupted")
        self.assertIn("a flush of bucket default was interrupted", notes())
        with node.connect() as redis:
            redis.call("FLUSHDB")
            self.assertEqual(redis.call("DBSIZE"), 0)
        wait_for("the end of the report", lambda: "flush" not in notes())
