"""A real S3 server on loopback, and a proxy that breaks chosen requests to it.

$SEAWEEDFS names the program `weed`.
"""

import contextlib
import http.client
import json
import os
import socket
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import quote

from harness import PATIENCE, free_port, wait_for

BUCKET = "backups"
KEY_ID, SECRET = "peerage-test", "a-secret-that-no-message-shows"
SERVICES = ("master", "volume", "filer", "s3")


def request(port, method, target, body=None, headers=None):
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE)
    with contextlib.closing(connection):
        connection.request(method, target, body, headers or {})
        response = connection.getresponse()
        return response, response.read()


class Server:
    """SeaweedFS with one bucket. Its methods reach the objects without S3, through the filer."""

    def __init__(self, folder, certificate):
        folder.mkdir()
        self.ports = {name: free_port() for name in (*SERVICES, "https")}
        self.grpc_ports = {name: free_port() for name in SERVICES}
        login = {"accessKey": KEY_ID, "secretKey": SECRET}
        identity = {"name": "test", "credentials": [login], "actions": ["Read", "Write", "List"]}
        (folder / "s3.json").write_text(json.dumps({"identities": [identity]}))
        flags = {
            "dir": folder,
            "ip": "127.0.0.1",
            "ip.bind": "127.0.0.1",
            "master.telemetry": "false",
            "master.peers": "none",
            "master.volumeSizeLimitMB": 256,
            "volume.max": 100,
            "filer.localSocket": folder / "filer.sock",
            "s3.localSocket": folder / "s3.sock",
            "s3.config": folder / "s3.json",
            "s3.port.iceberg": 0,
            "s3.port.https": self.ports["https"],
            "s3.cert.file": certificate.with_suffix(".crt"),
            "s3.key.file": certificate.with_suffix(".key"),
            **{f"{name}.port": self.ports[name] for name in SERVICES},
            **{f"{name}.port.grpc": port for name, port in self.grpc_ports.items()},
        }
        command = [os.environ["SEAWEEDFS"], "server", "-s3"]
        command += [f"-{name}={value}" for name, value in flags.items()]
        env = {"HOME": str(folder)}
        with open(folder / "log", "wb") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log, cwd=folder, env=env)

    def wait_ready(self):
        wait_for("the filer", lambda: self.filer("POST", "")[0].status == 201)
        wait_for("a volume", lambda: self.filer("PUT", "ready", b"ready")[0].status == 201)
        wait_for("S3", lambda: request(self.ports["s3"], "GET", "/")[0].status == 403)

    def stop(self):
        self.process.kill()
        self.process.wait()
        # No flag moves these sockets.
        for name, port in self.grpc_ports.items():
            Path(f"/tmp/seaweedfs-{name}-grpc-{port}.sock").unlink(missing_ok=True)

    def filer(self, method, key, body=None, query=""):
        target = f"/buckets/{BUCKET}/{quote(key)}{query}"
        return request(self.ports["filer"], method, target, body, {"Accept": "application/json"})

    def read(self, key):
        response, body = self.filer("GET", key)
        return body if response.status == 200 else None

    def write(self, key, body):
        assert self.filer("PUT", key, body)[0].status == 201

    def sizes(self, folder):
        """The length of each object in a folder, by its name."""
        response, body = self.filer("GET", f"{folder}/", query="?limit=10000")
        entries = json.loads(body)["Entries"] if response.status == 200 else None
        return {it["FullPath"].rsplit("/", 1)[1]: it["FileSize"] for it in entries or []}

    def names(self, folder):
        return sorted(self.sizes(folder))


class Proxy(ThreadingHTTPServer):
    """Passes requests on. `fault(method, target)` may name what happens to one instead:

    * `refuse`: the connection closes before the server has the request;
    * `busy`: the answer is the status 503;
    * `alter`: one bit of the body changes on its way;
    * `forget`: the server acts, and its answer is lost;
    * `halve`: the connection closes in the middle of the answer.
    """

    def __init__(self, port):
        super().__init__(("127.0.0.1", 0), Forwarder)
        self.upstream, self.fault = port, lambda *_: None
        self.seen, self.statuses = [], set()
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def stop(self):
        self.shutdown()
        self.server_close()


class Forwarder(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self):
        # Tests kill the client, and it drops a download once it has seen enough.
        with contextlib.suppress(ConnectionError):
            super().handle()

    def forward(self):
        length = int(self.headers.get("Content-Length", 0))
        body = self.rfile.read(length)
        fault = self.server.fault(self.command, self.path) if len(body) == length else "refuse"
        self.server.seen.append((self.command, self.path, fault))
        if fault == "refuse":
            return self.cut()
        if fault == "busy":
            return self.send_error(503)
        if fault == "alter":
            body = bytes([body[0] ^ 1]) + body[1:]
        response, answer = request(
            self.server.upstream, self.command, self.path, body or None, dict(self.headers)
        )
        self.server.statuses.add(response.status)
        if fault == "forget":
            return self.cut()
        self.send_response_only(response.status)
        for name, value in response.getheaders():
            if name.lower() not in ("content-length", "transfer-encoding"):
                self.send_header(name, value)
        self.send_header("Content-Length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer[: len(answer) // 2] if fault == "halve" else answer)
        return self.cut() if fault == "halve" else None

    do_GET = do_PUT = do_POST = do_DELETE = forward

    def cut(self):
        self.close_connection = True
        with contextlib.suppress(OSError):
            self.connection.shutdown(socket.SHUT_RDWR)

    def log_message(self, *_):
        pass
