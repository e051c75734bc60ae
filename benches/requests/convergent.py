#!/usr/bin/env python3
"""Measures the writes of a convergent bucket. This is not a test.

    PEERAGE=PATH benches/requests/convergent.py

It prints the log bytes and CPU time of an SADD on three nodes, for a set that has grown to 100
members and then to 100,000. Then it simulates writes at `local`, in one site and in two sites with
a round trip of 80 ms.
"""

import json
import re
import sys
import tempfile
import time
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))

from harness import cli
from harness.node import Node, form, temporary_nodes

WRITES = 2_000
COMMANDS = ["INCR views:${n%50}", "HINCRBY cart:${n%50} items 1", "SADD online user:${n}"]


def used(nodes: list[Node]) -> tuple[int, float]:
    """The log bytes of one node, and the CPU seconds of all."""
    time.sleep(1)
    with nodes[0].connect() as connection:
        [appended] = re.findall(r"storage_appended_bytes:(\d+)", str(connection.call("INFO")))
    return int(appended), sum(node.cpu_seconds() for node in nodes)


def measure_sadd() -> None:
    with temporary_nodes(3) as nodes:
        form(nodes)
        nodes[0].cli("bucket", "set", "db1", "--convergent")
        with nodes[0].connect(1) as connection:
            for members in 100, 100_000:
                names = [f"user:{number}" for number in range(members)]
                for first in range(0, members, 50):
                    connection.call("SADD", "online", *names[first : first + 50])
                before = used(nodes)
                for number in range(WRITES):
                    connection.call("SADD", "online", names[number * 7_919 % members])
                size, seconds = ((new - old) / WRITES for new, old in zip(used(nodes), before))
                print(f"SADD at {members:,}: {size:.0f} bytes, {seconds * 1e6:.0f} us of CPU")


def simulate(sites: int) -> None:
    text = f'name = "convergent writes"\nnodes = {3 * sites}\nduration = "20s"\n'
    text += '[[bucket]]\nname = "db1"\nconvergent = true\n'
    for site in range(sites) if sites > 1 else []:
        nodes = [f"n{3 * site + number}" for number in (1, 2, 3)]
        text += f'[[site]]\nname = "s{site}"\nnodes = {json.dumps(nodes)}\nlatency = "40ms"\n'
    for command in COMMANDS:
        text += f'[[step]]\ncommand = "{command}"\ndatabase = 1\nlevel = "local"\nrate = 50\n'
    with tempfile.NamedTemporaryFile("w", suffix=".toml") as file:
        print(text, file=file, flush=True)
        total = json.loads(cli("sim", "run", file.name, "-o", "json"))["clients"]["total"]
    print(f"{sites} site(s): p99 {total['p99_us']} us, {total['ok']} of {total['sent']} succeed")


if __name__ == "__main__":
    measure_sadd()
    simulate(1)
    simulate(2)
