"""The traffic between two sites and their lag, as the metrics and `status` report them."""

import json
import random
import time

import redis
from harness import cli, wait_for, wait_healthy
from harness.case import Case

KEYS = 1000


def total(nodes, name):
    return sum(n for node in nodes for key, n in node.metrics().items() if key.startswith(name))


def write(node, prefix, value):
    with redis.Redis(port=node.port, protocol=2) as client:
        for first in range(0, KEYS, 50):
            pipeline = client.pipeline(transaction=False)
            for number in range(first, first + 50):
                pipeline.set(f"{prefix}{number}", value())
            # On a busy machine a write may time out; the callers wait for its value.
            pipeline.execute(raise_on_error=False)


def has_all(node, prefix):
    with redis.Redis(port=node.port, protocol=2) as client:
        client.execute_command("KV.CONSISTENCY", "LEVEL", "one")
        keys = [f"{prefix}{number}" for number in range(KEYS)]
        return all(None not in client.mget(keys[at : at + 50]) for at in range(0, KEYS, 50))


def noise():
    return random.randbytes(1024)


class Sites(Case):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.eu, cls.us = cls.sites(3)
        # A change is answered once the node knows it, so this waits until all have the level.
        for node in cls.eu + cls.us:
            node.cli("bucket", "set", "default", "--level", "local")

    def crossings(self, prefix, act):
        """How often each KiB goes from eu to us, until every node there has it."""
        before, began = total(self.eu, "peerage_site_sent_bytes_total"), time.monotonic()
        act()
        for node in self.us:
            wait_for("the values", lambda node=node: has_all(node, prefix))
        sent = total(self.eu, "peerage_site_sent_bytes_total") - before
        heartbeats = 5000 * (time.monotonic() - began)
        return (sent - heartbeats) / (KEYS * 1024)

    def test_a_value_crosses_once(self):
        self.assertLess(self.crossings("a", lambda: write(self.eu[0], "a", noise)), 1.3)

    def test_text_is_compressed(self):
        text = b"a line of text.\n" * 64
        self.assertLess(self.crossings("b", lambda: write(self.eu[0], "b", lambda: text)), 0.4)

    def test_a_site_that_was_away_lags_and_is_sent_each_write_once(self):
        """This runs first, so the cut begins before any partition has had a write."""
        eu, lag = self.eu[0], 'peerage_site_lag_writes{peer_site="us"}'
        for node in self.us:
            node.kill()
        wait_for("the loss", lambda: total(self.eu, "peerage_site_reachable") == 0)
        write(eu, "c", noise)
        for node in self.eu:
            wait_for("the lag", lambda node=node: node.metrics()[lag] >= KEYS)
        wait_for("seconds", lambda: total([eu], "peerage_site_lag_seconds") >= 1)
        self.assertEqual(eu.get("/health/ready").status, 200)
        self.assertRegex(cli("status", "--addr", eu.addr, "-o", "table"), r"us: \d+ writes, \d+ s")
        sites = json.loads(cli("status", "--addr", eu.addr, "-o", "json"))["sites"]
        self.assertEqual([site["lag_writes"] for site in sites], [None, eu.metrics()[lag]])

        def restart():
            for node in self.us:
                node.start()
            for node in self.us:
                wait_healthy(node)

        self.assertLess(self.crossings("c", restart), 2)
        wait_for("no lag", lambda: total(self.eu, "peerage_site_lag_writes") == 0)
