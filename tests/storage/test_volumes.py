"""Data directories on file systems that behave unlike ext4. Mounting them needs root."""

import os
import shutil
import subprocess

from harness.case import Case
from harness.node import Node, form


class Volumes(Case):
    def mount(self, *words):
        folder = self.folder / self.id()
        folder.mkdir()
        if subprocess.run(["mount", *words, folder], capture_output=True, check=False).returncode:
            self.skipTest("mounting needs root, and the file system in the kernel")
        self.addCleanup(subprocess.check_call, ["umount", folder])
        return folder

    def start(self, volume):
        node = Node(self.folder, "n1", data_dir=volume / "data")
        self.addCleanup(node.kill)
        form([node])
        return node

    def test_a_volume_that_reports_no_size_is_not_full(self):
        node = self.start(self.mount("-t", "ramfs", "none"))
        with node.connect() as client:
            for key in range(200):
                self.assertEqual(client.call("SET", key, "v" * 100_000), "OK")
        self.assertEqual(node.metrics()["peerage_disk_full"], 0)
        self.assertNotIn("peerage_disk_free_bytes", node.metrics())

    def test_files_on_btrfs_take_their_length_only_once(self):
        if not shutil.which("mkfs.btrfs"):
            self.skipTest("it needs mkfs.btrfs")
        image = self.folder / "image"
        subprocess.check_call(["truncate", "-s", "1G", image])
        subprocess.check_output(["mkfs.btrfs", image], stderr=subprocess.STDOUT)
        volume = self.mount("-o", "loop", image)
        node = self.start(volume)
        with node.connect() as client:
            for key in range(600):
                client.call("SET", key, "v" * (200_000 if key % 2 else 100))
        node.stop()
        subprocess.check_call(["sync", "--file-system", volume])
        lengths = sum(file.stat().st_size for file in volume.rglob("*"))
        stat = os.statvfs(volume)
        self.assertLess((stat.f_blocks - stat.f_bfree) * stat.f_frsize, lengths * 1.3)
