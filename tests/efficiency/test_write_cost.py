"""A small command sends and stores little, however large its script, value or hash is.

Each figure is the sum over three durable nodes, per command. A slow machine can only add to it,
through retransmissions and background traffic. So a test passes if one of its trials does.
"""

import itertools
import re
import time

from harness import run, wait_for
from harness.case import Case

COMMANDS = 20
TRIALS = 8
# Longer than a log waits before it does the work that it has put off.
QUIET_SECONDS = 1.5
VALUE = "v" * 100_000
SCRIPT = "return redis.call('incr', KEYS[1]) -- " + "s" * 30_000


class Cost(Case):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.nodes = cls.cluster(3, "--shards", 1)
        cls.clients = [cls.enterClassContext(node.connect()) for node in cls.nodes]
        cls.numbers = itertools.count(100_000)

    def storage(self, field):
        reports = (client.call("INFO", "storage") for client in self.clients)
        return sum(int(re.search(rf"\bstorage_{field}:(\d+)", it)[1]) for it in reports)

    def records(self):
        return self.storage("records")

    def wal_bytes(self):
        return self.storage("appended_bytes")

    def messages(self):
        return sum(node.metrics()["peerage_peer_messages_total"] for node in self.nodes)

    def peer_bytes(self):
        ports = " or ".join(f"sport = :{node.cluster_port}" for node in self.nodes)
        counts = re.findall(r"bytes_(?:acked|received):(\d+)", run("ss", "-Htin", ports))
        self.assertTrue(counts)
        return sum(map(int, counts))

    def wait_quiet(self):
        def is_quiet():
            before = self.records()
            time.sleep(QUIET_SECONDS)
            return self.records() == before

        wait_for("the nodes to stop writing", is_quiet)

    def check(self, counter, bound, command):
        """Calls `command` with a new number each time, and bounds the growth of a counter."""
        costs = []
        for _ in range(TRIALS):
            before = counter()
            for _ in range(COMMANDS):
                command(next(self.numbers))
            if counter in (self.records, self.wal_bytes):
                self.wait_quiet()
            costs.append((counter() - before) / COMMANDS)
            # The counts of a link begin again if it reconnects.
            if 0 <= costs[-1] <= bound:
                return
        self.fail(f"{counter.__name__} per command: {costs}, and the bound is {bound}")

    def call(self, *words):
        return self.clients[0].call(*words)

    def expect(self, reply, *words):
        self.assertEqual(self.call(*words), reply)

    def test_a_script_travels_as_its_digest(self):
        (digest,) = {client.call("SCRIPT", "LOAD", SCRIPT) for client in self.clients}
        runs = itertools.count(1)

        def evaluate(number):
            # At most one of these two nodes leads the key's log.
            reply = self.clients[number % 2].call("EVALSHA", digest, 1, "runs")
            self.assertEqual(reply, next(runs))

        self.check(self.peer_bytes, 4_000, evaluate)

    def test_a_new_expiry_neither_sends_nor_stores_the_value(self):
        self.call("SET", "session", VALUE)

        def change(number):
            self.expect(1, "EXPIRE", "session", number)

        self.check(self.peer_bytes, 4_000, change)
        self.check(self.wal_bytes, 4_000, change)
        for client in self.clients:
            self.assertEqual(client.call("GET", "session"), VALUE)

    def test_getex_and_persist_do_not_store_the_value(self):
        self.call("SET", "profile", VALUE, "EX", 100_000)

        def change(number):
            if number % 2:
                self.expect(VALUE, "GETEX", "profile", "EX", number)
            else:
                self.expect(1, "PERSIST", "profile")

        # The reply to GETEX may have to travel from the leader to the coordinator.
        self.check(self.peer_bytes, 4_000 + len(VALUE) / 2, change)
        self.check(self.wal_bytes, 4_000, change)

    def test_each_replica_stores_an_appended_value_once(self):
        def append(_):
            self.assertGreater(self.call("APPEND", "text", "end"), len(VALUE))

        self.call("SET", "text", VALUE)
        self.check(self.wal_bytes, 320_000, append)

    def test_a_new_field_value_stores_little_of_its_hash(self):
        pairs = ((f"field{number:03}", "v" * 20) for number in range(100))
        self.call("HSET", "hash", *itertools.chain(*pairs))
        self.check(self.wal_bytes, 11_000, lambda n: self.expect(0, "HSET", "hash", "field050", n))

    def test_a_delete_of_an_absent_key_stores_nothing(self):
        self.expect(0, "DEL", "absent")
        self.check(self.records, 0.5, lambda _: self.expect(0, "DEL", "absent"))

    def test_a_log_that_falls_quiet_stores_nothing_more(self):
        self.check(self.records, 6.5, lambda it: self.call("INCR", f"counter:{it % COMMANDS}"))

    def test_dbsize_asks_nodes_instead_of_partitions(self):
        self.call("SET", "counted", 1)
        self.check(self.messages, 20, lambda _: self.assertGreater(self.call("DBSIZE"), 0))

    def test_a_message_without_subscribers_stays_on_its_node(self):
        self.check(self.messages, 1, lambda it: self.expect(0, "PUBLISH", "unheard", it))

    def test_a_pipeline_over_many_partitions_shares_its_messages(self):
        commands = [["INCR", f"shared:{number}"] for number in range(50)]
        self.check(self.messages, 1.5 * len(commands), lambda _: self.clients[0].pipeline(commands))
