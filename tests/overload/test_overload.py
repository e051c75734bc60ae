"""Clients that send more than a node can do are slowed down, in every protocol."""

import contextlib
import signal
import socket
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

from harness import encode, wait_for
from harness.case import Case

LARGE = "v" * 1_000_000


def together(count, work):
    with ThreadPoolExecutor(count) as pool:
        return list(pool.map(work, range(count)))


def outcomes(node, commands):
    """Pipelines commands whose replies have one line, and counts the first words of those."""
    with node.connect() as client, ThreadPoolExecutor(1) as pool:
        pool.submit(client.socket.sendall, b"".join(encode(*words) for words in commands))
        return Counter(client.read_line().split()[0].decode() for _ in commands)


def flood(nodes, connections, each, command):
    def work(client):
        commands = [command(f"{client}:{number}") for number in range(each)]
        return outcomes(nodes[client % len(nodes)], commands)

    return sum(together(connections, work), Counter())


def wait_until_idle(node):
    def is_idle():
        metrics = node.metrics()
        return metrics["peerage_admission_in_flight"] == metrics["peerage_admission_waiting"] == 0

    wait_for("every request to leave the throttle", is_idle)


class HealthyCluster(Case):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.nodes = cls.cluster(3, "--shards", 2)
        cls.first = cls.nodes[0]

    def tearDown(self):
        wait_until_idle(self.first)

    def test_a_mass_delete_succeeds(self):
        written = flood([self.first], 32, 500, lambda key: ("SET", key, "v"))
        self.assertEqual(written, {"+OK": 16_000})
        self.assertEqual(flood([self.first], 32, 500, lambda key: ("DEL", key)), {":1": 16_000})
        self.assertGreater(self.first.metrics()["peerage_admission_waits_total"], 0)

    def test_a_delete_of_many_keys_succeeds(self):
        with self.first.connect() as client:
            client.call("SET", "many:1999", "v")
            self.assertEqual(client.call("DEL", *(f"many:{it}" for it in range(2000))), 1)

    def test_a_burst_of_large_values_is_stored_through_every_protocol(self):
        def resp(client):
            return outcomes(self.first, [("SET", f"large:{client}", LARGE)]).popitem()[0]

        def json(client):
            return self.first.ask("SET", key=f"large:{client}", value=LARGE).get("error")

        def http(client):
            return self.first.request("PUT", f"/v1/kv/default/large:{client}", LARGE).status

        for store, success in ((resp, "+OK"), (json, None), (http, 204)):
            self.assertEqual(Counter(together(60, store)), {success: 60}, store.__name__)

    def test_small_commands_on_large_values_succeed_after_cheap_ones(self):
        def send(each, name, prefix, *rest):
            return flood([self.first], 4, each, lambda key: (name, prefix + key, *rest))

        self.assertEqual(send(30, "SET", "grown:", LARGE), {"+OK": 120})
        send(600, "INCR", "cheap:")
        self.assertEqual(send(30, "APPEND", "grown:", "x"), {":1000001": 120})
        self.assertEqual(send(30, "EXPIRE", "grown:", 9999), {":1": 120})

    def test_expensive_scripts_from_all_nodes_for_one_leader_succeed(self):
        script = "for i = 1, 2e4 do end return redis.call('SET', KEYS[1], 'v')"
        replies = flood(self.nodes, 12, 50, lambda key: ("EVAL", script, 1, "{one}" + key))
        self.assertEqual(replies, {"+OK": 600})

    def test_blocked_clients_take_no_room(self):
        with contextlib.ExitStack() as stack:
            clients = [stack.enter_context(self.first.connect()) for _ in range(200)]
            for number, client in enumerate(clients):
                client.send("BLPOP", f"jobs:{number}", 0)
            admin = stack.enter_context(self.first.connect())
            wait_for("all to block", lambda: "blocked_clients:200" in admin.call("INFO", "clients"))
            wait_until_idle(self.first)
            admin.pipeline([("LPUSH", f"jobs:{number}", "job") for number in range(200)])
            self.assertEqual({client.receive()[1] for client in clients}, {"job"})


class IdleNode(Case):
    def test_a_long_pipeline_may_begin_with_large_replies(self):
        (node,) = self.cluster(1, "--memory-bytes", "256MiB", "--shards", 2)
        values = {"small": "v"} | {f"large:{number}": LARGE for number in range(6)}
        keys = [*values, *["small"] * 1000]
        for _ in range(4):
            with node.connect() as client:
                client.pipeline([("SET", *pair) for pair in values.items()])
                client.pipeline([("GET", f"none:{number}") for number in range(500)])
                replies = client.pipeline([("GET", key) for key in keys])
                self.assertTrue(replies == [values[key] for key in keys])

    def test_lengths_of_large_values_need_no_memory_for_replies(self):
        (node,) = self.cluster(1, "--memory-bytes", "256MiB", "--shards", 2)
        lengths = range(999_992, 1_000_000)
        with node.connect() as client:
            client.pipeline([("SET", length, LARGE[:length]) for length in lengths])
            for _ in range(4):
                client.pipeline([("GET", f"none:{number}") for number in range(500)])
                replies = client.pipeline([("STRLEN", length) for length in lengths] * 30)
                self.assertEqual(replies, [*lengths] * 30)


class Evicting(Case):
    def test_batches_wait_for_the_evictions_of_another_shard(self):
        flags = ("--memory-bytes", "64MiB", "--withheld-mib", 45, "--shards", 3)
        node = self.cluster(3, *flags, "--partitions", 64)[0]
        node.cli("bucket", "set", "db3", "--evict")
        with node.connect(3) as client:
            for first in range(0, 75_000, 250):
                pairs = [it for key in range(first, first + 250) for it in (f"{{t}}{key}", "v")]
                self.assertEqual(client.call("MSET", *pairs), "OK")
            self.assertLess(client.call("DBSIZE"), 75_000)


class WithoutMajority(Case):
    def test_a_long_pipeline_is_refused(self):
        first, *others = self.cluster(3, "--shards", 1)
        for node in others:
            node.process.send_signal(signal.SIGSTOP)
        replies = flood([first], 1, 10_000, lambda key: ("HSET", key, "field", "v"))
        self.assertGreater(replies["-UNAVAILABLE"], 9_000, replies)


class BadInput(Case):
    def test_clients_that_send_without_end_and_never_read_stay_within_the_budget(self):
        commands = [
            encode("INCR", "count"),
            encode("DEL", *range(5000)),
            b"DEL " + b" ".join(b"%x" % key for key in range(1000)) + b"\r\n",
            encode("GET", "large"),
            encode("HSET", "hash", "field", LARGE[:500_000]),
            b'{"cmd":"DELETE","key":"k"}\n',
        ]
        for command in commands:
            with self.subTest(command[:20]):
                (node,) = self.cluster(1, "--memory-bytes", "128MiB", "--shards", 1)
                node.put("large", LARGE)
                peak = self.peak_memory(node, command * (1 + 65_536 // len(command)))
                self.assertLess(peak, 128 << 20)
                self.assertTrue(node.ask("PING")["ok"])
                node.kill()

    def test_clients_that_hang_up_leave_nothing_in_the_window(self):
        (node,) = self.cluster(1, "--shards", 2)
        commands = b"".join(encode("INCR", number) for number in range(1000))
        for _ in range(50):
            with node.connect() as client:
                client.socket.sendall(commands)
                client.receive()
        wait_until_idle(node)

    def peak_memory(self, node, commands):
        """Repeats the commands on many connections, as far as the node reads them."""
        with contextlib.ExitStack() as stack:
            lines = (socket.create_connection((node.host, node.port)) for _ in range(400))
            offsets, peak = {stack.enter_context(line): 0 for line in lines}, 0
            for line in offsets:
                line.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 65_536)
            for _ in range(40):
                for line, offset in offsets.items():
                    with contextlib.suppress(OSError):
                        sent = line.send(memoryview(commands)[offset:], socket.MSG_DONTWAIT)
                        offsets[line] = (offset + sent) % len(commands)
                node.ask("PING")
                peak = max(peak, node.memory_bytes("RssAnon"))
            return peak
