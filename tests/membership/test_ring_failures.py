"""One node fails while a ring change copies data, and every kind of write goes on."""

import signal
import unittest

from harness import wait_for
from harness.connection import ErrorReply
from harness.node import form, temporary_nodes

#: At this rate the copy takes minutes, so waiting for its end cannot pass a test.
SLOW_COPY = ("--sync-bytes-per-s", "64KiB", "--durability", "os", "--shards", 1)
PRIMARY = ("--mode", "primary-secondary")
WRITES = [
    command
    for n in range(64)
    for command in (f"SET s{n} 1", f"INCR c{n}", f"HSET h{n} f 1", f"DEL s{n}")
]


def serves(node):
    with node.connect() as connection:
        try:
            return connection.pipeline([command.split() for command in WRITES])
        except ErrorReply:
            return False


class RingFailures(unittest.TestCase):
    def check(self, change, victim, how, *flags):
        """The fourth node joins or leaves, and then the node of index `victim` gets a signal."""
        with temporary_nodes(4, *SLOW_COPY, *flags) as nodes:
            via, last = nodes[1], nodes[3]
            nodes[0].flags += ["--primary"] if flags == PRIMARY else []
            form(nodes[:3] if change == "join" else nodes)
            wait_for("the cluster to serve", lambda: serves(via))
            with via.connect_json() as connection:
                for number in range(400):
                    connection.call("SET", key=f"k{number}", value="x" * 100_000, level="all")
            if change == "join":
                last.seed(via)
                last.start()
            else:
                via.cli("cluster", "remove", last.name, "--yes")
            wait_for("the copy to begin", lambda: "copying" in str(via.ask("STATUS")["change"]))
            wait_for("writes during the copy", lambda: serves(via))
            nodes[victim].process.send_signal(how)
            wait_for("writes after the failure", lambda: serves(via))
            self.assertIn("copying", str(via.ask("STATUS")["change"]))

    def test_an_owner_dies_during_a_join(self):
        self.check("join", 0, signal.SIGKILL)

    def test_the_newcomer_freezes(self):
        self.check("join", 3, signal.SIGSTOP)

    def test_an_owner_that_stays_freezes_during_a_removal(self):
        self.check("remove", 0, signal.SIGSTOP)

    def test_the_primary_dies_during_a_join(self):
        self.check("join", 0, signal.SIGKILL, *PRIMARY)
