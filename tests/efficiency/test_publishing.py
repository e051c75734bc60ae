"""Published messages go only to the nodes that have subscribers."""

from harness import wait_for
from harness.case import Case

SENT = "peerage_peer_messages_total"


class Publishing(Case):
    def setUp(self):
        self.nodes = self.cluster(3, "--shards", 2, "--partitions", 16)
        for node in self.nodes:
            self.addCleanup(node.kill)
        self.publisher = self.enterContext(self.nodes[0].connect())

    def subscribe(self, node, *command):
        subscriber = self.enterContext(node.connect())
        subscriber.call(*command)
        return subscriber

    def wait_until_skipped(self, channel):
        def is_skipped():
            before = self.nodes[0].metrics()[SENT]
            # One at a time, because a pipeline shares its messages between nodes.
            for _ in range(200):
                self.publisher.call("PUBLISH", channel, "unheard")
            return self.nodes[0].metrics()[SENT] - before < 100

        wait_for("messages to stay on their node", is_skipped)

    def assert_hears(self, subscriber, channel):
        self.publisher.call("PUBLISH", channel, "heard")
        self.assertEqual(subscriber.receive()[-2:], [channel, "heard"])

    def test_a_new_subscriber_gets_the_next_message_and_skipped_ones_are_no_gap(self):
        bystander = self.subscribe(self.nodes[1], "SUBSCRIBE", "other")
        for command in [("SUBSCRIBE", "news"), ("PSUBSCRIBE", "ne*"), ("PSUBSCRIBE", "*s")]:
            self.wait_until_skipped("news")
            with self.subscribe(self.nodes[1], *command) as subscriber:
                self.assert_hears(subscriber, "news")
        self.assert_hears(bystander, "other")

    def test_a_dead_publisher_does_not_block_a_subscription(self):
        self.wait_until_skipped("news")
        self.nodes[0].kill()
        subscriber = self.subscribe(self.nodes[1], "SUBSCRIBE", "news")
        self.publisher = self.enterContext(self.nodes[2].connect())
        self.assert_hears(subscriber, "news")
