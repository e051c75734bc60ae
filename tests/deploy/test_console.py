"""The console in headless Chromium. Every test also fails if the browser logs anything."""

import functools
import http.server
import json
import os
import shutil
import threading
from pathlib import Path
from urllib.parse import quote

from harness import LITTLE_MEMORY, PATIENCE, Case, add_tagged_keys, cli, wait_for, wait_healthy
from selenium import webdriver
from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys

FLAGS = [
    *("--headless", "--disable-gpu", "--window-size=1200,860", "--no-first-run"),
    *("--disable-quic", "--disable-background-networking", "--disable-component-update"),
    *("--disable-sync", "--no-proxy-server"),
]


def start_browser():
    options = webdriver.ChromeOptions()
    options.binary_location = shutil.which("chromium")
    for flag in FLAGS + (["--no-sandbox"] if os.geteuid() == 0 else []):
        options.add_argument(flag)
    options.add_argument("--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1")
    options.set_capability("goog:loggingPrefs", {"browser": "INFO"})
    browser = webdriver.Chrome(options, webdriver.ChromeService(shutil.which("chromedriver")))
    browser.implicitly_wait(PATIENCE)
    return browser


class Console(Case):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.nodes = cls.cluster(3, "--sync-bytes-per-s", "64KiB")
        cls.first = cls.nodes[0]
        for node in cls.nodes:
            cli("bucket", "set", "default", "--search", "text", "--addr", node.addr)
        cls.browser = start_browser()
        cls.addClassCleanup(cls.browser.quit)

    def tearDown(self):
        self.assertEqual(self.browser.get_log("browser"), [])
        self.browser.get("about:blank")

    def open(self, page="", node=None):
        self.origin = f"http://127.0.0.1:{(node or self.first).http_port}"
        self.browser.get(f"{self.origin}/#/{page}")

    def texts(self, selector):
        script = "return [...document.querySelectorAll(arguments[0])].map((it) => it.innerText)"
        return self.browser.execute_script(script, selector)

    def see(self, selector, text):
        wait_for(f"{text!r} in {selector}", lambda: any(text in it for it in self.texts(selector)))

    def find(self, selector):
        return self.browser.find_element(By.CSS_SELECTOR, selector)

    def search(self, query):
        self.see("main", "")
        self.find("#query").clear()
        self.find("#query").send_keys(query, Keys.ENTER)
        self.see("h1", query)

    def shoot(self, name):
        if folder := os.environ.get("SCREENSHOTS"):
            self.browser.save_screenshot(str(Path(folder) / f"{name}.png"))

    def test_it_shows_health_rates_and_a_killed_node(self):
        self.open()
        self.see("#summary", "All 3 nodes are up, and every key has 3 copies.")
        self.assertEqual(len(self.texts(".ring path")), 3)
        self.see(".tile strong", "0/s")

        def has_load():
            self.first.put("load", "v")
            return self.texts(".tile strong")[0] != "0/s"

        wait_for("a request rate", has_load)
        self.shoot("healthy")
        self.nodes[2].kill()
        self.see("#summary", "Node n3 is unreachable, but every key can still be read and written.")
        self.see("h2", "2 of 3 up")
        self.assertIn("n3", self.texts("tr:has(.badge.bad)")[0])
        self.assertEqual(len(self.texts(".ring path.absent")), 1)
        self.shoot("killed")
        self.nodes[2].start()
        self.see("#summary", "All 3 nodes are up")
        for node in self.nodes:
            wait_healthy(node)
        script = "return performance.getEntriesByType('resource').map((it) => it.name)"
        for url in self.browser.execute_script(script):
            self.assertTrue(url.startswith(self.origin), url)

    def test_it_shows_how_far_a_lost_site_lags(self):
        (eu,), (us,) = self.sites(1)
        self.open(node=eu)
        self.see("#sites tbody tr:last-child", "none")
        us.kill()
        self.see("#summary", "Site us is unreachable")
        for number in range(12):
            eu.put(f"k{number}", "v", "level=local")
        self.see("#sites tbody tr:last-child", "12 writes")
        self.shoot("sites")

    def test_it_shows_a_node_that_is_out_of_memory(self):
        (node,) = self.cluster(1, *LITTLE_MEMORY)
        all(add_tagged_keys(node, first, 500) for first in range(0, 100_000, 500))
        self.open(node=node)
        self.see("#summary", "the memory budget is used up on node n1")
        self.see("td .badge.warn", "out of memory")
        self.shoot("out-of-memory")

    def test_it_shows_a_ring_change(self):
        (first,) = self.cluster(1, "--sync-bytes-per-s", "64KiB")
        items = [{"key": f"k{number}", "value": "v" * 2000} for number in range(1000)]
        first.request("POST", "/v1/batch", json.dumps({"items": items, "timeout_ms": 30000}))
        second = self.node("n2")
        second.seed(first)
        second.start()
        self.open(node=first)
        self.see("#summary", "the ring is changing: n2 joins")
        self.see("#change", "of 32 partition replicas")
        self.shoot("ring-change")

    def test_a_writer_resolves_a_conflict_without_losing_a_later_write(self):
        def add_sibling(value):
            self.first.put("cart:42", value, "context=&ttl=3600&level=all&timeout_ms=30000")

        def values():
            return sorted(self.first.get("/v1/kv/default/cart:42?siblings=true").json["values"])

        add_sibling('["milk"]')
        add_sibling('["tea"]')
        self.open("conflicts")
        self.find("#conflicts a.key").click()
        self.see("h2", "2 concurrent values")
        self.assertEqual(len(self.texts("td code")), 3 * 2)
        self.shoot("conflict")
        add_sibling('["jam"]')
        self.find("#merged").clear()
        self.find("#merged").send_keys('["milk","tea"]')
        self.find("#save").click()
        self.see(".notice", "another write arrived meanwhile")
        self.assertEqual(values(), ['["jam"]', '["milk","tea"]'])
        self.find(".sibling:last-child button").click()
        self.see(".notice", "The conflict is resolved.")
        self.assertEqual(values(), ['["jam"]'])
        self.assertIn("Peerage-Expires-Ms", self.first.get("/v1/kv/default/cart:42").headers)

    def test_it_finds_a_value(self):
        self.first.put("note:1", "Caf\u00e9 \U0001f98a: a quick fox jumps over the dog".encode())
        self.first.put("fox:den", "under the old oak")
        wait_for("the index", lambda: self.first.get("/v1/search?q=x&level=all").status == 200)
        self.open()
        self.search("fox")
        self.see("#values a", "note:1")
        self.assertEqual(self.texts("mark"), ["fox"])
        self.see("#keys a", "fox:den")
        self.shoot("search")
        self.find("#values a").click()
        self.see("pre", "a quick fox jumps")

    def test_keys_and_values_stay_text(self):
        markup = "<img src=x onerror=alert(1)><script>alert(2)</script>"
        keys = {b"<script>": "<script>", b"..": "..", b"\xff\x00&=#": "\\xff\\x00&=#"}
        for key in keys:
            self.first.put(quote(key, safe=""), markup)
        for shown in keys.values():
            self.open("keys")
            self.see("#keys a", shown)
            self.assertEqual(self.texts("main script, main img"), [])
            self.browser.find_element(By.LINK_TEXT, shown).click()
            self.see("pre", markup)
            self.assertEqual(self.texts("h1"), [shown])
            self.assertEqual(self.texts("main script, main img"), [])
        self.search("<script>")
        self.see("#keys a", "<script>")
        self.see("#values", "alert")
        self.assertEqual(self.texts("main script, main img"), [])
        self.shoot("markup")

    def test_a_reader_signs_in_and_cannot_resolve(self):
        flags, tokens = self.tokens()
        (node,) = self.cluster(1, *flags)
        for value in "ab":
            node.put("k", value, "context=", token=tokens["write"])
        self.open("conflicts", node)
        self.see("h2", "Sign in")
        self.shoot("sign-in")
        self.find("#token").send_keys(tokens["read"], Keys.ENTER)
        self.find("#conflicts a.key").click()
        self.see("main", "needs a token with the write role")
        self.assertEqual(self.texts("main button"), [])
        self.find("#sign-out").click()
        self.see("h2", "Sign in")

    def test_a_page_of_another_site_can_neither_read_nor_write(self):
        site = self.folder / "site"
        site.mkdir()
        handler = functools.partial(QuietHandler, directory=site)
        server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler)
        threading.Thread(target=server.serve_forever).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        self.browser.get(f"http://127.0.0.1:{server.server_port}/")
        script = """
            const [node, body, done] = arguments;
            Promise.allSettled([
              fetch(`${node}/v1/scan`).then((response) => response.text()),
              fetch(`${node}/v1/batch`, { method: "POST", mode: "no-cors", body }),
            ]).then(([read]) => done(read.status));"""
        batch = json.dumps({"items": [{"key": "planted", "value": "v"}]})
        node = f"http://127.0.0.1:{self.first.http_port}"
        self.assertEqual(self.browser.execute_async_script(script, node, batch), "rejected")
        self.assertEqual(self.first.get("/v1/kv/default/planted").status, 404)
        self.assertNotEqual(self.browser.get_log("browser"), [])


class QuietHandler(http.server.SimpleHTTPRequestHandler):
    def log_message(self, *_):
        pass
