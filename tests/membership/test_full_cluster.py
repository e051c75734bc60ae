"""A cluster whose disks or memory are full grows, and refuses the changes that cannot fit."""

import binascii
import itertools
import subprocess

from harness.case import Case
from harness.connection import ErrorReply
from harness.node import Node, form
from harness.process import wait_for

FLAGS = ("--segment-bytes", "1MiB", "--durability", "os")
#: A tag for each of 16 partitions. With 128 partitions, all belong to the first of 8 shards.
TAGS = [
    next(tag for tag in itertools.count() if binascii.crc_hqx(b"%d" % tag, 0) % 16384 // 128 == it)
    for it in range(0, 128, 8)
]


def write(node, keys, value):
    """Writes keys of one slot, and returns the error if there is one."""
    with node.connect() as connection:
        try:
            connection.call("MSET", *(word for key in keys for word in (key, value)))
        except ErrorReply as error:
            return str(error)
    return None


def batch(number, size):
    return [f"{{{TAGS[number % len(TAGS)]}}}{number}.{index}" for index in range(size)]


class FullCluster(Case):
    def member(self, name, *flags, disk_mib=None):
        node = Node(self.folder, name, (*FLAGS, *flags), is_plain=True)
        if disk_mib:
            disk = node.folder / "disk"
            disk.mkdir()
            mount = ["mount", "-t", "tmpfs", "-o", f"size={disk_mib}m", "tmpfs", disk]
            if subprocess.run(mount, capture_output=True, check=False).returncode:
                self.skipTest("mounting a small disk needs root")
            self.addCleanup(subprocess.run, ["umount", "-l", disk], check=True)
            node.data_dir = disk / "data"
            node.flags += ["--partitions", 16]
        self.addCleanup(node.kill)
        return node

    def fill(self, nodes, resource, size, value):
        """Writes until all but the last node are full. Returns the acknowledged batches."""
        form(nodes)
        stored = []
        for number in itertools.count():
            if not write(nodes[-1], batch(number, size), value):
                stored.append(number)
            elif all(node.ask("INFO")[resource]["full"] for node in nodes[:-1]):
                break
        # The last node has more room, so it keeps attempts that the others lack.
        for late in range(number + 1, number + 100):
            write(nodes[-1], batch(late, 1), value)
        return stored

    def grow(self, nodes, stored, size, value):
        """Adds a node, after which all keys are there and every old node takes writes again."""
        newcomer = self.member("large")
        newcomer.seed(nodes[0])
        newcomer.start()
        nodes[0].cli("cluster", "wait", "--nodes", len(nodes) + 1)

        def has_room():
            members = nodes[0].ask("STATUS")["members"]
            return not any(it["leftover"] or it["conditions"] for it in members)

        wait_for("the old nodes to free what they gave away", has_room, 180)
        wait_for("writes", lambda: not any(write(nodes[0], [key], value) for key in range(50)))
        with newcomer.connect() as connection:
            for number in stored:
                self.assertEqual(connection.call("GET", batch(number, size)[-1]), value)

    def test_full_disks_refuse_a_removal_cancel_a_join_and_complete_one(self):
        nodes = [self.member(f"n{it}", disk_mib=mib) for it, mib in enumerate((16, 16, 16, 20))]
        value = "x" * 4_000
        stored = self.fill(nodes, "storage", 5, value)

        def refusal():
            return nodes[0].ask("CLUSTER_REMOVE", node="n3", dry_run=True).get("code")

        wait_for("the removal to be refused", lambda: refusal() == "no_room")

        small = self.member("small", disk_mib=6)
        small.seed(nodes[0])
        small.start()
        wait_for("a warning", lambda: "small needs" in str(nodes[0].ask("STATUS")["shortages"]))
        nodes[0].cli("cluster", "cancel", "--yes")
        self.grow(nodes, stored, 5, value)

    def test_a_purge_whose_tombstones_exceed_the_reserve_frees_space_as_it_goes(self):
        nodes = [self.member("n0", "--replicas", 1, disk_mib=20)]
        self.grow(nodes, self.fill(nodes, "storage", 500, "v"), 500, "v")

    def test_nodes_without_memory_complete_a_join(self):
        # The one shard that gets keys has a few megabytes.
        flags = ("--partitions", 128, "--shards", 8, "--replicas", 2, "--memory-bytes")
        nodes = [self.member(f"n{it}", *flags, f"{mib}MiB") for it, mib in enumerate((64, 80))]
        self.grow(nodes, self.fill(nodes, "memory", 500, "v"), 500, "v")
