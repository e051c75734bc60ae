"""The way back to Redis: `export --rdb` and `redis-cli --rdb`, judged by real servers.

$REDIS_NEW and $VALKEY name further servers that must load the files.
"""

import contextlib
import json
import os
import re
import signal
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

from harness import PEERAGE, Connection, ErrorReply, free_port, run, wait_for
from harness.case import Case
from harness.raw_client import Client

SERVERS = ["redis-server", *filter(None, map(os.environ.get, ["REDIS_NEW", "VALKEY"]))]
LATER_MS = 4_000_000_000_123
LIBRARY = "#!lua name=own\nredis.register_function('seven', function() return 7 end)"
#: With these, a collection of a few thousand elements has several parts, as have pending entries.
SMALL_PARTS = ("--value-bytes-max", "32KiB", "--partitions", 8)
AWKWARD = [b"", bytes(range(256)), "007", "-0", "-129", 2**31, 2**63, '"\\', "x" * 20_000]
SCORES = ["inf", "-inf", "1e-300", "0.30000000000000004", 2**53, 0, 0, -1, "1.5e308"]
HANDSHAKE = "REPLCONF capa eof rdb-only 1"
#: Top levels that define `f`, a function for 7. Every server runs only the first two as they are.
TOP_LEVELS = [
    "local function f() return tonumber(cjson.encode(7)) end",
    "local n = redis.LOG_NOTICE + ('redis'):len() local function f() return n end",
    "redis.log(redis.LOG_DEBUG, 'loading') local function f() return 7 end",
    "local decode = cjson.decode local function f() return decode('7') end",
    "local n = select('#', ...) for _ in pairs{1} do n = n + 7 end local function f() return n end",
    "local call = redis.call local function f() return #call('ping').ok + 3 end",
    "local redis = redis local function f() return #redis.call('ping').ok + 3 end",
    "local function f() return #'\0 \\\0 \\\\\0.' end",
    "redis.seven = 7 local function f() return redis.seven end",
    "local n = redis.missing or 7 local function f() return n end",
]
#: States that Redis checks when it loads a file, or that its own commands would not make.
EXTREMES = """
XADD last 1-18446744073709551615 f v | XADD last 18446744073709551615-0 f v
XGROUP CREATE last ahead $ ENTRIESREAD 9223372036854775807
XADD emptied 5-5 f v | XGROUP CREATE emptied g 0 | XREADGROUP GROUP g c STREAMS emptied >
XCLAIM emptied g d 0 5-5 RETRYCOUNT 9223372036854775807 | XDEL emptied 5-5
XSETID emptied 9-9 ENTRIESADDED 0 | XGROUP SETID emptied g 0
SADD numbers 1 01 +1 -0 0 9223372036854775808 | ZADD scores -0 0 0 -0 5e-324 tiny
SET sketch HYLLbroken | SET 1 a | SET 01 b | PEXPIREAT 1 200000000000000
""".replace("\n", "|").strip("|")


def every_type():
    for number, (value, score) in enumerate(zip(AWKWARD, SCORES)):
        yield from [("SET", number, value), ("RPUSH", "list", value), ("SADD", "set", value)]
        yield from [("HSET", "hash", number, value), ("ZADD", "zset", score, value)]
        yield "XADD", "stream", f"{number + 1}-{9 - number}", number % 2, value, "a", 1, "a", 2
    yield from [("SETBIT", "bits", 999, 1), ("GEOADD", "places", 13.36, 38.11, "Palermo")]
    yield from [("PFADD", "sparse", "a", "b"), ("PFADD", "dense", *range(5_000))]
    yield "XGROUP", "CREATE", "no entries", "g", "$", "MKSTREAM"
    yield "SELECT", 15
    for number in range(3_000):
        name = f"{number * 7919 % 3001:>40}"
        yield from [("LPUSH", "list", name), ("SADD", "set", name), ("HSET", "hash", name, number)]
        yield from [("ZADD", "zset", number % 97 / 3, name), ("XADD", "stream", "*", "job", name)]
    for group in ["workers", "zz", "idle"]:
        yield "XGROUP", "CREATE", "stream", group, 0
        yield "XGROUP", "CREATECONSUMER", "stream", group, "asleep"
    for turn in range(50):
        group = "workers" if turn % 2 else "zz"
        yield "XREADGROUP", "GROUP", group, turn % 3, "COUNT", 100, "STREAMS", "stream", ">"
    yield "XAUTOCLAIM", "stream", "workers", "thief", 0, 0, "COUNT", 150
    yield "XTRIM", "stream", "MAXLEN", 2_990
    for database in [15, 0]:
        yield "SELECT", database
        for number, key in enumerate(["list", "set", "hash", "zset", "stream", "1", "dense"]):
            yield "PEXPIREAT", key, LATER_MS + number
    yield from [("XDEL", "stream", "9-1"), ("SELECT", 7), ("SET", b"\xff\x00", "binary key")]
    yield "FUNCTION", "LOAD", LIBRARY


def contents(redis):
    """The digest of all values, and what that leaves out: expiry times, groups and functions."""
    found = {"functions": redis.call("FUNCTION", "LIST", "WITHCODE")}
    for database in [0, 15]:
        redis.call("SELECT", database)
        for key in redis.call("KEYS", "*"):
            found[database, key] = redis.pipeline(
                [("PEXPIRETIME", key), ("DEBUG", "DIGEST-VALUE", key)]
            )
            if redis.call("TYPE", key) == "stream":
                # The second entry of the small stream is not text.
                info = redis.call("XINFO", "STREAM", key, "FULL", "COUNT", int(database == 0))
                for name, value in zip(info[::2], info[1::2]):
                    if not name.startswith("radix-tree"):
                        found[database, key, name] = value
    return {**found, "digest": redis.call("DEBUG", "DIGEST")}


class Exports(Case):
    @contextlib.contextmanager
    def redis(self, file, program="redis-server"):
        port = free_port()
        command = [program, "--bind", "127.0.0.1", "--port", str(port), "--dir", file.parent]
        command += ["--dbfilename", file.name, "--enable-debug-command", "yes"]
        command += ["--sanitize-dump-payload", "yes"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
            try:
                log = ""
                while "Ready to accept" not in log:
                    log += (line := server.stdout.readline())
                    self.assertTrue(line, log)
                with Connection(port) as connection:
                    yield connection
            finally:
                server.kill()

    def export(self, node, *flags, **options):
        file = self.folder / "export.rdb"
        return file, node.cli("export", file, "--rdb", "--replace", *flags, **options)

    def fetch(self, node, *flags, **options):
        file = self.folder / "fetched.rdb"
        return file, run("redis-cli", "-p", node.port, "--rdb", file, *flags, **options)


class RoundTrip(Exports):
    def test_every_type_returns_with_equal_values_and_expiry_times(self):
        nodes, original = self.cluster(3, *SMALL_PARTS), self.folder / "original.rdb"
        with self.redis(original) as source:
            source.pipeline([*every_type(), ["SAVE"]])
        nodes[0].cli("import", original)
        files = [self.export(nodes[1])[0], self.fetch(nodes[2])[0]]
        for program in SERVERS:
            with self.redis(original, program) as redis:
                expected = contents(redis)
            self.assertEqual(expected[15, "list"][0], LATER_MS)
            for file in files:
                with self.subTest(program, file=file.name), self.redis(file, program) as redis:
                    found = contents(redis)
                    self.assertEqual([it for it in expected if found.get(it) != expected[it]], [])

    def test_transactions_that_run_meanwhile_are_whole(self):
        [node], is_done = self.cluster(1, *SMALL_PARTS), threading.Event()
        accounts = [f"{{bank}}{number}" for number in range(2_500)]

        def transfer(number):
            payer, payee = accounts[number % 2_500], accounts[number * 7 % 2_499]
            return [["MULTI"], ["DECR", payer], ["INCR", payee], ["EXEC"]]

        def keep_transferring(client, number=0):
            while not is_done.is_set():
                client.pipeline(transfer(number := number + 1))

        with node.connect() as client, ThreadPoolExecutor() as pool:
            client.call("MSET", *(word for account in accounts for word in (account, 10)))
            transfers = pool.submit(keep_transferring, client)
            try:
                files = [self.export(node)[0], self.fetch(node)[0]]
            finally:
                is_done.set()
            transfers.result()
        for file in files:
            with self.redis(file) as redis:
                self.assertEqual(sum(map(int, redis.call("MGET", *accounts))), 25_000)

    def test_convergent_values_become_plain_and_what_is_left_out_is_named(self):
        nodes = self.cluster(2, *SMALL_PARTS)
        nodes[0].cli("bucket", "set", "db1", "--convergent")
        nodes[0].cli("bucket", "create", "carts")
        wait_for("the buckets", lambda: "carts" in nodes[1].cli("bucket", "list"))
        for node in nodes:
            with node.connect(1) as client:
                client.pipeline([("INCRBY", "n", 4), ("HINCRBY", "h", "f", 3)])
                for first in range(0, 1_000, 250):
                    members = (f"{node.name}{first + number:>40}" for number in range(250))
                    client.call("SADD", "s", "shared", *members)
                client.call("PEXPIREAT", "s", LATER_MS)
        nodes[0].cli("set", "anna", "milk", "--bucket", "carts")
        with nodes[0].connect() as client:
            context = client.call("KV.GET", "torn")[0]
            for value in "abc":
                client.call("KV.PUT", "torn", value, "CONTEXT", context)
            winner = client.call("GET", "torn")
        self.assertIn("other buckets (carts;", self.export(nodes[0], code=1)[1])
        self.fetch(nodes[1], code=1)
        file, said = self.export(nodes[0], "--allow-partial", "-o", "jsonl")
        self.assertEqual(json.loads(said.splitlines()[-1]), {"exported": 4, "with_siblings": 1})
        for text in ["2 siblings of torn in default", "siblings of 1 key;"]:
            self.assertIn(text, said)
            nodes[1].wait_log(text)
        with self.redis(file) as redis:
            lines = ["GET torn", "SELECT 1", "GET n", "HGET h f", "SCARD s", "PEXPIRETIME s"]
            replies = redis.pipeline([line.split() for line in lines])
            self.assertEqual(replies, [winner, "OK", "8", "6", 2_001, LATER_MS])
        with self.redis(self.export(nodes[0], "--bucket", "carts")[0]) as redis:
            self.assertEqual(redis.call("KEYS", "*"), ["anna"])

    def test_a_stream_that_servers_encode_differently_is_named_and_can_suit_each(self):
        [node] = self.cluster(1, "--value-bytes-max", "4MiB", "--partitions", 8)
        with node.connect() as client:
            for length in [125, 126, 16_377, 16_378, 16_379, 2_097_146]:
                client.call("XADD", "odd", "*", "f", "x" * length)
            entries = client.call("XREVRANGE", "odd", "+", "-")
        for programs, flags in [(SERVERS[:1], []), (SERVERS[1:], ["--new-streams"])]:
            file, said = self.export(node, *flags)
            self.assertEqual("the stream odd" in said, not flags)
            for program in programs:
                with self.redis(file, program) as redis:
                    self.assertTrue(redis.call("XREVRANGE", "odd", "+", "-") == entries, program)

    def test_libraries_that_redis_would_refuse_are_converted_and_work(self):
        [node] = self.cluster(1, *SMALL_PARTS)
        headers = [f"l{number}" for number in range(len(TOP_LEVELS))] + ['"stray', "L0"]
        options = r"Callback=f, flags={'no-writes'}, description='a\'\n1'"
        with node.connect() as client:
            for number, (name, code) in enumerate(zip(headers, TOP_LEVELS * 2)):
                register = f"redis.register_function{{function_name='f{number}', {options}}}"
                client.call("FUNCTION", "LOAD", f"#!lua name={name}\n{code} {register} -- end")
            listed = client.call("FUNCTION", "LIST")
        file, said = self.export(node)
        self.assertEqual(re.findall(r"the library (\w+)", said), [*headers[2:-2], "stray"])
        exported = file.read_bytes()
        self.assertEqual(self.fetch(node)[0].read_bytes(), exported)
        calls = [("FCALL_RO", f"f{number}", 0) for number in range(len(headers))]
        for program in SERVERS:
            with self.subTest(program), self.redis(file, program) as redis:
                self.assertEqual(redis.pipeline(calls), [7] * len(calls))
                self.assertCountEqual(redis.call("FUNCTION", "LIST"), listed)
        with node.connect() as client:
            client.call("FUNCTION", "FLUSH")
            node.cli("import", file)
            self.assertEqual(client.pipeline(calls), [7] * len(calls))
        self.assertEqual(self.export(node)[0].read_bytes(), exported)

    def test_a_library_that_cannot_be_converted_is_left_out_and_named(self):
        [node] = self.cluster(1, *SMALL_PARTS)
        # Lua allows 200 local variables, and the conversion needs one more.
        crowded = "#!lua name=crowded\n" + "local a = type " * 200
        with node.connect() as client:
            for source in [LIBRARY, crowded + "redis.register_function('f', function() end)"]:
                client.call("FUNCTION", "LOAD", source)
        (self.folder / "export.rdb").unlink(missing_ok=True)
        file, said = self.export(node, code=1)
        self.assertIn("left out the library crowded", said)
        self.fetch(node, code=1)
        node.wait_log("could not load the library crowded")
        with self.redis(file) as redis:
            self.assertEqual(redis.call("FCALL", "seven", 0), 7)

    def test_values_at_the_limits_of_the_format_are_loaded(self):
        [node] = self.cluster(1, *SMALL_PARTS)
        reads = [("XREVRANGE", key, "+", "-") for key in ["last", "wide"]]
        reads += [["DBSIZE"], ["XPENDING", "emptied", "g"], ["SCARD", "numbers"]]
        with node.connect() as client:
            client.pipeline([line.split() for line in EXTREMES.split("|")])
            client.pipeline([("XADD", "wide", "*", *[number % 2] * 1_000) for number in range(99)])
            expected = client.pipeline(reads)
        file, _ = self.export(node)
        for program in SERVERS:
            with self.redis(file, program) as redis:
                self.assertTrue(redis.pipeline(reads) == expected, program)

    def test_a_file_name_that_promises_another_format_gets_a_warning(self):
        [node] = self.cluster(1, *SMALL_PARTS)
        commands = {"jsonl": "export", "RDB": "export --rdb", "backup": "backup create"}
        for right, command in commands.items():
            for extension in [*commands, "gz"]:
                said = node.cli(*command.split(), self.folder / f"{right}.{extension}")
                self.assertEqual("despite its name" in said, extension != right, said)

    def test_an_empty_cluster_with_a_primary_gives_an_empty_file(self):
        [node] = self.cluster(1, "--mode", "primary-secondary")
        for file, _ in [self.export(node, "--bucket", "db3"), self.fetch(node)]:
            with self.redis(file) as redis:
                self.assertEqual(redis.call("DEBUG", "DIGEST"), "0" * 40)


class Refusals(Exports):
    def test_a_failed_export_keeps_the_previous_file(self):
        [node] = self.cluster(1, *SMALL_PARTS)
        node.cli("set", "k", "v")
        file, _ = self.export(node)
        before = file.read_bytes()
        self.assertIn("no such bucket", self.export(node, "--bucket", "nowhere", code=1)[1])
        self.export(node, "--prefix", "k", code=2)
        self.export(node, env={**os.environ, "PEERAGE_BUCKET": "db1"}, code=2)
        node.cli("set", "libraries", "rubbish", "--bucket", "redis.functions")
        self.assertIn("FUNCTION FLUSH", self.export(node, code=1)[1])
        self.fetch(node, code=1)
        node.stop(signal.SIGKILL)
        self.export(node, code=1)
        self.assertEqual([it.read_bytes() for it in self.folder.glob("export.rdb*")], [before])

    def test_a_replica_is_refused_and_a_client_that_leaves_blocks_no_other(self):
        [node] = self.cluster(1, *SMALL_PARTS)
        with node.connect() as client:
            client.call("REPLCONF", "capa", "eof", "capa", "psync2")
            self.assertRaisesRegex(ErrorReply, "cannot replicate", client.call, "SYNC")
            client.call(*HANDSHAKE.split())
            client.send("SYNC")
        with node.connect() as client:
            client.socket.sendall(f"{HANDSHAKE}\r\nSET k v\r\nSYNC\r\nPING\r\n".encode())
            pattern = rb"(?s)\A\+OK\r\n\+OK\r\n\n*\$EOF:(\w{40})\r\nREDIS.*\x01k\x01v\xff.{8}\1\Z"
            self.assertRegex(client.replies.read(), pattern)

    def test_only_an_admin_without_a_scope_gets_the_file_from_a_node(self):
        flags, tokens = self.tokens()
        command = [PEERAGE, "token", "create", "shop", "--role", "admin", "--prefix", "own", *flags]
        tokens["shop"] = subprocess.check_output(command, stderr=subprocess.DEVNULL, text=True)
        [node] = self.cluster(1, *SMALL_PARTS, *flags)
        self.assertIn("NOAUTH", self.fetch(node, code=1)[1])
        for name in ["read", "write", "shop"]:
            with contextlib.closing(Client(node)) as client:
                for line in [f"AUTH {tokens['admin']}", HANDSHAKE, f"AUTH {tokens[name]}"]:
                    self.assertEqual(client.say(line), "OK")
                self.assertIn("NOPERM", client.say("SYNC"))
        fetched, _ = self.fetch(node, "-a", tokens["admin"])
        exported, _ = self.export(node, env={**os.environ, "PEERAGE_TOKEN": tokens["read"]})
        self.assertEqual(fetched.read_bytes(), exported.read_bytes())
