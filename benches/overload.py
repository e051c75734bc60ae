#!/usr/bin/env python3
"""Offers three nodes from half to ten times what they can do, and prints what they complete.

    benches/overload.py BINARY                            the curve of every workload
    benches/overload.py --check BINARY                    only half and ten times the base rate
    benches/overload.py --only DEL --cores 0.25 BINARY    one curve

The base rate is that of clients that wait for their replies. Each step then sends a fixed number of
commands on a schedule, whether or not replies come, and waits for all replies. Meanwhile a light
client alternates SET and GET. A node that has used up its share of a core is stopped by a signal
until it has earned more time, which resembles a container's quota and needs no privileges.

--check judges counts, and never times. It fails if a command ends as UNKNOWN or gets no reply, or
if ten times the base rate takes more than 1.2 times the peer messages per command of half of it.
The data goes to TMPDIR, which must be on a disk.
"""

import argparse
import asyncio
import itertools
import math
import signal
import sys
import threading
import time
from collections import Counter
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[1] / "tests"))

from counts import CLOCK_SETTLING_SECONDS, LIMITER, VALUE
from harness import PATIENCE, Node, encode, form, temporary_nodes

# Stands for the number of a command, and has as many bytes.
NUMBER = "#" * 10


class Workload(NamedTuple):
    command: bytes
    # The commands in flight on each connection while the base rate is measured.
    depth: int = 16
    # After so many commands the keys repeat.
    keys: int = 10 ** len(NUMBER)

    def commands(self, numbers: range) -> bytes:
        head, _, tail = self.command.partition(NUMBER.encode())
        return b"".join(b"%s%010d%s" % (head, it % self.keys, tail) for it in numbers)


# Large values come last, because their compaction would disturb the next workload.
WORKLOADS = {
    "SET": Workload(encode("SET", f"key:{NUMBER}", VALUE)),
    "DEL": Workload(encode("DEL", f"key:{NUMBER}")),
    "HSET": Workload(encode("HSET", f"hash:{NUMBER}", "field", VALUE)),
    "EVAL": Workload(encode("EVAL", LIMITER, 1, f"limit:{NUMBER}")),
    "PUBLISH": Workload(encode("PUBLISH", "news", NUMBER + VALUE)),
    "1MB": Workload(encode("SET", f"large:{NUMBER}", "v" * 1_000_000), depth=1, keys=120),
}
LOADS = (0.5, 1.0, 2.0, 5.0, 10.0)
MESSAGES_RATIO_MAX = 1.2
PEAK_RUNS_MAX = 5
# The nodes were not warm if the next run is so much faster.
WARMING_RATIO = 1.3
CONNECTIONS = 24
CHUNK_BYTES = 65_536
SEND_PAUSE_SECONDS = 0.02
LIGHT_PAUSE_SECONDS = 0.01
# Its SET takes at least four peer messages and its GET two, which are not those of the workload.
LIGHT_MESSAGES = 3
THROTTLE_PAUSE_SECONDS = 0.005
# A node can save up its share of this time.
QUOTA_PERIOD_SECONDS = 0.1
OK, UNKNOWN, UNANSWERED = "OK", "UNKNOWN", "unanswered"
COLUMNS = (
    *("workload", "cores", "load", "offered/s", "completed/s", "of best", UNKNOWN, "refused"),
    *("messages per command", "light p99 (ms)"),
)
Stream = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class Step(NamedTuple):
    completed_per_second: float
    # By their first word. Those of the light client are included.
    errors: Counter[str]
    messages_per_command: float
    light_p99_ms: float


def cpu_seconds(node: Node) -> float:
    """Reads the clock that clock_getcpuclockid(3) names on Linux; /proc is too coarse."""
    return time.clock_gettime(~node.process.pid << 3 | 2)


@contextmanager
def throttled(nodes: list[Node], cores: float) -> Iterator[None]:
    """Lets each node use at most so many cores."""
    done = threading.Event()

    def throttle(node: Node) -> None:
        allowed, before = cpu_seconds(node), time.monotonic()
        while not done.wait(THROTTLE_PAUSE_SECONDS):
            used, now = cpu_seconds(node), time.monotonic()
            allowed = min(allowed + (now - before) * cores, used + QUOTA_PERIOD_SECONDS * cores)
            before = now
            if used > allowed:
                node.process.send_signal(signal.SIGSTOP)
                done.wait((used - allowed) / cores)
                node.process.send_signal(signal.SIGCONT)

    threads = [threading.Thread(target=throttle, args=[node]) for node in nodes]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        done.set()
        for thread in threads:
            thread.join()


@asynccontextmanager
async def connected(node: Node) -> AsyncIterator[Stream]:
    reader, writer = await asyncio.open_connection(node.host, node.port)
    try:
        yield reader, writer
    finally:
        writer.transport.abort()


def outcome(line: bytes) -> str:
    return line[1:].split()[0].decode() if line.startswith(b"-") else OK


async def read_replies(reader: asyncio.StreamReader, count: int) -> Counter[str]:
    """The outcomes of so many commands, whose replies have one line each."""
    outcomes: Counter[str] = Counter()
    rest = b""
    with suppress(OSError):
        while outcomes.total() < count:
            async with asyncio.timeout(PATIENCE):
                chunk = await reader.read(CHUNK_BYTES)
            if not chunk:
                break
            *lines, rest = (rest + chunk).split(b"\r\n")
            outcomes.update(map(outcome, lines))
    return outcomes + Counter({UNANSWERED: count - outcomes.total()})


async def send_in_batches(node: Node, workload: Workload, numbers: range) -> Counter[str]:
    """Sends each batch when the one before it has been answered."""
    outcomes: Counter[str] = Counter()
    async with connected(node) as (reader, writer):
        for first in range(0, len(numbers), workload.depth):
            batch = numbers[first : first + workload.depth]
            writer.write(workload.commands(batch))
            outcomes += await read_replies(reader, len(batch))
            if outcomes[UNANSWERED]:
                break
    return outcomes


async def send_on_schedule(
    node: Node, workload: Workload, numbers: range, start: float, rate: float
) -> Counter[str]:
    """Sends `rate` commands per second from `start` on, as far as the node reads them."""

    async def send(writer: asyncio.StreamWriter) -> None:
        sent, batch_max = 0, max(1, CHUNK_BYTES // len(workload.command))
        with suppress(OSError):
            while sent < len(numbers):
                due = math.ceil((time.monotonic() - start) * rate)
                batch = numbers[sent : max(sent, min(due, sent + batch_max))]
                writer.write(workload.commands(batch))
                sent += len(batch)
                await writer.drain()
                await asyncio.sleep(0 if sent < due else SEND_PAUSE_SECONDS)

    async with connected(node) as (reader, writer):
        sender = asyncio.create_task(send(writer))
        outcomes = await read_replies(reader, len(numbers))
        sender.cancel()
    return outcomes


async def subscribe(node: Node) -> None:
    """Reads messages until it is cancelled."""
    while True:
        async with connected(node) as (reader, writer):
            writer.write(encode("SUBSCRIBE", "news"))
            with suppress(OSError):
                while await reader.read(CHUNK_BYTES):
                    pass
        print(f"{node.name} disconnected its subscriber", file=sys.stderr)


def run_light_client(node: Node, done: threading.Event) -> tuple[Counter[str], float]:
    """Returns its outcomes, and the 99th percentile of its latency in milliseconds."""
    outcomes: Counter[str] = Counter()
    seconds = []
    with node.connect() as connection:
        for command in itertools.cycle([("SET", "light", VALUE), ("GET", "light")]):
            began = time.monotonic()
            connection.send(*command)
            line = connection.read_line()
            if line == b"$%d\r\n" % len(VALUE):
                connection.read_line()
            seconds.append(time.monotonic() - began)
            outcomes[outcome(line)] += 1
            if done.wait(LIGHT_PAUSE_SECONDS):
                break
    return outcomes, 1000 * sorted(seconds)[len(seconds) * 99 // 100]


class Generator:
    """Spreads commands over the connections, and gives each command a new number."""

    def __init__(self, nodes: list[Node], coordinators: int) -> None:
        self.nodes = nodes
        self.targets = [nodes[index % coordinators] for index in range(CONNECTIONS)]
        self.next_number = 0

    def messages(self) -> float:
        # Bundles grow with the load, which would hide repeated messages.
        return sum(
            it["peerage_peer_messages_total"] + it.get("peerage_peer_bundled_messages_total", 0)
            for it in (node.metrics() for node in self.nodes)
        )

    async def send(self, workload: Workload, numbers: range, rate: float | None) -> Counter[str]:
        now, senders = time.monotonic(), []
        for index, node in enumerate(self.targets):
            own = numbers[index::CONNECTIONS]
            senders.append(
                send_on_schedule(node, workload, own, now + index / rate, rate / CONNECTIONS)
                if rate
                else send_in_batches(node, workload, own)
            )
        return sum(await asyncio.gather(*senders), Counter())

    async def step(self, name: str, count: float, rate: float | None = None) -> Step:
        """Without a rate, the connections wait for their replies."""
        numbers = range(self.next_number, self.next_number + max(CONNECTIONS, round(count)))
        self.next_number = numbers.stop
        errors: Counter[str] = Counter()
        if name == "DEL":
            errors += await self.send(WORKLOADS["SET"], numbers, None)
        done, before, began = threading.Event(), self.messages(), time.monotonic()
        light = asyncio.create_task(asyncio.to_thread(run_light_client, self.nodes[0], done))
        try:
            outcomes = await self.send(WORKLOADS[name], numbers, rate)
        finally:
            done.set()
        seconds = time.monotonic() - began
        light_outcomes, p99_ms = await light
        messages = self.messages() - before - LIGHT_MESSAGES * light_outcomes.total()
        errors += outcomes + light_outcomes
        del errors[OK]
        return Step(outcomes[OK] / seconds, errors, messages / max(1, outcomes[OK]), p99_ms)

    async def base(self, name: str, seconds: float) -> Step:
        """The best of several runs of about this length, which end once the nodes are warm."""
        best = await self.step(name, CONNECTIONS * WORKLOADS[name].depth)
        errors = best.errors
        for _ in range(PEAK_RUNS_MAX):
            before = best.completed_per_second
            step = await self.step(name, before * seconds)
            errors += step.errors
            best = step if step.completed_per_second > before else best
            if step.completed_per_second < WARMING_RATIO * before:
                break
        return best._replace(errors=errors)


def print_row(name: str, cores: float, load: float, step: Step, base: float, best: float) -> None:
    unknown = step.errors[UNKNOWN] + step.errors[UNANSWERED]
    refused = [f"{n:,} {it}" for it, n in step.errors.items() if it not in (UNKNOWN, UNANSWERED)]
    cells = [
        *(name, f"{cores:g}"),
        *((f"{load:g}", f"{load * base:,.0f}") if load else ("base", "")),
        *(f"{step.completed_per_second:,.0f}", f"{step.completed_per_second / best:.2f}"),
        *(f"{unknown:,}", ", ".join(refused) or "0"),
        *(f"{step.messages_per_command:.2f}", f"{step.light_p99_ms:,.0f}"),
    ]
    print("|", " | ".join(cells), "|", flush=True)


async def measure(
    generator: Generator, name: str, cores: float, options: argparse.Namespace
) -> list[str]:
    """Prints the curve of a workload, and returns what --check objects to."""
    listened = generator.nodes if name == "PUBLISH" else []
    subscribers = [asyncio.create_task(subscribe(node)) for node in listened]
    first = await generator.base(name, options.seconds / 5)
    if not (base := first.completed_per_second):
        sys.exit(f"no {name} succeeded: {dict(first.errors)}")
    steps = {0.0: first}
    for load in (LOADS[0], LOADS[-1]) if options.check else LOADS:
        # Below the base rate no backlog has to build up, so half the time is enough.
        count = base * options.seconds * (load / 2 if load < 1 else 1)
        steps[load] = await generator.step(name, count, load * base)
    best = max(step.completed_per_second for step in steps.values())
    for load, step in steps.items():
        print_row(name, cores, load, step, base, best)
    for subscriber in subscribers:
        subscriber.cancel()
    errors: Counter[str] = sum((step.errors for step in steps.values()), Counter())
    failures = [f"{errors[it]:,} {it}" for it in (UNKNOWN, UNANSWERED) if errors[it]]
    usual, overloaded = (steps[it].messages_per_command for it in (LOADS[0], LOADS[-1]))
    if overloaded > MESSAGES_RATIO_MAX * usual:
        failures.append(f"{overloaded:.2f} messages per command, against {usual:.2f} at half load")
    return [f"{name} with {cores:g} of a core: {it}" for it in failures]


def positive(text: str) -> float:
    if not 0 < float(text) < math.inf:
        raise ValueError(text)
    return float(text)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("binary", metavar="BINARY")
    parser.add_argument("--only", action="append", choices=WORKLOADS, help="may be repeated")
    parser.add_argument(
        "--cores", action="append", type=positive, help="of each node; by default 1, then 0.25"
    )
    parser.add_argument(
        "--seconds", type=positive, default=5, help="how long a step takes at the base rate"
    )
    parser.add_argument(
        "--coordinators", type=int, choices=(1, 2, 3), default=3, help="nodes that get commands"
    )
    parser.add_argument("--shards", type=int, default=1, help="of each node")
    parser.add_argument("--check", action="store_true", help="fail if a count is too high")
    options, failures = parser.parse_args(), []
    print("|", " | ".join(COLUMNS), "|")
    print("| --- " * len(COLUMNS) + "|")
    for cores in options.cores or (1, 0.25):
        flags = ("--shards", options.shards)
        with temporary_nodes(3, *flags, binary=options.binary, is_plain=True) as nodes:
            for node in nodes:
                node.flags += ["--http-port", node.http_port]
            form(nodes)
            time.sleep(CLOCK_SETTLING_SECONDS)
            generator = Generator(nodes, options.coordinators)
            with throttled(nodes, cores):
                for name in options.only or WORKLOADS:
                    failures += asyncio.run(measure(generator, name, cores, options))
    if options.check and failures:
        sys.exit("\n".join(failures))


if __name__ == "__main__":
    main()
