"""Backups in a real S3 server: what they restore after kills and cuts, and their errors."""

import base64
import itertools
import json
import os
import random
import subprocess
import unittest
from collections import Counter

from backup.object_storage import BUCKET, KEY_ID, SECRET, Proxy, Server
from backup.test_continuous_backup import SMALL, contents, write
from harness import PATIENCE, PEERAGE, cli, run, wait_for
from harness.case import Case


@unittest.skipUnless(
    "SEAWEEDFS" in os.environ or os.environ.get("CI") == "true", "it needs $SEAWEEDFS and age"
)
class ObjectStorage(Case):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cli("certs", "create", "--dir", cls.folder / "certs", "node=127.0.0.1")
        cls.server = Server(cls.folder / "weed", cls.folder / "certs" / "node")
        cls.addClassCleanup(cls.server.stop)
        (cls.source,), (cls.spare,) = (cls.form([cls.node(it, *SMALL)]) for it in ("a", "b"))
        cls.key, cls.wrong_key = (["--age-key-file", cls.folder / it] for it in ("key", "wrong"))
        for _, path in (cls.key, cls.wrong_key):
            run("age-keygen", "-o", path)
        cls.server.wait_ready()

    def setUp(self):
        self.name = self.id().rsplit(".", 1)[1][5:40]
        self.url = f"s3://{BUCKET}/{self.name}"
        self.proxy = Proxy(self.server.ports["s3"])
        self.addCleanup(self.proxy.stop)
        # No setting of the user who runs the test may apply.
        self.env = {
            "PATH": os.environ["PATH"],
            "HOME": str(self.folder / self.name),
            "AWS_ENDPOINT_URL": f"http://127.0.0.1:{self.proxy.server_port}",
            "AWS_ACCESS_KEY_ID": KEY_ID,
            "AWS_SECRET_ACCESS_KEY": SECRET,
        }
        write(self.source, 0, "FLUSHALL", "SET greeting hello", "HSET user name Ada")
        write(self.source, 1, "RPUSH list 1 2 3", "SET brief 1 EX 9000")

    def backup(self, action, *flags, node=None, url=None, code=0, **variables):
        words = ("backup", action, url or self.url, *flags)
        said = (node or self.source).cli(*words, code=code, env=self.env | variables)
        for secret in (SECRET, "X-Amz-", "AGE-SECRET-KEY"):
            self.assertNotIn(secret, said)
        return said

    def start(self, action, *flags):
        command = [PEERAGE, "backup", action, self.url, *flags, "--addr", self.source.addr]
        process = subprocess.Popen(command, env=self.env, stderr=subprocess.PIPE, text=True)
        self.addCleanup(process.communicate)
        self.addCleanup(process.kill)
        return process

    def kill_at(self, is_chosen, action, *flags):
        """Runs a command, and kills it when it has sent a chosen request, which is then lost."""

        def fault(method, target):
            if not is_chosen(method, target):
                return None
            process.kill()
            return "refuse"

        self.proxy.fault = fault
        process = self.start(action, *flags)
        self.assertEqual(process.wait(PATIENCE), -9)
        self.proxy.fault = lambda *_: None

    def break_in_turn(self, *faults):
        """Gives each fault to the first request with its method and a part of its target."""
        left = list(faults)

        def fault(method, target):
            found = next((it for it in left if it[0] == method and it[1] in target), None)
            return left.pop(left.index(found))[2] if found else None

        self.proxy.fault = fault
        return left

    def check_restore(self, expected, *flags):
        write(self.spare, 0, "FLUSHALL")
        self.backup("restore", "--yes", *flags, node=self.spare)
        self.assertTrue(contents(self.spare) == expected, "the restored keys differ")

    def add_noise(self):
        """Adds values that fill two parts of an upload even when they are compressed."""
        draw = random.Random(1)
        values = [base64.b64encode(draw.randbytes(100_000)) for _ in range(90)]
        write(self.source, 2, *(("SET", f"noise{at}", it) for at, it in enumerate(values)))

    def points(self):
        return [it for it in self.server.names(self.name) if it[0].isdigit()]

    def test_an_upload_that_is_killed_or_cut_off_leaves_the_earlier_backup(self):
        self.backup("create")
        earlier, expected = self.server.read(self.name), contents(self.source)
        self.add_noise()
        self.kill_at(lambda _, target: "partNumber=2" in target, "create")
        self.kill_at(lambda method, target: method == "POST" and "uploadId" in target, "create")
        self.proxy.fault = lambda _, target: "refuse" if "partNumber=2" in target else None
        self.assertIn("cannot write", self.backup("create", code=1, AWS_MAX_ATTEMPTS="2"))
        self.assertEqual(self.proxy.seen[-1][0], "DELETE")
        self.assertEqual(self.server.read(self.name), earlier)
        self.check_restore(expected)

    def test_transfers_go_on_after_faults_and_restore_exactly(self):
        self.add_noise()
        left = self.break_in_turn(
            ("POST", "uploads", "forget"),
            ("PUT", "partNumber=1", "alter"),
            *(("PUT", "partNumber=2", it) for it in ("refuse", "forget", "busy")),
            ("POST", "uploadId", "forget"),
        )
        self.backup("create", *self.key)
        self.assertEqual(left, [])
        self.assertEqual(sum("partNumber=1" in it[1] for it in self.proxy.seen), 2)
        left = self.break_in_turn(*8 * [("GET", f"/{self.name}?", "halve")])
        self.check_restore(contents(self.source), *self.key)
        self.assertEqual(left, [])
        self.assertIn(206, self.proxy.statuses)

    def test_a_download_notices_that_its_object_was_replaced(self):
        self.backup("create")
        reads = itertools.count()

        def fault(_, target):
            number = -1 if "list-type" in target else next(reads)
            if number == 2:
                self.server.write(self.name, self.server.read(self.name)[::-1])
            return "halve" if number == 1 else None

        self.proxy.fault = fault
        self.assertIn("replaced while it was being read", self.backup("verify", code=1))

    def test_a_wrong_key_and_a_damaged_object_are_named_and_nothing_is_written(self):
        write(self.spare, 0, "FLUSHALL")
        for key in ([], self.key):
            self.backup("create", "--replace", *key)
            whole = self.server.read(self.name)
            self.assertEqual(b"hello" in whole, not key)
            for wrong in (whole[:-1], whole[:-50] + bytes([whole[-50] ^ 1]) + whole[-49:]):
                self.server.write(self.name, wrong)
                for action in ("verify", "restore"):
                    self.assertIn("altered", self.backup(action, *key, node=self.spare, code=1))
        self.server.write(self.name, whole)
        for key, why in (([], "it is encrypted"), (self.wrong_key, "does not open it")):
            for action, code in (("verify", 1), ("restore", 1), ("create", 2)):
                self.assertIn(why, self.backup(action, *key, node=self.spare, code=code))
        self.assertEqual((contents(self.spare), self.server.read(self.name)), ({}, whole))
        self.check_restore({(0, "greeting"): ("hello", -1)}, *self.key, "--key", "greeting")

    def test_only_a_backup_of_the_same_cluster_is_replaced_even_in_an_outage(self):
        self.server.write(self.name, b"my notes")
        self.assertIn("is not a backup", self.backup("create", code=2))
        self.backup("create", "--replace")
        self.assertIn("holds a backup of cluster", self.backup("create", node=self.spare, code=2))
        self.proxy.seen.clear()
        self.backup("create")
        reads = sum(method == "GET" for method, *_ in self.proxy.seen)
        whole = self.server.read(self.name)
        for failing in range(reads):
            self.break_in_turn(*failing * [("GET", "", None)], ("GET", "", "busy"))
            command = [PEERAGE, "backup", "create", self.url, "--addr", self.spare.addr]
            env = self.env | {"AWS_MAX_ATTEMPTS": "1"}
            done = subprocess.run(command, env=env, capture_output=True, check=False)
            self.assertIn(done.returncode, (1, 2))
        self.assertEqual(self.server.read(self.name), whole)

    def test_follow_goes_on_with_increments_after_a_kill_at_each_step_of_a_commit(self):
        flags, points = ("--once", "-o", "jsonl", *self.key), []
        steps = [("PUT", "/state.next?"), ("PUT", ".increment?"), ("PUT", "/state?")]
        self.backup("follow", *flags)
        for number, step in enumerate([*steps, ("DELETE", "/state.next?")]):
            write(self.source, 0, f"SET killed {number}", f"SADD set {number}")
            self.kill_at(
                lambda method, target, step=step: method == step[0] and step[1] in target,
                *("follow", "--once", *self.key),
            )
            self.backup("verify", *self.key)
            write(self.source, 1, "LPOP list")
            point = json.loads(self.backup("follow", *flags).splitlines()[-1])
            points.append((point["time_ms"], contents(self.source)))
        kinds = Counter(it.split(".")[1] for it in self.points())
        self.assertEqual(kinds, {"full": 1, "increment": 6})
        self.assertEqual(self.server.names(self.name), [*self.points(), "state"])
        for time_ms, expected in points:
            self.check_restore(expected, "--at", time_ms, *self.key)
        rows = [json.loads(it) for it in self.backup("list").splitlines() if it.startswith("{")]
        sizes = {it: len(self.server.read(f"{self.name}/{it}")) for it in self.points()}
        self.assertEqual({row["file"]: row["bytes"] for row in rows}, sizes)
        self.assertEqual(point["bytes"], rows[-1]["bytes"])

    def test_follow_outlasts_outages_and_keeps_a_second_writer_out(self):
        self.env["AWS_MAX_ATTEMPTS"] = "1"
        follower = self.start("follow", "--interval", "50ms")
        wait_for("two points", lambda: len(self.points()) > 1)
        for fault in [("PUT", ".increment?", "forget"), ("PUT", "/state?", "refuse")]:
            write(self.source, 0, "INCR outages")
            left, before = self.break_in_turn(fault), len(self.points())
            wait_for("more points", lambda n=before, it=left: not it and len(self.points()) > n + 3)
        self.assertIn("another backup is writing", self.backup("follow", "--once", code=1))
        self.assertIn("is intact", self.backup("verify"))
        self.check_restore(contents(self.source))
        self.assertEqual(sum(it.endswith(".full") for it in self.points()), 1)
        # Another host takes the lock, as it would after a long cut, and renews it.
        beats = itertools.count()

        def renew_until_the_end():
            lock = f"peerage backup follow\nelsewhere\n1\n1\n{next(beats)}\n"
            self.server.write(f"{self.name}/lock", lock.encode())
            return follower.poll() is not None

        wait_for("the follower to give up", renew_until_the_end)
        self.assertIn("another backup has taken its lock", follower.stderr.read())
        self.assertEqual(follower.returncode, 1)

    def test_follow_deletes_old_points_and_refuses_another_key_or_cluster(self):
        self.backup("follow", "--once")
        self.assertIn("are not encrypted", self.backup("follow", "--once", *self.key))
        self.backup("follow", "--once", "--keep", "1ms", *self.key)
        points = self.points()
        self.assertEqual([int(it[:10]) for it in points], [2, 3])
        self.assertIn("it is encrypted", self.backup("follow", "--once", code=2))
        self.assertIn("does not open", self.backup("follow", "--once", *self.wrong_key, code=2))
        said = self.backup("follow", "--once", *self.key, node=self.spare, code=2)
        self.assertIn("use another directory", said)
        self.assertIn("names a directory", self.backup("create", code=2))
        self.assertEqual(self.points(), points)
        self.server.write(f"{self.name}/{points[1]}", b"age-encryption.org/v1\n")
        self.assertIn(points[1], self.backup("verify", *self.key, code=1))

    def test_a_profile_gives_the_credentials_the_server_and_its_authority(self):
        shared = self.folder / self.name / ".aws"
        shared.mkdir(parents=True)
        endpoint = f"https://127.0.0.1:{self.server.ports['https']}"
        (shared / "config").write_text(f"[profile night]\nendpoint_url = {endpoint}\n")
        login = f"aws_access_key_id = {KEY_ID}\naws_secret_access_key={SECRET}\n"
        (shared / "credentials").write_text(f"[night]\n{login}[default]\naws_access_key_id = x\n")
        self.env = {it: self.env[it] for it in ("PATH", "HOME")} | {"AWS_PROFILE": "night"}
        self.assertIn("AWS_CA_BUNDLE", self.backup("create", code=2))
        self.env["AWS_CA_BUNDLE"] = str(self.folder / "certs" / "ca.crt")
        self.backup("create")
        self.check_restore(contents(self.source))

    def test_a_directory_may_have_an_odd_name_and_more_files_than_one_listing_holds(self):
        folder = f"{self.name}/a b+c%20é"
        self.url = f"s3://{BUCKET}/{folder}/"
        for number in range(1_000):
            self.server.write(f"{folder}/-{number}", b"")
        self.backup("follow", "--once")
        self.assertIn("an increment", self.backup("follow", "--once"))
        self.check_restore(contents(self.source))
        self.assertTrue(any("continuation-token" in it[1] for it in self.proxy.seen))

    def test_wrong_settings_are_named_before_the_cluster_is_read(self):
        for url, variables, why in [
            (None, {"AWS_SECRET_ACCESS_KEY": SECRET + "x"}, "SignatureDoesNotMatch"),
            (None, {"AWS_SECRET_ACCESS_KEY": ""}, "needs credentials"),
            (None, {"AWS_PROFILE": "missing"}, "lack the profile"),
            (None, {"AWS_ENDPOINT_URL": "127.0.0.1"}, "must be a URL"),
            ("s3://missing/name", {}, "NoSuchBucket"),
            (f"s3://{KEY_ID}:{SECRET}@{BUCKET}/name", {}, "without a login"),
            (f"s3://{BUCKET}/a/../b", {}, "only dots"),
            ("gs://bucket/name", {}, "s3://BUCKET/NAME"),
        ]:
            for action in ("create", "follow", "verify", "restore"):
                self.assertIn(why, self.backup(action, url=url, code=2, **variables))
        self.assertIn("set TMPDIR", self.backup("create", code=1, TMPDIR=str(self.folder / "none")))
        self.assertIn("NoSuchKey", self.backup("verify", code=2))
        self.assertIn("no restore point", self.backup("list", code=1))
        self.assertEqual({method for method, *_ in self.proxy.seen}, {"GET"})
