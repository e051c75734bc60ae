#!/usr/bin/env python3
"""Measures transactions across partitions on five durable nodes. It measures and does not judge.

    PEERAGE=PATH benches/requests/transactions.py [--seconds 3] [ROW ...]

    cost       a MULTI of two HSETs in two partitions and in one, with 1 and with 16 clients
    hot        MULTIs per second from 100 clients, each of which sets one common key and its own
    large      the CPU time of a MULTI of 100 SETs, and of 100 GETs
    recovery   the time until keys can be written after their busy coordinator is killed
    bullmq     jobs per second with default settings, and in standalone mode

The default is every row. The last needs `node`, and in NODE_PATH the packages of
tests/queues/package.json.
"""

import argparse
import itertools
import random
import statistics
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))

from harness import Connection, ErrorReply, Node, form, run, temporary_nodes, wait_for, wait_healthy

PARTITIONS = 1024
SLOTS = 16_384
PAIRS = 256
CLIENTS = 16
HOT_CLIENTS = 100
LARGE_KEYS = 100
KILLS = 3
Pair = tuple[str, str]


@contextmanager
def cluster(*flags: object) -> Iterator[list[Node]]:
    with temporary_nodes(5, "--shards", 1, "--partitions", PARTITIONS, *flags) as nodes:
        form(nodes)
        for node in nodes:
            wait_healthy(node)
        yield nodes


def distant_pairs(node: Node) -> list[Pair]:
    """Pairs of keys in two partitions."""
    with node.connect() as connection:

        def partition(key: str) -> int:
            return int(connection.call("CLUSTER", "KEYSLOT", key)) * PARTITIONS // SLOTS

        pairs = ((f"user:{number}", f"order:{number}") for number in itertools.count())
        apart = (pair for pair in pairs if partition(pair[0]) != partition(pair[1]))
        return list(itertools.islice(apart, PAIRS))


def write(connection: Connection, pair: Pair) -> float:
    """Returns the seconds that the transaction took."""
    began = time.monotonic()
    connection.pipeline([["MULTI"], *(["HSET", key, "at", began] for key in pair), ["EXEC"]])
    return time.monotonic() - began


def keep_writing(node: Node, pairs: list[Pair], seconds: float) -> list[float]:
    end, latencies = time.monotonic() + seconds, []
    with node.connect() as connection:
        while time.monotonic() < end:
            latencies.append(write(connection, random.choice(pairs)))
    return latencies


def measure(nodes: list[Node], pairs: list[Pair], clients: int, seconds: float) -> list[float]:
    """The CPU time of all nodes for one transaction, and its median latency, in microseconds."""
    before = sum(node.cpu_seconds() for node in nodes)
    with ThreadPoolExecutor(clients) as pool:
        shares = [pairs[number::clients] for number in range(clients)]
        results = pool.map(partial(keep_writing, seconds=seconds), itertools.cycle(nodes), shares)
        latencies = list(itertools.chain.from_iterable(results))
    spent = sum(node.cpu_seconds() for node in nodes) - before
    return [1e6 * spent / len(latencies), 1e6 * statistics.median(latencies)]


def cost(seconds: float) -> None:
    with cluster() as nodes:
        apart = distant_pairs(nodes[0])
        together = [(first, f"{{{first}}}:order") for first, _ in apart]
        # The first write to a partition elects its leader.
        with nodes[0].connect() as connection:
            for pair in apart + together:
                write(connection, pair)
        for clients in (1, CLIENTS):
            figures = [measure(nodes, pairs, clients, seconds) for pairs in (apart, together)]
            for name, two, one in zip(("CPU time", "median latency"), *figures):
                print(
                    f"{name}, {clients} at a time: {two:.0f} us in two partitions, "
                    f"{one:.0f} us in one; ratio {two / one:.2f}"
                )


def repeat(node: Node, commands: list[list[str]], seconds: float) -> int:
    """Sends one transaction again and again, and returns how often it succeeded."""
    end, count = time.monotonic() + seconds, 0
    with node.connect() as connection:
        connection.socket.settimeout(None)
        while time.monotonic() < end:
            # Only EXEC can fail, so no reply stays unread.
            with suppress(ErrorReply):
                connection.pipeline([["MULTI"], *commands, ["EXEC"]])
                count += 1
    return count


def hot(seconds: float) -> None:
    with cluster() as nodes, ThreadPoolExecutor(HOT_CLIENTS) as pool:
        sets = [[["SET", f"own:{it}", "v"], ["SET", "hot", "v"]] for it in range(HOT_CLIENTS)]
        began = time.monotonic()
        count = sum(pool.map(partial(repeat, seconds=seconds), itertools.cycle(nodes), sets))
        print(f"one hot key: {count / (time.monotonic() - began):.0f} MULTIs/s")


def large(seconds: float) -> None:
    with cluster() as nodes:
        for name, *value in (["SET", "v" * 100], ["GET"]):
            commands = [[name, f"key:{number}", *value] for number in range(LARGE_KEYS)]
            # The first transactions elect the leaders.
            repeat(nodes[0], commands, 1)
            before = sum(node.cpu_seconds() for node in nodes)
            count = repeat(nodes[0], commands, seconds)
            spent = sum(node.cpu_seconds() for node in nodes) - before
            print(f"a MULTI of {LARGE_KEYS} {name}s: {1e3 * spent / count:.1f} ms of CPU time")


def wait_until_free(node: Node, key: str) -> None:
    def is_free() -> bool:
        with suppress(ErrorReply), node.connect() as connection:
            connection.call("HINCRBY", key, "probes", 1)
            return True
        return False

    wait_for(f"{key} to be free", is_free, pause=0.01)


def recovery(seconds: float) -> None:
    with cluster() as nodes, ThreadPoolExecutor(3 * CLIENTS) as pool:
        pairs, waits = distant_pairs(nodes[0])[:CLIENTS], []
        for victim in nodes[-KILLS:]:
            writers = [pool.submit(keep_writing, victim, [pair], 60 + seconds) for pair in pairs]
            time.sleep(seconds / KILLS)
            assert not any(writer.done() for writer in writers), "a writer failed before the kill"
            began = time.monotonic()
            victim.kill()
            list(pool.map(partial(wait_until_free, nodes[0]), itertools.chain(*pairs)))
            waits.append(f"{time.monotonic() - began:.2f} s")
            victim.start()
            for node in nodes:
                wait_healthy(node)
        print(f"until all {2 * CLIENTS} keys were free: {', '.join(waits)}")


def bullmq(seconds: float) -> None:
    script, rates = Path(__file__).resolve().parents[1] / "queues/bullmq_speed.cjs", []
    for mode in ("cluster", "standalone"):
        with cluster("--redis-mode", mode) as nodes:
            printed = run("node", script, seconds, 0, *(node.port for node in nodes))
            rates.append(int(printed.split()[-3]))
    spread, single = rates
    print(f"BullMQ: {spread} jobs/s by default, {single} standalone; {100 * spread / single:.0f} %")


def main() -> None:
    rows = {"cost": cost, "hot": hot, "large": large, "recovery": recovery, "bullmq": bullmq}
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("--seconds", type=float, default=3)
    parser.add_argument("rows", nargs="*")
    arguments = parser.parse_args()
    if unknown := set(arguments.rows) - set(rows):
        parser.error(f"there is no row {unknown.pop()}")
    for name in arguments.rows or rows:
        rows[name](arguments.seconds)


if __name__ == "__main__":
    main()
