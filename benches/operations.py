#!/usr/bin/env python3
"""Counts the instructions that operations on a whole cluster take for each key.

    benches/operations.py BINARY...           prints the counts
    benches/operations.py --check BINARY      also fails if one is above benches/budgets.json
    benches/operations.py --record BINARY     writes its rows of that file

Three nodes with one shard and the smallest memory budget are filled, and then restarted under
Callgrind, so the records come from the disk. Their caches hold about 15,000 records; use more keys
than that to compare with a release whose scans fill the cache. Counts are summed over the nodes as
in counts.py. They leave out a node's start, and include the shards' timers.

Under Callgrind the nodes would time out and repeat their work, so slow_clock.c slows down their
clocks too. That needs a C compiler. Raise --slowdown if the machine is busy.

| operation | what happens | counted for each |
| --- | --- | --- |
| catch-up | a node has missed a write to every fourth key, and compares keys | missed key |
| sparse SCAN | a pattern matches a thousandth of the keys | key |
| join | a fourth node joins, and the others delete what it took | moved key |
| remove | that node leaves | moved key |
| short catch-up | a node has missed writes that the others can still name | missed key |
| FLUSHDB | all keys are deleted | key |
"""

import argparse
import json
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[1] / "tests"))

from counts import BUDGETS, Row, callgrind, excesses, read_profile
from harness import ErrorReply, Node, form, run, temporary_nodes, wait_for

VALUE = "v" * 200
FLAGS = ("--shards", 1, "--partitions", 16, "--memory-bytes", "64MiB")
LEFT_OUT = ("*Control::step", "*::review_status", "*BlockingTask*::poll", "peerage::main")
PIPELINE = 200
TIMEOUT_SECONDS = 900
POLL_SECONDS = 3
# With the smallest memory budget, a node can name this many missed writes.
NAMED_KEYS_MAX = 25_000


def slow_clock(folder: Path, slowdown: int) -> list[str]:
    """The command that runs a program whose clocks are slow from now on."""
    source, library = Path(__file__).with_name("slow_clock.c"), folder / "slow_clock.so"
    settings = (f"-DSLOWDOWN={slowdown}", f"-DORIGIN={int(time.time()) + 1}")
    run("cc", "-O2", "-shared", "-fPIC", *settings, "-o", library, source, timeout=TIMEOUT_SECONDS)
    return ["env", f"LD_PRELOAD={library}"]


def send(node: Node, *commands: Sequence[object]) -> list[Any]:
    """Repeats a pipeline until it succeeds, since Valgrind makes the first use of any code slow."""

    def attempt() -> list[Any]:
        with suppress(ErrorReply, OSError), node.connect() as connection:
            connection.socket.settimeout(TIMEOUT_SECONDS)
            return connection.pipeline(commands)
        return []

    return wait_for(f"{commands[0][0]} to succeed", attempt, TIMEOUT_SECONDS, POLL_SECONDS)


def write(node: Node, numbers: range) -> None:
    for first in range(0, len(numbers), PIPELINE):
        part = numbers[first : first + PIPELINE]
        send(node, *(("SET", f"key:{number:09}", VALUE) for number in part))


def records(node: Node) -> int:
    """The records that a node has appended since its start."""
    with node.connect() as connection:
        return int(connection.call("INFO", "storage").split("storage_records:")[1].split()[0])


def wait_written(nodes: list[Node], count: int) -> None:
    """Waits until the nodes have appended so many records, and append no more."""
    totals = [-1]

    def is_done() -> bool:
        with suppress(ErrorReply):
            totals.append(sum(map(records, nodes)))
            return count <= totals[-1] == totals[-2]
        return False

    wait_for(f"{count} records", is_done, TIMEOUT_SECONDS, POLL_SECONDS)


class Cluster:
    """Each operation prepares itself, calls `begin`, and returns the number of its keys."""

    def __init__(self, nodes: list[Node], directory: Path, keys: int) -> None:
        self.nodes, self.members, self.directory, self.keys = (nodes, nodes[:3], directory, keys)
        self.prefix: list[str] = []

    def living(self) -> list[Node]:
        return [node for node in self.nodes if node.was_started and node.process.poll() is None]

    def dump(self) -> None:
        pids = [str(node.process.pid) for node in self.living()]
        subprocess.run(["callgrind_control", "--dump", *pids], check=True, capture_output=True)

    def begin(self) -> None:
        self.dump()
        for profile in self.profiles():
            profile.unlink()

    def profiles(self) -> list[Path]:
        """A node's last profile stays empty until the node exits."""
        return [path for path in sorted(self.directory.iterdir()) if path.stat().st_size]

    def cli(self, *words: object) -> None:
        node = self.members[0]
        run(*self.prefix, node.binary, *words, "--addr", node.addr, timeout=TIMEOUT_SECONDS)

    def settle(self, count: int) -> None:
        self.cli("cluster", "wait", "--nodes", count)

    def start(self, *nodes: Node) -> None:
        for node in nodes:
            # Otherwise a busy shard starves the thread that answers the failure detectors.
            node.prefix = [*self.prefix, *callgrind(self.directory, LEFT_OUT), "--fair-sched=yes"]
            node.start()
        for node in nodes:
            send(node, ("GET", "is the node ready"))

    def fill(self, has_outage: bool) -> None:
        """Writes the keys without Callgrind, and then stops the nodes."""
        form(self.members)
        write(self.members[0], range(self.keys))
        wait_written(self.members, 3 * self.keys)
        if has_outage:
            self.members[2].stop()
            write(self.members[0], range(0, self.keys, 4))
        for node in self.living():
            node.stop()

    def bring_back(self, missed: int) -> int:
        self.begin()
        self.start(self.members[2])
        wait_written(self.members[2:], missed)
        self.settle(3)
        return missed

    def catch_up(self) -> int:
        return self.bring_back(len(range(0, self.keys, 4)))

    def short_catch_up(self) -> int:
        self.members[2].kill()
        write(self.members[0], missed := range(1, self.keys, 4)[:NAMED_KEYS_MAX])
        return self.bring_back(len(missed))

    def scan(self) -> int:
        self.begin()
        found: set[str] = set()
        cursor = None
        while cursor != "0":
            command = ("SCAN", cursor or 0, "MATCH", "*777", "COUNT", 10_000)
            [(cursor, keys)] = send(self.members[0], command)
            found.update(keys)
        assert len(found) == len(range(777, self.keys, 1000)), f"SCAN found {len(found)} keys"
        return self.keys

    def join(self) -> int:
        before, moved = sum(map(records, self.members)), self.keys * 3 // 4
        self.begin()
        self.nodes[3].seed(self.members[0])
        self.start(self.nodes[3])
        self.settle(4)
        # Partitions differ a little in size.
        wait_written(self.members, before + moved * 9 // 10)
        return moved

    def remove(self) -> int:
        self.begin()
        leaving = self.nodes[3]
        self.cli("cluster", "remove", leaving.name, "--yes")
        leaving.process.wait(TIMEOUT_SECONDS)
        self.settle(3)
        return self.keys * 3 // 4

    def flush(self) -> int:
        self.begin()
        send(self.members[0], ("FLUSHDB", "SYNC"))
        wait_written(self.members, 0)
        assert send(self.members[0], ("DBSIZE",)) == [0], "FLUSHDB left keys"
        return self.keys


# In the order in which they run.
OPERATIONS: dict[str, Callable[[Cluster], int]] = {
    "catch-up": Cluster.catch_up,
    "sparse SCAN": Cluster.scan,
    "join": Cluster.join,
    "remove": Cluster.remove,
    "short catch-up": Cluster.short_catch_up,
    "FLUSHDB": Cluster.flush,
}


def measure(binary: str, options: argparse.Namespace) -> Iterator[tuple[str, Row]]:
    wanted = set(options.only or OPERATIONS)
    if "remove" in wanted:
        wanted.add("join")
    with (
        TemporaryDirectory() as path,
        temporary_nodes(4, *FLAGS, binary=binary, is_plain=True) as nodes,
    ):
        cluster = Cluster(nodes, Path(path), options.keys)
        cluster.fill(has_outage="catch-up" in wanted)
        cluster.prefix = slow_clock(nodes[0].folder, options.slowdown)
        if "catch-up" in wanted:
            cluster.start(*nodes[:2])
        else:
            cluster.start(*nodes[:3])
            cluster.settle(3)
        for name in (name for name in OPERATIONS if name in wanted):
            keys = OPERATIONS[name](cluster)
            cluster.dump()
            profiles = cluster.profiles()
            for number, profile in enumerate(profiles if options.profiles else []):
                shutil.copy(profile, options.profiles / f"{Path(binary).name}-{name}-{number}")
            instructions = sum(read_profile(profile).instructions for profile in profiles)
            yield name, {"instructions": round(instructions / keys)}


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("binaries", nargs="+", metavar="BINARY")
    parser.add_argument("--keys", type=int, default=10_000, help="the budgets are for the default")
    parser.add_argument("--only", action="append", choices=OPERATIONS, help="may be repeated")
    parser.add_argument("--slowdown", type=int, default=5, help="of the nodes' clocks")
    parser.add_argument("--profiles", type=Path, help="a directory for Callgrind's files")
    parser.add_argument("--check", action="store_true", help="compare with the budgets")
    parser.add_argument("--record", action="store_true", help="make these counts the budgets")
    options = parser.parse_args()
    if options.keys < 1000:
        parser.error("--keys must be at least 1000")
    if options.slowdown < 1:
        parser.error("--slowdown must be at least 1")
    if not shutil.which("callgrind_control"):
        sys.exit("Valgrind is not installed")
    budgets, failures = json.loads(BUDGETS.read_text()), []
    print("| binary | operation | instructions per key |\n| --- | --- | --- |")
    for binary in options.binaries:
        for name, row in measure(binary, options):
            print(f"| {binary} | {name} | {row['instructions']:,} |", flush=True)
            if options.check:
                failures += [f"{name} takes {excess}" for excess in excesses(row, budgets[name])]
            if options.record:
                budgets[name] = row
                BUDGETS.write_text(json.dumps(budgets, indent=2) + "\n")
    sys.exit("\n".join(failures) or None)


if __name__ == "__main__":
    main()
