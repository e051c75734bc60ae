"""A revoked token stops working at the next reload, whatever the file and its clients do."""

import http.client
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor

from harness import PATIENCE, PEERAGE, cli, wait_for
from harness.case import Case
from harness.raw_client import Client

#: The longest that CHANGES may wait. A poll that ends by itself gets a batch instead of an error.
WAIT_MS = 30_000


class Revocation(Case):
    def setUp(self):
        self.file = self.folder / self.id()
        self.admin, self.leaked = self.create("admin"), self.create("leaked")
        # Connections without a token must not end merely because they time out.
        (self.server,) = self.cluster(1, "--tokens-file", self.file, "--auth-ms", "10min")
        self.addCleanup(self.server.kill)

    def create(self, name):
        command = [PEERAGE, "token", "create", name, "--role", "admin", "--tokens-file", self.file]
        return subprocess.check_output(command, stderr=subprocess.DEVNULL, text=True).strip()

    def revoke(self, name, code=0):
        return cli("token", "revoke", name, "--tokens-file", self.file, code=code)

    def reload(self):
        before = self.server.log().count("tokens reloaded")
        self.server.process.send_signal(signal.SIGHUP)
        wait_for("the reload", lambda: self.server.log().count("tokens reloaded") > before)

    def works(self, token):
        return self.server.ask("AUTH", token=token)["ok"]

    def open(self, token, *lines):
        client = Client(self.server)
        self.addCleanup(client.close)
        for line in (f"AUTH {token}", *lines):
            client.say(line)
        return client

    def wait_in_changes(self):
        client = Client(self.server)
        self.addCleanup(client.close)
        client.json("AUTH", token=self.leaked)
        cursor = client.json("CHANGES")["cursor"]
        request = f'{{"cmd":"CHANGES","cursor":"{cursor}","wait_ms":{WAIT_MS}}}\n'
        client.socket.sendall(request.encode())
        return client

    def wait_blocked(self, count):
        admin = self.open(self.admin)
        wait_for("the waits", lambda: f"blocked_clients:{count}" in admin.say("INFO clients"))

    def http(self, method, target, **headers):
        connection = http.client.HTTPConnection("127.0.0.1", self.server.http_port, PATIENCE)
        self.addCleanup(connection.close)
        headers["Authorization"] = f"Bearer {self.leaked}"
        connection.request(method, target, headers=headers)
        return connection

    def test_neither_a_bad_line_nor_an_empty_file_keeps_a_token_alive(self):
        self.file.write_bytes(self.file.read_bytes() + b"removed on Monday, caf\xe9\n")
        self.assertIn("line 2", self.revoke("leaked"))
        self.file.write_bytes(self.file.read_bytes() + b"\xff\n")
        self.reload()
        self.assertFalse(self.works(self.leaked))
        status = self.server.get("/v1/cluster", token=self.admin).json
        self.assertEqual(status["health"], "degraded")
        self.assertIn("grant nothing: line 2", " ".join(status["notes"]))

        self.file.write_bytes(self.file.read_bytes().splitlines()[0])
        self.reload()
        self.assertEqual(self.server.get("/v1/cluster", token=self.admin).json["health"], "healthy")
        self.assertIn("contains no tokens", self.revoke("admin"))
        self.reload()
        self.assertFalse(self.works(self.admin))

    def test_every_waiting_request_ends(self):
        listeners = [
            self.open(self.leaked, *lines)
            for lines in [
                ["SUBSCRIBE news"],
                ["PSUBSCRIBE n*"],
                ["SSUBSCRIBE news"],
                ["HELLO 3", "CLIENT TRACKING ON BCAST"],
                ["HELLO 3", "CLIENT TRACKING ON", "GET k"],
            ]
        ]
        waiting = [self.wait_in_changes()]
        for line in ("BLPOP jobs 0", "XREAD BLOCK 0 STREAMS events $"):
            waiting.append(self.open(self.leaked))
            waiting[-1].socket.sendall(f"{line}\r\nSET queued 1\r\n".encode())
        self.wait_blocked(len(waiting))
        cursor = self.server.get("/v1/changes", token=self.leaked).json["cursor"]
        poll = self.http("GET", f"/v1/changes?cursor={cursor}&wait_ms={WAIT_MS}")
        upload = self.http("PUT", "/v1/kv/default/late", **{"Content-Length": "1"})
        stream = self.http("GET", "/v1/changes", Accept="text/event-stream").getresponse()
        idle, admin = self.open(self.leaked), self.open(self.admin)
        monitor = self.open(self.leaked, "MONITOR")

        self.revoke("leaked")
        self.reload()
        for client in (*listeners, *waiting, monitor):
            self.assertEqual(client.replies.read(), b"")
        self.assertEqual(poll.getresponse().status, 401)
        self.assertIn(b'"event":"error"', stream.read())
        upload.send(b"v")
        self.assertEqual(upload.getresponse().status, 401)
        self.assertIn("NOAUTH", idle.say("GET k"))
        self.assertEqual(admin.say("EXISTS queued late"), 0)
        self.assertEqual([admin.say(it) for it in ("RPUSH jobs 1", "LPOP jobs")], [1, "1"])

    def test_a_waiting_request_does_not_outlast_its_scope(self):
        waiting, other = [self.wait_in_changes(), self.open(self.leaked)], self.open(self.admin)
        for client in (waiting[1], other):
            client.socket.sendall(b"BLPOP jobs 0\r\n")
        self.wait_blocked(3)
        self.file.write_text(self.file.read_text().replace("leaked", "leaked prefix=own:"))
        self.reload()
        for client in waiting:
            self.assertEqual(client.replies.read(), b"")
        self.open(self.admin, "RPUSH jobs 1")
        self.assertEqual(other.read(), ["jobs", "1"])

    def test_concurrent_edits_are_all_kept_and_so_is_the_mode(self):
        self.file.chmod(0o640)
        with ThreadPoolExecutor(5) as pool:
            edits = [pool.submit(self.create, f"app{number}") for number in range(4)]
            edits.append(pool.submit(self.revoke, "leaked"))
        for edit in edits:
            edit.result()
        names = cli("token", "list", "--tokens-file", self.file).split()[1::2]
        self.assertCountEqual(names, ["admin", "app0", "app1", "app2", "app3"])
        self.assertEqual(self.file.stat().st_mode & 0o777, 0o640)
        self.assertIn("nothing was revoked", self.revoke("leaked", code=1))
