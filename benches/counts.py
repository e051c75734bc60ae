#!/usr/bin/env python3
"""Counts the instructions, allocations, system calls, fsyncs and log bytes of everyday commands.

    benches/counts.py BINARY...

Each binary runs as one durable node with one shard under Valgrind's Callgrind. A single connection
sends fixed requests and waits for their replies, so batches have the same size on every machine.
Only the work of timers, which grows on a slow or busy one, varies between runs. Instructions are
those of all threads in user space. Two costs that exist only under Valgrind are left out: the
SHA-256 of a key, which it forces into software, and reading the clock, which it turns into a system
call. With --profiles, Callgrind's files are kept for callgrind_annotate.
"""

import argparse
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[1] / "tests"))

from harness import Connection, ErrorReply, Node, running, wait_for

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
ALLOCATORS = ("mi_malloc", "mi_zalloc", "mi_realloc")
COST_LINE = re.compile(r"[0-9+*-]")
LEFT_OUT = ("sha2::sha256::", "clock_gettime")
TIMEOUT_SECONDS = 120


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
def running_node(binary: str, directory: Path) -> Iterator[tuple[int, Connection]]:
    """Yields the process id of a node under Callgrind, and a connection to it."""
    callgrind = ["valgrind", "--tool=callgrind", "--collect-systime=yes", "--compress-strings=no"]
    callgrind += ["--quiet", f"--callgrind-out-file={directory}/profile"]
    node = Node(directory, "n1", ["--shards", 1], binary=binary, prefix=callgrind, is_plain=True)
    with running([node]):
        node.start()
        node.wait_ready(TIMEOUT_SECONDS)
        wait_for("the first replies", lambda: serves_each_command(node), TIMEOUT_SECONDS)
        with node.connect() as connection:
            yield node.process.pid, connection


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


def measure(binary: str, commands: list[str], keys: int, profiles: Path | None) -> None:
    with tempfile.TemporaryDirectory() as name, running_node(binary, Path(name)) as started:
        pid, connection = started
        for command in commands:
            for pipeline in (1, 16):
                send(connection, CREATORS.get(command, command), keys, 16)
                before = disk_work(connection)
                control(pid, "--zero")
                send(connection, command, keys, pipeline)
                control(pid, "--dump")
                after = disk_work(connection)
                fsyncs, written = ((b - a) / keys for a, b in zip(before, after, strict=True))
                (profile,) = Path(name).glob("profile.*")
                instructions, allocations, calls = (it / keys for it in read_profile(profile))
                print(
                    f"| {binary} | {command} | {pipeline} | {instructions:,.0f} "
                    f"| {allocations:.1f} | {calls:.2f} | {fsyncs:.2f} | {written:,.0f} |",
                    flush=True,
                )
                if profiles:
                    shutil.copy(profile, profiles / f"{Path(binary).name}-{command}-{pipeline}")
                profile.unlink()


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("binaries", nargs="+", metavar="BINARY")
    parser.add_argument("--keys", type=int, default=8000, help="requests per measurement")
    parser.add_argument("--only", action="append", choices=COMMANDS, help="may be repeated")
    parser.add_argument("--profiles", type=Path, help="a directory for Callgrind's files")
    options = parser.parse_args()
    if not shutil.which("callgrind_control"):
        sys.exit("Valgrind is not installed")
    print("| binary | command | pipeline | instructions | allocations | system calls ", end="")
    print("| fsyncs | log bytes |")
    print("| --- " * 8 + "|")
    for binary in options.binaries:
        measure(binary, options.only or list(COMMANDS), options.keys, options.profiles)


if __name__ == "__main__":
    main()
