#!/usr/bin/env python3
"""What a continuous backup costs on three nodes: write throughput, and the bytes of an increment.

    PEERAGE=BINARY benches/storage/continuous_backup.py [ROUNDS [MEMBERS]]

Two clusters take turns under redis-benchmark, for one interval of 10 s each. Only one is backed up,
because nodes keep their journals when a backup stops. The backup shares the CPUs with the nodes.
The targets are 90 % of the throughput, and 3 times the changed bytes.
"""

import json
import random
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))

from harness import Node, form, run, temporary_nodes

given = [int(word) for word in sys.argv[1:]]
rounds, members = given + [2, 1_000_000][len(given) :]
INTERVAL_S = 10
LOAD = ("redis-benchmark", "-t", "set", "-d", 100, "-r", 100_000, "-q")
draw = random.Random(1)


@contextmanager
def background(*command: object) -> Iterator[None]:
    with subprocess.Popen(list(map(str, command)), stdout=subprocess.DEVNULL) as process:
        try:
            yield
            assert process.poll() is None, f"{command} has ended"
        finally:
            process.kill()


def commands_so_far(node: Node) -> int:
    with node.connect() as redis:
        return int(redis.call("INFO", "stats").split("total_commands_processed:")[1].split()[0])


def add_point(node: Node, folder: str) -> int:
    """Returns its bytes."""
    said = node.cli("backup", "follow", folder, "--once", "-o", "jsonl")
    return int(json.loads(said.splitlines()[-1])["bytes"])


def sets_per_second(node: Node, folder: str | None) -> float:
    """The rate over one interval. With a folder, it ends with the increment of its writes."""
    with background(*LOAD, "-p", node.port, "-n", 10**9):
        began, before = time.monotonic(), commands_so_far(node)
        time.sleep(INTERVAL_S - 1)
        if folder:
            add_point(node, folder)
        time.sleep(max(0, began + INTERVAL_S - time.monotonic()))
        return (commands_so_far(node) - before) / (time.monotonic() - began)


def show_size(node: Node, folder: str, what: str, commands: Sequence[Sequence[str]]) -> None:
    with node.connect() as redis:
        redis.pipeline(commands)
    changed = sum(len(word) for command in commands for word in command[-2:])
    began, size = time.monotonic(), add_point(node, folder)
    ratio = f", ratio {size / changed:.2f}" if changed else ""
    print(f"{what}: {size} bytes for {changed}{ratio}, in {time.monotonic() - began:.1f} s")


def value() -> str:
    return draw.randbytes(50).hex()


def measure_sizes(node: Node, folder: str) -> None:
    with node.connect() as redis:
        for first in range(0, members, 5_000):
            pairs = ((f"field:{it:07}", it) for it in range(first, first + 5_000))
            redis.call("HSET", "hash", *(word for pair in pairs for word in pair))
    show_size(node, folder, "the full backup", [])
    show_size(node, folder, "no change", [])
    show_size(node, folder, "1,000 strings", [("SET", f"key:{it}", value()) for it in range(1_000)])
    for count in (1, 1_000):
        fields = [f"field:{it:07}" for it in draw.sample(range(members), count)]
        commands = [("HSET", "hash", field, value()) for field in fields]
        show_size(node, folder, f"{count:,} of {members:,} fields", commands)


def measure_throughput(plain: Node, copied: Node, folder: str) -> None:
    for node in (plain, copied):
        run(*LOAD, "-p", node.port, "-n", 20_000)
    add_point(copied, folder)
    totals = [0.0, 0.0]
    for _ in range(rounds):
        without, beside = sets_per_second(plain, None), sets_per_second(copied, folder)
        print(f"{without:.0f} SETs a second without a backup, {beside:.0f} with one", flush=True)
        totals = [totals[0] + without, totals[1] + beside]
    print(f"throughput with a backup: {100 * totals[1] / totals[0]:.0f} %")


with (
    tempfile.TemporaryDirectory() as work,
    temporary_nodes(3, is_plain=True) as first_cluster,
    temporary_nodes(3, is_plain=True) as second_cluster,
):
    form(first_cluster)
    form(second_cluster)
    if rounds:
        measure_throughput(first_cluster[0], second_cluster[0], f"{work}/throughput")
    measure_sizes(first_cluster[0], f"{work}/sizes")
