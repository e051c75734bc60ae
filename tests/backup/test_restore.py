"""Restores of a part of a backup, into buckets of other policies, and with many siblings."""

import datetime
import json
import os
import subprocess
import zoneinfo

from harness import ROOT, run, wait_for
from harness.case import Case

EXPIRY_MS = 2**42


class RestoreCase(Case):
    def restore(self, *flags, **options):
        words = ("backup", "restore", self.path, *flags)
        return self.server.cli(*words, stdin=subprocess.DEVNULL, **options)

    def back_up(self):
        self.server.cli("backup", "create", self.path)

    def call(self, command, bucket, **fields):
        with self.server.connect_json() as connection:
            return connection.call(command, bucket=bucket, **fields)

    def put(self, bucket, **values):
        for key, value in values.items():
            self.call("SET", bucket, key=key, value=value)

    def values(self, bucket):
        keys = self.call("KEYS", bucket)["keys"]
        return {key: self.call("GET", bucket, key=key)["value"] for key in keys}

    def policies(self):
        return {it["name"]: it for it in self.server.ask("BUCKETS")["buckets"]}


class OneNode(RestoreCase):
    def setUp(self):
        (self.server,) = self.cluster(1, "--partitions", 16)
        self.addCleanup(self.server.kill)
        self.path = self.server.folder / "backup"

    def test_one_database_returns_and_the_others_keep_their_later_writes(self):
        self.put("db1", cart="milk")
        self.put("db2", balance="10")
        self.back_up()
        self.put("db2", balance="99")
        self.call("BUCKET_SET", "default", view="siblings")
        policies = self.policies()
        self.enterContext(self.server.connect(1)).call("FLUSHDB")
        self.assertIn("plan: bucket db1: write 1 key\n", self.restore("--bucket", "db1"))
        self.assertEqual(self.values("db1"), {"cart": "milk"})
        self.assertEqual(self.values("db2"), {"balance": "99"})
        self.assertEqual(self.policies(), policies)
        self.server.wait_log("restore wrote 1 key and deleted 0: the keys of db1 as of")
        self.restore("--bucket", "db2", "--into", "before")
        self.assertEqual(self.values("before"), {"balance": "10"})
        self.assertEqual(self.values("db2"), {"balance": "99"})

    def test_extra_keys_are_deleted_only_within_the_selection_and_after_a_confirmation(self):
        self.put("db1", user1="old", job1="old")
        self.back_up()
        later = dict.fromkeys(("user1", "user2", "job1", "job2"), "new")
        self.put("db1", **later)
        self.put("db2", **later)
        flags = ("--bucket", "db1", "--prefix", "user", "--delete-extra")
        self.assertIn("1 key ('user2') will be deleted", self.restore(*flags, "--dry-run", "--yes"))
        self.assertIn("add --yes", self.restore(*flags, code=2))
        for wrong, code, why in (
            (("--bucket", "bd1", "--delete-extra"), 1, "its buckets are: db1, default"),
            (("--prefix", "usr"), 1, "no keys with the prefix 'usr'"),
            (("--prefix", ""), 2, "--prefix is empty"),
            (("--into", "db2"), 2, "--bucket"),
            (("--at", "5m"), 2, "holds only one time"),
        ):
            self.assertIn(why, self.restore(*wrong, "--yes", code=code))
        told = self.restore("--prefix", "usr", "--delete-extra")
        self.assertIn("the backup has no keys with the prefix 'usr'", told)
        self.assertEqual(self.values("db1"), later)
        self.restore(*flags, "--yes")
        self.assertEqual(self.values("db1"), {"user1": "old", "job1": "new", "job2": "new"})
        self.assertEqual(self.values("db2"), later)
        self.restore("--delete-extra", "--yes")
        self.assertEqual(self.values("db1"), {"user1": "old", "job1": "old"})
        self.assertEqual(self.values("db2"), {})

    def test_one_key_is_restored_without_the_keys_that_begin_with_its_name(self):
        self.put("db1", order1="old", order12="old")
        self.back_up()
        self.put("db1", order1="new", order12="new")
        self.assertIn("no keys with the name 'order'", self.restore("--key", "order", code=1))
        self.assertIn("--key", self.restore("--key", "order1", "--delete-extra", code=2))
        self.assertIn("add --yes", self.restore("--key", "order1", code=2))
        self.restore("--key", "order1", "--yes")
        self.assertEqual(self.values("db1"), {"order1": "old", "order12": "new"})

    def test_a_backup_works_where_folders_cannot_be_synced(self):
        library = self.folder / "share.so"
        run("cc", "-shared", "-fPIC", ROOT / "tests/harness/no_folder_sync.c", "-o", library)
        self.put("db1", key="old")
        self.server.cli("backup", "create", self.path, env={**os.environ, "LD_PRELOAD": library})
        self.put("db1", key="new")
        self.restore("--yes")
        self.assertEqual(self.values("db1"), {"key": "old"})

    def test_every_policy_takes_the_keys_with_their_expiry_times(self):
        redis = self.enterContext(self.server.connect())
        redis.call("SET", "login", "a long name")
        redis.call("INCRBY", "visits", 7)
        redis.call("SADD", "roles", "admin")
        redis.call("HSET", "user", "name", "Ada Lovelace")
        saved = self.values("default")
        for key in saved:
            redis.call("PEXPIREAT", key, EXPIRY_MS)
        self.back_up()

        def check(bucket, *flags):
            policies = self.policies()
            self.restore(*flags, "--yes")
            self.assertEqual((self.values(bucket), self.policies()), (saved, policies))
            for key in saved:
                found = self.call("GET", bucket, key=key)
                self.assertEqual((found["expires_ms"], found.get("siblings")), (EXPIRY_MS, None))

        switches = ("convergent", "linearizable", "single_partition", "allow_mult", "evict")
        for name, value in (dict.fromkeys(switches, True) | {"value_bytes_max": 4}).items():
            with self.subTest(name):
                self.call("BUCKET_CREATE", name, **{name: value})
                self.put(name, login="x", roles="x", extra="x")
                check(name, "--bucket", "default", "--into", name, "--delete-extra")
        redis.call("FLUSHDB")
        self.call("BUCKET_SET", "default", convergent=True)
        check("default")
        self.assertEqual(redis.call("INCR", "visits"), 8)

    def test_a_type_that_does_not_merge_is_named_before_anything_is_written(self):
        self.put("db1", name="Ada")
        self.call("SET", "db1", key="jobs", collection="list", value=["mail"])
        self.back_up()
        self.call("BUCKET_CREATE", "stats", convergent=True)
        flags = ("--bucket", "db1", "--into", "stats", "--yes")
        self.assertRegex(self.restore(*flags, code=1), "'jobs'.* Nothing was written")
        self.assertEqual(self.values("stats"), {})
        self.restore(*flags, "--prefix", "n")
        self.assertEqual(self.values("stats"), {"name": "Ada"})

    def test_an_element_that_is_too_long_is_found_before_anything_is_written(self):
        redis = self.enterContext(self.server.connect())
        redis.call("RPUSH", "list", "x" * 900, b'a"\\\x01\xff' * 300)
        self.back_up()
        (self.server,) = self.cluster(1, "--value-bytes-max", "1kB")
        self.assertIn("--value-bytes-max 1500 or more. Nothing was written", self.restore(code=1))

    def test_a_time_is_local_and_one_that_cannot_be_restored_changes_nothing(self):
        times, files = [], []
        for value in "abc":
            self.put("db1", key=value)
            printed = self.server.cli("backup", "follow", self.path, "--once", "-o", "jsonl")
            (point,) = (json.loads(it) for it in printed.splitlines() if it.startswith("{"))
            times.append(point["time_ms"])
            files.append({it for it in self.path.rglob("*") if it.is_file()})
        zone = "Asia/Kolkata"
        local = datetime.datetime.fromtimestamp(times[1] / 1000, zoneinfo.ZoneInfo(zone))
        typed = f"{local:%F %T.%f}"[:-3]
        for text, host in ((typed, zone), (f"{typed} {zone}", "America/Lima")):
            printed = self.restore("--at", text, "--yes", env=os.environ | {"TZ": host})
            self.assertIn(f"restore point is {typed} +05:30 ({zone})", printed)
        self.assertIn("TZ", self.restore("--at", typed, code=2, env=os.environ | {"TZ": "A/B"}))
        for text, code in (("3 days ago", 1), ("2999-01-01", 2), ("soon", 2)):
            self.assertIn("Nothing was written", self.restore("--at", text, "--yes", code=code))
        (increment,) = files[1] - files[0]
        increment.write_bytes(increment.read_bytes()[:-1])
        self.assertIn(increment.name, self.restore("--yes", code=1))
        increment.unlink()
        self.assertIn("missing", self.restore("--yes", code=1))
        self.assertEqual(self.values("db1"), {"key": "b"})
        self.restore("--at", times[0], "--yes")
        self.assertEqual(self.values("db1"), {"key": "a"})


class ManySiblings(RestoreCase):
    def test_a_key_beyond_the_limit_keeps_its_newest_siblings_or_their_merge(self):
        nodes = self.cluster(2, "--partitions", 16, "--replicas", 2)
        self.server, self.path = nodes[0], self.folder / "backup"
        self.call("BUCKET_CREATE", "carts", view="siblings")
        self.call("BUCKET_SET", "carts", prefix="merged", merge="union")
        self.put("carts", other="1")
        for node in nodes:
            node.kill()
        for node in nodes:
            self.server = node
            node.start()
            wait_for("writes", lambda it=node: it.ask("SET", key="k", value=1, level="one")["ok"])
            for number in range(40):
                for key in ("plain", "merged"):
                    value = [f"{node.name}:{number}"]
                    self.call("SET", "carts", key=key, value=value, context="", level="one")
            node.kill()
        for node in nodes:
            node.start()
        for node in nodes:
            node.wait_ready()

        def siblings(bucket):
            return self.call("GET", bucket, key="plain", siblings=True)["values"]

        shown, saved = self.values("carts"), siblings("carts")
        self.assertEqual((len(saved), len(json.loads(shown["merged"]))), (80, 80))
        self.back_up()
        for bucket in ("copy", "carts"):
            printed = self.restore("--bucket", "carts", "--into", bucket, "--yes")
            self.assertIn("dropped from 1 key ('plain')", printed)
            self.assertEqual((self.values(bucket), siblings(bucket)), (shown, saved[:64]))
