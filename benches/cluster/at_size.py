#!/usr/bin/env python3
"""Times routine operations on a cluster that holds data, and a light client's latency meanwhile.

    PEERAGE=PATH benches/cluster/at_size.py [--keys 1000000] [--memory 256MiB] [--chart FILE.png]

Three nodes with one shard each hold values of 200 bytes. The client alternates GET and SET of
random keys through the first node, 300 times a second. It sends on a schedule, and latency counts
from the time at which a request was due, so a stall cannot hide. The operations use the second
node, and the third is the one that restarts or is replaced.

--cold drops the nodes' files from the page cache before each step. The chart needs matplotlib. The
data goes to TMPDIR, which must be on a disk.
"""

import argparse
import itertools
import multiprocessing
import os
import queue
import random
import shutil
import sys
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from threading import Event
from typing import NamedTuple

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))

from harness import Connection, ErrorReply, Node, form, temporary_nodes, wait_for

VALUE = "v" * 200
REQUESTS_PER_SECOND = 300
CONNECTIONS_MAX = 300
PIPELINE = 500
IDLE_SECONDS = 15
# Between two steps, so that the effects of one do not count for the next.
PAUSE_SECONDS = 3
STEP_SECONDS_MAX = 1_800


class Sample(NamedTuple):
    due: float
    latency_ms: float
    has_failed: bool


class Period(NamedTuple):
    step: str
    start: float
    end: float


def key(number: int) -> str:
    return f"key:{number:09}"


def light_client(port: int, keys: int, stop: Event) -> list[Sample]:
    """Sends each request on an idle connection, until it is told to stop."""
    idle: queue.LifoQueue[Connection] = queue.LifoQueue()

    def request(due: float, *words: str) -> Sample:
        has_failed = True
        with suppress(ErrorReply, OSError):
            try:
                connection = idle.get_nowait()
            except queue.Empty:
                connection = Connection(port)
            connection.call(*words)
            idle.put(connection)
            has_failed = False
        return Sample(due, (time.monotonic() - due) * 1_000, has_failed)

    start, requests = time.monotonic(), []
    with ThreadPoolExecutor(CONNECTIONS_MAX) as pool:
        for number in itertools.count():
            if number % REQUESTS_PER_SECOND == 0 and stop.is_set():
                break
            due, name = start + number / REQUESTS_PER_SECOND, key(random.randrange(keys))
            time.sleep(max(0, due - time.monotonic()))
            words = ("SET", name, VALUE) if number % 2 else ("GET", name)
            requests.append(pool.submit(request, due, *words))
    return [it.result() for it in requests]


class Cluster:
    """Each step returns when its work is done."""

    def __init__(self, nodes: list[Node], keys: int) -> None:
        self.nodes, self.keys = nodes, keys
        _, self.helper, self.mortal, self.extra = nodes
        self.backup = self.helper.folder / "backup"
        self.missed = range(0, keys, 4)

    def steps(self) -> dict[str, Callable[[], object]]:
        return {
            "nothing": lambda: time.sleep(IDLE_SECONDS),
            "SCAN": self.scan,
            "backup": lambda: self.cli("backup", "create", self.backup),
            "restart": self.restart,
            "writes during an outage": self.outage,
            "catch-up": self.catch_up,
            "join": self.join,
            "removal": self.remove,
            "replacement": self.replace,
            "FLUSHDB": self.flush,
            "restore": lambda: self.cli("backup", "restore", self.backup, "--yes"),
        }

    def cli(self, *words: object) -> None:
        self.helper.cli(*words, timeout=STEP_SECONDS_MAX)

    def connect(self) -> Connection:
        return Connection(self.helper.port, timeout=STEP_SECONDS_MAX)

    def write(self, numbers: range) -> None:
        with self.connect() as connection:
            for first in range(0, len(numbers), PIPELINE):
                part = numbers[first : first + PIPELINE]
                connection.pipeline([("SET", key(number), VALUE) for number in part])

    def start(self, node: Node, members: int, *flags: str) -> None:
        node.start(*flags)
        node.wait_ready(STEP_SECONDS_MAX)
        node.cli("cluster", "wait", "--nodes", members, timeout=STEP_SECONDS_MAX)

    def scan(self) -> None:
        """Looks for a thousandth of the keys."""
        found: set[str] = set()
        cursor = None
        with self.connect() as connection:
            while cursor != "0":
                words = ("SCAN", cursor or 0, "MATCH", "*777", "COUNT", 10_000)
                cursor, names = connection.call(*words)
                found.update(names)
        assert len(found) == len(range(777, self.keys, 1_000)), f"SCAN found {len(found)} keys"

    def restart(self) -> None:
        self.mortal.stop()
        self.start(self.mortal, 3)

    def outage(self) -> None:
        self.mortal.kill()
        self.write(self.missed)

    def catch_up(self) -> None:
        """Ends when the node has appended a record for each key that it missed."""

        def appended() -> int:
            with self.mortal.connect() as connection:
                fields = connection.call("INFO", "storage").split()
            return int(dict(it.partition(":")[::2] for it in fields)["storage_records"])

        self.start(self.mortal, 3)
        wait_for("the catch-up", lambda: appended() >= len(self.missed), STEP_SECONDS_MAX, 0.5)

    def join(self) -> None:
        self.extra.seed(self.helper)
        self.start(self.extra, 4)

    def remove(self) -> None:
        self.cli("cluster", "remove", self.extra.name, "--yes")
        self.extra.process.wait(STEP_SECONDS_MAX)

    def replace(self) -> None:
        self.mortal.kill()
        shutil.rmtree(self.mortal.data_dir)
        self.start(self.mortal, 3, "--replace")

    def flush(self) -> None:
        with self.connect() as connection:
            connection.call("FLUSHDB", "SYNC")

    def drop_page_cache(self) -> None:
        os.sync()
        for path in [path for node in self.nodes for path in node.folder.rglob("*")]:
            # A compaction may have deleted it.
            with suppress(FileNotFoundError, IsADirectoryError), open(path, "rb") as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def percentile(samples: list[Sample], share: float) -> float:
    latencies = sorted(sample.latency_ms for sample in samples)
    return latencies[min(int(share * len(latencies)), len(latencies) - 1)]


def print_table(periods: list[Period], samples: list[Sample]) -> None:
    print("| step | seconds | p99 (ms) | p99.9 (ms) | failed |\n| --- | --- | --- | --- | --- |")
    for step, start, end in periods:
        own = [sample for sample in samples if start <= sample.due < end]
        figures = end - start, percentile(own, 0.99), percentile(own, 0.999)
        failed = sum(sample.has_failed for sample in own)
        print(f"| {step} |", *(f"{figure:,.0f} |" for figure in figures), f"{failed} |")


def draw_chart(path: Path, periods: list[Period], samples: list[Sample]) -> None:
    from matplotlib.figure import Figure  # type: ignore[import-not-found]

    origin = samples[0].due
    by_second = itertools.groupby(samples, lambda sample: int(sample.due - origin))
    seconds = {second: list(group) for second, group in by_second}
    figure = Figure(figsize=(10, 4), layout="constrained")
    axes = figure.subplots()
    for label, share, colour in ("worst", 1, "tab:orange"), ("median", 0.5, "tab:blue"):
        values = [percentile(group, share) for group in seconds.values()]
        axes.plot(list(seconds), values, label=f"{label} of each second", color=colour, linewidth=1)
    for period in periods:
        axes.axvspan(period.start - origin, period.end - origin, color="0.92", zorder=0)
    middles = [(period.start + period.end) / 2 - origin for period in periods]
    names = axes.secondary_xaxis("top")
    names.set_xticks(middles, [period.step for period in periods], rotation=35, ha="left")
    axes.set(xlabel="seconds", xlim=(0, len(seconds)), ylabel="latency (ms)", yscale="log")
    axes.yaxis.set_major_formatter("{x:g}")
    figure.legend(loc="outside lower center", ncols=2, frameon=False)
    figure.savefig(path, bbox_inches="tight")


def run_steps(cluster: Cluster, is_cold: bool) -> list[Period]:
    periods = []
    for name, step in cluster.steps().items():
        if is_cold:
            cluster.drop_page_cache()
        time.sleep(PAUSE_SECONDS)
        start = time.monotonic()
        step()
        periods.append(Period(name, start, time.monotonic()))
        print(f"{name} took {periods[-1].end - start:.0f} s", file=sys.stderr)
    return periods


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--memory", default="256MiB", help="the budget of each node")
    parser.add_argument("--cold", action="store_true")
    parser.add_argument("--chart", type=Path)
    options = parser.parse_args()
    flags = ("--shards", 1, "--memory-bytes", options.memory)
    # The client has its own process, so that the steps do not hold its interpreter lock.
    with (
        temporary_nodes(4, *flags, is_plain=True) as nodes,
        multiprocessing.Manager() as manager,
        ProcessPoolExecutor(1) as process,
    ):
        cluster, stop = Cluster(nodes, options.keys), manager.Event()
        form(nodes[:3])
        cluster.write(range(options.keys))
        client = process.submit(light_client, nodes[0].port, options.keys, stop)
        try:
            periods = run_steps(cluster, options.cold)
        finally:
            stop.set()
        samples = client.result()
    print_table(periods, samples)
    if options.chart:
        draw_chart(options.chart, periods, samples)


if __name__ == "__main__":
    main()
