"""Real nodes on free loopback ports, an HTTP client, and waits with deadlines."""

import http.client
import json
import os
import random
import signal
import socket
import ssl
import subprocess
import tempfile
import time
import unittest
from pathlib import Path
from typing import NamedTuple

PEERAGE = os.environ["PEERAGE"]
ROOT = Path(__file__).resolve().parents[2]
#: Seconds for what should happen at once, even on a busy machine.
PATIENCE = 60
ROLES = ("read", "write", "admin")

_ports = set()


def free_port():
    """A port below the ephemeral range, which no outgoing connection can take meanwhile."""
    while True:
        port = random.randrange(10_000, 30_000)
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
        if port not in _ports:
            _ports.add(port)
            return port


def wait_for(what, poll):
    """Polls until ``poll`` returns something true. A connection that fails counts as false."""
    deadline, last = time.monotonic() + PATIENCE, None
    while time.monotonic() < deadline:
        try:
            last = poll()
            if last:
                return last
        except (OSError, http.client.HTTPException) as error:
            last = error
        time.sleep(0.1)
    raise AssertionError(f"waited in vain for {what}; last: {last!r}")


def run(*command, code=0, **options):
    """Runs a command that must exit with ``code``, and returns all that it printed."""
    done = subprocess.run(
        [str(word) for word in command],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=2 * PATIENCE,
        check=False,
        **options,
    )
    assert done.returncode == code, f"{command} exited with {done.returncode}:\n{done.stdout}"
    return done.stdout


def cli(*words, **options):
    return run(PEERAGE, *words, **options)


def tls_flags(folder, name, ca=None):
    return [
        *("--tls-cert-file", folder / f"{name}.crt", "--tls-key-file", folder / f"{name}.key"),
        *("--tls-ca-file", ca or folder / "ca.crt"),
    ]


class Response(NamedTuple):
    status: int
    headers: http.client.HTTPMessage
    body: bytes

    @property
    def json(self):
        return json.loads(self.body)


class Node:
    """A `peerage serve` process. Its directory and ports stay the same across restarts."""

    def __init__(self, folder, name, flags):
        self.name, self.flags, self.process = name, list(flags), None
        self.port, self.cluster_port, self.http_port = free_port(), free_port(), free_port()
        self.addr = f"127.0.0.1:{self.port}"
        self.folder = Path(tempfile.mkdtemp(dir=folder))

    def command(self, *more):
        return [
            *(PEERAGE, "serve", "--node-id", self.name, "--data-dir", self.folder / "data"),
            *("--port", self.port, "--cluster-port", self.cluster_port),
            *("--http-port", self.http_port, "--segment-bytes", "8MiB"),
            *(() if "primary-secondary" in self.flags else ("--partitions", 32)),
            *self.flags,
            *more,
        ]

    def start(self, *more):
        with open(self.folder / "log", "ab") as log:
            command = [str(word) for word in self.command(*more)]
            self.process = subprocess.Popen(command, stdout=log, stderr=log)

    def seed(self, other):
        self.flags += ["--seed", f"127.0.0.1:{other.cluster_port}"]

    def stop(self, how=signal.SIGTERM):
        self.process.send_signal(how)
        return self.process.wait(PATIENCE)

    def kill(self):
        if self.process and self.process.poll() is None:
            self.stop(signal.SIGKILL)

    def log(self):
        return (self.folder / "log").read_text()

    def wait_log(self, text):
        wait_for(f"{self.name} to log {text!r}", lambda: text in self.log())

    def wait_ready(self):
        wait_for(f"{self.name} to be ready", lambda: self.get("/health/ready").status == 200)

    def request(self, method, target, body=None, headers=None, token=None, ca=None):
        if ca:
            context = ssl.create_default_context(cafile=ca)
            connection = http.client.HTTPSConnection("127.0.0.1", self.http_port, context=context)
        else:
            connection = http.client.HTTPConnection("127.0.0.1", self.http_port)
        connection.timeout = PATIENCE
        headers = {**(headers or {}), **({"Authorization": f"Bearer {token}"} if token else {})}
        try:
            connection.request(method, target, body, headers)
            response = connection.getresponse()
            return Response(response.status, response.headers, response.read())
        finally:
            connection.close()

    def get(self, target, **options):
        return self.request("GET", target, **options)

    def put(self, key, value, query="level=all&timeout_ms=30000", **options):
        response = self.request("PUT", f"/v1/kv/default/{key}?{query}", value, **options)
        assert response.status == 204, response

    def metrics(self, **options):
        """Each sample's value, by its name and labels as they are written."""
        lines = self.get("/metrics", **options).body.decode().splitlines()
        samples = (line.rsplit(" ", 1) for line in lines if not line.startswith("#"))
        return {name: float(value) for name, value in samples}


class Case(unittest.TestCase):
    """Tests whose nodes and files last until the end of their class."""

    @classmethod
    def setUpClass(cls):
        folder = tempfile.TemporaryDirectory(prefix="peerage-deploy-")
        cls.addClassCleanup(folder.cleanup)
        cls.folder = Path(folder.name)

    @classmethod
    def node(cls, name, *flags):
        node = Node(cls.folder, name, flags)
        cls.addClassCleanup(node.kill)
        return node

    @classmethod
    def cluster(cls, count, *flags):
        return cls.form([cls.node(f"n{number + 1}", *flags) for number in range(count)], flags)

    @classmethod
    def sites(cls, count):
        """A cluster of the sites eu and us, each with this many nodes."""
        names = [(site, f"{site}{number + 1}") for site in ("eu", "us") for number in range(count)]
        nodes = cls.form([cls.node(name, "--site", site) for site, name in names])
        return nodes[:count], nodes[count:]

    @classmethod
    def form(cls, nodes, flags=()):
        for node, following in zip(nodes, nodes[1:] + nodes[:1]):
            if len(nodes) > 1:
                node.seed(following)
            node.start()
        for node in nodes:
            node.wait_ready()
            node.wait_log("ready: member")
            if "--tokens-file" not in flags and "--tls-ca-file" not in flags:
                wait_healthy(node)
        return nodes

    @classmethod
    def tokens(cls):
        """The flags of a node that requires tokens, and a token for each role."""
        flags = ["--tokens-file", cls.folder / "tokens"]
        tokens = {}
        for role in ROLES:
            command = [PEERAGE, "token", "create", role, "--role", role, *flags]
            tokens[role] = subprocess.check_output(command, stderr=subprocess.DEVNULL, text=True)
        return flags, {role: token.strip() for role, token in tokens.items()}


#: Keys with one tag go to one shard, which these flags give only a megabyte.
LITTLE_MEMORY = ("--memory-bytes", "64MiB", "--shards", 48, "--durability", "os")


def add_tagged_keys(node, first, count):
    """Writes keys of one shard, and returns whether the node had memory for them."""
    pairs = "".join(f" {{tag}}{number} v" for number in range(first, first + count))
    with socket.create_connection(("127.0.0.1", node.port)) as line, line.makefile() as replies:
        line.sendall(f"MSET{pairs}\r\n".encode())
        return not replies.readline().startswith("-OOM")


def wait_healthy(node, **options):
    def is_healthy():
        return node.get("/v1/cluster", **options).json.get("health") == "healthy"

    wait_for(f"{node.name} to see a healthy cluster", is_healthy)
