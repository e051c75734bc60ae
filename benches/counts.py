#!/usr/bin/env python3
"""Counts what everyday commands cost, and compares that with their budgets.

    benches/counts.py BINARY...           prints the counts
    benches/counts.py --check BINARY      also fails if one is above benches/budgets.json
    benches/counts.py --record BINARY     writes that file

Each binary runs as one durable node with one shard under Valgrind's Callgrind. A single connection
sends fixed requests and waits for their replies, so batches have the same size on every machine.
Instructions are those in user space, without the control thread and the shard's periodic work,
which grow with the time taken. Two costs that exist only under Valgrind are left out too: the
SHA-256 of a key, which it forces into software, and reading the clock, which it turns into a system
call. Fsyncs and log bytes are counted without Valgrind, under which a node is so slow that
admission control splits a pipeline of scripts. So are peer messages, on three nodes, if the binary
reports them.
With --profiles, Callgrind's files are kept for callgrind_annotate.
"""

import argparse
import json
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[1] / "tests"))

from harness import Connection, ErrorReply, Node, form, running, temporary_nodes, wait_for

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
ON_ONE_KEY = ("LPUSH", "ZADD", "ZRANGE")
ALLOCATORS = ("mi_malloc", "mi_zalloc", "mi_realloc")
COST_LINE = re.compile(r"[0-9+*-]")
LEFT_OUT = ("sha2::sha256::", "clock_gettime")
PERIODIC = ("*Features::on_tick", "*::control::run")
TIMEOUT_SECONDS = 120
# The nodes of a new cluster read before each write until they trust their clocks.
CLOCK_SETTLING_SECONDS = 4
ATTEMPTS = 3
BUDGETS = Path(__file__).with_name("budgets.json")
# A count may be its budget times the first number, plus the second. Other processors take other
# routines of the C library, and a slower disk makes a node sync from another thread.
MARGINS = {
    "instructions": (1.2, 1500.0),
    "allocations": (1.15, 1.0),
    "system calls": (2.0, 2.0),
    "fsyncs": (1.5, 0.07),
    "log bytes": (1.2, 20.0),
    "peer messages": (1.25, 0.5),
}
# The counts of one request, by name.
Row = dict[str, float]


class Counts(NamedTuple):
    instructions: int
    allocations: int
    system_calls: int


def send(connection: Connection, command: str, keys: int, pipeline: int) -> None:
    """Sends the command once for each key."""
    for first in range(0, keys, pipeline):
        numbers = range(first, min(first + pipeline, keys))
        connection.pipeline([[word.format(it) for word in COMMANDS[command]] for it in numbers])


def disk_work(connection: Connection) -> list[int]:
    """The fsyncs and the bytes of the log so far."""
    info = str(connection.call("INFO", "storage"))
    return [int(re.findall(rf"storage_{it}:(\d+)", info)[0]) for it in ("syncs", "appended_bytes")]


def serves_each_command(node: Node) -> bool:
    """Valgrind translates code on its first use, which can outlast the timeout of a request."""
    with suppress(ErrorReply), node.connect() as connection:
        for command in COMMANDS:
            send(connection, command, 1, 1)
        return True
    return False


@contextmanager
def running_node(binary: str, directory: Path) -> Iterator[Node]:
    """Yields a node under Callgrind."""
    callgrind = ["valgrind", "--tool=callgrind", "--collect-systime=yes", "--compress-strings=no"]
    callgrind += ["--quiet", f"--callgrind-out-file={directory}/profile"]
    callgrind += [*(f"--toggle-collect={it}" for it in PERIODIC), "--collect-atstart=yes"]
    node = Node(directory, "n1", ["--shards", 1], binary=binary, prefix=callgrind, is_plain=True)
    with running([node]):
        node.start()
        node.wait_ready(TIMEOUT_SECONDS)
        wait_for("the first replies", lambda: serves_each_command(node), TIMEOUT_SECONDS)
        yield node


def control(pid: int, action: str) -> None:
    subprocess.run(["callgrind_control", action, str(pid)], check=True, capture_output=True)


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


def count_on_one_node(
    binary: str, command: str, options: argparse.Namespace, node: Node, directory: Path
) -> Row:
    with node.connect() as connection:
        send(connection, CREATORS.get(command, command), options.keys, options.pipeline)
        control(node.process.pid, "--zero")
        send(connection, command, options.keys, options.pipeline)
        control(node.process.pid, "--dump")
    (profile,) = directory.glob("profile.*")
    counts = read_profile(profile)
    if options.profiles:
        shutil.copy(profile, options.profiles / f"{Path(binary).name}-{command}")
    profile.unlink()
    return {name: count / options.keys for name, count in zip(MARGINS, counts, strict=False)}


def count_disk_work(node: Node, command: str, options: argparse.Namespace) -> Row:
    with node.connect() as connection:
        send(connection, CREATORS.get(command, command), options.keys, options.pipeline)
        before = disk_work(connection)
        send(connection, command, options.keys, options.pipeline)
        counts = zip(("fsyncs", "log bytes"), before, disk_work(connection), strict=True)
    return {name: (last - first) / options.keys for name, first, last in counts}


def count_messages(nodes: list[Node], command: str, options: argparse.Namespace) -> Row:
    def sent() -> float:
        return sum(node.metrics().get("peerage_peer_messages_total", 0) for node in nodes)

    def through(node: Node) -> float:
        with node.connect() as connection:
            send(connection, CREATORS.get(command, command), options.keys, options.pipeline)
            before = sent()
            send(connection, command, options.keys, options.pipeline)
        return (sent() - before) / options.keys

    # A command on one key is counted at that key's leader, which can be any node.
    least = min(map(through, nodes if command in ON_ONE_KEY else nodes[:1]))
    return {"peer messages": least} if sent() else {}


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


def measure(binary: str, options: argparse.Namespace, budgets: dict[str, Row]) -> dict[str, Row]:
    rows: dict[str, Row] = {command: {} for command in options.only or COMMANDS}
    with tempfile.TemporaryDirectory() as name, running_node(binary, Path(name)) as node:
        for command, row in rows.items():
            count = partial(count_on_one_node, binary, command, options, node, Path(name))
            row.update(repeated(count, budgets.get(command, {})))
    with temporary_nodes(1, "--shards", 1, binary=binary) as nodes:
        form(nodes)
        for command, row in rows.items():
            count = partial(count_disk_work, nodes[0], command, options)
            row.update(repeated(count, budgets.get(command, {})))
    with temporary_nodes(3, "--shards", 1, "--partitions", 64, binary=binary) as nodes:
        form(nodes)
        time.sleep(CLOCK_SETTLING_SECONDS)
        for command, row in rows.items():
            count = partial(count_messages, nodes, command, options)
            row.update(repeated(count, budgets.get(command, {})))
    return {command: {it: round(row[it], 2) for it in row} for command, row in rows.items()}


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("binaries", nargs="+", metavar="BINARY")
    parser.add_argument("--keys", type=int, default=2400, help="requests per measurement")
    parser.add_argument("--pipeline", type=int, default=16, help="requests sent at once")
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
    for binary in options.binaries:
        rows = measure(binary, options, budgets if options.check else {})
        for command, row in rows.items():
            counts = (f"{row[it]:,.6g}" if it in row else "" for it in MARGINS)
            print(f"| {binary} | {command} |", " | ".join(counts), "|", flush=True)
            if options.check:
                failures += [f"{command} takes {it}" for it in excesses(row, budgets[command])]
        if options.record:
            BUDGETS.write_text(json.dumps(budgets | rows, indent=2) + "\n")
    sys.exit("\n".join(failures) or None)


if __name__ == "__main__":
    main()
