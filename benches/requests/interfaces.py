#!/usr/bin/env python3
"""The time that one caller waits for the same work through each protocol and client.

    PEERAGE=BINARY benches/requests/interfaces.py [NODES]

Each figure is the median in microseconds, and includes the caller's own encoding and decoding.
The Rust client runs in `rust_client.rs`; RUST_CLIENT may name a build of that.
"""

import http.client
import itertools
import json
import os
import statistics
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

sys.dont_write_bytecode = True
sys.path += [str(Path(__file__).resolve().parents[2] / it) for it in ("tests", "clients/python")]

from harness import ROOT, Node, form, run, temporary_nodes
from peerage import KVClient

SLICE_SECONDS = 0.15
BATCH_KEYS = 100
SIZES = {
    "set": (10, 10_000, 1_000_000),
    "get": (10, 10_000, 1_000_000),
    "batch": (10, 10_000),
    "get-hash": (10, 10_000),
}
# The call that does each kind of work.
Calls = dict[str, Callable[[], object]]


def resp(node: Node, value: str, items: dict[str, str]) -> Calls:
    call = node.connect().call
    return {
        "set": partial(call, "SET", "key", value),
        "get": partial(call, "GET", "key"),
        "batch": partial(call, "MSET", *(word for item in items.items() for word in item)),
        "get-hash": partial(call, "HGETALL", "hash"),
    }


def newline_json(node: Node, value: str, items: dict[str, str]) -> Calls:
    call = node.connect_json().call
    return {
        "set": partial(call, "SET", key="key", value=value),
        "get": partial(call, "GET", key="key"),
        "batch": partial(call, "BULK_SET", items=[{"key": it, "value": value} for it in items]),
        "get-hash": partial(call, "GET", key="hash"),
    }


def web(node: Node, value: str, items: dict[str, str]) -> Calls:
    connection = http.client.HTTPConnection(node.host, node.http_port)

    def call(method: str, path: str, body: object = "") -> bytes:
        text = body if isinstance(body, str) else json.dumps(body)
        connection.request(method, f"/v1/{path}", text.encode())
        response = connection.getresponse()
        assert response.status < 300, response.read()
        return response.read()

    batch = {"items": [{"key": it, "value": value} for it in items]}
    return {
        "set": partial(call, "PUT", "kv/default/key", value),
        "get": partial(call, "GET", "kv/default/key"),
        "batch": partial(call, "POST", "batch", batch),
        "get-hash": lambda: json.loads(call("GET", "kv/default/hash")),
    }


def python(node: Node, value: str, items: dict[str, str]) -> Calls:
    client = KVClient(node.host, node.port)
    return {
        "set": partial(client.set, "key", value),
        "get": partial(client.get, "key"),
        "batch": partial(client.bulk_set, list(items.items())),
        "get-hash": partial(client.get_typed, "hash"),
    }


def median_us(call: Callable[[], object]) -> float:
    times = [time.monotonic()]
    while len(times) < 4 or times[-1] < times[0] + SLICE_SECONDS:
        call()
        times.append(time.monotonic())
    return 1e6 * statistics.median(later - earlier for earlier, later in itertools.pairwise(times))


def rust_us(node: Node, work: str, size: int) -> float:
    cargo = ["cargo", "bench", "--quiet", "--bench", "rust_client", "--"]
    command = [os.environ["RUST_CLIENT"]] if "RUST_CLIENT" in os.environ else cargo
    return float(run(*command, node.addr, work, size, cwd=ROOT, timeout=3_600))


def main() -> None:
    count = int(sys.argv[1]) if len(sys.argv) > 1 else 3
    print("| work | size | RESP | newline-JSON | HTTP | Python | Rust |\n" + "| --- " * 7 + "|")
    with temporary_nodes(count, "--shards", 1, "--partitions", 1024) as nodes:
        form(nodes)
        node = nodes[0]
        for work, sizes in SIZES.items():
            for size in sizes:
                value = "v" * size
                items = {f"item:{number}": value for number in range(BATCH_KEYS)}
                with node.connect() as connection:
                    connection.call("SET", "key", value)
                    if work == "get-hash":
                        connection.call("HSET", "hash", *(it // 2 for it in range(2 * size)))
                interfaces = resp, newline_json, web, python
                times = [median_us(it(node, value, items)[work]) for it in interfaces]
                cells = " | ".join(f"{it:,.0f}" for it in [*times, rust_us(node, work, size)])
                print(f"| {work} | {size:,} | {cells} |", flush=True)


if __name__ == "__main__":
    main()
