"""A plain EventSource in Chromium, behind a proxy, must end equal to the store."""

import contextlib
import http.client
import http.server
import json
import signal
import subprocess
import threading

from harness import PATIENCE, PEERAGE, wait_for
from harness.browser import start_browser
from harness.case import Case

from .test_feed import Stream

#: The usual limit of a proxy on the head of a request.
HEAD_BYTES_MAX = 8192
PAGE = b"""<!doctype html><script>
const [copy, problems] = [new Map(), []];
const source = new EventSource("/v1/changes?snapshot=true");
source.onmessage = ({ data }) => {
  const { event, key, slot, value, slots, problem } = JSON.parse(data);
  if (event === "set") copy.set(key, { slot, value });
  if (event === "delete") copy.delete(key);
  if (event === "error") problems.push(problem.code);
  for (const [first, last] of slots ?? []) {
    for (const [key, { slot }] of copy) if (first <= slot && slot <= last) copy.delete(key);
  }
};
</script>"""


class Proxy(http.server.ThreadingHTTPServer):
    """Serves the page, and passes its stream on to a node with a token."""

    def __init__(self, node, token):
        super().__init__(("127.0.0.1", 0), Relay)
        self.node, self.token, self.statuses = node, token, []
        # A stream stalls after an event of the kind `stall_after`, and ends when `cut` is set.
        self.stall_after, self.cut = None, threading.Event()


class Relay(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if len(self.requestline) + len(str(self.headers)) > HEAD_BYTES_MAX:
            self.send_error(431)
        elif self.path.startswith("/v1/"):
            node = self.server.node
            upstream = http.client.HTTPConnection(node.host, node.http_port, timeout=PATIENCE)
            failures = (OSError, http.client.HTTPException)
            with contextlib.suppress(*failures), contextlib.closing(upstream):
                self.relay(upstream)
        else:
            self.begin(200, "text/html", PAGE)

    def relay(self, upstream):
        proxy = self.server
        headers = {**self.headers, "Authorization": f"Bearer {proxy.token}"}
        upstream.request("GET", self.path, headers=headers)
        response = upstream.getresponse()
        proxy.statuses.append(response.status)
        # A browser would wait for seconds before it reconnects.
        self.begin(response.status, response.headers["Content-Type"], b"retry: 100\n\n")
        for line in response:
            self.wfile.write(line)
            if f'"event":"{proxy.stall_after}"'.encode() in line:
                proxy.stall_after = None
                self.wfile.write(b"\n")
                proxy.cut.wait()
                return

    def begin(self, status, media_type, body):
        self.send_response(status)
        self.send_header("Content-Type", media_type)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


class EventSource(Case):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        flags, tokens = cls.tokens()
        cls.tokens_file, cls.writer = flags[1], tokens["write"]
        create = [PEERAGE, "token", "create", "page", "--prefix", "shop:", *flags]
        cls.limited = subprocess.check_output(create, stderr=subprocess.DEVNULL, text=True).strip()
        cls.tokens_text = cls.tokens_file.read_text()
        # A whole cursor of this many partitions does not fit into a header.
        flags += ["--partitions", 4096, "--replicas", 1, "--durability", "os"]
        cls.first, cls.second = cls.cluster(2, *flags, *cls.secret())
        cls.stored = {}
        for start in range(0, 3000, 500):
            cls.write({f"other:{number}": "v" for number in range(start, start + 500)})
        cls.write({f"{it}:{number}": "v" for it in ("shop", "cart") for number in range(200)})
        cls.browser = start_browser()
        cls.addClassCleanup(cls.browser.quit)

    @classmethod
    def call(cls, cmd, **fields):
        def succeeds():
            with cls.first.connect_json() as connection:
                connection.ask("AUTH", token=cls.writer)
                return connection.ask(cmd, timeout_ms=30_000, **fields)["ok"]

        wait_for(cmd, succeeds)

    @classmethod
    def write(cls, values):
        cls.call("BULK_SET", items=[{"key": key, "value": it} for key, it in values.items()])
        cls.stored.update(values)

    def delete(self, key):
        def is_gone():
            target = f"/v1/kv/default/{key}"
            return self.first.request("DELETE", target, token=self.writer).status in (204, 404)

        wait_for("the delete", is_gone)
        del self.stored[key]

    def setUp(self):
        self.allow("shop:")
        self.proxy = Proxy(self.first, self.limited)
        threading.Thread(target=self.proxy.serve_forever, args=[0.05], daemon=True).start()
        for step in (self.proxy.server_close, self.proxy.shutdown, self.proxy.cut.set):
            self.addCleanup(step)
        self.addCleanup(self.browser.get, "about:blank")

    def allow(self, *prefixes):
        """Gives the token of the page these prefixes."""
        scope = " ".join(f"prefix={it}" for it in prefixes)
        self.tokens_file.write_text(self.tokens_text.replace("prefix=shop:", scope))
        self.first.process.send_signal(signal.SIGHUP)

        def allowed():
            access = self.first.get("/v1/access", token=self.limited).body.decode()
            return tuple(it for it in ("shop:", "cart:") if it in access)

        wait_for("the new scope", lambda: allowed() == prefixes)
        self.prefixes = prefixes
        # It ends the poll that is waiting.
        self.write({"shop:scope": scope})

    def open(self):
        self.browser.get(f"http://127.0.0.1:{self.proxy.server_port}/")

    def copy(self):
        is_closed = self.browser.execute_script("return source.readyState === EventSource.CLOSED")
        self.assertFalse(is_closed, self.proxy.statuses[-3:])
        return dict(self.browser.execute_script("return [...copy].map(([k, v]) => [k, v.value])"))

    def wait_equal(self):
        expected = {key: it for key, it in self.stored.items() if key.startswith(self.prefixes)}
        wait_for("a copy that equals the store", lambda: self.copy() == expected)

    def test_a_cut_within_the_first_batch_leaves_no_deleted_key(self):
        self.proxy.stall_after = "set"
        self.open()
        (key,) = wait_for("the first key", self.copy)
        self.delete(key)
        self.proxy.cut.set()
        self.wait_equal()

    def test_it_outlasts_an_outage_and_restarts(self):
        self.open()
        self.wait_equal()
        self.second.stop()
        self.first.stop()
        self.first.start()
        refusals = "return problems.filter((it) => it !== 'shutting_down').length"
        wait_for("failed attempts", lambda: self.browser.execute_script(refusals) >= 2)
        self.second.start()
        for node in (self.first, self.second):
            self.first.wait_ready()
            self.second.wait_ready()
            self.write({f"shop:new{number}": node.name for number in range(20)})
            self.wait_equal()
            # The restart forgets the changes that the page misses now.
            self.proxy.cut.clear()
            self.proxy.stall_after = "cursor"
            self.write({"shop:stall": node.name})
            wait_for("the stall", lambda: self.proxy.stall_after is None)
            for number in range(20):
                self.delete(f"shop:new{number}")
            node.stop()
            node.start()
            self.proxy.cut.set()
            self.wait_equal()

    def test_it_follows_the_scope_of_its_token(self):
        self.open()
        self.wait_equal()
        self.allow("shop:", "cart:")
        self.wait_equal()
        self.allow("shop:")
        self.wait_equal()
        # The page applies a reset whose reason has gone when it reconnects.
        self.proxy.stall_after = "reset"
        self.allow("shop:", "cart:")
        wait_for("the reset", lambda: not self.copy())
        self.allow("shop:")
        self.proxy.cut.set()
        self.wait_equal()

    def test_a_short_id_resumes_on_another_node_without_a_reset(self):
        def last_id():
            headers = {"Authorization": f"Bearer {self.writer}"}
            stream = Stream(self, self.first, "/v1/changes", headers)
            stream.until()
            return stream.last_id

        cursor, events = wait_for("an id", last_id), set()
        self.assertLessEqual(len(cursor), 6 * 1024)
        self.write({"other:1": "changed"})
        self.delete("other:2")

        def catches_up():
            nonlocal cursor
            body = json.dumps({"cursor": cursor})
            batch = self.second.request("POST", "/v1/changes", body, token=self.writer).json
            events.update((it["event"], it.get("key")) for it in batch.get("events", []))
            cursor = batch.get("cursor", cursor)
            return batch.get("caught_up")

        wait_for("the changes", catches_up)
        self.assertLessEqual({("set", "other:1"), ("delete", "other:2")}, events)
        self.assertNotIn(("reset", None), events)
        self.assertGreater(len(cursor), HEAD_BYTES_MAX)
