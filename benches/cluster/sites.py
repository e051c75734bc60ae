#!/usr/bin/env python3
"""Measures two sites of three nodes that are 80 ms apart (round trip). This is not a test.

    PEERAGE=PATH [WRITES=100000] [RUN_SECONDS=5] benches/cluster/sites.py [ROW...]

latency      p99 of SET and GET, over that of one site of three nodes
visibility   the time from sending a SET until a GET in the other site returns its value
bytes        bytes between the sites per byte written, for 1 KiB random values
convergence  the time until all replicas are equal, after WRITES on each side of a cut

The level is `local`. With network namespaces and netem the nodes are processes; otherwise
`peerage dev` runs them. `bytes` reads the kernel's counters, so it needs namespaces, and has no
delay without netem.
"""

import contextlib
import json
import os
import re
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))

from harness import PEERAGE, Connection, Node, cli, wait_for
from harness.sites import UNSHARE, Network, enter_namespace, succeeds

ONE_WAY_MS = 40
WRITES = int(os.environ.get("WRITES", "100000"))
RUN_SECONDS = int(os.environ.get("RUN_SECONDS", "5"))
#: Ethernet, IPv4 and TCP with timestamps.
HEADER_BYTES = 66


class Endpoint(NamedTuple):
    host: str
    port: int

    @property
    def addr(self) -> str:
        return f"{self.host}:{self.port}"


class Cluster(NamedTuple):
    #: The endpoints of each site.
    sites: list[list[Endpoint]]
    cut: Callable[[], None]
    heal: Callable[[], None]


#: Starts a cluster with the named sites.
Start = Callable[..., contextlib.AbstractContextManager[Cluster]]


def choose_local(nodes: Iterable[Endpoint | Node]) -> None:
    # A change is answered once the node knows it, so this waits until all have the level.
    for node in nodes:
        cli("bucket", "set", "default", "--level", "local", "--addr", node.addr)


@contextlib.contextmanager
def processes(*names: str) -> Iterator[Cluster]:
    with Network(has_namespaces=True) as network:
        sites = network.bootstrap(*names)
        choose_local(network.nodes)
        for site in sites:
            site.delay(ONE_WAY_MS)
        endpoints = [[Endpoint(site.host, node.port) for node in site.nodes] for site in sites]
        yield Cluster(endpoints, sites[0].cut, sites[0].heal)


@contextlib.contextmanager
def dev(*names: str) -> Iterator[Cluster]:
    command = [PEERAGE, "dev", "--port", "0", "--sites", ",".join(f"{name}:3" for name in names)]
    command += ["--latency", f"{ONE_WAY_MS}ms"] * (len(names) > 1)
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) as process:

        def read_until(text: str) -> str:
            assert process.stdout
            lines = ""
            while text not in lines:
                line = process.stdout.readline()
                assert line, f"dev ended: {lines}"
                lines += line
            return lines

        def say(line: str, answer: str) -> None:
            print(line, file=process.stdin, flush=True)
            read_until(answer)

        ports = re.findall(r"clients 127.0.0.1:(\d+)", read_until("try:"))
        nodes = [Endpoint("127.0.0.1", int(port)) for port in ports]
        cli("bucket", "set", "default", "--search", "off", "--addr", nodes[0].addr)
        choose_local(nodes)
        yield Cluster(
            [nodes[first : first + 3] for first in range(0, len(nodes), 3)],
            lambda: say("partition eu | us", "is partitioned"),
            lambda: say("heal", "dev> heal"),
        )
        # Closing stdin stops the cluster, which may still print.
        process.communicate()


def write(nodes: list[Endpoint], prefix: str, count: int, value_bytes: int, depth: int) -> None:
    """Writes `count` new keys with random values, in pipelines through each of the nodes."""

    def through(index: int) -> None:
        node, numbers = nodes[index], range(index, count, len(nodes))
        with Connection(node.port, 0, node.host) as connection:
            for first in range(0, len(numbers), depth):
                keys = [f"{prefix}:{number}" for number in numbers[first : first + depth]]
                connection.pipeline([("SET", key, os.urandom(value_bytes)) for key in keys])

    with ThreadPoolExecutor() as threads:
        list(threads.map(through, range(len(nodes))))


def wait_equal(node: Endpoint) -> None:
    wait_for("equal sites", lambda: succeeds(node, "verify --clocks"), seconds=300, pause=0.2)


def p99s(cluster: Cluster, clients: int) -> dict[str, float]:
    """The p99 of each operation through the first site, in microseconds: the median of three."""
    bench = [PEERAGE, "bench", "throughput", "--operations", "set,get", "--protocols", "resp"]
    bench += ["--sizes", "10000", "--clients", str(clients), "--seconds", str(RUN_SECONDS)]
    bench += ["--addr", ",".join(node.addr for node in cluster.sites[0]), "--output", "jsonl"]
    bench += ["--replace"]
    lines = b"".join(subprocess.check_output(bench, stderr=subprocess.DEVNULL) for _ in range(3))
    rows = [json.loads(line) for line in lines.splitlines()]
    assert not any(row["failed"] for row in rows), rows
    return {
        operation: statistics.median(row["p99_us"] for row in rows if row["operation"] == operation)
        for operation in ("set", "get")
    }


def latency(start: Start) -> None:
    figures = []
    for names in (["eu"], ["eu", "us"]):
        with start(*names) as cluster:
            figures.append({clients: p99s(cluster, clients) for clients in (1, 16)})
    for clients, operations in figures[0].items():
        for operation, one in operations.items():
            two = figures[1][clients][operation]
            print(
                f"p99 of {operation.upper()}, {clients:2} clients: {two} us with two sites, "
                f"{one} us with one; ratio {two / one:.2f} (target 1.2)"
            )


def visibility(start: Start) -> None:
    with start("eu", "us") as cluster:
        eu, us = ([Connection(it.port, 0, it.host) for it in site] for site in cluster.sites)
        times = []
        for number in range(300):
            began = time.monotonic()
            eu[number % 3].call("SET", f"seen:{number}", "yes")
            while not us[number // 3 % 3].call("GET", f"seen:{number}"):
                assert time.monotonic() < began + 60, "a write did not arrive"
                time.sleep(0.001)
            times.append((time.monotonic() - began) * 1000)
    ranks = statistics.quantiles(times, n=100, method="inclusive")
    print(
        f"visible in the other site after: median {ranks[49]:.0f} ms, p99 {ranks[98]:.0f} ms, "
        f"longest {max(times):.0f} ms (target {ONE_WAY_MS + 50} ms)"
    )


def traffic(_start: Start) -> None:
    with Network(has_namespaces=True) as network:
        eu, us = network.bootstrap("eu", "us")
        choose_local(network.nodes)
        is_delayed = all(site.delay(ONE_WAY_MS) for site in (eu, us))
        nodes = [Endpoint(eu.host, node.port) for node in eu.nodes]
        for depth, count in ((1, WRITES // 20), (50, WRITES // 5)):
            before = us.traffic()
            write(nodes, f"bytes:{depth}", count, 1024, depth)
            # Long enough for what anti-entropy sends again. Verifying would add its own traffic.
            time.sleep(3)
            sent, packets = (now - then for now, then in zip(us.traffic(), before))
            wait_equal(nodes[0])
            written = count * 1024
            print(
                f"bytes between sites per byte written, pipelines of {depth}: "
                f"{(sent - packets * HEADER_BYTES) / written:.2f} (target 1.3), "
                f"{sent / written:.2f} with packet headers{'' if is_delayed else '; no delay'}"
            )


def convergence(start: Start) -> None:
    with start("eu", "us") as cluster:
        cluster.cut()
        for name, nodes in zip(("eu", "us"), cluster.sites):
            write(nodes, name, WRITES, 100, 100)
        began = time.monotonic()
        cluster.heal()
        wait_equal(cluster.sites[0][0])
        took = time.monotonic() - began
        for node, *_ in cluster.sites:
            keys = Connection(node.port, 0, node.host).call("DBSIZE")
            assert keys == 2 * WRITES, f"{node.addr} has {keys} keys"
    print(f"convergence after {WRITES} writes on each side: {took:.1f} s (target 15 s)")


def main() -> None:
    rows: dict[str, Callable[[Start], None]] = {"latency": latency, "visibility": visibility}
    rows |= {"bytes": traffic, "convergence": convergence}
    if not rows.keys() >= set(sys.argv[1:]):
        sys.exit(__doc__)
    obstacle = enter_namespace()
    probe = [*UNSHARE, "tc", "qdisc", "add", "dev", "lo", "root", "netem", "delay", "1ms"]
    has_netem = not obstacle and not subprocess.call(probe, stderr=subprocess.DEVNULL)
    print(f"{ONE_WAY_MS} ms each way, by {'netem' if has_netem else 'peerage dev'}", flush=True)
    for name in sys.argv[1:] or rows:
        if obstacle and name == "bytes":
            print(f"bytes: NOT MEASURED, because it needs network namespaces: {obstacle}")
        else:
            rows[name](processes if has_netem else dev)
        sys.stdout.flush()


if __name__ == "__main__":
    main()
