"""`sim init` against real nodes, and the page of a rehearsal in headless Chromium."""

import json
import tomllib

from harness import PEERAGE, cli, wait_for
from harness.case import Case
from peerage.testing import DevCluster
from selenium.webdriver.common.by import By
from test_console import start_browser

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

    def test_a_click_leads_to_the_diagram_of_a_request(self):
        self.click(".slot:has(.refused)")
        self.assertIn("INCR hits", self.texts("#showing")[0])
        self.assertEqual(len(self.texts("#picture .event.answer.refused")), 1)
        self.assertEqual(len(self.texts("#picture .band")), 1)
        self.click(".slot:has(.ok)")
        self.assertEqual(self.texts("#picture .event.answer.ok"), ["1"])
        self.assertIn("log append", self.texts("#picture .words"))
        self.assertIn("100", self.data["diagrams"])

    def test_keys_and_values_stay_text(self):
        self.click(".slot[title^=SET]")
        self.assertIn(f"SET {MARKUP} {MARKUP}", self.texts("#listed td"))
        self.assertEqual(self.texts("#values td").count(MARKUP), 2)
        self.assertEqual(self.texts("img"), [])
