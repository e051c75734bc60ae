"""Records histories from five real nodes under faults, and has an independent checker judge them.

    .ci/run histories

Nodes are killed, paused and cut off, and their clocks are set hours ahead or back. Every history
at the default level must be accepted. A second, shorter run at the level `one` must have a history
that is rejected, which shows that the check can fail. The histories stay in the output folder.
"""

import argparse
import collections
import json
import random
import signal
import struct
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from harness import ROOT, Node, form, run, running
from harness.sites import Machine, Network, enter_namespace
from workload import Clients

NODES, CLIENTS = 5, 8
FAULT_SECONDS, CALM_SECONDS = (0.5, 6), (1, 3)
CLOCK_SHIFT_SECONDS_MAX = 3 * 3600
#: The fewest successful calls for each second of a run. A cluster that refuses all is no evidence.
CALLS_PER_SECOND_MIN = 20


class Cluster:
    """Nodes with default settings, each with its own address and clock."""

    def __init__(self, network):
        folder = Path(network.folder)
        library = folder / "shifted_clock.so"
        run("cc", "-shared", "-fPIC", "-o", library, ROOT / "tests/harness/shifted_clock.c")
        self.nodes = []
        for name in (f"n{number + 1}" for number in range(NODES)):
            machine, shift = Machine(network), folder / f"{name}.shift"
            shift.write_bytes(struct.pack("q", 0))
            prefix = [*machine.enter, "env", f"LD_PRELOAD={library}", f"CLOCK_SHIFT_FILE={shift}"]
            options = {"host": machine.host, "prefix": prefix, "is_plain": True}
            node = Node(folder, name, ["--insecure-i-know"], **options)
            node.machine, node.shift = machine, shift
            self.nodes.append(node)

    def kill(self, nodes):
        for node in nodes:
            assert node.process.poll() is None, f"{node.name} has exited"
            node.kill()
        time.sleep(random.uniform(*FAULT_SECONDS))
        for node in nodes:
            node.start()

    def pause(self, nodes):
        for node in nodes:
            node.process.send_signal(signal.SIGSTOP)
        time.sleep(random.uniform(*FAULT_SECONDS))
        for node in nodes:
            node.process.send_signal(signal.SIGCONT)

    def cut(self, nodes):
        """Clients still reach the nodes."""
        for node in nodes:
            node.machine.cut()
        time.sleep(random.uniform(*FAULT_SECONDS))
        for node in nodes:
            node.machine.heal()

    def shift_clocks(self, nodes):
        """These clocks stay wrong until the next such fault, and the others are right."""
        for node in self.nodes:
            seconds = random.randint(-CLOCK_SHIFT_SECONDS_MAX, CLOCK_SHIFT_SECONDS_MAX)
            with node.shift.open("r+b") as file:
                file.write(struct.pack("q", seconds if node in nodes else 0))

    def disturb(self, seconds):
        """Returns the number of faults of each kind. Every kind comes once before any repeats."""
        kinds = [self.kill, self.pause, self.cut, self.shift_clocks]
        counts, end = collections.Counter(), time.monotonic() + seconds
        while time.monotonic() < end:
            for fault in random.sample(kinds, len(kinds)):
                time.sleep(random.uniform(*CALM_SECONDS))
                fault(random.sample(self.nodes, random.choice([1, 1, 2])))
                counts[fault.__name__] += 1
        self.shift_clocks([])
        return dict(counts)


def record(level, seconds):
    with Network(has_namespaces=True) as network:
        cluster = Cluster(network)
        with running(cluster.nodes), ThreadPoolExecutor(CLIENTS) as pool:
            form(cluster.nodes)
            clients = Clients(cluster.nodes, level)
            threads = [pool.submit(clients.run) for _ in range(CLIENTS)]
            try:
                print(f"faults: {cluster.disturb(seconds)}")
            finally:
                clients.is_over.set()
            for thread in threads:
                thread.result()
            clients.read_all()
    return clients.histories


def judge(options, level, seconds):
    """Returns the number of histories with each verdict."""
    name = level or "default"
    print(f"== level {name}", flush=True)
    histories = record(level, seconds)
    path = options.output / f"{name}.jsonl"
    path.write_text("".join(json.dumps(history.calls) + "\n" for history in histories))
    unknown, refused = sum(it.unknown for it in histories), sum(it.refused for it in histories)
    succeeded = sum(len(history.calls) for history in histories) - unknown
    print(f"calls: {succeeded} succeeded, {refused} refused, {unknown} unknown")
    assert succeeded >= CALLS_PER_SECOND_MIN * seconds, "too few calls have succeeded"
    with path.open() as file:
        verdicts = subprocess.check_output([options.checker], stdin=file, text=True).split()
    assert len(verdicts) == len(histories)
    counts = collections.Counter(verdicts)
    lines = [number for number, verdict in enumerate(verdicts, 1) if verdict != "accepted"]
    print(f"histories: {dict(counts)}")
    if lines:
        print(f"the first that were not accepted are in the lines {lines[:10]} of {path}")
    return counts


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("checker", type=Path, help="the program that checker/ builds")
    parser.add_argument("output", type=Path, help="a folder for the histories")
    parser.add_argument("--seconds", type=int, default=600, help="the time at the default level")
    options = parser.parse_args()
    if problem := enter_namespace():
        sys.exit(f"cannot create a network namespace: {problem}")
    options.output.mkdir(parents=True, exist_ok=True)
    if set(judge(options, None, options.seconds)) != {"accepted"}:
        sys.exit("the checker has not accepted every history at the default level")
    if not judge(options, "one", 30)["rejected"]:
        sys.exit("the checker has rejected no history at the level one")


if __name__ == "__main__":
    main()
