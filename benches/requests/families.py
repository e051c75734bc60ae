#!/usr/bin/env python3
"""The servers' CPU time for every family of commands, beside Redis, at small and large sizes.

    PEERAGE=BINARY benches/requests/families.py [--nodes 3] [--only zset,list] [--redis PROGRAM]

Strings have 10 bytes to 1 MB, and collections 10 to a million elements. Eight connections repeat
each line of commands for a moment, and the line leaves the size as it was. Both systems have the
default level, sync every write, and have the same number of processes. The last table has the
largest ratios. `interfaces.py` times the other protocols and the clients.
"""

import argparse
import contextlib
import random
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))

from harness import Connection, encode, form, free_port, temporary_nodes, wait_for

CONNECTIONS = 8
SLICE_SECONDS = 0.06
FILL_ELEMENTS = 1_000
BYTES, ELEMENTS = (10, 10_000, 1_000_000), (10, 10_000, 1_000_000)
SCRIPT = "return{redis.call('SET',KEYS[1],ARGV[1]),redis.call('STRLEN',KEYS[1])}"


class Family(NamedTuple):
    """In a command, {k} is the key, {i} a position below the size, and {v} a value of that size."""

    sizes: tuple[int, ...]
    # The command that fills the key, and the arguments for each element, if it takes several.
    fill: tuple[str, str]
    lines: str


FAMILIES = {
    "string": Family(
        BYTES,
        ("SET {k} {v}", ""),
        "GET {k} | SET {k} {v} | SET {k} {v} EX 900 | GETSET {k} {v} | SETNX {k} x | STRLEN {k}"
        "| GETRANGE {k} 0 4 | SETRANGE {k} {i} x | MGET {k} {k}:2 | MSET {k} {v} {k}:2 {v}",
    ),
    "bitmap": Family(
        BYTES,
        ("SET {k} {v}", ""),
        "GETBIT {k} {i} | SETBIT {k} {i} 1 | BITCOUNT {k} | BITPOS {k} 1 | BITOP NOT {k}:2 {k}",
    ),
    "key": Family(
        BYTES,
        ("SET {k} {v}", ""),
        "EXISTS {k} | TYPE {k} | TTL {k} | EXPIRE {k} 9{i} | COPY {k} {k}:2 REPLACE"
        "| SET {k} {v}; DEL {k} | SCAN 0",
    ),
    "script": Family(
        BYTES, ("SET {k} {v}", ""), "EVAL {script} 1 {k} {v} | MULTI; SET {k} {v}; GET {k}; EXEC"
    ),
    "pubsub": Family(BYTES, ("PING", ""), "PUBLISH {k} {v}"),
    "hash": Family(
        ELEMENTS,
        ("HSET {k}", "f{i} {i}"),
        "HGET {k} f{i} | HSET {k} f{i} 1{i} | HINCRBY {k} f{i} 1 | HLEN {k} | HSCAN {k} 0"
        "| HMGET {k} f{i} f1 f2 | HRANDFIELD {k} | HDEL {k} f{i}; HSET {k} f{i} 1",
    ),
    "list": Family(
        ELEMENTS,
        ("RPUSH {k}", "e{i}"),
        "LPUSH {k} e{i}; RPOP {k} | LRANGE {k} 0 9 | LINDEX {k} {i} | LSET {k} {i} x{i} | LLEN {k}"
        "| LMOVE {k} {k} LEFT RIGHT | RPUSH {k} e; LTRIM {k} 1 -1",
    ),
    "set": Family(
        ELEMENTS,
        ("SADD {k}", "m{i}"),
        "SISMEMBER {k} m{i} | SREM {k} m{i}; SADD {k} m{i} | SCARD {k} | SRANDMEMBER {k}"
        "| SSCAN {k} 0 | SINTERCARD 2 {k} {k} LIMIT 5",
    ),
    "zset": Family(
        ELEMENTS,
        ("ZADD {k}", "{i} m{i}"),
        "ZADD {k} {j} m{i} | ZINCRBY {k} 1 m{i} | ZSCORE {k} m{i} | ZRANK {k} m{i} | ZCARD {k}"
        "| ZREVRANGE {k} 0 9 WITHSCORES | ZRANGEBYSCORE {k} {i} +inf LIMIT 0 10"
        "| ZCOUNT {k} 0 {i} | ZADD {k} -1 n{j}; ZPOPMIN {k}",
    ),
    "geo": Family(
        ELEMENTS[:2],
        ("GEOADD {k}", "1.{i} 2.{j} m{i}"),
        "GEOADD {k} 1.{j} 2.{i} m{i} | GEODIST {k} m{i} m0"
        "| GEOSEARCH {k} FROMMEMBER m{i} BYRADIUS 2 km ASC COUNT 10",
    ),
    "hyperloglog": Family(
        ELEMENTS[:2], ("PFADD {k}", "m{i}"), "PFADD {k} m{j} | PFCOUNT {k} | PFMERGE {k}:2 {k}"
    ),
    "stream": Family(
        (10, 10_000, 100_000),
        ("XADD {k} * field {i}", ""),
        "XADD {k} MAXLEN {size} * field {i} | XLEN {k} | XREVRANGE {k} + - COUNT 10"
        "| XREAD COUNT 10 STREAMS {k} 0",
    ),
}


class Side(NamedTuple):
    pids: list[int]
    connections: list[Connection]

    def cpu_us(self) -> float:
        tasks = (task for pid in self.pids for task in Path(f"/proc/{pid}/task").iterdir())
        return sum(int((task / "schedstat").read_text().split()[0]) for task in tasks) / 1000


def words(template: str, key: str, size: int, position: int) -> list[str]:
    value = "v" * size if "{v}" in template else ""
    fields = {"k": key, "i": position, "j": random.randrange(size), "v": value, "size": size}
    return [word.format(script=SCRIPT, **fields) for word in template.split()]


def filling(family: Family, key: str, size: int) -> Iterator[bytes]:
    command, element = family.fill
    if not element:
        count = size if "{i}" in command else 1
        yield from (encode(*words(command, key, size, it)) for it in range(count))
        return
    for first in range(0, size, FILL_ELEMENTS):
        positions = range(first, min(first + FILL_ELEMENTS, size))
        elements = " ".join(element.format(i=it, j=it * 7919 % size) for it in positions)
        yield encode(*command.format(k=key).split(), *elements.split())


def fill(side: Side, commands: list[bytes]) -> None:
    connection = side.connections[0]
    for first in range(0, len(commands), 200):
        connection.socket.sendall(b"".join(commands[first : first + 200]))
        for _ in commands[first : first + 200]:
            connection.receive()


def measure(side: Side, line: str, key: str, size: int) -> float:
    """The CPU time for a line, in microseconds. Each command waits for the reply before it."""
    count, began, cpu_us = 0, time.monotonic(), side.cpu_us()
    while time.monotonic() < began + SLICE_SECONDS:
        positions = [random.randrange(size) for _ in side.connections]
        for command in line.split(";"):
            for connection, position in zip(side.connections, positions):
                connection.send(*words(command, key, size, position))
            for connection in side.connections:
                connection.receive()
        count += CONNECTIONS
    return (side.cpu_us() - cpu_us) / count


def start_redis(stack: contextlib.ExitStack, program: str, count: int) -> Side:
    ports, pids = [free_port() for _ in range(count)], []
    for port in ports:
        flags = f"--port {port} --bind 127.0.0.1 --appendonly yes --appendfsync always"
        flags += " --auto-aof-rewrite-percentage 0 --repl-diskless-sync-delay 0"
        flags += f" --replicaof 127.0.0.1 {ports[0]}" * (port != ports[0])
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="redis-"))
        command = [program, *flags.split(), "--save", ""]
        process = subprocess.Popen(command, cwd=folder, stdout=subprocess.DEVNULL)
        stack.callback(process.wait)
        stack.callback(process.kill)
        pids.append(process.pid)
    connections = [wait_for("Redis", lambda: Connection(ports[0])) for _ in range(CONNECTIONS)]
    return Side(pids, connections)


def start_peerage(stack: contextlib.ExitStack, count: int) -> Side:
    nodes = stack.enter_context(temporary_nodes(count, "--shards", 1, is_plain=True))
    form(nodes)
    connections = [nodes[0].connect() for _ in range(CONNECTIONS)]
    return Side([node.process.pid for node in nodes], connections)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--nodes", type=int, default=1)
    parser.add_argument("--only", default=",".join(FAMILIES))
    parser.add_argument("--redis", default="redis-server")
    options, ratios = parser.parse_args(), []
    print("| commands | microseconds at each size: Peerage / Redis |\n| --- | --- |")
    with contextlib.ExitStack() as stack:
        sides = start_peerage(stack, options.nodes), start_redis(stack, options.redis, options.nodes)
        for name in options.only.split(","):
            family = FAMILIES[name]
            for size in family.sizes:
                commands = list(filling(family, f"{name}{size}", size))
                for side in sides:
                    fill(side, commands)
            for line in (line.strip() for line in family.lines.split("|")):
                cells = []
                for size in family.sizes:
                    ours, theirs = (measure(side, line, f"{name}{size}", size) for side in sides)
                    cells.append(f"{size:,}: {ours:,.0f} / {theirs:,.0f}")
                    ratios.append((ours / theirs, line, size))
                print(f"| {line} | {'; '.join(cells)} |", flush=True)
    print("\n| commands | size | CPU over Redis |\n| --- | --- | --- |")
    for ratio, line, size in sorted(ratios, reverse=True)[:15]:
        print(f"| {line} | {size:,} | {ratio:.1f} |")


if __name__ == "__main__":
    main()
