"""Compressed and encrypted backups in local files and pipes."""

import json
import os
import random
import shutil
import subprocess
import unittest

from backup.test_continuous_backup import SMALL, contents, write
from harness import PEERAGE, cli, run
from harness.case import Case

needs_age = unittest.skipUnless(shutil.which("age") or os.environ.get("CI") == "true", "needs age")


def order(draw, number):
    return {
        "id": number,
        "customer": f"customer{draw.randrange(100_000)}@example.com",
        "status": draw.choice(["new", "paid", "shipped", "returned"]),
        "items": [{"sku": draw.randrange(5_000), "count": draw.randrange(1, 4)} for _ in range(2)],
    }


class Formats(Case):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        (cls.source,), (cls.spare,) = (cls.form([cls.node(it, *SMALL)]) for it in ("a", "b"))
        draw = random.Random(1)
        orders = (("SET", f"order:{it}", json.dumps(order(draw, it))) for it in range(500))
        write(cls.source, 0, *orders)

    def check_restore(self, *words):
        write(self.spare, 0, "FLUSHALL")
        self.spare.cli("backup", "restore", *words)
        self.assertEqual(contents(self.spare), contents(self.source))

    def new_key(self, name):
        run("age-keygen", "-o", self.folder / name)
        return self.folder / name

    def test_json_takes_at_most_a_third_of_its_bytes(self):
        plain, small, points = (self.folder / it for it in ("plain", "small", "points"))
        self.source.cli("backup", "create", plain, "--no-compression")
        self.source.cli("backup", "create", small)
        self.source.cli("backup", "follow", points, "--once")
        for path in (small, *points.glob("*.full")):
            self.assertLess(3 * path.stat().st_size, plain.stat().st_size)
        for path in (plain, small, points):
            self.check_restore(path)

    @needs_age
    def test_age_opens_an_encrypted_backup_and_a_backup_opens_what_age_has_encrypted(self):
        key, ours, theirs = self.new_key("key"), self.folder / "ours", self.folder / "theirs"
        for _ in range(2):
            self.source.cli("backup", "create", ours, "--age-key-file", key)
        run("age", "--decrypt", "-i", key, "-o", self.folder / "opened", ours)
        self.check_restore(self.folder / "opened")
        said = cli("backup", "verify", self.folder / "opened", "--age-key-file", key)
        self.assertIn("is not encrypted", said)
        recipient = run("age-keygen", "-y", key).strip()
        run("age", "-r", recipient, "-o", theirs, self.folder / "opened")
        self.check_restore(theirs, "--age-key-file", key)
        command = [PEERAGE, "backup", "create", "-", "--addr", self.source.addr]
        command += ["--age-key-file", key]
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as piped:
            said = cli("backup", "verify", "-", "--age-key-file", key, stdin=piped.stdout)
        self.assertIn("500 keys", said)

    @needs_age
    def test_a_directory_is_encrypted_and_its_key_can_be_changed(self):
        old, new, both = self.new_key("old"), self.new_key("new"), self.folder / "both"
        both.write_text(old.read_text() + new.read_text())
        follow = ("backup", "follow", self.folder / "directory", "--once", "--age-key-file")
        self.source.cli(*follow, old)
        self.assertIn("an increment", self.source.cli(*follow, both))
        self.assertIn("does not open it", self.source.cli(*follow, new, code=2))
        for _ in range(2):
            self.source.cli(*follow, both, "--keep", "1ms")
        self.assertIn("an increment", self.source.cli(*follow, new))
        starts = {it.read_bytes()[:21] for it in follow[2].glob("0*")}
        self.assertEqual(starts, {b"age-encryption.org/v1"})
        self.check_restore(follow[2], "--age-key-file", new)

    @needs_age
    def test_an_unusable_key_is_refused_and_not_repeated(self):
        key, wrong, file = self.new_key("usable"), self.folder / "wrong", self.folder / "never"
        secret = key.read_text().splitlines()[-1]
        create = ("backup", "create", file, "--age-key-file")
        for text in (secret[:-1], run("age-keygen", "-y", key), ""):
            wrong.write_text(text)
            said = self.source.cli(*create, wrong, code=2)
            self.assertIn("has no secret key", said)
            self.assertNotIn(secret[:30], said)
        self.assertNotIn(secret, self.source.cli(*create, secret, code=2))
        said = self.source.cli(*create, key, code=2, env={"PATH": str(self.folder)})
        self.assertIn("cannot run the program `age`", said)
        self.assertFalse(file.exists())
