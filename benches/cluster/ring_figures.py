#!/usr/bin/env python3
"""Measures ring changes on real nodes and prints each figure beside its target.

    PEERAGE=PATH benches/cluster/ring_figures.py [KEYS]
"""

import contextlib
import shutil
import sys
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))

from harness import Node, temporary_nodes, wait_for

MEMORY_BYTES = 256 << 20


def until(node: Node, holds: Callable[[Any], object]) -> float:
    """Polls STATUS until the condition holds, and returns the time."""
    wait_for(f"the status of {node.name}", lambda: holds(node.ask("STATUS")), 100, pause=0.02)
    return time.monotonic()


def settled(node: Node, owners: int) -> float:
    return until(node, lambda it: it.get("settled") and it["owners"] == owners)


def fill(node: Node, count: int) -> None:
    lines = "".join(f'{{"key":"key{n}","value":"{n:0100}"}}\n' for n in range(count))
    node.cli("import", "-", input=lines, timeout=3600)


def replicas(node: Node) -> set[tuple[int, str]]:
    arcs = [(arc["partitions"], arc["owners"]) for arc in node.ask("RING")["arcs"]]
    return {(p, name) for (a, b), names in arcs for p in range(a, b + 1) for name in names}


@contextlib.contextmanager
def cluster(count: int, *flags: str) -> Iterator[list[Node]]:
    """A settled cluster of `count` nodes, followed by two that join once they are started."""
    with temporary_nodes(count + 2, *flags, is_plain=True) as nodes:
        for node in nodes[1:]:
            node.seed(nodes[0])
        for node in nodes[:count]:
            node.start()
        settled(nodes[0], count)
        yield nodes


def rebuild() -> None:
    with cluster(3) as nodes:
        fill(nodes[0], 500)
        time.sleep(2)
        lost = nodes[2]
        lost.kill()
        shutil.rmtree(lost.data_dir / "log")
        began = time.monotonic()
        lost.start()
        took = until(lost, lambda it: it.get("settled") and it["copies"] == 3) - began
        print(f"rebuild of a replica of 500 keys: {took:.1f} s (target 5 s)")


def transfer(keys: int) -> None:
    flags = ["--sync-bytes-per-s", str(1 << 32), "--memory-bytes", str(MEMORY_BYTES)]
    with cluster(1, *flags) as nodes:
        first, second = nodes[:2]
        fill(first, keys)
        second.start()
        began = until(first, lambda it: it["change"])
        took = until(first, lambda it: it["owners"] == 2) - began
        peak = max(first.memory_bytes("VmHWM"), second.memory_bytes("VmHWM"))
        print(f"transfer of {keys} values of 100 bytes: {keys / took:,.0f} keys/s (target 100,000)")
        print(f"  peak memory {peak >> 20} MiB of a budget of {MEMORY_BYTES >> 20} MiB")


def write_until(node: Node, stop: threading.Event, times: list[tuple[float, float]]) -> None:
    with node.connect_json() as connection:
        while not stop.wait(0.001):
            began = time.monotonic()
            is_ok = connection.ask("SET", key=f"hot{len(times) % 5000}", value="v" * 100)["ok"]
            times.append((began, time.monotonic() - began if is_ok else float("inf")))


def p99_ms(times: list[tuple[float, float]], first: float, last: float) -> float:
    took = sorted(span for began, span in times if first <= began <= last)
    return 1000 * took[len(took) * 99 // 100]


def joins(keys: int) -> None:
    with cluster(3) as nodes:
        first, stop = nodes[0], threading.Event()
        fill(first, keys)
        times: list[tuple[float, float]] = []
        writer = threading.Thread(target=write_until, args=(first, stop, times), daemon=True)
        writer.start()
        for count in (3, 4):
            calm, before = time.monotonic() + 2, replicas(first)
            time.sleep(7)
            joined = time.monotonic()
            nodes[count].start()
            began = until(first, lambda it: it["change"])
            ended = settled(first, count + 1)
            share = len(replicas(first) - before) / len(before) * (count + 1)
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
