"""What changes while nodes serve: credentials, limits and the log level. And the audit trail."""

import contextlib
import itertools
import json
import signal
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import redis
from harness import PATIENCE, PEERAGE, cli, wait_for
from harness.case import Case, add_tagged_keys
from harness.node import wait_healthy


def reload(node, logged):
    before = node.log().count(logged)
    node.process.send_signal(signal.SIGHUP)
    wait_for(f"{node.name} to log {logged!r}", lambda: node.log().count(logged) > before)


def ask(node, token, cmd, **fields):
    with node.connect_json() as connection:
        connection.call("AUTH", token=token)
        return connection.call(cmd, **fields)


def create_token(folder, name):
    """A token, and its line of a tokens file."""
    command = [PEERAGE, "token", "create", name, "--role", "admin", "--tokens-file", folder / name]
    token = subprocess.check_output(command, stderr=subprocess.DEVNULL, text=True)
    return token.strip(), (folder / name).read_text()


class Rotation(Case):
    def give(self, node, secrets, tokens):
        (node.folder / "secret").write_text(secrets)
        (node.folder / "tokens").write_text(tokens)
        if node.was_started:
            reload(node, "tokens reloaded")

    def start(self, secrets, tokens):
        nodes = [self.node(f"n{number + 1}") for number in range(len(secrets))]
        for node, own in zip(nodes, secrets):
            self.addCleanup(node.kill)
            node.flags += ["--cluster-secret-file", node.folder / "secret"]
            node.flags += ["--tokens-file", node.folder / "tokens"]
            self.give(node, own, tokens)
        return self.form(nodes, nodes[0].flags)

    def wait_differing(self, node, tokens, secrets):
        def is_shown():
            members = ask(node, self.token, "STATUS")["members"]
            return all(
                it["tokens_differ"] is (it["name"] in tokens)
                and it["secrets_differ"] is (it["name"] in secrets)
                for it in members
            )

        wait_for(f"{node.name} to differ from {tokens}", is_shown)

    @contextlib.contextmanager
    def load(self, nodes):
        """Clients that need every link and never retry. Yields a wait for some more rounds."""
        stop, rounds = threading.Event(), dict.fromkeys(nodes, 0)

        def work(node):
            while not stop.wait(0.01):
                ask(node, self.token, "SET", key=node.name, value=rounds[node], level="all")
                ask(node, self.token, "INCR", key="rounds")
                rounds[node] += 1

        def progress():
            before = dict(rounds)
            wait_for("the clients", lambda: all(rounds[it] > before[it] + 3 for it in nodes))

        with ThreadPoolExecutor(len(nodes)) as pool:
            clients = [pool.submit(work, node) for node in nodes]
            try:
                yield progress
            finally:
                stop.set()
                for client in clients:
                    client.result()
        counted = ask(nodes[0], self.token, "GET", key="rounds")["value"]
        self.assertEqual(int(counted), sum(rounds.values()))

    def test_the_secret_and_a_token_rotate_under_load_without_an_error(self):
        old, new = cli("secret"), cli("secret")
        self.token, old_line = create_token(self.folder, "old")
        new_token, new_line = create_token(self.folder, "new")
        nodes = self.start([old] * 3, old_line)
        # It stores nothing, and never gets the new secret.
        forgotten = self.node("forgotten", "--auto-join=false")
        self.addCleanup(forgotten.kill)
        self.give(forgotten, old, old_line)
        forgotten.seed(nodes[0])
        forgotten.start("--cluster-secret-file", forgotten.folder / "secret")
        forgotten.wait_log("ready: member")
        for node in nodes:
            node.wait_log("peer=forgotten")
            wait_healthy(node, token=self.token)
            self.wait_differing(node, tokens=["forgotten"], secrets=[])

        with self.load(nodes) as progress:
            for index, node in enumerate(nodes):
                progress()
                self.give(node, old + new, old_line + new_line)
                behind = [it.name for it in [*nodes[index + 1 :], forgotten]]
                self.wait_differing(nodes[0], tokens=behind, secrets=behind)
            self.token = new_token
            (self.folder / "token").write_text(new_token)
            shown = nodes[0].cli("status", "--token-file", self.folder / "token")
            self.assertIn("the access tokens of forgotten differ from those of n1", shown)
            for node in nodes:
                progress()
                self.give(node, new, new_line)
            for node in nodes:
                node.wait_log("none of this node's cluster secrets")
            progress()
        shown += json.dumps(ask(nodes[0], new_token, "STATUS"))
        for node in nodes:
            self.assertNotRegex(node.log(), r"closing the link.*peer=n\d")
            for private in (old, new, new_token, new_line.splitlines()[-1]):
                self.assertNotIn(private[:16], shown + node.log())
        forgotten.wait_log("peer link is down")
        nodes[0].wait_log("peer link is down; node=n1 peer=forgotten")

    def test_one_common_secret_is_enough_and_a_bad_file_changes_nothing(self):
        first, second, common = (cli("secret") for _ in range(3))
        token, line = create_token(self.folder, "app")
        nodes = self.start([first + common, second + common], line)
        for wrong in ("", "nonsense", first + second + common):
            self.give(nodes[0], wrong, line)
        self.assertEqual(nodes[0].log().count("the old cluster secrets stay valid"), 3)

        def summary():
            return ask(nodes[1], token, "STATUS")["summary"]

        wait_for("the failure to show", lambda: "a reload has failed on node n1" in summary())
        notes = " ".join(ask(nodes[0], token, "STATUS")["notes"])
        self.assertIn("the old cluster secrets stay valid", notes)
        nodes[1].stop()
        nodes[1].start()
        nodes[1].wait_ready()
        self.give(nodes[0], first + common, line)
        wait_healthy(nodes[1], token=token)
        ask(nodes[1], token, "SET", key="k", value="v", level="all")

    def test_old_tokens_lock_nobody_out_but_guesses_do(self):
        tokens, lines = zip(*(create_token(self.folder, f"app{it}") for it in range(7)))
        secret = cli("secret")
        (node,) = self.start([secret], "".join(lines))
        self.give(node, secret, lines[0])
        for old in [*tokens[1:], *["from-before-the-start"] * 6]:
            self.assertEqual(node.ask("AUTH", token=old)["code"], "wrong_token")
            self.assertEqual(node.get("/v1/ring", token=old).json["code"], "wrong_token")
            with redis.Redis(port=node.port, password=old, retry=None) as client:
                self.assertRaisesRegex(redis.RedisError, "invalid username-password", client.ping)
            self.assertTrue(node.ask("AUTH", token=tokens[0])["ok"])
        codes = [node.ask("AUTH", token=f"guess{it}")["code"] for it in range(6)]
        self.assertEqual(codes[-1], "too_many_failures")

    def test_old_tokens_lock_nobody_out_after_a_restart(self):
        tokens, lines = zip(*(create_token(self.folder, f"job{it}") for it in range(11)))
        secret = cli("secret")
        (node,) = self.start([secret], "".join(lines[1:6]))
        # A reload revokes five, and the restart five more.
        self.give(node, secret, "".join(lines[6:]))
        node.kill()
        (node.folder / "tokens").write_text(lines[0])
        node.start()
        node.wait_ready()
        for old in tokens[1:]:
            self.assertEqual(node.ask("AUTH", token=old)["code"], "wrong_token")
            self.assertTrue(node.ask("AUTH", token=tokens[0])["ok"])
        codes = [node.ask("AUTH", token=f"guess{it}")["code"] for it in range(6)]
        self.assertEqual(codes, ["wrong_token"] * 5 + ["too_many_failures"])


class Settings(Case):
    def start(self, text, *flags):
        self.file = self.folder / "peerage.toml"
        self.file.write_text(text)
        (node,) = self.cluster(1, "--config", self.file, *flags)
        self.addCleanup(node.kill)
        return node

    def change(self, node, text, logged="settings reloaded"):
        self.file.write_text(text)
        reload(node, logged)

    def test_a_full_node_takes_keys_once_its_budget_is_raised(self):
        node = self.start('memory_bytes = "64MiB"', "--withheld-mib", 47, "--durability", "os")
        firsts = itertools.count(0, 1000)

        def is_full():
            return not add_tagged_keys(node, next(firsts), 1000)

        self.assertTrue(any(is_full() for _ in range(100)))
        self.change(node, 'memory_bytes = "1GiB"')
        self.assertEqual(node.ask("INFO")["memory"]["budget_bytes"], 1 << 30)
        self.assertFalse(any(is_full() for _ in range(15)))
        self.change(node, 'memory_bytes = "64MiB"')
        self.assertTrue(is_full())
        self.assertEqual(node.ask("GET", key="{tag}0")["value"], "v")

    def test_a_join_copies_at_the_reloaded_rate(self):
        node = self.start('sync_bytes_per_s = "64KiB"')
        # At the old rate, these would take four minutes.
        with node.connect() as client:
            client.pipeline([("SET", key, "v" * 125_000) for key in range(128)])
        newcomer = self.node("n2", "--config", self.file, "--auto-join=false")
        self.addCleanup(newcomer.kill)
        newcomer.seed(node)
        newcomer.start()
        newcomer.wait_log("ready: member")
        for each in (node, newcomer):
            self.change(each, 'sync_bytes_per_s = "1GiB"')
        wait_for("the join to begin", lambda: node.ask("CLUSTER_ADD", node="n2")["ok"])
        wait_for("the second copy", lambda: node.ask("STATUS")["copies"] == 2)

    def test_tokens_that_need_a_restart_show_in_the_status(self):
        node = self.start("")
        self.change(node, 'tokens_file = "tokens"', "will apply only after a restart")
        status = node.ask("STATUS")
        self.assertEqual(status["health"], "degraded")
        self.assertIn("tokens_file will apply only after a restart", status["notes"])

    def test_the_log_level_changes_and_a_bad_file_changes_nothing(self):
        node = self.start('log_level = "warn"\nmemory_bytes = "1GiB"', "--sync-bytes-per-s=99999")
        for wrong in ('memory_bytes = "1MiB"', "memory_byte = 1", "["):
            self.change(node, f'log_level = "info"\n{wrong}', "the old settings stay")
        self.change(node, 'log_level = "loud"\nmemory_bytes = "2GiB"', "the old settings stay")
        self.assertEqual(node.ask("INFO")["memory"]["budget_bytes"], 1 << 30)
        self.assertNotIn(" INFO ", node.log())
        self.change(node, 'log_level = "debug"\nzone = "b"\nsync_bytes_per_s = 88888')
        self.assertIn("sync_bytes_per_s = 99999 (flag or variable)", node.log())
        self.assertIn("the change of zone needs a restart", node.log())
        self.assertEqual(node.log().count("needs a restart"), 1)


class Audit(Case):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        flags, cls.token = cls.tokens()
        cls.server = cls.node("n1", *flags, "--log-format", "json", "--log-level", "error")
        cls.server.start()
        cls.server.wait_ready()

    def setUp(self):
        self.earlier = len(self.server.log())

    def trail(self, *fields):
        """These fields of the lines that the test has caused."""
        ask(self.server, self.token["write"], "AUDIT", text=self.id())
        self.server.wait_log(self.id())
        text = self.server.log()[self.earlier :]
        self.assertFalse([role for role, token in self.token.items() if token in text])
        return [tuple(map(json.loads(line).get, fields)) for line in text.splitlines()[:-1]]

    def redis(self, role, **options):
        options |= {"password": self.token[role], "socket_timeout": PATIENCE}
        return redis.Redis("127.0.0.1", self.server.port, **options)

    def test_a_flush_names_its_database_and_its_client(self):
        with self.redis("admin", db=3, client_name="deploy") as client:
            for key in "abc":
                client.set(key, "v")
            client.delete("c")
            client.flushdb()
            who = ("FLUSHDB", "db3", "admin", "deploy", client.client_info()["addr"], "redis")
        self.assertEqual(
            self.trail(
                "command", "bucket", "user", "client", "addr", "protocol", "outcome", "keys"
            ),
            [(*who, "started", None), (*who, "ok", 2)],
        )

    def test_a_refusal_is_logged_unless_the_client_is_a_stranger(self):
        self.assertFalse(self.server.ask("BUCKET_REMOVE", bucket="b")["ok"])
        with self.redis("write") as client:
            self.assertRaises(redis.RedisError, client.flushall)
        ((*line, error),) = self.trail("command", "user", "outcome", "error")
        self.assertEqual(line, ["FLUSHALL", "write", "refused"])
        self.assertIn("requires the admin role", error)

    def test_every_protocol_leaves_a_trace(self):
        node, token = self.server, self.token["admin"]
        with self.redis("admin") as client:
            client.function_list()
            client.function_flush()
            client.script_flush()
        with node.connect_json() as client:
            client.call("AUTH", token=token)
            client.ask("CLUSTER_FORCE_REMOVE", nodes=["n9"], dry_run=True)
            client.ask("cluster_force_remove", nodes=["n9"], token=token)
            for bucket in ("one", "two"):
                client.call("BUCKET_CREATE", bucket=bucket, dry_run=True)
            client.call("SET", bucket="two", key="k", value="v")
        node.request("PATCH", "/v1/buckets/one", '{"view":"siblings"}', token=token)
        (self.folder / "token").write_text(token)
        node.cli("bucket", "remove", "two", "--delete-keys", "--token-file", self.folder / "token")
        lines = self.trail("command", "protocol", "outcome", "user", "addr")
        for *_, user, addr in lines:
            self.assertRegex(f"{user} {addr}", r"^admin 127\.0\.0\.1:[1-9]")
        self.assertEqual(
            [line[:3] for line in lines if line[2] != "started"],
            [
                ("FUNCTION FLUSH", "redis", "ok"),
                ("SCRIPT FLUSH", "redis", "ok"),
                ('CLUSTER_FORCE_REMOVE nodes=["n9"]', "json", "refused"),
                ("BUCKET_CREATE bucket=one", "json", "ok"),
                ("BUCKET_CREATE bucket=two", "json", "ok"),
                ("BUCKET_SET bucket=one view=siblings", "http", "ok"),
                ("BUCKET_REMOVE bucket=two", "json", "refused"),
                ("AUDIT text=bucket remove --delete-keys two", "json", "ok"),
                ("BUCKET_REMOVE bucket=two", "json", "ok"),
            ],
        )

    def test_a_client_cannot_forge_a_line_or_write_a_long_one(self):
        (node,) = self.cluster(1)
        self.addCleanup(node.kill)
        self.assertEqual(node.ask("AUDIT")["error"], "Missing text")
        node.ask("AUDIT", text='a" user="b\n' + "c" * 100_000)
        node.wait_log("AUDIT text=")
        (line,) = (it for it in node.log().splitlines() if "ccc" in it)
        self.assertIn(r'command="AUDIT text=a\" user=\"b\nccc', line)
        self.assertLess(len(line), 1500)
