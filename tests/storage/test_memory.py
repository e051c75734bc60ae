"""The budget belongs to the node, holds through a restart, and goes to live keys first."""

import itertools
import subprocess
import time

from harness import ErrorReply, wait_for
from harness.case import Case
from harness.node import Node, form

MIB = 1 << 20
SMALLEST = ("--memory-bytes", "64MiB", "--durability", "os")
#: These flags leave 4 MiB for keys.
LITTLE = (*SMALLEST, "--withheld-mib", 44, "--shards", 2)
KEY_BYTES = 37


def store(client, keys):
    client.call("MSET", *(word for key in keys for word in (key, "v")))


def fill(node):
    """Writes small keys until one is refused, and returns their number."""
    with node.connect() as client:
        for first in itertools.count(0, 1000):
            try:
                store(client, range(first, first + 1000))
            except ErrorReply as error:
                assert str(error).startswith("OOM"), error
                return first


def peak_heap(node):
    return node.memory_bytes("VmHWM") - node.memory_bytes("RssFile")


class Budget(Case):
    def start(self, *flags):
        (node,) = self.cluster(1, *flags)
        self.addCleanup(node.kill)
        return node

    def test_one_partition_can_use_the_budget_of_all_shards(self):
        flags = ("--withheld-mib", 40, "--shards", 16, "--redis-mode", "standalone")
        keys = fill(self.start(*SMALLEST, *flags))
        self.assertTrue(0.7 < keys * KEY_BYTES / (8 * MIB) < 1, keys)

    def test_all_shards_together_stay_within_the_budget(self):
        keys = fill(self.start(*SMALLEST, "--withheld-mib", 40, "--shards", 4))
        self.assertTrue(0.7 < keys * KEY_BYTES / (8 * MIB) < 1, keys)

    def test_a_large_cache_leaves_a_small_one_of_another_shard_alone(self):
        node = self.start(*LITTLE)
        node.cli("bucket", "set", "default", "--evict")
        with node.connect() as client:
            store(client, range(200))
            for first in range(0, 250_000, 500):
                store(client, (f"{{tag}}{key}" for key in range(first, first + 500)))
            self.assertLess(client.call("DBSIZE"), 4 * MIB / KEY_BYTES)
            # About half of the keys are in the other shard.
            self.assertGreater(client.call("EXISTS", *range(200)), 70)

    def test_a_node_restarts_within_its_budget_whatever_its_log_holds(self):
        node = self.start(*SMALLEST)
        with node.connect() as client:
            for first in range(0, 300_000, 1000):
                keys = [f"gone:{key}" for key in range(first, first + 1000)]
                store(client, keys)
                client.call("DEL", *keys)
        keys = fill(node)
        node.stop()
        node.start()
        node.wait_ready()
        self.assertLess(peak_heap(node), 1.25 * 64 * MIB)
        with node.connect() as client:
            self.assertIn(client.call("DBSIZE"), range(keys, keys + 1000))

    def test_free_memory_is_returned_at_every_size_of_budget(self):
        for budget in ("1228MiB", "16GiB"):
            with self.subTest(budget):
                node = self.start("--memory-bytes", budget, "--shards", 8, "--durability", "os")
                load = ["redis-benchmark", "-p", str(node.port), "-t", "set,get", "-r", "20", "-q"]
                for size in ("30000", "200000", "2000000"):
                    subprocess.check_output([*load, "-n", "200", "-d", size])

                def is_returned(node=node):
                    used = node.metrics()['peerage_memory_used_bytes{use="store"}']
                    return node.memory_bytes("RssAnon") < 1.25 * used + 128 * MIB

                wait_for("the memory to be returned", is_returned)
                node.kill()


class Expired(Case):
    """Many times more than fits passes through, and expires long before its purge."""

    def check(self, nodes, is_cache, batches, batch, value):
        for node in nodes:
            self.addCleanup(node.kill)
        if is_cache:
            nodes[0].cli("bucket", "set", "default", "--evict")
        with nodes[0].connect() as client:
            store(client, range(500))
            for number in range(batches):
                keys = (f"page:{number}:{it}" for it in range(batch))
                client.pipeline([("SET", key, value, "PX", 50) for key in keys])
                time.sleep(0.02)
            self.assertEqual(client.call("EXISTS", *range(500)), 500)

    def on_small_disks(self, count):
        nodes = [Node(self.folder, f"n{it}", ("--shards", 2)) for it in range(count)]
        for node in nodes:
            node.data_dir.mkdir()
            mount = ["mount", "-t", "tmpfs", "-o", "size=150m", "tmpfs", node.data_dir]
            if subprocess.run(mount, capture_output=True, check=False).returncode:
                self.skipTest("mounting a small disk needs root")
            self.addCleanup(subprocess.check_call, ["umount", "--lazy", node.data_dir])
            self.addCleanup(node.kill)
        form(nodes)
        return nodes

    def test_they_leave_memory_before_a_live_key_is_evicted(self):
        self.check(self.cluster(3, *LITTLE), True, 300, 400, "v")

    def test_they_leave_memory_before_a_write_is_refused(self):
        self.check(self.cluster(1, *LITTLE), False, 300, 400, "v")

    def test_they_leave_the_disk_before_a_live_key_is_evicted(self):
        self.check(self.on_small_disks(1), True, 300, 10, "v" * 100_000)

    def test_they_leave_the_disk_before_a_write_is_refused(self):
        self.check(self.on_small_disks(3), False, 300, 10, "v" * 100_000)
