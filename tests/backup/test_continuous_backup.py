"""`backup follow`: what its restore points hold and cost, its retention, and its crashes.

A point is restored into a spare node, where Redis commands must show the same as at the source.
"""

import json
import random
import shutil
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor

from harness import PEERAGE, cli, run, wait_for
from harness.case import Case

SMALL = ("--partitions", 16, "--durability", "os")
LIBRARY = "#!lua name=lib\nredis.register_function('seven', function() return 7 end)"
MEMBERS = 6_000


def contents(node):
    found = {}
    for database in range(4):
        with node.connect(database) as redis:
            for key in redis.call("KEYS", "*"):
                found[database, key] = (value_of(redis, key), redis.call("PEXPIRETIME", key))
    return found


def value_of(redis, key):
    match redis.call("TYPE", key):
        case "string":
            return redis.call("GET", key)
        case "list":
            return redis.call("LRANGE", key, 0, -1)
        case "set":
            return set(redis.call("SMEMBERS", key))
        case "zset":
            return redis.call("ZRANGE", key, 0, -1, "WITHSCORES")
        case "hash":
            flat = redis.call("HGETALL", key)
            return dict(zip(flat[::2], flat[1::2]))
    return redis.call("XRANGE", key, "-", "+"), redis.call("XPENDING", key, "group")


def write(node, database, *commands):
    with node.connect(database) as redis:
        return redis.pipeline([it.split() if isinstance(it, str) else it for it in commands])


class ContinuousBackup(Case):
    def setUp(self):
        self.name = self.id().rsplit("_", 1)[1]
        self.directory = self.folder / self.name
        self.source = self.start("source")

    def start(self, role):
        (node,) = self.form([self.node(f"{self.name}-{role}", *SMALL)])
        self.addCleanup(node.kill)
        return node

    def follow(self, *flags, **options):
        return self.source.cli("backup", "follow", self.directory, "--once", *flags, **options)

    def add_point(self, *flags):
        return json.loads(self.follow("-o", "jsonl", *flags).splitlines()[-1])

    def files(self):
        return sorted(self.directory.glob("0*"))

    def check_restores(self, points):
        spare = self.start("spare")
        for point, expected in points:
            write(spare, 0, "FLUSHALL")
            spare.cli("backup", "restore", self.directory, "--at", point["time_ms"], "--yes")
            found = contents(spare)
            self.assertEqual(
                [it for it in found | expected if found.get(it) != expected.get(it)], []
            )
        return spare

    def test_the_list_has_each_point_with_its_size_and_shows_a_hole(self):
        write(self.source, 0, "SET k v")
        times = [self.add_point()["time_ms"] for _ in range(3)]

        def listed(column, **options):
            lines = cli("backup", "list", self.directory, "-o", "jsonl", **options).splitlines()
            return [json.loads(line)[column] for line in lines if line.startswith("{")]

        self.assertEqual(listed("time_ms"), times)
        self.assertEqual(listed("bytes"), [file.stat().st_size for file in self.files()])
        self.files()[1].unlink()
        self.assertEqual(listed("restorable", code=1), [True, False])
        self.assertIn("not a directory", cli("backup", "list", self.files()[0], code=2))

    def test_a_bucket_name_that_resembles_a_database_is_questioned(self):
        write(self.source, 1, "SET k v")
        self.add_point()
        restore = ("backup", "restore", self.directory, "--dry-run", "--bucket", "db1", "--into")
        for name, meant in [("9", "db9"), ("DB09", "db9"), ("db0", "default")]:
            self.assertIn(f"which is the bucket {meant}", self.source.cli(*restore, name))
        for name in ["db9", "2027"]:
            self.assertNotIn("warning", self.source.cli(*restore, name))
        self.assertIn("which is the bucket db3", self.source.cli("bucket", "create", "3"))

    def test_increments_have_deletes_flushes_expiry_times_buckets_and_functions(self):
        node = self.source
        write(node, 0, "MSET a 1 b 2 c 3", "HSET h f v", "EXPIRE c 9000")
        write(node, 1, "SET flushed 1", "RPUSH list 1 2")
        points = [(self.add_point(), contents(node))]
        write(node, 0, "DEL a", "EXPIRE h 9000", "PERSIST c", ("FUNCTION", "LOAD", LIBRARY))
        write(node, 1, "FLUSHDB")
        write(node, 2, "MSET new 1 moved 2")
        node.cli("bucket", "create", "empty")
        node.cli("bucket", "create", "carts")
        for value in ("tea", "jam"):
            node.ask("SET", bucket="carts", key="cart", value=value, context="")
        points.append((self.add_point(), contents(node)))
        node.cli("bucket", "set", "db2", "--single-partition", "--yes")
        write(node, 2, "DEL new")
        points.append((self.add_point(), contents(node)))
        # A restart loses the journal, so no event reports this delete.
        write(node, 0, "DEL b")
        node.stop()
        node.start()
        node.wait_ready()
        points.append((self.add_point(), contents(node)))
        self.assertEqual([it["kind"] for it, _ in points], ["full"] + 3 * ["increment"])
        spare = self.check_restores(points)
        self.assertEqual(write(spare, 0, "FCALL seven 0"), [7])
        buckets = [it | {"conversion": None} for it in node.ask("BUCKETS")["buckets"]]
        self.assertEqual(spare.ask("BUCKETS")["buckets"], buckets)
        cart = spare.ask("GET", bucket="carts", key="cart", siblings=True)
        self.assertEqual(cart["values"], ["jam", "tea"])

    def test_an_increment_has_only_the_changed_members_of_large_collections(self):
        node, draw = self.source, random.Random(1)
        names = [draw.randbytes(20).hex() for _ in range(MEMBERS)]
        pairs = [word for pair in enumerate(names) for word in pair]
        node.cli("bucket", "set", "db3", "--convergent")
        write(node, 3, *(("SADD", "set", *names[at : at + 100]) for at in range(0, 1_000, 100)))
        write(node, 0, ("SADD", "set", *names), ("RPUSH", "list", *names), ("HSET", "hash", *pairs))
        write(node, 0, ("ZADD", "zset", *pairs), "XGROUP CREATE stream group 0 MKSTREAM")
        write(node, 0, *(f"XADD stream * f {name}" for name in names[:500]))
        points = [(self.add_point(), contents(node))]
        write(node, 3, "SADD set new", f"SREM set {names[900]}")
        write(node, 0, "SADD set 7new", "LPUSH list new", "HDEL hash 77", "ZADD zset 99.5 8new")
        write(node, 0, "XREADGROUP GROUP group reader COUNT 2 STREAMS stream >")
        points.append((self.add_point(), contents(node)))
        self.assertGreater(points[0][0]["bytes"], 700_000)
        self.assertLess(points[1][0]["bytes"], 3_000)
        write(node, 0, "LTRIM list 2000 -9", "ZREMRANGEBYRANK zset 9 5000", "RENAME set hash")
        write(node, 0, "SET set string", "EXPIRE stream 9000")
        points.append((self.add_point(), contents(node)))
        self.check_restores(points[1:])

    def test_a_missing_or_altered_file_is_named_and_a_new_full_backup_follows(self):
        for number in range(3):
            write(self.source, 0, f"SET key {number}")
            self.add_point()
        self.assertIn("3 restore points", cli("backup", "verify", self.directory))
        files = self.files()
        for path, other in zip(files, files[1:] + files):
            whole = path.read_bytes()
            altered = whole[:30] + bytes([whole[30] ^ 1]) + whole[31:]
            for wrong in (whole[:-1], altered, other.read_bytes()):
                path.write_bytes(wrong)
                self.assertIn(path.name, cli("backup", "verify", self.directory, code=1))
            path.unlink()
            if path == files[-1]:
                for action in (["verify"], ["list"], ["restore", "--dry-run"]):
                    words = ("backup", *action, self.directory)
                    self.assertIn("lacks 1 later point", self.source.cli(*words, code=1))
                    self.assertIn(files[-2].name, self.source.cli(*words, "--allow-partial"))
            else:
                said = cli("backup", "verify", self.directory, code=1)
                self.assertIn(f"{path.name[:10]}-* is missing", said)
            path.write_bytes(whole)
        self.assertIn("name its directory", cli("backup", "verify", files[0], code=1))
        files[1].write_bytes(b"")
        self.assertEqual(self.add_point()["kind"], "full")
        self.source = self.start("other")
        self.assertIn("use another directory", self.follow(code=2))

    def test_a_chain_is_deleted_only_when_an_intact_one_covers_the_retention(self):
        first = self.add_point()
        self.add_point()
        self.add_point("--full-every", "1ms")
        self.assertEqual([it.suffix for it in self.files()], [".full", ".increment", ".full"])
        self.files()[2].write_bytes(b"")
        self.assertIn("the older backups are kept", self.follow("--keep", "1ms"))
        self.assertEqual(len(self.files()), 4)
        self.add_point("--keep", "1ms")
        self.assertEqual([int(it.name[:10]) for it in self.files()], [4, 5])
        cli("backup", "verify", self.directory)
        said = self.source.cli(
            "backup", "restore", self.directory, "--at", first["time_ms"], code=1
        )
        self.assertIn("outside the retention", said)
        self.assertIn("such as 10s", self.follow("--keep", "7", code=2))

    def test_it_goes_on_with_an_increment_after_a_crash(self):
        metrics = self.folder / "backup.prom"
        flags = ("--interval", "20ms", "--metrics-file", metrics, "--addr", self.source.addr)
        command = [PEERAGE, "backup", "follow", self.directory, *flags]
        with subprocess.Popen(command, stderr=subprocess.DEVNULL) as process:
            try:
                wait_for("three points", lambda: len(self.files()) > 2)
                self.assertIn("another backup is writing", self.follow(code=1))
            finally:
                process.kill()
        self.add_point()
        state, earlier = self.directory / "state", self.folder / "earlier"
        for is_renamed in (False, True):
            # The two moments of a commit: before and after the point has got its name.
            shutil.copy(state, earlier)
            write(self.source, 0, f"SET {is_renamed} 1")
            self.add_point()
            state.rename(self.directory / "state.next")
            earlier.rename(state)
            if not is_renamed:
                self.files()[-1].rename(self.directory / "point.next")
            cli("backup", "verify", self.directory)
            point = self.add_point("--metrics-file", metrics)
        self.assertEqual({it.suffix for it in self.files()[1:]}, {".increment"})
        self.check_restores([(point, contents(self.source))])
        text = metrics.read_text()
        self.assertIn(f"peerage_backup_timestamp_seconds {point['time_ms'] // 1000}\n", text)
        self.assertEqual(run("promtool", "check", "metrics", input=text), "")

    def test_it_outlasts_a_full_log_and_a_rotated_token(self):
        flags, tokens = self.tokens()
        (node,) = self.form([self.node("guarded", *SMALL, *flags)], flags)
        self.addCleanup(node.kill)
        accepted, own = flags[1], self.folder / "own.token"
        own.write_text(tokens["read"])
        command = [PEERAGE, "backup", "follow", self.directory, "--addr", node.addr, "-o", "jsonl"]
        command += ["--interval", "100ms", "--token-file", own]
        with open("/dev/full", "wb") as log:
            process = subprocess.Popen(command, stdout=log, stderr=log)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        wait_for("two points", lambda: len(self.files()) > 1)
        lines = accepted.read_text().splitlines(keepends=True)
        accepted.write_text("".join(line for line in lines if "read" not in line.split()))
        node.process.send_signal(signal.SIGHUP)
        wait_for("the revocation", lambda: not node.ask("AUTH", token=tokens["read"])["ok"])
        before = len(self.files())
        own.write_text(tokens["write"])
        wait_for("further points", lambda: len(self.files()) > before + 2)

    def test_it_writes_nothing_to_a_cluster_that_is_busy(self):
        self.source, *others = self.cluster(3, *SMALL)
        for node in (self.source, *others):
            self.addCleanup(node.kill)
        cursor = self.source.ask("CHANGES")["cursor"]
        with ThreadPoolExecutor(1) as pool:
            points = pool.submit(lambda: [self.add_point() for _ in range(2)])
            while not points.done():
                others[0].ask(
                    "BULK_SET",
                    bucket="db1",
                    items=[{"key": f"k{it}", "value": "v"} for it in range(40)],
                )
        self.assertEqual([it["kind"] for it in points.result()], ["full", "increment"])
        events = self.source.ask("CHANGES", cursor=cursor)["events"]
        self.assertEqual([it for it in events if it["event"] != "reset"], [])
