"""A node gets an older data directory while the only replica that knows better is stopped."""

import shutil
import unittest

from harness import wait_for
from harness.connection import ErrorReply
from harness.node import form, temporary_nodes

FLAGS = ("--partitions", 4, "--shards", 1)
METRIC = "peerage_rollback_partitions_at_risk"


def attempt(node, command):
    with node.connect(level="quorum") as connection:
        try:
            return connection.call(*command.split())
        except ErrorReply:
            return None


def lose_a_lock(restored, witness, other):
    """Leaves all three stopped, and the lock only on the witness."""
    form([restored, witness, other])
    other.stop()
    restored.stop()
    shutil.copytree(restored.data_dir, restored.folder / "snapshot")
    restored.start()
    restored.wait_ready()
    witness.wait_ready()
    wait_for("the lock", lambda: attempt(witness, "SET lock ada NX GET") == "ada")
    restored.stop()
    witness.stop()
    shutil.rmtree(restored.data_dir)
    (restored.folder / "snapshot").rename(restored.data_dir)


class RestoredDisk(unittest.TestCase):
    def test_the_flag_outlives_a_crash_and_the_lock_survives(self):
        with temporary_nodes(3, *FLAGS) as (restored, witness, other):
            lose_a_lock(restored, witness, other)
            mark = restored.data_dir / "RESTORED"
            restored.start("--restored")
            wait_for("the mark", mark.exists)
            restored.kill()
            other.start()
            restored.start()
            restored.wait_log("Rebuilding")
            self.assertIsNone(attempt(restored, "SET lock bob NX"))
            for node in (restored, other):
                node.wait_log("was restored and waits for")
            witness.start()
            wait_for("the rebuild", lambda: not mark.exists())
            wait_for("the lock", lambda: attempt(restored, "GET lock") == "ada")
            self.assertEqual(restored.metrics()[METRIC], 0)

    def test_a_rollback_that_is_found_too_late_is_reported(self):
        with temporary_nodes(3, *FLAGS) as (restored, witness, other):
            lose_a_lock(restored, witness, other)
            other.start()
            restored.start()
            restored.wait_ready()
            witness.start()
            wait_for("the stop", lambda: restored.process.poll() == 1)
            self.assertIn("partitions at risk: 0-3", restored.log())
            restored.start()
            restored.wait_ready()
            for node in (restored, other):
                wait_for("the metric", lambda node=node: node.metrics().get(METRIC) == 4)
                self.assertIn("a rollback of n1", node.ask("STATUS")["notes"][0])

    def test_the_flag_founds_no_cluster(self):
        with temporary_nodes(1) as (node,):
            node.start("--restored")
            wait_for("the refusal", lambda: node.process.poll() == 2)
            self.assertFalse(node.data_dir.exists())
