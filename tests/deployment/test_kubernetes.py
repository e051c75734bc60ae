"""Runs `stateful_set.py` in namespaces of its own, and checks what auto_replace refuses."""

import os
import subprocess
import sys

from harness import PATIENCE
from harness.case import Case


class Kubernetes(Case):
    def test_the_recipes_cause_no_outage(self):
        unshare = ["unshare", "--net", "--mount", *(["--map-root-user"] if os.geteuid() else [])]
        if subprocess.run([*unshare, "true"], check=False).returncode != 0:
            self.assertNotIn("CI", os.environ, "CI must allow namespaces")
            self.skipTest("this machine allows no namespaces")
        command = [*unshare, sys.executable, "-m", "unittest", "deployment.stateful_set"]
        outer = {"OUTER_MOUNTS": os.readlink("/proc/self/ns/mnt")}
        done = subprocess.run(command, env={**os.environ, **outer}, check=False)
        self.assertEqual(done.returncode, 0)

    def test_a_node_that_may_not_bootstrap_waits_and_can_join(self):
        (member,), empty = self.cluster(1), self.node("n2", "--allow-bootstrap=false")
        empty.start()
        empty.wait_log("may not bootstrap a cluster")
        empty.kill()
        empty.seed(member)
        empty.start()
        empty.wait_log("member of a cluster of 2")

    def test_neither_a_living_member_nor_the_last_copy_is_replaced_automatically(self):
        first, second = self.cluster(2, "--replicas", 1, "--auto-replace")
        for reason in ("n2 is alive", "have no copy left"):
            empty = self.node("n2", "--auto-replace")
            empty.seed(first)
            empty.start()
            self.assertEqual(empty.process.wait(PATIENCE), 1)
            self.assertIn(reason, empty.log())
            if second.process.poll() is None:
                self.assertEqual(second.stop(), 0)
