"""`peerage dev` as a test fixture, through the Python package and through a pipe."""

import json
import select
import time

from harness import PEERAGE, Connection, cli, wait_for
from harness.case import Case
from peerage.testing import DevCluster, DevError

SMALL = {"partitions": 16}


def unreachable(cluster, node):
    return [it["name"] for it in cluster.client(node).status()["members"] if not it["reachable"]]


class Dev(Case):
    def dev(self, *nodes, **options):
        return self.enterContext(DevCluster(*nodes, binary=PEERAGE, **options))

    def test_settings_reach_every_node(self):
        cluster = self.dev(2, settings={"notify_keyspace_events": "Ex", **SMALL})
        for node in cluster.nodes:
            with Connection(node.port) as line:
                self.assertCountEqual(line.call("CONFIG", "GET", "notify-keyspace-events")[1], "Ex")
        for name in ("prot", "port"):
            with self.assertRaisesRegex(DevError, f"(?s)code 2.*{name}"):
                self.dev(settings={name: 1})

    def test_a_settings_file_of_a_real_node_works(self):
        file = self.folder / "node.toml"
        file.write_text('node_id = "db7"\npartitions = 8\nvalue_bytes_max = "1KiB"\n')
        flags = ["--nodes", 1, "--port", 0, "--config", file, "--set", "partitions=4"]
        printed = cli("dev", *flags, input=f"status\nset k {'v' * 2000}\nget k\n")
        for text in ("node.toml: node_id", "4 of 4 partitions", "(not found)"):
            self.assertIn(text, printed)

    def test_a_paused_node_answers_only_when_it_goes_on(self):
        cluster = self.dev(settings=SMALL)
        with Connection(cluster.node(2).port) as line:
            cluster.pause(2)
            line.send("PING")
            wait_for("n1 to miss n2", lambda: unreachable(cluster, 1) == ["n2"])
            self.assertEqual(select.select([line.socket], [], [], 0)[0], [])
            cluster.resume(2)
            self.assertEqual(line.receive(), "PONG")
        cluster.pause(2)
        cluster.pause(3)
        cluster.kill(3)
        self.assertEqual([it.state for it in cluster.nodes], ["running", "paused", "killed"])

    def test_a_cut_holds_back_one_direction_until_it_heals(self):
        cluster = self.dev(sites={"eu": 1, "us": 1}, settings=SMALL)
        eu, us = cluster.client("eu", level="local"), cluster.client("us", level="local")
        cluster.cut("eu", "us")
        eu.set("k", "v")
        wait_for("us to miss eu", lambda: unreachable(cluster, "us") == ["n1"])
        self.assertIsNone(us.get("k"))
        cluster.heal()
        wait_for("the write to cross", lambda: us.get("k") == "v")

    def test_latency_applies_to_links_that_are_up(self):
        cluster = self.dev(2, settings=SMALL)
        cluster.latency(0.1)
        began = time.monotonic()
        cluster.client(1, level="all").set("k", "v")
        self.assertGreaterEqual(time.monotonic() - began, 0.2)

    def test_each_line_gets_one_object_and_mistakes_fail_the_script(self):
        script = "\ufeffset k v\r\npartiton 1\nkill 9\n\nget k other"
        printed = cli("dev", "--nodes", 1, "--port", 0, "-o", "json", input=script, code=2)
        _, *replies = [json.loads(line) for line in printed.splitlines() if line.startswith("{")]
        codes = [None, "not_understood", "not_understood", None, None]
        self.assertEqual([it.get("code") for it in replies], codes)
        self.assertEqual(replies[-1]["values"], ["v", None])
        self.assertIn("stdin:3: there is no node 9", printed)
