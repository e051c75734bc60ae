"""Nodes as real processes, and clusters of them."""

import contextlib
import http.client
import json
import os
import signal
import ssl
import subprocess
import tempfile
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

from .connection import Connection, JsonConnection
from .ports import free_port
from .process import PATIENCE, PEERAGE, run, wait_for


class Response(NamedTuple):
    status: int
    headers: http.client.HTTPMessage
    body: bytes

    @property
    def json(self) -> Any:
        return json.loads(self.body)


class Node:
    """A `peerage serve` process. Its directory and ports stay the same across restarts.

    It keeps its log, and by default its data, in a new directory within `folder`. It serves HTTP,
    and has small segments and few partitions. With `is_plain` it has the binary's own defaults
    instead, as benchmarks and earlier releases need. `prefix` is a command that runs the binary.
    """

    def __init__(
        self,
        folder: str | Path,
        name: str,
        flags: Iterable[object] = (),
        *,
        binary: str = PEERAGE,
        host: str | None = None,
        data_dir: Path | None = None,
        prefix: Iterable[str] = (),
        is_plain: bool = False,
    ) -> None:
        self.name, self.binary, self.prefix, self.is_plain = name, binary, list(prefix), is_plain
        self.flags = [*flags, *(("--host", host) if host else ())]
        self.host = host or "127.0.0.1"
        self.port, self.cluster_port, self.http_port = free_port(), free_port(), free_port()
        self.addr = f"{self.host}:{self.port}"
        self.folder = Path(tempfile.mkdtemp(dir=folder))
        self.data_dir = data_dir or self.folder / "data"
        self.was_started = False

    def command(self, *more: object) -> list[object]:
        words: list[object] = [*self.prefix, self.binary, "serve", "--node-id", self.name]
        words += ["--data-dir", self.data_dir]
        words += ["--port", self.port, "--cluster-port", self.cluster_port]
        if not self.is_plain:
            words += ["--http-port", self.http_port, "--segment-bytes", "8MiB"]
            is_given = "primary-secondary" in self.flags or "--partitions" in self.flags
            words += [] if is_given else ["--partitions", 32]
        return [*words, *self.flags, *more]

    def seed(self, other: "Node") -> None:
        self.flags += ["--seed", f"{other.host}:{other.cluster_port}"]

    def start(self, *more: object) -> None:
        with open(self.folder / "log", "ab") as log:
            command = [str(word) for word in self.command(*more)]
            self.process = subprocess.Popen(command, stdout=log, stderr=log)
        self.was_started = True

    def stop(self, how: int = signal.SIGTERM) -> int:
        self.process.send_signal(how)
        return self.process.wait(PATIENCE)

    def kill(self) -> None:
        if self.was_started and self.process.poll() is None:
            self.stop(signal.SIGKILL)

    def log(self) -> str:
        return (self.folder / "log").read_text()

    def wait_log(self, text: str) -> None:
        wait_for(f"{self.name} to log {text!r}", lambda: text in self.log())

    def wait_ready(self, seconds: float = PATIENCE) -> None:
        def is_ready() -> bool:
            assert self.process.poll() is None, f"{self.name} has exited:\n{self.log()}"
            if self.is_plain:
                return self.ask("GET", key="is the node ready", siblings=True)["ok"]
            return self.get("/health/ready").status == 200

        wait_for(f"{self.name} to be ready", is_ready, seconds)

    def cli(self, *words: object, **options: Any) -> str:
        return run(self.binary, *words, "--addr", self.addr, **options)

    def connect(self, database: int = 0, level: str | None = None) -> Connection:
        connection = Connection(self.port, database, self.host)
        if level:
            connection.call("KV.CONSISTENCY", "LEVEL", level)
        return connection

    def connect_json(self) -> JsonConnection:
        return JsonConnection(self.port, self.host)

    def ask(self, cmd: str, **fields: object) -> Any:
        """The reply to one newline-JSON request on a connection of its own."""
        with self.connect_json() as connection:
            return connection.ask(cmd, **fields)

    def request(
        self,
        method: str,
        target: str,
        body: Any = None,
        headers: dict[str, str] | None = None,
        token: str | None = None,
        ca: Path | None = None,
    ) -> Response:
        connection: http.client.HTTPConnection
        if ca:
            context = ssl.create_default_context(cafile=ca)
            connection = http.client.HTTPSConnection(self.host, self.http_port, context=context)
        else:
            connection = http.client.HTTPConnection(self.host, self.http_port)
        connection.timeout = PATIENCE
        headers = {**(headers or {}), **({"Authorization": f"Bearer {token}"} if token else {})}
        with contextlib.closing(connection):
            connection.request(method, target, body, headers)
            response = connection.getresponse()
            return Response(response.status, response.headers, response.read())

    def get(self, target: str, **options: Any) -> Response:
        return self.request("GET", target, **options)

    def put(
        self, key: str, value: Any, query: str = "level=all&timeout_ms=30000", **options: Any
    ) -> None:
        response = self.request("PUT", f"/v1/kv/default/{key}?{query}", value, **options)
        assert response.status == 204, response

    def metrics(self, **options: Any) -> dict[str, float]:
        """Each sample's value, by its name and labels as they are written."""
        lines = self.get("/metrics", **options).body.decode().splitlines()
        samples = (line.rsplit(" ", 1) for line in lines if not line.startswith("#"))
        return {name: float(value) for name, value in samples}

    def cpu_seconds(self) -> float:
        fields = Path(f"/proc/{self.process.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def memory_bytes(self, field: str = "VmRSS") -> int:
        """Resident memory, or another field of /proc/PID/status, such as the peak `VmHWM`."""
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return 1024 * int(status.split(f"{field}:")[1].split()[0])


def wait_healthy(node: Node, **options: Any) -> None:
    def is_healthy() -> bool:
        return node.get("/v1/cluster", **options).json.get("health") == "healthy"

    wait_for(f"{node.name} to see a healthy cluster", is_healthy)


def form(nodes: list[Node], seconds: float = PATIENCE) -> None:
    """Starts the nodes as a new cluster, and waits until each is ready."""
    for node, following in zip(nodes, nodes[1:] + nodes[:1]):
        if len(nodes) > 1:
            node.seed(following)
        node.start()
    for node in nodes:
        node.wait_ready(seconds)
        node.wait_log("ready: member")


@contextlib.contextmanager
def running(nodes: list[Node]) -> Iterator[list[Node]]:
    """Kills the nodes at the end. A panic is a failure, and a failure prints their logs."""
    try:
        yield nodes
        panicked = [node.name for node in nodes if node.was_started and "panicked" in node.log()]
        assert not panicked, f"{panicked} panicked"
    except BaseException:
        for node in nodes:
            if node.was_started:
                print(f"== {node.name}", *node.log().splitlines()[-25:], sep="\n")
        raise
    finally:
        for node in nodes:
            node.kill()


@contextlib.contextmanager
def temporary_nodes(count: int, *flags: object, **options: Any) -> Iterator[list[Node]]:
    """Nodes n1, n2 and so on, not started yet. They and their files are removed at the end."""
    with tempfile.TemporaryDirectory(prefix="peerage-nodes-") as folder:
        nodes = [Node(folder, f"n{number + 1}", flags, **options) for number in range(count)]
        with running(nodes):
            yield nodes
