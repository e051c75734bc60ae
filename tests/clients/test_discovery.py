"""What Sentinel clients and cluster-aware clients see, and the commands that a node holds back.

tests/clients/failover.sh has the Sentinel libraries themselves.
"""

import subprocess
import time

from harness import PEERAGE, Connection, ErrorReply, cli, free_port, wait_for, wait_healthy
from harness.case import Case
from harness.connection import Stream
from peerage.testing import DevCluster

HOLD_SECONDS = 4
ASK = ("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")
NODE_REDIS = ("switch-master", "[-+]sdown", "[-+]odown", "+slave", "+slave-reconf-done")


class Bare(Connection):
    """A connection that sends nothing by itself."""

    def __init__(self, port):
        Stream.__init__(self, port)

    def subscribe(self, command, *names):
        for name in names:
            self.call(command, name)
        return self

    def hear_until(self, last):
        """The channels and messages before the one on the channel `last`."""
        heard = []
        while (message := self.receive())[-2] != last:
            heard.append(tuple(message[-2:]))
        return heard


def call(port, *words):
    with Bare(port) as line:
        return line.call(*words)


def is_served(port, *words):
    try:
        call(port, *words)
    except ErrorReply:
        return False
    return True


def agreed_master(ports):
    def poll():
        named = {int(call(port, *ASK)[1]) for port in ports}
        return len(named) == 1 and named <= set(ports) and named.pop()

    return wait_for("the Sentinels to agree", poll)


class Discovery(Case):
    def open(self, port):
        return self.enterContext(Bare(port))

    def dev(self, count):
        settings = {"partitions": 16, "redis_mode": "standalone"}
        cluster = self.enterContext(DevCluster(count, binary=PEERAGE, settings=settings))
        return cluster, {node.port: node.name for node in cluster.nodes}

    def with_ports(self, count, flag, *flags):
        ports = [free_port() for _ in range(count)]
        nodes = [self.node(f"n{port}", flag, port, *flags) for port in ports]
        for node in nodes:
            self.addCleanup(node.kill)
        return self.form(nodes), ports


class Sentinel(Discovery):
    def test_dev_takes_the_redis_mode_from_its_settings(self):
        _, [port] = self.dev(1)
        self.assertIn("cluster_enabled:0", call(port, "INFO"))

    def test_a_hung_master_is_announced_and_all_nodes_agree_on_the_next(self):
        cluster, names = self.dev(5)
        # The first election may move the master too, so it comes first, and no event is missed.
        listeners = {port: self.open(port).subscribe("PSUBSCRIBE", *NODE_REDIS) for port in names}
        wait_for("a leader", lambda: is_served(min(names), "INCR", "n"))
        old = agreed_master(names)
        others = [port for port in names if port != old]
        listener = listeners[others[0]]
        cluster.pause(names[old])
        # A node may name the next master before it has lost the old one, and then omits +sdown.
        heard = []
        while not any(channel == "+slave" and f":{old} " in text for channel, text in heard):
            heard = listener.hear_until("+slave-reconf-done")
        agreed_master(others)
        wait_for("a new leader", lambda: is_served(others[0], "INCR", "n"))
        cluster.resume(names[old])
        cluster.run("wait")
        agreed_master(names)

    def test_a_node_that_is_cut_off_sends_clients_away_once_sentinel_is_used(self):
        cluster, (port, *_) = self.dev(3)
        plain, expert = self.open(port), self.open(port)
        expert.call("KV.CONSISTENCY", "LEVEL", "quorum")
        weak = [self.open(port), self.open(port)]
        for number, policy in enumerate([["--level", "one"], ["--convergent"]]):
            cli("bucket", "create", f"weak{number}", *policy, "--addr", f"127.0.0.1:{port}")
            weak[number].call("KV.BUCKET", f"weak{number}")
        cluster.partition(1, [2, 3])
        members = lambda: cluster.client(1).status()["members"]
        wait_for("the cut", lambda: sum(not it["reachable"] for it in members()) == 2)
        self.assertRaisesRegex(ErrorReply, "^UNAVAILABLE", plain.call, "INCR", "n")
        self.assertEqual(plain.call("PING"), "PONG")

        for question in (ASK, ("SENTINEL", "MASTER", "mymaster")):
            line = self.open(port)
            self.assertRaises(ConnectionError, line.pipeline, [question, ["PING"]])
        for line in (plain, expert):
            self.assertRaisesRegex(ErrorReply, "^UNAVAILABLE", line.call, "INCR", "n")
        self.assertRaises(ConnectionError, plain.receive)
        self.assertEqual(expert.call("PING"), "PONG")
        for line in weak:
            self.assertRaisesRegex(ErrorReply, "^UNAVAILABLE", line.call, "FUNCTION", "LIST")
            self.assertEqual(line.call("PING"), "PONG")
        self.assertEqual(weak[0].call("SET", "k", "v"), "OK")

    def test_subscribers_leave_a_node_that_is_cut_off(self):
        cluster, names = self.dev(3)
        agreed_master(names)
        subscriber = self.open(cluster.node(1).port).subscribe("SUBSCRIBE", "orders")
        weak = self.open(cluster.node(1).port)
        weak.pipeline([["KV.CONSISTENCY", "LEVEL", "one"], ["SUBSCRIBE", "orders"]])
        cluster.partition(1, [2, 3])
        self.assertRaises(ConnectionError, subscriber.receive)
        self.assertEqual(weak.call("PING")[0], "pong")

    def test_only_the_sentinel_port_says_that_it_is_one(self):
        [node], [sentinel] = self.with_ports(1, "--sentinel-port")
        # StackExchange.Redis begins so with any server, if CLIENT and CONFIG are disabled.
        handshake = [["SENTINEL", "MASTERS"], ["INFO", "server"]]
        for port, mode in [(node.port, "standalone"), (sentinel, "sentinel")]:
            self.assertIn(f"redis_mode:{mode}", self.open(port).pipeline(handshake)[-1])

    def test_applications_and_sentinels_have_their_own_channels(self):
        nodes, ports = self.with_ports(3, "--sentinel-port")
        listed = lambda: {int(it[5]) for it in call(ports[0], "SENTINEL", "SENTINELS", "mymaster")}
        wait_for("the other Sentinel ports", lambda: listed() == set(ports[1:]))
        self.assertEqual(call(ports[0], "ROLE"), ["sentinel", ["mymaster"]])
        self.assertRaisesRegex(ErrorReply, "Sentinel port", call, ports[0], "SET", "k", "v")
        clients = [node.port for node in nodes]
        old = clients.index(agreed_master(clients))
        lettuce = self.open(ports[old - 1]).subscribe("PSUBSCRIBE", "*")
        jedis = self.open(clients[old - 1]).subscribe("SUBSCRIBE", "+switch-master")
        for channel in ("orders", "+switch-master"):
            self.assertEqual(call(clients[old - 1], "PUBLISH", channel, "forged"), 0)
        nodes[old].kill()
        self.assertRegex(jedis.receive()[-1], "^mymaster 127.0.0.1 ")
        self.assertRegex(lettuce.receive()[-1], "mymaster 127.0.0.1 ")

    def test_a_limited_token_may_listen_to_a_sentinel_and_hears_nothing_else(self):
        flags, tokens = self.tokens()
        command = [PEERAGE, "token", "create", "shop", "--prefix", "shop:", *flags]
        token = subprocess.check_output(command, stderr=subprocess.DEVNULL, text=True).strip()
        [node] = self.cluster(1, *flags)
        limited, publisher = self.open(node.port), self.open(node.port)
        limited.call("AUTH", token)
        self.assertRaisesRegex(ErrorReply, "^NOPERM", limited.call, "PSUBSCRIBE", "*")
        limited.call(*ASK)
        limited.subscribe("PSUBSCRIBE", "*", *NODE_REDIS)
        limited.subscribe("SUBSCRIBE", "+switch-master", "+replica-reconf-done")
        publisher.call("AUTH", tokens["write"])
        for channel in ("salaries", "switch-master", "+sdown"):
            publisher.call("PUBLISH", channel, "secret")
        self.assertEqual(limited.call("PING")[0], "pong")

    def test_a_port_cannot_have_two_uses(self):
        for flag in ("--sentinel-port", "--redis-cluster-port"):
            self.assertIn("must differ", cli("config", "check", "--port", 81, flag, 81, code=2))


class ClusterMode(Discovery):
    KEYS = sorted(f"k{number}" for number in range(100))

    def start(self, count, *flags):
        events = ("--notify-keyspace-events", "E$")
        nodes, ports = self.with_ports(count, "--redis-cluster-port", *events, *flags)
        mapped = lambda port: {it[1] for row in call(port, "CLUSTER", "SLOTS") for it in row[2:]}
        wait_for("the ports", lambda: all(mapped(port) == set(ports) for port in ports))
        return nodes, ports

    def check_keys(self, ports):
        scanned = []
        for line in map(self.open, ports):
            cursor = 0
            while cursor != "0":
                cursor, keys = line.call("SCAN", cursor, "COUNT", 2)
                scanned += keys
        listed = [call(port, "KEYS", "*") for port in ports]
        self.assertEqual(sorted(scanned), self.KEYS)
        self.assertEqual(sorted(key for keys in listed for key in keys), self.KEYS)
        self.assertEqual([call(port, "DBSIZE") for port in ports], list(map(len, listed)))

    def test_every_master_accepts_the_same_change_of_the_functions(self):
        nodes, ports = self.start(2)
        source = "#!lua name=own\nredis.register_function('one', function() return 1 end)"

        def ask_all(*words):
            return [call(port, "FUNCTION", *words) for port in ports]

        self.assertEqual(ask_all("LOAD", source), ["own", "own"])
        for port, text in [(ports[0], source + " -- changed"), (nodes[0].port, source)]:
            self.assertRaisesRegex(ErrorReply, "exists", call, port, "FUNCTION", "LOAD", text)
        line = self.open(ports[0])
        line.send("FUNCTION", "DUMP")
        dump = line.replies.read(int(line.replies.readline()[1:]))
        self.assertEqual(ask_all("DELETE", "own"), ["OK", "OK"])
        with self.assertRaisesRegex(ErrorReply, "not found"):
            call(nodes[0].port, "FUNCTION", "DELETE", "own")
        self.assertEqual(ask_all("RESTORE", dump), ["OK", "OK"])
        self.assertEqual(call(ports[1], "FCALL", "one", 0), 1)

    def test_each_key_and_event_comes_from_the_master_of_its_slot(self):
        nodes, ports = self.start(4)
        line, slots = self.open(nodes[0].port), call(ports[0], "CLUSTER", "SLOTS")
        expected = {port: [] for port in ports} | {nodes[0].port: self.KEYS}
        channels = ("__keyevent@0__:set", "end")
        listeners = {port: self.open(port).subscribe("SUBSCRIBE", *channels) for port in expected}
        self.assertEqual(sum(call(port, "PUBSUB", "NUMSUB", "end")[1] for port in ports), 5)
        for key in self.KEYS:
            _, slot = line.pipeline([["SET", key, "v"], ["CLUSTER", "KEYSLOT", key]])
            expected[next(it[2][1] for it in slots if it[0] <= slot <= it[1])].append(key)
        for port, keys in expected.items():
            self.assertCountEqual([listeners[port].receive()[-1] for _ in keys], keys)
            self.assertCountEqual(call(port, "KEYS", "*"), keys)
        line.call("PUBLISH", "end", "")
        self.assertEqual([it.hear_until("end") for it in listeners.values()], [[]] * 5)
        self.check_keys(ports)
        self.check_keys([nodes[0].port])

        nodes[0].kill()
        has_noticed = lambda port: "fail" in call(port, "CLUSTER", "NODES")
        wait_for("the loss", lambda: all(map(has_noticed, ports[1:])))
        self.check_keys(ports[1:])

    def test_the_primary_has_all_keys_and_redirections_stay_on_the_port(self):
        _, ports = self.start(3, "--mode", "primary-secondary", "--redirect")
        [primary] = wait_for("a primary", lambda: [p for p in ports if "master" in call(p, "ROLE")])
        self.open(primary).pipeline([["SET", key, "v"] for key in self.KEYS])
        secondary = ports[ports.index(primary) - 1]
        self.assertRaisesRegex(ErrorReply, f"^MOVED .*:{primary}$", call, secondary, "SET", "k", 1)
        self.check_keys([primary])
        self.check_keys(ports)


class Holding(Discovery):
    def check_held(self, began, line, commands, expected):
        """On a slow machine a state can outlast the hold, but no refusal may come earlier."""
        try:
            self.assertEqual(line.pipeline(commands), expected)
        except ErrorReply as error:
            self.assertGreater(time.monotonic() - began, HOLD_SECONDS - 0.1, error)

    def test_commands_wait_for_a_node_that_has_restarted(self):
        nodes = self.cluster(3)
        for number in range(3):
            nodes[0].stop()
            began = time.monotonic()
            nodes[0].start()
            line = wait_for("a connection", lambda: self.open(nodes[0].port), pause=0.001)
            self.check_held(began, line, [["INCR", number], ["GET", number]], [1, "1"])
            wait_healthy(nodes[0])

    def test_commands_wait_for_a_conversion_and_use_the_new_policy(self):
        [node] = self.cluster(1, "--shards", 1)
        line = self.open(node.port)
        line.call("SET", "n", 1)
        began = time.monotonic()
        self.assertTrue(node.ask("BUCKET_CONVERT", bucket="default", single_partition=True)["ok"])
        self.check_held(began, line, [["INCR", "n"], ["DBSIZE"]], [2, 1])

    def test_a_hold_ends_with_the_usual_refusal(self):
        node = self.node("lonely", "--seed", f"127.0.0.1:{free_port()}")
        began = time.monotonic()
        node.start()
        line = wait_for("a connection", lambda: self.open(node.port))
        self.assertIn("loading:1", line.call("INFO"))
        self.assertRaisesRegex(ErrorReply, "^UNAVAILABLE", line.call, "GET", "k")
        self.assertGreater(time.monotonic() - began, HOLD_SECONDS - 0.1)
