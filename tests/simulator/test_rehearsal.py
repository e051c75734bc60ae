"""`sim init` against real nodes, and the page of a rehearsal in headless Chromium."""

import json
import signal
import subprocess
import tomllib
from contextlib import contextmanager

from harness import PEERAGE, cli, wait_for
from harness.browser import start_browser
from harness.case import Case
from peerage.testing import DevCluster
from selenium.webdriver.common.by import By

MARKUP = "</script><img/src=x>{{script}}<!--"
SCENARIO = f"""
name = "{MARKUP}"
duration = "12s"
step = [
    {{ at = "0s", command = "SET {MARKUP} {MARKUP}", via = "n1", client = "{MARKUP}" }},
    {{ at = "3s", do = "partition", groups = [["n1"], ["n2", "n3"]], for = "6s" }},
    {{ rate = 20, command = "INCR hits", via = "n1" }},
]
"""


class Init(Case):
    def test_a_scenario_has_the_shape_of_the_cluster_and_none_of_its_data(self):
        file = self.folder / "mine.toml"
        sites, settings = {"eu": 2, "us.east": 1}, {"partitions": 16}
        with DevCluster(sites=sites, settings=settings, binary=PEERAGE) as cluster:
            cluster.latency(0.02)
            addr, client = ["--addr", f"127.0.0.1:{cluster.node().port}"], cluster.client(1)
            cli("bucket", "create", "carts", "--view", "siblings", "--level", "each", *addr)
            cli("policy", "set", "cart/", "union", "--bucket", "carts", *addr)
            cli("bucket", "set", "db1", "--convergent", *addr)
            client.set("private-key", "private-value")
            wait_for("the delay", lambda: (client.status()["sites"][1]["round_trip_ms"] or 0) > 30)
            cli("sim", "init", file, *addr)
            self.assertIn("exists", cli("sim", "init", file, *addr, code=2))
        self.assertNotRegex(file.read_text(), r"private|127\.0")
        scenario = tomllib.loads(file.read_text())
        shape = [(it["nodes"], it["replicas"]) for it in scenario["site"]]
        self.assertEqual(shape, [(["n1", "n2"], 2), (["n3"], 1)])
        self.assertGreater(int(scenario["site"][1]["latency"].removesuffix("ms")), 15)
        carts, db1, _ = scenario["bucket"]
        policy = {"name": "carts", "level": "each", "view": "siblings", "merge": {"cart/": "union"}}
        self.assertEqual(carts, policy)
        self.assertTrue(db1["convergent"])
        self.assertIn("held", cli("sim", "run", file))

    def test_nodes_that_are_down_do_not_lower_the_factors(self):
        sites, settings = {"eu": 3, "us": 1}, {"partitions": 16}
        file = self.folder / "degraded.toml"
        with DevCluster(sites=sites, settings=settings, binary=PEERAGE) as cluster:
            cluster.kill(3)
            cluster.kill(4)
            status = cluster.client(1).status
            wait_for("the loss", lambda: [it["copies"] for it in status()["sites"]] == [2, 0])
            cli("sim", "init", file, "--addr", f"127.0.0.1:{cluster.node().port}")
        scenario = tomllib.loads(file.read_text())
        self.assertEqual(scenario["cluster"]["n"], 3)
        self.assertEqual([it["replicas"] for it in scenario["site"]], [3, 1])

    def test_zones_are_copied(self):
        nodes = self.form([self.node(f"db-{zone}", "--zone", zone) for zone in "ab"])
        zones = tomllib.loads(nodes[0].cli("sim", "init"))["zone"]
        self.assertEqual(zones, [{"name": "a", "nodes": ["n1"]}, {"name": "b", "nodes": ["n2"]}])


class Record(Case):
    @contextmanager
    def recording(self, node, file, *flags, code=0):
        command = [PEERAGE, "sim", "init", file, "--addr", node.addr, "--record", "2m", *flags]
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as recorder:
            try:
                self.assertIn("Ctrl-C", recorder.stderr.readline())
                yield
            finally:
                recorder.send_signal(signal.SIGINT)
            said = recorder.stderr.read()
        self.assertEqual(recorder.returncode, code, said)

    def replay(self, *words):
        return json.loads(cli("sim", "run", *words, "-o", "json"))["clients"]

    def test_a_replay_gets_the_replies_of_the_real_nodes_without_their_values(self):
        nodes, file = self.cluster(2), self.folder / "real.toml"
        nodes[1].cli("bucket", "create", "carts")
        one, other = (self.enterContext(node.connect(level="all")) for node in nodes)
        other.call("KV.BUCKET", "carts")
        members = [f"private{it:05}" for it in range(600)]
        other.call("HSET", "cart", *members)
        other.call("EXPIRE", "cart", 900)
        one.call("MSET", b'odd "\xff', "private", "count", 41)
        one.call("RPUSH", "list", *members)
        one.call("SADD", "set", *members)
        one.call("ZADD", "zset", 1, "private", 2, "PRIVATE")
        one.call("PFADD", "sketch", "private")
        one.call("XADD", "stream", "*", "f", "private")
        one.call("XGROUP", "CREATE", "stream", "workers", "$")
        calls = [(other, ["HLEN", "cart"]), (other, ["EXPIRE", "cart", 900, "XX"])]
        calls += [(one, ["STRLEN", b'odd "\xff']), (one, ["SETNX", "lock", "private"])]
        calls += [(one, ["MEMORY", "USAGE", key]) for key in ("list", "set", "zset")]
        calls += [(one, ["PFADD", "sketch", *members]), (one, ["EXISTS", "nothing"])]
        calls += [(one, ["XGROUP", "CREATECONSUMER", "stream", "workers", "w"])]
        with self.recording(nodes[0], file):
            real = [(f"n{1 + (via is other)}", str(via.call(*words))) for via, words in calls]
            one.call("INCR", "count")
            one.call("HELLO", 2)
            nodes[0].ask("SET", key="json", value="private")
        for path in self.folder.glob("real.*"):
            self.assertNotRegex(path.read_text(), r"private|127\.0\.0")
        seen = self.replay(file)
        compared = [it for it in seen["requests"] if it["command"] not in ("INCR", "SET")]
        self.assertCountEqual([(it["node"], it["reply"]) for it in compared], real)
        self.assertEqual([seen["total"][it] for it in ("sent", "ok")], [len(calls) + 2] * 2)
        self.assertNotIn("absent", str(seen["notes"]))

        again, traffic = self.folder / "again.toml", file.with_suffix(".traffic")
        nodes[1].cli("sim", "init", again, "--traffic", traffic, "--measure-keys")
        self.assertEqual(*(it.with_suffix(".keys").read_text() for it in (file, again)))
        self.assertIn("exists", nodes[0].cli("sim", "init", file, "--record", "30m", code=2))

        with self.recording(nodes[0], file := self.folder / "broken.toml", "--keep-values", code=1):
            one.call("SET", "k", "private")
            nodes[1].kill()
        seen = self.replay(file)
        self.assertEqual(seen["values"][0]["values"], ["private"])
        self.assertIn("the recording of n2 broke off", str(seen["notes"]))

    def test_a_replay_starts_with_the_functions_that_were_loaded_earlier(self):
        [node], file = self.form([self.node("library")]), self.folder / "functions.toml"
        client = self.enterContext(node.connect())
        for name in ("one", "three"):
            source = f"""redis.register_function('{name}', function() return #"{name}" end)"""
            client.call("FUNCTION", "LOAD", f"#!lua name={name}\n{source}")
        with self.recording(node, file):
            client.call("FCALL", "one", 1, "k")
            client.call("FCALL", "three", 1, "k")
        seen = [(it["command"], it["reply"]) for it in self.replay(file)["requests"]]
        self.assertEqual(seen, [("FCALL", "3"), ("FCALL", "5")])

    def test_the_output_of_redis_cli_for_a_node_replays(self):
        [node], file = self.form([self.node("alone")]), self.folder / "monitor.txt"
        command = ["redis-cli", "-p", str(node.port), "monitor"]
        with file.open("w") as out, subprocess.Popen(command, stdout=out) as monitor:
            try:
                wait_for("the monitor", file.read_text)
                self.enterContext(node.connect()).call("INCR", "hits")
                wait_for("the command", lambda: "hits" in file.read_text())
            finally:
                monitor.kill()
        scenario = self.folder / "short.toml"
        scenario.write_text("name = 'x'\nduration = '1s'\ncluster.partitions = 4")
        self.assertEqual(self.replay(scenario, "--traffic", file)["values"][0]["values"], ["1"])


class Page(Case):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        file, page, data = (cls.folder / f"run.{it}" for it in ("toml", "html", "json"))
        file.write_text(SCENARIO)
        cls.text = cli("sim", "run", file, "--html", page, "--json", data, "--request", 100)
        cls.data = json.loads(data.read_text())
        cls.browser = start_browser()
        cls.addClassCleanup(cls.browser.quit)
        cls.browser.get(page.as_uri())

    def tearDown(self):
        self.assertEqual(self.browser.get_log("browser"), [])

    def texts(self, selector):
        script = "return [...document.querySelectorAll(arguments[0])].map((it) => it.textContent)"
        return self.browser.execute_script(script, selector)

    def click(self, selector):
        self.browser.find_element(By.CSS_SELECTOR, selector).click()

    def test_the_text_the_json_and_the_page_agree(self):
        lines = [it.split() for it in self.text.splitlines()]
        groups = self.data["clients"]["groups"]
        self.assertEqual(len(groups), 4)
        for number, group in enumerate(groups, 1):
            cells = self.texts(f"#groups tr:nth-child({number}) td")[3:]
            names = ("command", "ok", "refused", "unknown", "error")
            self.assertEqual(cells[:5], [str(group[name]) for name in names])
            self.assertIn(" ".join(cells).split(), lines)
        self.assertRegex(self.text, f"INCR +{self.texts('#timeline .figure')[3]} +from 3.0 s")

    def test_the_headline_is_what_the_clients_saw(self):
        total = self.data["clients"]["total"]
        failed = f"{total['sent'] - total['ok']} of {total['sent']} requests failed."
        outage = self.texts("#timeline .figure")[3]
        self.assertEqual(self.texts("h1"), [f"{failed} INCR stopped for {outage}."])
        self.assertEqual(self.texts("#badge"), ["outage"])

    def test_a_click_leads_to_the_diagram_of_a_request(self):
        self.click(".slot:has(.refused)")
        self.assertIn("INCR hits", self.texts("#showing")[0])
        self.assertEqual(len(self.texts("#picture .event.answer.refused")), 1)
        self.assertEqual(len(self.texts("#picture .band")), 1)
        self.click(".slot:has(.ok)")
        self.assertEqual(self.texts("#picture .event.answer.ok"), ["1"])
        self.assertIn("log append", self.texts("#picture .words"))
        self.assertIn("100", self.data["diagrams"])

    def test_the_list_has_every_request_and_a_filter(self):
        self.click("details:has(#requests) summary")
        requests = self.data["clients"]["requests"]
        while self.browser.find_element(By.ID, "more-requests").is_displayed():
            self.click("#more-requests")
        self.assertEqual(self.texts("#requests button"), [str(it["id"]) for it in requests])
        self.browser.find_element(By.ID, "request-filter").send_keys("incr REFUSED")
        refused = [it for it in requests if it["outcome"] == "refused" and "INCR" in it["request"]]
        self.assertEqual(self.texts("#requests button"), [str(it["id"]) for it in refused])
        self.click("#requests button")
        self.assertIn("INCR hits", self.texts("#showing")[0])

    def test_keys_and_values_stay_text(self):
        self.click(".slot[title^=SET]")
        self.assertIn(f"SET {MARKUP} {MARKUP}", self.texts("#listed td"))
        self.assertEqual(self.texts("#values td").count(MARKUP), 2)
        self.assertEqual(self.texts("img"), [])
