"""The front ends of the change feed: the SQLite mirror, `watch`, HTTP and the Python client."""

import contextlib
import http.client
import itertools
import json
import random
import select
import signal
import socket
import sqlite3
import subprocess
import sys
import threading
import time

import redis
from harness import PATIENCE, ROOT, cli, free_port, wait_for, wait_healthy
from harness.case import Case
from peerage import KVBytesClient, PeerageError, RefusedError


def stop(process):
    process.kill()
    process.communicate()


class Network:
    """Relays the links between nodes, so that one node can be cut off from the others."""

    def __init__(self, test):
        self.test, self.isolated = test, None

    def node(self, name):
        """A node that its peers reach through the relay."""
        listener = socket.create_server(("127.0.0.1", free_port()))
        self.test.addCleanup(listener.close)
        port = listener.getsockname()[1]
        node = self.test.node(name, "--advertise-cluster-port", port, "--durability", "os")
        node.relay = f"127.0.0.1:{port}"
        threading.Thread(target=self.accept, args=(listener, node), daemon=True).start()
        return node

    def accept(self, listener, node):
        with contextlib.suppress(OSError):
            while True:
                near = listener.accept()[0]
                threading.Thread(target=self.relay, args=(near, node), daemon=True).start()

    def relay(self, near, node):
        with contextlib.suppress(OSError), near, socket.socket() as far:
            far.connect(("127.0.0.1", node.cluster_port))
            # The handshake has the name of the node that dials.
            handshake = node.name.encode()
            while not self.is_cut(handshake):
                for source in select.select([near, far], [], [], 0.1)[0]:
                    if not (data := source.recv(65536)):
                        return
                    handshake += data[: max(0, 1024 - len(handshake))]
                    if not self.is_cut(handshake):
                        (far if source is near else near).sendall(data)

    def is_cut(self, handshake):
        isolated = self.isolated
        return isolated and isolated.name.encode() in handshake


class Writer(threading.Thread):
    """Sets and deletes random keys through one node. Some are never touched again, so a missed
    event stays visible in the mirror."""

    def __init__(self, addr, stopping):
        super().__init__(daemon=True)
        self.addr, self.stopping, self.done = addr, stopping, 0

    def run(self):
        while not self.stopping.wait(0.03):
            with contextlib.suppress(PeerageError):
                with KVBytesClient(addresses=[self.addr], timeout=2, level="one") as client:
                    self.write(client)
                self.done += 1

    def write(self, client):
        key = f"k{self.done // 10}:{random.randrange(12)}"
        if random.random() < 0.3:
            client.delete(key)
        else:
            client.set(key, f"{self.addr} {self.done}")


class Mirror(Case):
    def start_mirror(self, addrs):
        command = [sys.executable, ROOT / "examples/mirror_to_sqlite.py", self.folder / "mirror.db"]
        mirror = subprocess.Popen([*command, "--addr", ",".join(addrs)])
        self.addCleanup(stop, mirror)
        return mirror

    def mirrored(self):
        with contextlib.closing(sqlite3.connect(self.folder / "mirror.db")) as database:
            try:
                rows = database.execute("SELECT key, type, value FROM live").fetchall()
            except sqlite3.OperationalError:
                return {}
        return {key.decode(): (kind, value.decode()) for key, kind, value in rows}

    def exported(self, addr):
        file = self.folder / "export.jsonl"
        file.unlink(missing_ok=True)
        cli("export", file, "--addr", addr, "--level", "all", "--timeout-ms", 30_000)
        rows = [json.loads(line) for line in file.read_text().splitlines()]
        found = {row["key"]: (row.get("type", "string"), row.get("value")) for row in rows}
        parts = [json.loads(row["part_value"]) for row in rows if row["key"] == "large"]
        found["large"] = ("list", json.dumps([*itertools.chain(*parts)], separators=(",", ":")))
        return found

    def test_the_mirror_ends_equal_to_an_export(self):
        network = Network(self)
        *nodes, joiner = (network.node(f"node-{name}") for name in ("one", "two", "three", "four"))
        for node, seed in zip([*nodes, joiner], [*nodes[1:], nodes[0], nodes[0]]):
            node.flags += ["--seed", seed.relay]
        for node in nodes:
            node.start()
        for node in nodes:
            wait_healthy(node)
        one, two, three = addrs = [node.addr for node in nodes]
        with redis.Redis.from_url(f"redis://{one}", protocol=2) as client:
            client.mset({f"old{number}": number for number in range(300)})
            client.hset("hash", "field", "value")
            for number in range(12):
                client.rpush("large", f"{number:0100000}")
            client.set("brief", "value", px=1500)
        mirror = self.start_mirror([one, two, three])
        wait_for("the snapshot", lambda: len(self.mirrored()) >= 302)

        stopping = threading.Event()
        self.addCleanup(stopping.set)
        writers = [Writer(addr, stopping) for addr in addrs]
        for writer in writers:
            writer.start()

        def write_through(*nodes):
            goals = [(writers[node - 1], writers[node - 1].done + 20) for node in nodes]
            wait_for("writes", lambda: all(writer.done >= goal for writer, goal in goals))

        write_through(1, 2, 3)
        nodes[0].kill()
        write_through(2, 3)
        stop(mirror)
        write_through(2, 3)
        nodes[0].start()
        nodes[0].wait_ready()
        # It resumes on the node that has missed the latest writes.
        mirror = self.start_mirror([one, two, three])
        write_through(1, 2, 3)

        network.isolated = nodes[0]
        wait_for("the cut", lambda: nodes[0].get("/health/ready").status == 503)
        write_through(1, 2, 3)
        stop(mirror)
        mirror = self.start_mirror([three, two])
        write_through(1, 2, 3)
        network.isolated = None

        joiner.start()
        cli("cluster", "wait", "--nodes", 4, "--addr", two)
        stop(mirror)
        mirror = self.start_mirror([joiner.addr, three])
        nodes[1].kill()
        write_through(1, 3)
        nodes[1].start()
        stopping.set()
        for writer in writers:
            writer.join()
        for node in [*nodes, joiner]:
            wait_healthy(node)
        with KVBytesClient(addresses=addrs) as client:
            client.delete("old7")

        deadline = time.monotonic() + PATIENCE
        while (exported := self.exported(three)) != self.mirrored() and time.monotonic() < deadline:
            time.sleep(0.5)
        differences = self.mirrored().items() ^ exported.items()
        self.assertEqual(sorted(str(item)[:100] for item in differences), [])
        self.assertGreater(len(exported), 330)
        self.assertIsNone(mirror.poll())


class Stream:
    """A response of server-sent events."""

    def __init__(self, test, node, target, headers=()):
        connection = http.client.HTTPConnection("127.0.0.1", node.http_port, timeout=PATIENCE)
        test.addCleanup(connection.close)
        connection.request("GET", target, headers={"Accept": "text/event-stream", **dict(headers)})
        self.response, self.last_id = connection.getresponse(), None
        test.assertEqual(self.response.headers["Content-Type"], "text/event-stream")

    def until(self, **wanted):
        """The next event that has these fields."""
        for line in self.response:
            name, _, text = line.decode().rstrip("\n").partition(": ")
            if name == "id":
                self.last_id = text
            elif name == "data" and wanted.items() <= (event := json.loads(text)).items():
                return event
        raise AssertionError(f"the stream has ended before {wanted}")


class FrontEnds(Case):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.nodes = cls.cluster(3)

    def client(self, *nodes):
        client = KVBytesClient(addresses=[node.addr for node in nodes], level="all", timeout=30)
        self.addCleanup(client.close)
        return client

    def test_a_long_poll_ends_with_a_write_through_another_node(self):
        one, two, three = self.nodes
        start = one.get("/v1/changes?prefix=poll:").json
        self.assertEqual(start["events"], [])
        threading.Timer(0.3, three.put, ["poll:1", "first"]).start()
        body = {"prefix": "poll:", "cursor": start["cursor"], "wait_ms": 30_000}

        def poll():
            batch = two.request("POST", "/v1/changes", json.dumps(body)).json
            body["cursor"] = batch["cursor"]
            return batch["events"]

        event = wait_for("the event", poll)[0]
        self.assertEqual((event["event"], event["key"], event["value"]), ("set", "poll:1", "first"))

    def test_bad_options_are_refused_also_for_a_stream(self):
        node = self.nodes[0]
        cursor = node.get("/v1/changes?prefix=a").json["cursor"]
        for body, code in [
            ({"cursor": "forged"}, "bad_cursor"),
            ({"cursor": cursor, "prefix": "b"}, "bad_cursor"),
            ({"bucket": "absent"}, "no_bucket"),
            ({"prefx": "a"}, "bad_request"),
        ]:
            for headers in ({}, {"Accept": "text/event-stream"}):
                response = node.request("POST", "/v1/changes", json.dumps(body), headers)
                self.assertEqual((response.status // 100, response.json["code"]), (4, code), body)

    def test_a_stream_resumes_on_another_node_from_its_last_id(self):
        one, two, three = self.nodes
        one.put("sse:old", "1")
        target = "/v1/changes?prefix=sse:&snapshot=true"
        stream = Stream(self, one, target)
        self.assertEqual(stream.until(key="sse:old")["value"], "1")
        three.put("sse:new", b"\xff")
        self.assertEqual(stream.until(encoding="base64", key="c3NlOm5ldw==")["value"], "/w==")
        stream.until(event="cursor", caught_up=True)
        self.client(three).delete("sse:old")
        Stream(self, two, target, {"Last-Event-ID": stream.last_id}).until(
            event="delete", key="sse:old"
        )

    def test_watch_continues_from_its_cursor_file(self):
        client, state = self.client(*self.nodes), {}

        def watch(node):
            flags = ["--snapshot", "--once", "--cursor-file", self.folder / "cursor", "-o", "jsonl"]
            lines = cli("watch", "watch:", *flags, "--addr", node.addr).splitlines()
            for event in map(json.loads, lines):
                if event["event"] != "reset":
                    state[event["key"]] = event.get("value")
            return state

        client.bulk_set({"watch:1": "a", "watch:2": b"\xff", "unwatched": "c"})
        self.assertEqual(watch(self.nodes[0]), {"watch:1": "a", "d2F0Y2g6Mg==": "/w=="})
        state.clear()
        client.delete("watch:1")
        wait_for("the delete", lambda: "watch:1" in watch(self.nodes[1]))
        self.assertEqual(state, {"watch:1": None})
        said = cli("watch", "--cursor", "forged", "--addr", self.nodes[0].addr, code=1)
        self.assertIn("cursor", said)

    def test_the_python_client_reports_types_expiry_and_bytes(self):
        client, seen = self.client(*self.nodes), {}
        feed = client.changes(b"py\xff", limit=2, wait=1)
        self.addCleanup(feed.close)
        self.assertEqual(next(feed), [])
        client.set(b"py\xff1", b"\x00\xfe", ttl=1000)
        client.set(b"py\xff2", {"a": "1"}, type="hash")
        with redis.Redis(port=self.nodes[0].port, protocol=2) as other:
            for number in range(12):
                other.rpush(b"py\xff3", f"{number:0100000}")

        def read():
            batch = next(feed)
            self.assertLessEqual(len(batch), 2)
            seen.update({change.key[-1:]: change for change in batch if change.event == "set"})
            return len(seen) == 3 and seen[b"3"].size

        wait_for("three keys", read)
        self.assertEqual(seen[b"1"].value, b"\x00\xfe")
        self.assertAlmostEqual(seen[b"1"].expires_ms / 1000, time.time() + 1000, delta=PATIENCE)
        self.assertEqual((seen[b"2"].type, seen[b"2"].value), ("hash", b'{"a":"1"}'))
        self.assertEqual((seen[b"3"].type, seen[b"3"].value), ("list", None))
        self.assertGreater(seen[b"3"].size, 1_000_000)
        with self.assertRaises(RefusedError) as refused:
            next(client.changes(cursor="forged"))
        self.assertEqual(refused.exception.code, "bad_cursor")


class Tokens(Case):
    def test_a_stream_ends_when_its_token_is_revoked(self):
        flags, tokens = self.tokens()
        (node,) = self.cluster(1, *flags)
        stream = Stream(self, node, "/v1/changes", {"Authorization": f"Bearer {tokens['read']}"})
        stream.until(event="cursor")
        lines = flags[1].read_text().splitlines(keepends=True)
        flags[1].write_text("".join(line for line in lines if "read" not in line.split()))
        node.process.send_signal(signal.SIGHUP)
        wait_for("the reload", lambda: node.get("/v1/scan", token=tokens["read"]).status == 401)
        node.put("secret", "1", token=tokens["write"])
        rest = stream.response.read().decode()
        self.assertIn('"event":"error"', rest)
        self.assertNotIn("secret", rest)
