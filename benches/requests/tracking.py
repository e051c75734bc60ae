#!/usr/bin/env python3
"""The CPU time of SET beside 100 clients that track 100 other keys each, over that without them.

    PEERAGE=BINARY benches/requests/tracking.py [NODES [SETS [ROUNDS]]]

Two clusters take turns under redis-benchmark, and only one has tracking clients. The target is 1.1.
"""

import statistics
import sys
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))

from harness import Connection, Node, form, run, temporary_nodes

given = [int(word) for word in sys.argv[1:]]
count, sets, rounds = given + [3, 100_000, 5][len(given) :]


def microseconds_per_set(nodes: list[Node]) -> float:
    before = sum(node.cpu_seconds() for node in nodes)
    run("redis-benchmark", "-p", nodes[0].port, "-t", "set", "-n", sets, "-r", 100_000, "-q")
    return (sum(node.cpu_seconds() for node in nodes) - before) * 1e6 / sets


def track(connections: list[Connection]) -> None:
    for number, connection in enumerate(connections):
        connection.call("CLIENT", "TRACKING", "ON")
        connection.call("MGET", *(f"tracked:{number}:{key}" for key in range(100)))


with temporary_nodes(count, is_plain=True) as plain, temporary_nodes(count, is_plain=True) as busy:
    for cluster in (plain, busy):
        form(cluster)
        microseconds_per_set(cluster)
    clients = [busy[number % count].connect() for number in range(100)]
    ratios = []
    for _ in range(rounds):
        track(clients)
        without, beside = microseconds_per_set(plain), microseconds_per_set(busy)
        print(f"{without:.1f} us without tracking, {beside:.1f} us with it", flush=True)
        ratios.append(beside / without)
    print(f"median ratio on {count} nodes: {statistics.median(ratios):.2f}")
