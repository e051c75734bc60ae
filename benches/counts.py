#!/usr/bin/env python3
"""Counts what everyday commands cost, and compares that with their budgets.

    benches/counts.py BINARY...           prints the counts
    benches/counts.py --check BINARY      also fails if one is above benches/budgets.json
    benches/counts.py --record BINARY     writes that file

Each binary runs as one node with one shard, as one node with two shards, and as three nodes with
one shard each. The nodes are durable and have 1,024 partitions, and counts are summed over them. A
single connection sends pipelines of fixed requests, and waits for their replies. Single requests
(--pipeline 1) have budgets of their own.

At `strict` most pipelined writes become transactions, which would hide the cost of each command. So
a pipeline of writes is sent at `quorum`. Reads and single requests have the default level.

Valgrind's Callgrind counts the instructions in user space, without the control thread and the
shard's periodic work, which grow with the time taken. Two costs that exist only under Valgrind are
left out too: the SHA-256 of a key, which it forces into software, and reading the clock, which it
turns into a system call. Disk work and peer messages are counted without Valgrind, under which a
node is so slow that admission control may split a pipeline. The rows of one node with one shard
show the peer messages of three such nodes, if the binary reports them.
With --profiles, Callgrind's files are kept for callgrind_annotate.
"""

import argparse
import json
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from itertools import product
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[1] / "tests"))

from harness import Connection, ErrorReply, Node, form, temporary_nodes, wait_for

VALUE = "v" * 100
LIMITER = (
    "local n = redis.call('INCR', KEYS[1]) "
    "if n == 1 then redis.call('EXPIRE', KEYS[1], 600) end return n"
)
# Each {} is the number of the request.
COMMANDS = {
    "SET": ["SET", "key:{:012}", VALUE],
    "GET": ["GET", "key:{:012}"],
    "MGET": ["MGET", *["key:{:012}"] * 10],
    "EXPIRE": ["EXPIRE", "key:{:012}", "9000"],
    "DEL": ["DEL", "key:{:012}"],
    "INCR": ["INCR", "count:{:010}"],
    "HSET": ["HSET", "hash:{:011}", "field", VALUE],
    "HGETALL": ["HGETALL", "hash:{:011}"],
    "LPUSH": ["LPUSH", "jobs", VALUE],
    "ZADD": ["ZADD", "board", "INCR", "1{}", "player:{}"],
    "ZRANGE": ["ZREVRANGE", "board", "0", "19", "WITHSCORES"],
    "EVAL": ["EVAL", LIMITER, "1", "limit:{:010}"],
}
# What creates the keys of a command, if it does not do that itself.
CREATORS = {"HGETALL": "HSET", "ZRANGE": "ZADD"} | dict.fromkeys(
    ["GET", "MGET", "EXPIRE", "DEL"], "SET"
)
READS = ("GET", "MGET", "HGETALL", "ZRANGE")
ON_ONE_KEY = ("LPUSH", "ZADD", "ZRANGE")
ALLOCATORS = ("mi_malloc", "mi_zalloc", "mi_realloc")
COST_LINE = re.compile(r"[0-9+*-]")
LEFT_OUT = ("sha2::sha256::", "clock_gettime")
PERIODIC = ("*Features::on_tick", "*Control::step", "*::on_digests", "*::review_status")
PARTITIONS = 1024
TIMEOUT_SECONDS = 120
# The nodes of a new cluster read before each write until they trust their clocks.
CLOCK_SETTLING_SECONDS = 4
DISK_SETTLING_SECONDS = 0.3
ATTEMPTS = 3
BUDGETS = Path(__file__).with_name("budgets.json")
# A count may be its budget times the first number, plus the second. Other processors take other
# routines of the C library, and a slower disk makes a node sync from another thread.
MARGINS = {
    "instructions": (1.2, 1500.0),
    "allocations": (1.15, 1.0),
    "system calls": (2.0, 2.0),
    "fsyncs": (1.5, 0.07),
    "records": (1.1, 0.2),
    "log bytes": (1.2, 20.0),
    "peer messages": (1.25, 0.5),
}
# The counts of one request, by name.
Row = dict[str, float]
# The names in INFO of the counts of disk work.
DISK_COUNTERS = {"fsyncs": "syncs", "records": "records", "log bytes": "appended_bytes"}


class Setup(NamedTuple):
    # What follows the command in the name of a row.
    suffix: str
    nodes: int
    shards: int
    pipeline: int
    commands: tuple[str, ...]


SETUPS = {
    "one-node": Setup("", 1, 1, 16, tuple(COMMANDS)),
    "two-shards": Setup(", two shards", 1, 2, 16, ("SET", "GET")),
    "three-nodes": Setup(", three nodes", 3, 1, 50, ("SET", "MGET", "DEL", "INCR", "HSET")),
}


class Load(NamedTuple):
    """A command that is sent once for each of so many keys."""

    command: str
    keys: int
    pipeline: int

    def connect(self, node: Node) -> Connection:
        is_bulk_write = self.pipeline > 1 and self.command not in READS
        return node.connect(level="quorum" if is_bulk_write else None)

    def pipelines(self) -> Iterator[list[list[str]]]:
        for first in range(0, self.keys, self.pipeline):
            numbers = range(first, min(first + self.pipeline, self.keys))
            yield [[word.format(it) for word in COMMANDS[self.command]] for it in numbers]

    def send(self, connection: Connection) -> None:
        for pipeline in self.pipelines():
            connection.pipeline(pipeline)

    def prepare(self, connection: Connection) -> None:
        self._replace(command=CREATORS.get(self.command, self.command)).send(connection)


class Counts(NamedTuple):
    instructions: int
    allocations: int
    system_calls: int


def warm_up(node: Node, load: Load) -> None:
    """Sends each pipeline until it succeeds."""

    def succeeds(pipeline: list[list[str]]) -> bool:
        with suppress(ErrorReply), load.connect(node) as connection:
            connection.pipeline(pipeline)
            return True
        return False

    for pipeline in load.pipelines():
        wait_for(f"{load.command} to succeed", partial(succeeds, pipeline), TIMEOUT_SECONDS)


@contextmanager
def cluster(binary: str, setup: Setup, prefix: Sequence[str] = ()) -> Iterator[list[Node]]:
    flags = ("--shards", setup.shards, "--partitions", PARTITIONS)
    # Not every release serves HTTP, which only the count of messages needs.
    is_plain = setup.nodes == 1 or bool(prefix)
    with temporary_nodes(
        setup.nodes, *flags, binary=binary, prefix=prefix, is_plain=is_plain
    ) as nodes:
        form(nodes, TIMEOUT_SECONDS)
        if setup.nodes > 1:
            time.sleep(CLOCK_SETTLING_SECONDS)
            # The first write through a log elects its leader.
            warm_up(nodes[0], Load("INCR", 4 * PARTITIONS, setup.pipeline))
        yield nodes


def callgrind(directory: Path, left_out: Sequence[str]) -> list[str]:
    """The command that profiles a node, without the functions that match `left_out`."""
    words = ["valgrind", "--tool=callgrind", "--collect-systime=yes", "--compress-strings=no"]
    words += ["--quiet", f"--callgrind-out-file={directory}/%p"]
    return [*words, *(f"--toggle-collect={name}" for name in left_out), "--collect-atstart=yes"]


@contextmanager
def profiled_cluster(binary: str, setup: Setup, directory: Path) -> Iterator[list[Node]]:
    with cluster(binary, setup, callgrind(directory, PERIODIC)) as nodes:
        # Under Valgrind, ordinary commands would enter the slow log. Early releases have none.
        with suppress(ErrorReply), nodes[0].connect() as connection:
            connection.call("CONFIG", "SET", "slowlog-log-slower-than", str(10**8))
        # Valgrind translates code on its first use, which can outlast the timeout of a request.
        for command in setup.commands:
            warm_up(nodes[0], Load(command, 1, 1))
        yield nodes


def dump(nodes: list[Node], directory: Path) -> list[Path]:
    """Each node's profile since the last dump."""
    for profile in directory.iterdir():
        profile.unlink()
    pids = [str(node.process.pid) for node in nodes]
    subprocess.run(["callgrind_control", "--dump", *pids], check=True, capture_output=True)
    return [next(directory.glob(f"{pid}.*")) for pid in pids]


def read_profile(path: Path) -> Counts:
    """Adds up a profile. An allocation is a call into the allocator from outside it."""
    instructions, allocations, system_calls = 0, 0, 0
    caller, callee, previous = "", "", ""
    for line in path.read_text(errors="replace").splitlines():
        name, _, value = line.partition("=")
        if name == "fn":
            caller = value
        elif name == "cfn":
            callee = value
        elif name == "calls" and callee.startswith(ALLOCATORS):
            allocations += 0 if caller.startswith(("mi_", "_mi_")) else int(value.split()[0])
        elif COST_LINE.match(line) and previous != "calls" and not caller.startswith(LEFT_OUT):
            # A position, then the counts, without trailing zeros. The line after "calls" is
            # skipped, because it repeats the costs of the callee.
            _, executed, called, *_ = [*line.split(), "0", "0"]
            instructions += int(executed)
            system_calls += int(called)
        previous = name
    return Counts(instructions, allocations, system_calls)


def count_instructions(nodes: list[Node], directory: Path, kept: str | None, load: Load) -> Row:
    """If `kept` is given, the profiles are copied to paths that begin with it."""
    with load.connect(nodes[0]) as connection:
        load.prepare(connection)
        # A dump resets every count, while --zero leaves some system calls.
        dump(nodes, directory)
        load.send(connection)
        profiles = dump(nodes, directory)
    counts = map(read_profile, profiles)
    if kept:
        for node, profile in zip(nodes, profiles):
            shutil.copy(profile, f"{kept}-{load.command}" + f"-{node.name}" * (len(nodes) > 1))
    return {name: sum(column) / load.keys for name, column in zip(MARGINS, zip(*counts))}


def count_growth(node: Node, load: Load, totals: Callable[[], Row]) -> Row:
    with load.connect(node) as connection:
        load.prepare(connection)
        before = totals()
        load.send(connection)
        return {name: (total - before[name]) / load.keys for name, total in totals().items()}


def count_disk_work(nodes: list[Node], load: Load) -> Row:
    def totals() -> Row:
        info = ""
        for node in nodes:
            with node.connect() as connection:
                info += str(connection.call("INFO", "storage"))
        return {
            name: sum(map(int, re.findall(rf"storage_{counter}:(\d+)", info)))
            for name, counter in DISK_COUNTERS.items()
        }

    def settled_totals() -> Row:
        """INFO lags behind the disk, and a transaction still writes after its reply."""
        earlier, later = None, totals()
        while later != earlier:
            time.sleep(DISK_SETTLING_SECONDS)
            earlier, later = later, totals()
        return later

    return count_growth(nodes[0], load, settled_totals)


def count_messages(nodes: list[Node], load: Load) -> Row:
    def totals() -> Row:
        sent = sum(node.metrics().get("peerage_peer_messages_total", 0) for node in nodes)
        return {"peer messages": sent} if sent else {}

    # A command on one key is counted at that key's leader, which can be any node.
    entries = nodes if load.command in ON_ONE_KEY else nodes[:1]
    rows = [count_growth(node, load, totals) for node in entries]
    return min(rows, key=lambda row: row.get("peer messages", 0))


def excesses(row: Row, budget: Row) -> list[str]:
    """The counts that are above their budgets by more than the margins."""
    return [
        f"{count:,.2f} {name} instead of {budget[name]:,.2f}"
        for name, count in row.items()
        if name in budget and count > budget[name] * MARGINS[name][0] + MARGINS[name][1]
    ]


def repeated(count: Callable[[], Row], budget: Row) -> Row:
    """Counts again after a timeout or an excess, which a stalled machine can cause."""
    for _ in range(ATTEMPTS - 1):
        with suppress(ErrorReply):
            row = count()
            if not excesses(row, budget):
                return row
    return count()


def measure(
    binary: str, name: str, options: argparse.Namespace, budgets: dict[str, Row]
) -> dict[str, Row]:
    """The rows of the setup with this name."""
    setup = SETUPS[name]
    suffix = setup.suffix + ", single requests" * (options.pipeline == 1)
    loads = {
        command + suffix: Load(command, options.keys, options.pipeline or setup.pipeline)
        for command in setup.commands
        if command in (options.only or COMMANDS)
    }
    rows: dict[str, Row] = {title: {} for title in loads}

    def add(count: Callable[[Load], Row]) -> None:
        for title, load in loads.items():
            row = repeated(partial(count, load), budgets.get(title, {}))
            rows[title] |= {it: round(row[it], 2) for it in row}

    if not loads:
        return rows
    stem = Path(binary).name + f"-{name}" * bool(setup.suffix)
    kept = options.profiles and str(options.profiles / stem)
    with TemporaryDirectory() as path, profiled_cluster(binary, setup, Path(path)) as nodes:
        add(partial(count_instructions, nodes, Path(path), kept))
    with cluster(binary, setup) as nodes:
        add(partial(count_disk_work, nodes))
        if setup.nodes > 1:
            add(partial(count_messages, nodes))
    if not setup.suffix:
        with cluster(binary, setup._replace(nodes=3)) as nodes:
            add(partial(count_messages, nodes))
    return rows


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("binaries", nargs="+", metavar="BINARY")
    parser.add_argument("--keys", type=int, default=2400, help="requests per measurement")
    parser.add_argument("--pipeline", type=int, help="requests sent at once; 16 or 50 by default")
    parser.add_argument("--setup", action="append", choices=SETUPS, help="may be repeated")
    parser.add_argument("--only", action="append", choices=COMMANDS, help="may be repeated")
    parser.add_argument("--profiles", type=Path, help="a directory for Callgrind's files")
    parser.add_argument("--check", action="store_true", help="compare with the budgets")
    parser.add_argument("--record", action="store_true", help="make these counts the budgets")
    options = parser.parse_args()
    if not shutil.which("callgrind_control"):
        sys.exit("Valgrind is not installed")
    budgets, failures = json.loads(BUDGETS.read_text()), []
    print("| binary | command |", " | ".join(MARGINS), "|")
    print("| --- " * (2 + len(MARGINS)) + "|")
    for binary, setup in product(options.binaries, options.setup or SETUPS):
        rows = measure(binary, setup, options, budgets if options.check else {})
        for command, row in rows.items():
            counts = (f"{row[it]:,.6g}" if it in row else "" for it in MARGINS)
            print(f"| {binary} | {command} |", " | ".join(counts), "|", flush=True)
            if options.check:
                failures += [f"{command} takes {it}" for it in excesses(row, budgets[command])]
        if options.record:
            budgets |= rows
            BUDGETS.write_text(json.dumps(budgets, indent=2) + "\n")
    sys.exit("\n".join(failures) or None)


if __name__ == "__main__":
    main()
