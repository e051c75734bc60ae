"""Bursts between nodes, and subscribers that fall behind or miss messages."""

import contextlib
import signal
from concurrent.futures import ThreadPoolExecutor

from harness import ErrorReply, wait_for, wait_healthy
from harness.case import Case

MEGABYTE = "x" * 1_000_000
DROPPED = "peerage_peer_messages_dropped_total"


def numbered(count, size):
    return [("PUBLISH", "news", f"{number:<{size}}") for number in range(count)]


def hear(subscriber, count):
    """The numbers of the next messages. There are fewer if the connection is closed."""
    numbers = []
    with contextlib.suppress(ConnectionError):
        while len(numbers) < count:
            numbers.append(int(subscriber.receive()[2][:10]))
    return numbers


def publish(connection, number):
    """Whether the delivery was confirmed. It is not if a hung node was to order the message."""
    try:
        connection.call("PUBLISH", "news", number)
    except ErrorReply as error:
        if not str(error).startswith("UNKNOWN"):
            raise
        return False
    return True


@contextlib.contextmanager
def paused(node):
    node.process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        node.process.send_signal(signal.SIGCONT)


def wait_unreachable(node):
    def has_noticed():
        return not all(member["reachable"] for member in node.ask("STATUS")["members"])

    wait_for("a member to be unreachable", has_noticed)


class Backpressure(Case):
    def start(self, count, *flags):
        nodes = self.cluster(count, *flags)
        for node in nodes:
            self.addCleanup(node.kill)
        return nodes

    def connect(self, node):
        return self.enterContext(node.connect())

    def subscribe(self, node, channel="news"):
        subscriber = self.connect(node)
        subscriber.call("SUBSCRIBE", channel)
        return subscriber

    def test_a_burst_of_large_values_is_stored(self):
        node = self.start(3, "--shards", 1)[0]
        dropped = node.metrics()[DROPPED]

        def store(number):
            return node.ask("SET", key=f"page:{number}", value=MEGABYTE, timeout_ms=60_000)

        with ThreadPoolExecutor(60) as pool:
            self.assertEqual([it for it in pool.map(store, range(60)) if not it["ok"]], [])
        self.assertEqual(node.metrics()[DROPPED], dropped)

    def test_a_burst_of_messages_reaches_every_node(self):
        nodes = self.start(3, "--shards", 2)
        subscribers = [self.subscribe(node) for node in nodes]
        self.connect(nodes[0]).pipeline(numbered(300, 100_000))
        for subscriber in subscribers:
            self.assertEqual(hear(subscriber, 300), list(range(300)))

    def test_subscribers_share_the_memory_of_a_message(self):
        (node,) = self.start(1, "--shards", 1, "--client-bytes-max", "16MiB")
        subscribers = [self.subscribe(node) for _ in range(40)]
        self.assertEqual(self.connect(node).pipeline(numbered(40, 100_000)), [40] * 40)
        for subscriber in subscribers:
            self.assertEqual(hear(subscriber, 40), list(range(40)))

    def test_subscribers_that_never_read_make_room_for_one_that_does(self):
        (node,) = self.start(1, "--shards", 1, "--client-bytes-max", "16MiB")
        reader, *idle = [self.subscribe(node) for _ in range(10)]
        publisher = self.connect(node)
        for number, command in enumerate(numbered(300, 100_000)):
            publisher.call(*command)
            self.assertEqual(hear(reader, 1), [number])
        for subscriber in idle:
            self.assertLess(len(hear(subscriber, 300)), 300)

    def test_a_node_that_missed_the_last_message_disconnects_its_subscribers(self):
        source, healthy, away = nodes = self.start(3, "--shards", 2)
        unaffected, *affected = [self.subscribe(node) for node in (healthy, away, away)]
        sentinel, publisher = self.subscribe(away, "+switch-master"), self.connect(source)
        with paused(away):
            wait_unreachable(source)
            wait_unreachable(healthy)
            publisher.call("PUBLISH", "news", 0)
        self.assertEqual([hear(subscriber, 1) for subscriber in affected], [[], []])
        for node in nodes:
            wait_healthy(node)
        again = self.subscribe(away)
        publisher.call("PUBLISH", "news", 1)
        self.assertEqual((hear(unaffected, 2), hear(again, 1)), ([0, 1], [1]))
        sentinel.send("PING")
        wait_for("the Sentinel client's answer", lambda: sentinel.receive()[0] == "pong")

    def test_a_hung_peer_stops_no_burst_and_hides_no_gap(self):
        source, _, hung = self.start(3, "--shards", 1, "--memory-bytes", "512MiB")
        subscriber, writer = self.subscribe(hung), self.enterContext(source.connect_json())
        with paused(hung):
            for number in range(50):
                writer.call("SET", key=f"page:{number}", value=MEGABYTE)
            is_confirmed = publish(self.connect(source), 0)
        wait_healthy(source)
        wait_for("a confirmed message", lambda: publish(self.connect(source), 1))
        # A message whose outcome was unknown may be missing.
        expected = [0, 1] if is_confirmed else [1]
        heard = hear(subscriber, len(expected))
        self.assertIn(heard, ([], [0], expected))

    def test_the_death_of_a_publishing_node_disconnects_the_subscribers(self):
        first, second, third = self.start(3, "--shards", 2)
        subscriber = self.subscribe(third)
        self.connect(first).call("PUBLISH", "news", 0)
        self.assertEqual(hear(subscriber, 1), [0])
        first.kill()
        self.assertEqual(hear(subscriber, 1), [])
        wait_unreachable(second)
        subscriber = self.subscribe(third)
        self.assertEqual(self.connect(second).call("PUBLISH", "news", 1), 1)
        self.assertEqual(hear(subscriber, 1), [1])
