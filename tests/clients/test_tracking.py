"""Client tracking, CLIENT REPLY and MONITOR, on raw connections and beside redis-server."""

import re
import signal
import subprocess
from types import SimpleNamespace

from harness import PEERAGE, free_port, wait_for
from harness.case import Case
from harness.raw_client import Client

#: Pipelines whose replies must equal those of Redis. T stands for CLIENT TRACKING.
DIALOGUES = """
T ON | CLIENT GETREDIR | T ON BCAST
T ON | T OFF | CLIENT GETREDIR | T MAYBE | T ON SOON | T ON PREFIX | T ON PREFIX a
T ON REDIRECT 99999 | T ON REDIRECT x | T ON BCAST OPTIN | T ON OPTIN OPTOUT
T ON BCAST PREFIX b PREFIX a NOLOOP | T ON BCAST PREFIX ab | T ON BCAST PREFIX c | T ON
T ON BCAST PREFIX a PREFIX ab | T ON BCAST
CLIENT CACHING YES | T ON | CLIENT CACHING YES | CLIENT CACHING NO | CLIENT CACHING x
T ON OPTIN | T ON OPTOUT | CLIENT CACHING YES
T ON OPTOUT | CLIENT CACHING NO | CLIENT TRACKINGINFO | PING
T ON | CLIENT REPLY OFF | RESET
CLIENT REPLY OFF | SET n 1 | INCR n | NOPE | GET n | CLIENT REPLY SKIP | CLIENT REPLY ON | GET n
CLIENT REPLY SKIP | ECHO a | ECHO b | CLIENT REPLY SKIP | CLIENT REPLY ON | CLIENT REPLY x
CLIENT REPLY SKIP | CLIENT REPLY SKIP | ECHO a | ECHO b
CLIENT REPLY OFF | MULTI | SET n 5 | EXEC | CLIENT REPLY ON | GET n
"""
#: Stands for the invalidation of all keys.
ALL = None


class Tracker(Client):
    """Sets the invalidations aside that arrive between its replies."""

    def __init__(self, node):
        super().__init__(node)
        self.heard = set()

    def call(self, *words):
        reply = super().call(*words)
        while isinstance(reply, list) and reply[:1] == ["invalidate"]:
            self.heard.update(reply[1] or [ALL])
            reply = self.read()
        return reply

    def hear(self, key):
        """Waits until the key is invalidated, and returns all that was."""
        wait_for(key, lambda: self.say("PING") and {key, ALL} & self.heard, pause=0.01)
        heard, self.heard = self.heard, set()
        return heard


class Connections(Case):
    def open(self, node, *lines):
        client = Tracker(node)
        self.addCleanup(client.close)
        for line in lines:
            self.assertIn(type(reply := client.say(line)), (str, dict, list), reply)
        return client

    def track(self, node, options="", *first):
        return self.open(node, *first, "HELLO 3", f"CLIENT TRACKING ON {options}")


class OneShard(Connections):
    """Here the order of all events is fixed, so nothing may be invalidated needlessly."""

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        [cls.only] = cls.cluster(1, "--shards", 1, "--memory-bytes", "64MiB")
        cls.redis = SimpleNamespace(port=free_port())
        command = ["redis-server", "--bind", "127.0.0.1", "--port", str(cls.redis.port)]
        process = subprocess.Popen(command, cwd=cls.folder, stdout=subprocess.DEVNULL)
        cls.addClassCleanup(process.wait)
        cls.addClassCleanup(process.kill)
        wait_for("redis-server", lambda: Client(cls.redis)).close()

    def test_options_and_reply_modes_are_answered_as_by_redis(self):
        def replies(server, lines):
            client = self.open(server)
            client.socket.sendall("\r\n".join([*lines, "CLIENT TRACKINGINFO", "QUIT", ""]).encode())
            return client.replies.read()

        for dialogue in DIALOGUES.strip().splitlines():
            lines = re.sub(r"\bT\b", "CLIENT TRACKING", dialogue).split(" | ")
            with self.subTest(dialogue):
                self.assertEqual(replies(self.only, lines), replies(self.redis, lines))

    def test_each_mode_hears_of_the_keys_that_it_does_in_redis(self):
        def heard(server, options, lines):
            writer = self.open(server, "FLUSHDB")
            client = self.track(server, options)
            for line in lines.split(" | "):
                client.say(line)
            writer.say("MSET a 1 b 1 c 1")
            client.say("PING")
            client.say("PING")
            return client.heard

        for case in [
            ("", "GET a | HGET b f | GET z"),
            ("", "MGET x y z | SET x 1 | HSET y f 1 | HDEL z f"),
            ("", "MULTI | GET a | EXEC | MULTI | GET b | DISCARD"),
            ("", "EVAL_RO return(redis.call('get',KEYS[1])) 1 a"),
            ("", "GET a | CLIENT TRACKING OFF"),
            ("OPTIN", "GET a | CLIENT CACHING YES | GET b | GET c"),
            ("OPTIN", "CLIENT CACHING YES | MULTI | PTTL a | GET b | EXEC | GET c"),
            ("OPTOUT", "GET a | CLIENT CACHING NO | GET b | GET c"),
            ("NOLOOP", "MGET a x y | SET x 1 | HSET y f 1"),
            ("BCAST PREFIX a PREFIX x", "GET b | SET xy 1"),
            ("BCAST NOLOOP", "SET x 1 | INCR x | HSET y f 1 | DEL x | SET a 2"),
        ]:
            with self.subTest(case):
                self.assertEqual(heard(self.only, *case), heard(self.redis, *case))

    def test_only_a_broadcast_names_several_keys_in_one_message(self):
        def sizes(server, options):
            client, found = self.track(server, options), []
            client.say("MGET {m}1 {m}2 {m}3")
            self.open(server, "MSET {m}1 v {m}2 v {m}3 v")
            while sum(found) < 3:
                found.append(len(client.read()[1]))
            return found

        for options in ["", "BCAST PREFIX {m}"]:
            self.assertEqual(sizes(self.only, options), sizes(self.redis, options))

    def test_keys_beyond_the_memory_are_invalidated_and_prefixes_are_refused(self):
        client = self.track(self.only)
        for number in range(30):
            client.call("MGET", *(f"{number}.{it}".ljust(2_000, "x") for it in range(100)))
        self.assertTrue(1_000 < len(client.heard) < 2_900, len(client.heard))
        prefixes = " ".join(f"PREFIX {number}." for number in range(2_000))
        refusal = self.open(self.only).say(f"CLIENT TRACKING ON BCAST {prefixes}")
        self.assertIn("nothing was changed", refusal)

    def test_a_monitor_sees_what_it_does_in_redis(self):
        def seen(server):
            monitor, client = self.open(server, "MONITOR"), self.open(server)
            client.socket.sendall(b'SET k "\\x00\\a\\b\\t\\r\\n\\"\'\\\\\\xff"\r\n')
            client.read()
            for line in ["get k", "CONFIG GET port", "NOPE secret", "SELECT 2", "INCR n"]:
                client.say(line)
            pattern = r"\d{10}\.\d{6} \[(\d+) 127\.0\.0\.1:\d+\] (.*)"
            return [re.fullmatch(pattern, monitor.read()).groups() for _ in range(4)]

        self.assertEqual(seen(self.only), seen(self.redis))

    def test_a_monitor_sees_what_transactions_and_scripts_have_run_on_any_node(self):
        script = "EVAL \"for _, k in ipairs(KEYS) do redis.call('incr', k) end\""
        lines = [
            "WATCH w | SET w 1 | MULTI | DEL aborted | EXEC",
            "MULTI | DEL discarded | DISCARD | MULTI | DEL refused | NOPE | EXEC",
            f"MULTI | GET w | EXEC | MULTI | INFO cpu | {script} 1 q | DEL q | EXEC",
            "EVAL \"redis.call('del', 'undeclared')\" 0 | EVAL \"redis.call('time')\" 0",
            "EVAL \"return redis.call('publish', '(trace)', 'x') + 1\" 1 w",
            *(f"{script} 1 s{number} | GET s{number}" for number in range(8)),
            *(f"{script} 1 {{run}}{number} | INCR {{run}}" for number in range(4)),
            *(f"{script} 2 shared t{number}" for number in range(4)),
            "ECHO end | ",
        ]

        def seen(server):
            monitor, found = self.open(server, "MONITOR"), []
            self.open(server).socket.sendall(" | ".join(lines).replace(" | ", "\r\n").encode())
            while not (line := monitor.read()).endswith('"end"'):
                found.append(re.sub(r"^\S+|127\S+", "", line))
            return found

        expected = seen(self.redis)
        pair = self.form([self.node(name, "--partitions", 8) for name in ["near", "far"]])
        for node in [self.only, pair[0]]:
            self.assertEqual(seen(node), expected)

    def test_the_calls_of_a_long_script_are_cut_off(self):
        monitor = self.open(self.only, "MONITOR")
        script = "for i = 1, 9 do redis.call('echo', ARGV[1]) end"
        self.open(self.only).call("EVAL", script, 0, "x" * 600_000)
        self.assertIn('lua] "... (truncated)"', [monitor.read() for _ in range(4)][-1])

    def test_a_monitor_sees_other_protocols_and_the_start_of_a_long_command(self):
        monitor = self.open(self.only, "MONITOR")
        self.only.put("by-http", "value")
        self.assertIn('"by-http"', monitor.read())
        self.open(self.only).call("MSET", "a", "x" * 600_000, "b", "x" * 600_000)
        self.assertEqual(monitor.read()[-17:], 'x... (truncated)"')
        self.assertEqual(monitor.say("RESET"), "RESET")
        self.assertIn("flags=N", monitor.say("CLIENT INFO"))


class ThreeNodes(Connections):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.nodes = cls.cluster(3, "--shards", 2)

    def test_every_kind_of_change_through_another_node_is_heard(self):
        writer = self.open(self.nodes[1])
        members = " ".join(f"member-{number}" for number in range(2_000))
        changes = ["SET {} 1", "SADD {} a", "DEL {}", "MSET {} 1 other 1", "FLUSHDB"]
        for number, change in enumerate(changes * 2):
            key = f"key{number}"
            writer.say(f"SADD {key} {members}")
            client = self.track(self.nodes[0], "BCAST" * (number % 2))
            client.say(f"SCARD {key}")
            writer.say(change.format(key))
            client.hear(key)

    def test_an_expiry_is_heard(self):
        for options in ["", "BCAST"]:
            self.open(self.nodes[1], "SET brief 1 PX 700")
            client = self.track(self.nodes[0], options)
            while client.say("GET brief"):
                client.hear("brief")

    def test_a_frozen_node_makes_the_clients_flush(self):
        first, _, last = self.cluster(3)
        client = self.track(first, "BCAST")
        last.process.send_signal(signal.SIGSTOP)
        self.assertEqual(client.hear(ALL), {ALL})

    def test_invalidations_are_redirected_until_their_target_is_closed(self):
        target, writer = self.open(self.nodes[0]), self.open(self.nodes[1])
        number = target.say("CLIENT ID")
        target.say("SUBSCRIBE __redis__:invalidate")
        client = self.track(self.nodes[0], f"BCAST PREFIX sent REDIRECT {number}")
        self.assertRegex(client.say("CLIENT INFO"), f"flags=tB .* redir={number} ")
        writer.say("SET sent 1")
        expected = [["message", "__redis__:invalidate", keys] for keys in (["sent"], ALL)]
        self.assertIn(target.read(), expected)
        self.assertEqual(self.open(self.nodes[0]).say(f"CLIENT KILL ID {number}"), 1)
        writer.say("SET sent 2")
        self.assertEqual(client.read(), ["tracking-redir-broken", number])


class Users(Connections):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        flags, tokens = cls.tokens()
        command = [PEERAGE, "token", "create", "shop", "--role", "admin", "--prefix", "own", *flags]
        tokens["shop"] = subprocess.check_output(command, stderr=subprocess.DEVNULL, text=True)
        cls.auth = {name: f"AUTH {name} {token}" for name, token in tokens.items()}
        [cls.only] = cls.cluster(1, "--shards", 1, *flags)

    def test_a_limited_user_hears_only_of_its_keys_and_redirects_only_to_itself(self):
        client = self.track(self.only, "BCAST", self.auth["shop"])
        writer = self.open(self.only, self.auth["write"], "SET secret 1", "SET own 1")
        self.assertEqual(client.hear("own"), {"own"})
        redirect = "CLIENT TRACKING ON BCAST REDIRECT {}".format
        self.assertIn("does not exist", client.say(redirect(writer.say("CLIENT ID"))))
        own = self.open(self.only, self.auth["shop"], "HELLO 3", "SUBSCRIBE __redis__:invalidate")
        self.assertEqual(client.say(redirect(own.say("CLIENT ID"))), "OK")

    def test_a_reader_may_flush_functions_only_while_there_are_none(self):
        reader, writer = (self.open(self.only, self.auth[name]) for name in ["read", "write"])
        self.assertEqual(reader.say("FUNCTION FLUSH SYNC"), "OK")
        source = "#!lua name=own\nredis.register_function('f', function() return 1 end)"
        writer.call("FUNCTION", "LOAD", source)
        self.assertIn("NOPERM", reader.say("FUNCTION FLUSH"))
        self.assertEqual(writer.say("FUNCTION DELETE own"), "OK")

    def test_only_an_unlimited_admin_may_monitor_and_sees_no_credentials(self):
        for name in ["read", "write", "shop"]:
            self.assertIn("NOPERM", self.open(self.only, self.auth[name]).say("MONITOR"))
        auth = self.auth["write"]
        monitor, client = self.open(self.only, self.auth["admin"], "MONITOR"), self.open(self.only)
        for line in [f"{auth}x", auth, f"HELLO 3 {auth}", f"X{auth}", "MULTI", auth, "DISCARD"]:
            client.say(line)
        self.assertTrue(self.only.ask("AUTH", token=auth.split()[2])["ok"])
        lines = "\n".join(monitor.read() for _ in range(5))
        self.assertIn('"AUTH" "(redacted)"', lines)
        self.assertNotIn(auth.split()[2], lines)
        monitor.socket.sendall(f"{auth}\r\n".encode())
        self.assertIn(monitor.replies.read(), [b"", b"+OK\r\n"])
