"""Measures ring changes on real nodes and prints each figure beside its target.

    PEERAGE=target/release/peerage python3 tests/show/ring_figures.py [KEYS]
"""

import contextlib
import json
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

BINARY = os.environ.get("PEERAGE", "target/release/peerage")
MEMORY_BYTES = 256 << 20


def free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


class Node:
    def __init__(self, folder: Path, flags: list[str]) -> None:
        self.folder, self.port, self.cluster_port = folder, free_port(), free_port()
        self.argv = [BINARY, "serve", "--data-dir", str(folder), "--node-id", folder.name, *flags]
        self.argv += ["--port", str(self.port), "--cluster-port", str(self.cluster_port)]
        self.start()

    def start(self) -> None:
        quiet = subprocess.DEVNULL
        self.process = subprocess.Popen(self.argv, stdout=quiet, stderr=quiet)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def ask(self, cmd: str, **fields: Any) -> Any:
        with socket.create_connection(("127.0.0.1", self.port)) as link:
            link.sendall(json.dumps({"cmd": cmd, **fields}).encode() + b"\n")
            return json.loads(link.makefile().readline())

    def until(self, holds: Callable[[Any], object]) -> float:
        """Polls STATUS until the condition holds, and returns the time."""
        deadline = time.monotonic() + 100
        while time.monotonic() < deadline:
            with contextlib.suppress(OSError):
                if holds(self.ask("STATUS")):
                    return time.monotonic()
            time.sleep(0.02)
        sys.exit(f"timed out: {self.ask('STATUS')}")

    def settled(self, owners: int) -> float:
        return self.until(lambda it: it.get("settled") and it["owners"] == owners)

    def fill(self, count: int) -> None:
        lines = "".join(f'{{"key":"key{n}","value":"{n:0100}"}}\n' for n in range(count))
        argv = [BINARY, "import", "-", "--addr", f"127.0.0.1:{self.port}"]
        subprocess.run(argv, input=lines.encode(), check=True, capture_output=True)

    def replicas(self) -> set[tuple[int, str]]:
        arcs = [(arc["partitions"], arc["owners"]) for arc in self.ask("RING")["arcs"]]
        return {(p, name) for (a, b), names in arcs for p in range(a, b + 1) for name in names}

    def peak_bytes(self) -> int:
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return 1024 * int(status.split("VmHWM:")[1].split()[0])


class Cluster:
    def __init__(self, folder: Path, flags: list[str]) -> None:
        self.folder, self.flags = folder, flags
        self.nodes = [Node(folder / "n1", flags)]

    def join(self) -> Node:
        seed = ["--seed", f"127.0.0.1:{self.nodes[0].cluster_port}"]
        self.nodes.append(Node(self.folder / f"n{len(self.nodes) + 1}", self.flags + seed))
        return self.nodes[-1]


@contextlib.contextmanager
def cluster(count: int, *flags: str) -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory() as folder:
        made = Cluster(Path(folder), list(flags))
        try:
            for _ in range(count - 1):
                made.join()
            made.nodes[0].settled(count)
            yield made
        finally:
            for node in made.nodes:
                node.kill()


def rebuild() -> None:
    with cluster(3) as made:
        made.nodes[0].fill(500)
        time.sleep(2)
        lost = made.nodes[2]
        lost.kill()
        shutil.rmtree(lost.folder / "log")
        began = time.monotonic()
        lost.start()
        took = lost.until(lambda it: it.get("settled") and it["copies"] == 3) - began
        print(f"rebuild of a replica of 500 keys: {took:.1f} s (target 5 s)")


def transfer(keys: int) -> None:
    flags = ["--sync-bytes-per-s", str(1 << 32), "--memory-bytes", str(MEMORY_BYTES)]
    with cluster(1, *flags) as made:
        first = made.nodes[0]
        first.fill(keys)
        second = made.join()
        began = first.until(lambda it: it["change"])
        took = first.until(lambda it: it["owners"] == 2) - began
        peak = max(first.peak_bytes(), second.peak_bytes())
        print(f"transfer of {keys} values of 100 bytes: {keys / took:,.0f} keys/s (target 100,000)")
        print(f"  peak memory {peak >> 20} MiB of a budget of {MEMORY_BYTES >> 20} MiB")


def write_until(node: Node, stop: threading.Event, times: list[tuple[float, float]]) -> None:
    with socket.create_connection(("127.0.0.1", node.port)) as link, link.makefile() as lines:
        while not stop.wait(0.001):
            began = time.monotonic()
            request = {"cmd": "SET", "key": f"hot{len(times) % 5000}", "value": "v" * 100}
            link.sendall(json.dumps(request).encode() + b"\n")
            is_ok = json.loads(lines.readline())["ok"]
            times.append((began, time.monotonic() - began if is_ok else float("inf")))


def p99_ms(times: list[tuple[float, float]], first: float, last: float) -> float:
    took = sorted(span for began, span in times if first <= began <= last)
    return 1000 * took[len(took) * 99 // 100]


def joins(keys: int) -> None:
    with cluster(3) as made:
        first, stop = made.nodes[0], threading.Event()
        first.fill(keys)
        times: list[tuple[float, float]] = []
        writer = threading.Thread(target=write_until, args=(first, stop, times), daemon=True)
        writer.start()
        for count in (3, 4):
            calm, before = time.monotonic() + 2, first.replicas()
            time.sleep(7)
            joined = time.monotonic()
            made.join()
            began = first.until(lambda it: it["change"])
            ended = first.settled(count + 1)
            share = len(first.replicas() - before) / len(before) * (count + 1)
            usual, during = p99_ms(times, calm, joined), p99_ms(times, began, ended)
            print(f"join to {count} nodes: {share:.2f} / (n + 1) of replicas move (target 1.15)")
            print(f"  p99 of writes {during:.1f} ms, before {usual:.1f} ms: ", end="")
            print(f"{during / usual:.1f} times (target 5)")
        stop.set()
        writer.join()


if __name__ == "__main__":
    KEYS = int(sys.argv[1]) if len(sys.argv) > 1 else 500_000
    rebuild()
    transfer(KEYS)
    joins(KEYS // 5)
