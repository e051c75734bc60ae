"""The console in headless Chromium. Every test also fails if the browser logs anything."""

import base64
import functools
import http.server
import json
import os
import re
import threading
from pathlib import Path
from urllib.parse import quote

import redis
from harness import cli, wait_for, wait_healthy
from harness.browser import start_browser
from harness.case import LITTLE_MEMORY, Case, add_tagged_keys
from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys


class ConsoleCase(Case):
    """A browser, and the steps of a user. A subclass sets `first` to the node that it opens."""

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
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

    def redis(self, **options):
        client = redis.Redis(port=self.first.port, **options)
        self.addCleanup(client.close)
        return client

    def open_key(self, key, bucket="default", node=None):
        self.browser.get("about:blank")
        self.open(f"key?bucket={bucket}&key={quote(base64.b64encode(key.encode()))}", node)
        self.see("#key", key)

    def fill(self, *texts):
        """Replaces what the boxes of the open dialog hold."""
        boxes = "dialog :is(textarea, input:not([type=checkbox], [type=file]))"
        for box, text in zip(self.browser.find_elements(By.CSS_SELECTOR, boxes), texts):
            box.clear()
            box.send_keys(text)

    def submit(self, button, *texts, outcome):
        """Opens a dialog, fills it in, confirms it and waits for the outcome."""
        self.browser.execute_script("document.querySelector('.notice')?.remove()")
        self.find(button).click()
        if texts:
            self.fill(*texts)
        self.find("#confirm").click()
        self.see(".notice", outcome)

    def refuse(self, button, *texts):
        """Submits an edit that must not be applied, and closes its dialog."""
        self.submit(button, *texts, outcome="Nothing was applied")
        self.find("dialog fieldset > .actions:last-child button").click()
        wait_for("the dialog to close", lambda: not self.texts("dialog"))

    def expect_refusals(self, *statuses):
        logged = [entry["message"] for entry in self.browser.get_log("browser")]
        found = [int(re.search(r"status of (\d+)", message)[1]) for message in logged]
        self.assertEqual(found, list(statuses))

    def shoot(self, name):
        if folder := os.environ.get("SCREENSHOTS"):
            self.browser.save_screenshot(str(Path(folder) / f"{name}.png"))


class Console(ConsoleCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.nodes = cls.cluster(3, "--sync-bytes-per-s", "64KiB")
        cls.first = cls.nodes[0]
        for node in cls.nodes:
            cli("bucket", "set", "default", "--search", "text", "--addr", node.addr)

    def test_it_shows_health_rates_and_a_killed_node(self):
        self.open()
        self.see("#summary", "All 3 nodes are up, and every key has 3 copies.")
        self.assertEqual(len(self.texts(".ring path")), 3)
        self.see(".tile strong", "0/s")

        def has_load():
            self.nodes[1].put("load", "v")
            return self.texts(".tile strong")[0] != "0/s"

        wait_for("a request rate", has_load)
        self.see("h2", "of the whole cluster")
        for row in self.texts("#usage tbody tr"):
            self.assertRegex(row, r"n\d\s+[1-9][\d,]*\s+[\d.]+ .?i?Bof [\d.]+ .iB\s+[\d.]+ .?i?B")
        self.shoot("healthy")
        self.nodes[2].kill()
        self.see("#summary", "Node n3 is unreachable, but every key can still be read and written.")
        self.see("h2", "2 of 3 up")
        self.assertIn("n3", self.texts("tr:has(.badge.bad)")[0])
        self.assertEqual(len(self.texts(".ring path.absent")), 1)
        self.see("#usage tbody tr:last-child", "no answer")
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
        # At that rate the copy takes minutes, and the page is open before it begins.
        for start in range(0, 5000, 1000):
            items = [{"key": f"k{start + number}", "value": "v" * 2000} for number in range(1000)]
            batch = json.dumps({"items": items, "timeout_ms": 30000})
            self.assertEqual(first.request("POST", "/v1/batch", batch).status, 200)
        self.open(node=first)
        second = self.node("n2")
        second.seed(first)
        second.start()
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
        self.see(".notice", "Nothing was applied")
        self.assertEqual(values(), ['["jam"]', '["milk"]', '["tea"]'])
        self.browser.refresh()
        self.find(".sibling:last-child button").click()
        self.see(".notice", "The conflict is resolved.")
        self.assertEqual(values(), ['["milk"]'])
        self.assertIn("Peerage-Expires-Ms", self.first.get("/v1/kv/default/cart:42").headers)
        add_sibling('["tea"]')
        expiry = self.redis().pexpiretime("cart:42")
        self.browser.refresh()
        self.find("#merged").send_keys(" ")
        self.find("#save").click()
        self.see(".notice", "The conflict is resolved.")
        self.assertEqual(self.redis().pexpiretime("cart:42"), expiry)

    def test_a_merged_value_is_shown_and_changed_with_all_its_items(self):
        def add_sibling(value, ttl):
            self.first.put("tags/1", value, f"context=&ttl={ttl}&level=all&timeout_ms=30000")

        for node in self.nodes:
            cli("policy", "set", "tags/", "union", "--addr", node.addr)
        client = self.redis()
        add_sibling('["red"]', 7200)
        add_sibling('["blue"]', 3600)
        self.open_key("tags/1")
        self.shoot("merged")
        self.assertEqual(json.loads(self.texts("pre")[0]), ["red", "blue"])
        self.assertEqual(self.texts(".sibling :is(button, .badge)"), [])
        self.find("#edit").click()
        self.find("dialog textarea").send_keys(" ")
        self.find("#confirm").click()
        self.see(".notice", "saved")
        self.assertEqual(json.loads(client.get("tags/1")), ["red", "blue"])
        self.assertGreater(client.ttl("tags/1"), 3600)
        add_sibling('["green"]', 3600)
        self.refuse("#persist")
        self.open_key("tags/1")
        self.submit("#persist", outcome="removed")
        stored = self.first.get("/v1/kv/default/tags/1?siblings=true").json
        self.assertEqual(json.loads(*stored["values"]), ["red", "blue", "green"])
        self.assertNotIn("expires_ms", stored)

    def test_no_edit_of_an_expired_key_succeeds_or_brings_it_back(self):
        client = self.redis(db=4)
        client.set("string", "a")
        client.hset("hash", "a", "1")
        client.sadd("set", "a")
        client.rpush("list", "a")
        client.zadd("zset", {"a": 1})
        client.xadd("stream", {"a": "1"})
        for kind in ("string", "hash", "set", "list", "zset", "stream"):
            client.expire(kind, 3600)
            self.open_key(kind, "db4")
            client.pexpire(kind, 1)
            wait_for("the expiry", lambda kind=kind: not client.exists(kind))
            edits = [("#edit", "2")] if kind == "string" else [("#add", "2", "2")]
            if kind != "string":
                edits.append(("#elements button:last-child",))
            if kind not in ("string", "stream"):
                edits.append(("#elements button", "2"))
            for edit in [*edits, ("#expire", "60"), ("#persist",), ("#delete",)]:
                self.refuse(*edit)
            self.assertEqual(client.exists(kind), 0)
        self.expect_refusals(*[412] * 22)

    def test_a_changed_score_or_a_removed_member_is_not_overwritten(self):
        client = self.redis(db=5)
        client.zadd("scores", {"ada": 1})
        self.open_key("scores", "db5")
        client.zincrby("scores", 10, "ada")
        self.refuse("#elements button", "2")
        self.refuse("#elements button:last-child")
        self.assertEqual(client.zscore("scores", "ada"), 11)
        client.sadd("names", "ada", "bob")
        self.open_key("names", "db5")
        client.srem("names", "ada")
        self.refuse("#elements button", "Ada")
        self.assertEqual(client.smembers("names"), {b"bob"})
        self.expect_refusals(412, 412, 412)

    def test_a_convergent_bucket_is_edited_but_not_behind_another_write(self):
        for node in self.nodes:
            cli("bucket", "set", "db6", "--convergent", "--addr", node.addr)
        client = self.redis(db=6)
        client.incrby("visits", 5)
        client.expire("visits", 3600)
        self.open_key("visits", "db6")
        client.incr("visits")
        self.refuse("#edit", "0")
        self.refuse("#delete")
        self.open_key("visits", "db6")
        self.submit("#edit", "100", outcome="saved")
        self.assertEqual((client.get("visits"), client.ttl("visits") > 0), (b"100", True))
        self.submit("#persist", outcome="removed")
        self.submit("#delete", outcome="The key is deleted")

        client.hset("user", mapping={f"f{at:04}": "x" * 500 for at in range(3000)})
        self.open_key("user", "db6")
        field = self.texts("#elements td")[0]
        client.hset("user", mapping={field: "Ada", "city": "London"})
        self.refuse("#elements button", "Grace")
        self.refuse("#elements button:last-child")
        self.refuse("#add", "city", "Paris")
        self.submit("#elements tr:nth-child(2) button", "Joan", outcome="saved")
        self.assertEqual(client.hmget("user", field, "city"), [b"Ada", b"London"])
        self.submit("#delete", outcome="The key is deleted")
        self.assertEqual(client.exists("user", "visits"), 0)

    def test_an_edit_keeps_the_bytes_beyond_those_that_the_page_shows(self):
        client, stored = self.redis(db=7), b"line\r\n\xff" + b"x" * 70_000 + b"end"
        client.set("string", stored)
        client.hset("hash", "field", stored)
        for key, button in (("string", "#edit"), ("hash", "#elements button")):
            self.open_key(key, "db7")
            self.find(button).click()
            self.find("dialog textarea").send_keys("!")
            self.find("#confirm").click()
            self.see(".notice", "saved")
        for edited in (client.get("string"), client.hget("hash", "field")):
            self.assertEqual(edited.replace(b"!", b""), stored)

    def test_a_node_without_a_majority_calls_nothing_empty(self):
        first, *others = self.cluster(3)
        for node in others:
            node.kill()
        self.open("keys", first)
        self.see("#keys .notice", "")
        self.see("#databases .current", "not counted")
        self.shoot("unreachable")
        self.assertNotRegex(self.texts("main")[0], "0 keys|No keys")
        self.open("conflicts", first)
        self.see("#conflicts .notice", "")
        self.assertNotIn("No conflicts", self.texts("main")[0])
        self.open_key("absent", node=first)
        self.see(".notice", "The key cannot be read")
        self.open("changes", first)
        self.see("#feed-status .notice", "Retrying")
        self.browser.get("about:blank")
        self.assertNotEqual(self.browser.get_log("browser"), [])

    def test_siblings_are_kept_and_merged_byte_for_byte(self):
        client = self.redis()
        for value in (b"\x80\x01\r\n", b"\x80\x02\r\n"):
            self.first.put("binary", value, "context=&level=all&timeout_ms=30000")
        winner = client.get("binary")
        self.open_key("binary")
        self.assertFalse(self.find("#save").is_enabled())
        self.find("#merged").send_keys("\\xff")
        self.shoot("binary-siblings")
        self.find("#save").click()
        self.see(".notice", "The conflict is resolved.")
        self.assertEqual(client.get("binary"), winner + b"\xff")

        client.hset("mixed", b"\xff", "Ada")
        self.first.put("mixed", "text", "context=&level=all&timeout_ms=30000")
        self.open_key("mixed")
        self.assertEqual(self.texts("#save"), [])
        (index,) = (at for at, it in enumerate(self.texts(".sibling")) if "hash" in it)
        self.find(f".sibling:nth-child({index + 1}) button").click()
        self.see(".notice", "The conflict is resolved.")
        self.assertEqual(client.hgetall("mixed"), {b"\xff": b"Ada"})

    def test_a_string_is_edited_expired_and_deleted_but_never_behind_another_write(self):
        client, stored = self.redis(), '{"id":12345678901234567890,"2":[1.0,{}],"1":"a, b"}'
        client.set("doc", stored, ex=3600)
        expiry = client.pexpiretime("doc")
        self.open_key("doc")
        lines = ['"id": 12345678901234567890,', '"2": [', "  1.0,", "  {}", "],", '"1": "a, b"']
        self.assertEqual(self.texts("pre"), ["{\n  " + "\n  ".join(lines) + "\n}"])
        self.shoot("json")
        self.find("#edit").click()
        self.assertFalse(self.find("#confirm").is_enabled())
        self.find("dialog textarea").send_keys(" ")
        self.find("#confirm").click()
        self.see(".notice", "saved")
        self.assertEqual(client.get("doc").decode().strip(), stored)
        self.assertEqual(client.pexpiretime("doc"), expiry)

        client.expire("doc", 7200)
        self.submit("#edit", "mine", outcome="Nothing was applied")
        self.assertEqual(self.find("dialog textarea").get_property("value"), "mine")
        self.shoot("edit-refused")
        self.find("dialog textarea").send_keys(Keys.ESCAPE)
        self.refuse("#delete")
        self.refuse("#persist")
        self.open_key("doc")
        self.submit("#persist", outcome="removed")
        self.assertEqual(client.ttl("doc"), -1)
        self.find("#expire").click()
        self.fill("0")
        self.assertFalse(self.find("#confirm").is_enabled())
        self.fill("900")
        self.find("#confirm").click()
        self.see(".notice", "The expiry is set")
        self.assertTrue(600 < client.ttl("doc") <= 900)
        self.submit("#delete", outcome="deleted")
        self.assertEqual(client.exists("doc"), 0)

    def test_a_json_document_is_edited_as_text_and_keeps_its_type(self):
        client = self.redis(db=2)
        client.json().set("product", "$", {"stock": 5})
        self.open_key("product", "db2")
        self.see("pre", '"stock": 5')
        self.submit("#edit", '{"stock": 4}', outcome="saved")
        self.assertEqual(client.json().get("product", "$.stock"), [4])
        client.delete("product")

    def test_the_elements_of_every_type_are_added_edited_and_removed(self):
        client, every_byte = self.redis(db=2), bytes(range(256))
        client.hset("hash", mapping={"10": "a", "9": "b", every_byte: every_byte})
        client.sadd("set", "a", "b", every_byte)
        client.rpush("list", "a", "b", "a", every_byte)
        client.zadd("zset", {"2": 1, "1": 2, every_byte: 3})
        for number in (1, 2):
            client.xadd("stream", {"job": "<b>resize</b>", "data": b"\xff"}, id=f"{number}-0")
        # The rows to edit and to remove count from 1.
        for kind, edited, text, removed, added in [
            ("hash", 1, "\\x00!", 2, ["new", "c"]),
            ("set", 2, "z", 2, ["new"]),
            ("list", 2, "z", 3, ["new"]),
            ("zset", 1, "2.5", 1, ["new", "-inf"]),
            ("stream", None, None, 1, ["new", "c"]),
        ]:
            client.expire(kind, 3600)
            self.open_key(kind, "db2")
            self.shoot(kind)
            if edited:
                self.submit(f"#elements tr:nth-child({edited}) button", text, outcome="saved")
            self.submit(f"#elements tr:nth-child({removed}) button:last-child", outcome="removed")
            self.submit("#add", *added, outcome="added")
            self.assertGreater(client.ttl(kind), 0)
        self.assertEqual(client.hgetall("hash"), {every_byte: b"\0!", b"9": b"b", b"new": b"c"})
        self.assertEqual(client.smembers("set"), {every_byte, b"z", b"new"})
        self.assertEqual(client.lrange("list", 0, -1), [b"a", b"z", every_byte, b"new"])
        scores = [client.zscore("zset", member) for member in ("new", "1", "2", every_byte)]
        self.assertEqual(scores, [-float("inf"), None, 2.5, 3])
        (kept, _), (_, fields) = client.xrange("stream")
        self.assertEqual((kept, fields), (b"2-0", {b"new": b"c"}))

        self.open_key("list", "db2")
        client.lpush("list", "first")
        self.submit("#elements button", "lost", outcome="Nothing was applied")
        self.expect_refusals(412)
        self.assertEqual(client.lrange("list", 0, 1), [b"first", b"a"])

    def test_a_large_list_is_filtered_and_edited_in_parts(self):
        client = self.redis(db=3)
        for first in range(0, 3000, 500):
            client.rpush("long", *(f"<{at}>".ljust(500, "x") for at in range(first, first + 500)))
        self.open_key("long", "db3")
        self.see("h2", "3,000 elements")
        self.find("#filter").send_keys("<2998>")
        wait_for("one row", lambda: self.texts("#elements td:first-child") == ["2998"])
        self.submit("#elements button", "edited", outcome="saved")
        self.assertEqual((client.lindex("long", 2998), client.llen("long")), (b"edited", 3000))

    def test_it_lists_databases_filters_by_glob_and_creates_a_key(self):
        client = self.redis(db=1)
        client.mset({"user:1:name": "Ada", "user:22:name": "Grace", "user:1:city": "London"})
        self.open("keys")
        self.find("#databases a[href$=db1]").click()
        self.see("#databases .current", "db13 keys")
        self.assertNotIn("db15", self.texts("#databases b"))
        self.shoot("databases")
        self.search("user:*:n?me")
        self.see("#matches a", "user")
        self.assertEqual(sorted(self.texts("#matches a")), ["user:1:name", "user:22:name"])
        self.submit("#create", "user:1:name", "other", outcome="exists already")
        self.find("#type").send_keys("hash")
        self.fill("user:3", "name", "Joan")
        self.shoot("new-key")
        self.find("#confirm").click()
        self.see("#elements", "Joan")
        self.assertEqual(client.hgetall("user:3"), {b"name": b"Joan"})
        self.assertEqual(client.get("user:1:name"), b"Ada")

    def test_a_name_with_wildcards_is_searched_as_it_is_written(self):
        self.redis(db=8).mset({"row[1]": "v", "row1": "v", "a*b": "v", "axb": "v"})
        self.open("keys?bucket=db8")
        self.see("#keys a", "row1")
        for name, matches in (("row[1]", ["row1"]), ("a*b", ["a*b", "axb"])):
            self.search(name)
            self.see("#matches button", "Search by pattern")
            self.assertEqual(self.texts("a.key"), [name])
            self.find("#matches button").click()
            self.see("#matches a", "")
            self.assertEqual(sorted(self.texts("#matches a")), matches)
        self.shoot("pattern")

    def test_the_list_of_conflicts_follows_the_bucket(self):
        def put(key, query):
            target = f"/v1/kv/db9/{key}?level=all&timeout_ms=30000{query}"
            self.assertEqual(self.first.request("PUT", target, "v").status, 204)

        for _ in range(2):
            put("resolved", "&context=")
        self.open("conflicts?bucket=db9")
        self.see("#conflicts a", "resolved")
        put("resolved", "")
        for _ in range(2):
            put("new", "&context=")
        wait_for("the new list", lambda: self.texts("#conflicts a") == ["new"])

    def test_it_shows_the_figures_that_a_member_reports(self):
        script = """
            const [original, members] = [fetch, arguments[0]];
            window.fetch = async (url, options) => {
              const response = await original(url, options);
              if (!url.startsWith("v1/cluster")) return response;
              const cluster = await response.json();
              for (const member of cluster.members) {
                const { latency_ms, version, fsync_us, disk_free_bytes } = members[member.name];
                member.latency_ms = latency_ms;
                Object.assign(member.usage ?? {}, { version, fsync_us, disk_free_bytes });
              }
              return Response.json(cluster);
            };"""
        usage = {"version": "9.8.7", "fsync_us": 1250, "disk_free_bytes": 3 << 30}
        nulls = dict.fromkeys(usage)
        members = {"n1": {"latency_ms": 0, **usage}, "n2": {"latency_ms": 160, **nulls}, "n3": {}}
        self.open()
        self.browser.execute_script(script, members)
        self.see("#nodes", "9.8.7")
        self.shoot("figures")
        self.assertEqual(self.texts("#nodes td:nth-child(6)"), ["<1 ms", "160 ms", "\u2013"])
        self.assertEqual(self.texts("#nodes td:nth-child(7)"), ["9.8.7", "\u2013", "\u2013"])
        self.assertEqual(self.texts("#usage td:nth-child(4) small"), ["3.0 GiB free"])
        self.assertEqual(self.texts("#usage td:nth-child(5)")[:2], ["1.25 ms", "\u2013"])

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

    def test_it_searches_sorts_and_counts_by_field(self):
        for size in range(25):
            self.first.put(f"box:{size}", f'{{"weight":{size},"color":"red"}}')
        ready = "/v1/search?filter=weight:%3E0&sort=-weight&count_by=color&fresh=true"
        wait_for("the index", lambda: self.first.get(ready).status == 200)
        self.open()
        self.search("weight:>=2")
        self.see("#values", "20 of 23 values")
        self.find("#sort").send_keys("-weight")
        self.find("#count_by").send_keys("color", Keys.ENTER)
        self.see(".counts", "color: red (23)")
        self.shoot("fields")
        self.find("#more-hits").click()
        wait_for("the next page", lambda: len(self.texts("#values a")) > 20)
        self.assertEqual(self.texts("#values a"), [f"box:{size}" for size in range(24, 1, -1)])
        self.assertEqual(self.texts(".hit span")[:2], ["weight: 24", "color: red"])

    def test_a_hit_names_its_fields_and_begins_with_those_that_match(self):
        home = {"city": "Old\nLondon", "<b>": 2**64 + 1}
        self.first.put("ada", json.dumps({f"f{it}": it for it in range(9)} | {"home": home}))
        ready = "/v1/search?q=london&fresh=true"
        wait_for("the index", lambda: self.first.get(ready).status == 200)
        self.open()
        self.search('london "home.<b>":>1')
        self.see(".hit", "3 more values")
        self.shoot("hit")
        expected = ["home.city: London", f"home.<b>: {2**64 + 1}", "f0: 0"]
        self.assertEqual(self.texts(".hit span")[:3], expected)
        self.assertEqual(self.texts("mark"), ["London"])

    def test_it_lists_changes_as_they_happen(self):
        self.open("changes?bucket=default&prefix=live:")
        self.see("#changes", "Waiting for changes.")
        client = self.redis()
        client.set("elsewhere", "unseen")
        client.set("live:<b>", "<i>first</i>")
        self.see("#changes tbody tr", "<i>first</i>")
        self.find("#pause").click()
        client.delete("live:<b>")
        client.hset("live:hash", "field", "second")
        self.find("#pause").click()
        self.see("#changes tbody .badge", "delete")
        self.see("#changes tbody tr", '{"field":"second"}')
        self.assertEqual(set(self.texts("#changes .key")), {"live:<b>", "live:hash"})
        self.shoot("changes")
        self.browser.find_element(By.LINK_TEXT, "live:hash").click()
        self.see("#key", "live:hash")

    def test_keys_and_values_stay_text(self):
        markup = "<img src=x onerror=alert(1)><script>alert(2)</script>"
        keys = {b"<script>": "<script>", b"..": "..", b"\xff\x00&=#": "\\xff\\x00&=#"}
        keys |= {b"a\nb ": "a\\nb\\x20", b"a\\nb": "a\\\\nb"}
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
        self.find("#token").send_keys("my\u2019token", Keys.ENTER)
        self.see(".notice", "The token has a character that no token has")
        self.find("#token").send_keys(f"\u201c{tokens['read']}\u201d ", Keys.ENTER)
        self.find("#conflicts a.key").click()
        self.see("main", "needs a token with the write role")
        self.assertEqual(self.texts("main button"), [])
        node.put("hash", '{"a":"1"}', "type=hash", token=tokens["write"])
        self.open("key?key=aGFzaA%3D%3D", node)
        self.see("#elements", "Field")
        self.assertEqual(self.texts("main button"), [])
        self.find("#sign-out").click()
        self.see("h2", "Sign in")

    def test_a_limited_user_sees_only_its_keys(self):
        flags = ("--tokens-file", self.folder / "limited-tokens")
        scopes = {"root": ("--role", "admin"), "shop": ("--bucket", "db3", "--prefix", "shop:")}
        token = {it: cli("token", "create", it, *scopes[it], *flags).split()[0] for it in scopes}
        (node,) = self.cluster(1, *flags)
        admin = {"PEERAGE_TOKEN": token["root"]}
        cli("bucket", "set", "db3", "--search", "text", "--addr", node.addr, env=admin)
        for path in ("db3/shop:1", "db3/shoe:1", "default/shop:2"):
            node.request("PUT", f"/v1/kv/{path}", "v", token=token["root"])
        cli("index", "wait", "--addr", node.addr, env=admin)
        self.open("", node)
        self.find("#token").send_keys(token["shop"], Keys.ENTER)
        self.see("#databases", "1 key")
        self.shoot("limited")
        self.assertEqual(self.texts("#bucket option"), ["db3"])
        self.assertEqual(self.texts("nav a:not([hidden])"), ["Keys", "Conflicts", "Changes"])
        self.search("v")
        self.see("#values", "shop:1")
        self.assertEqual(self.texts("a.key"), ["shop:1"])
        self.search("sho")
        self.see("#keys", "shop:1")
        self.assertEqual(self.texts("a.key"), ["shop:1"])
        self.find("a.key").click()
        self.see("#key", "shop:1")

    def test_a_page_of_another_site_can_neither_read_nor_write(self):
        site = self.folder / "site"
        site.mkdir()
        # Otherwise the browser asks for an icon, and may log that failure after the test.
        (site / "index.html").write_text('<link rel="icon" href="data:,">')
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
