"""Measures search on one node; see search.sh. Usage: search.py BINARY VALUES"""

from __future__ import annotations

import contextlib
import itertools
import json
import os
import random
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from typing import Any

RANDOM = random.Random(1)
SYLLABLES = [c + v for c in "bdfgklmnprstvz" for v in "aeiou"]
#: Made-up words with Zipf's distribution.
WORDS = ["".join(RANDOM.choices(SYLLABLES, k=3)) for _ in range(50_000)]
WEIGHTS = list(itertools.accumulate(1 / rank for rank in range(1, len(WORDS) + 1)))


class Node:
    """A running node, and one connection to it."""

    def __init__(self, process: subprocess.Popen[bytes], port: int) -> None:
        self.process, self.port = process, port
        for _ in range(300):
            with contextlib.suppress(OSError, RuntimeError):
                self.stream = socket.create_connection(("127.0.0.1", port)).makefile("rwb")
                self.call("COUNT")
                self.call("DELETE", key="ready")
                return
            time.sleep(0.1)
        sys.exit("the node did not start")

    def call(self, command: str, **fields: object) -> Any:
        request = {"cmd": command, "timeout_ms": 60_000, **fields}
        self.stream.write(json.dumps(request).encode() + b"\n")
        self.stream.flush()
        reply = json.loads(self.stream.readline())
        if not reply["ok"]:
            raise RuntimeError(reply["error"])
        return reply

    def load(self, texts: Iterator[str]) -> None:
        items = ({"key": f"doc{number}", "value": text} for number, text in enumerate(texts))
        while batch := list(itertools.islice(items, 2_000)):
            self.call("BULK_SET", items=batch)

    def cpu_seconds(self) -> float:
        with open(f"/proc/{self.process.pid}/stat") as file:
            fields = file.read().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def resident_mb(self) -> int:
        with open(f"/proc/{self.process.pid}/statm") as file:
            return int(file.read().split()[1]) * os.sysconf("SC_PAGE_SIZE") // 10**6

    def index(self, **settings: str) -> float:
        """Changes the search settings; returns the CPU seconds until all is indexed."""
        before = self.cpu_seconds()
        self.call("BUCKET_SET", bucket="default", **settings)
        while True:
            time.sleep(0.3)
            index = self.call("STATUS")["search"]
            if index["model_missing"]:
                sys.exit("embedding is not measured: run `peerage model fetch`")
            behind = index["partitions"] - index["partitions_current"]
            if behind + index["pending"] + index["unembedded"] == 0:
                return self.cpu_seconds() - before


@contextlib.contextmanager
def started() -> Iterator[Node]:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        port = probe.getsockname()[1]
    with tempfile.TemporaryDirectory() as folder:
        command = [sys.argv[1], "serve", "--data-dir", folder, "--port", str(port)]
        command += ["--cluster-port", "0"]
        environment = {**os.environ, "RAYON_NUM_THREADS": "1", "PEERAGE_LOG": "warn"}
        process = subprocess.Popen(command, stdout=subprocess.DEVNULL, env=environment)
        try:
            yield Node(process, port)
        finally:
            process.kill()
            process.wait()


def text(length: int) -> str:
    return " ".join(RANDOM.choices(WORDS, cum_weights=WEIGHTS, k=length))


def measure_writes() -> None:
    rates = []
    for kind in ("off", "text"):
        with started() as node:
            node.index(search=kind, language="english")
            command = ["redis-benchmark", "-p", str(node.port), "-q", "-n", "150000"]
            command += ["-r", "999999"]
            output = subprocess.check_output([*command, "SET", "k__rand_int__", text(14)])
            rates.append(float(re.findall(rb"([\d.]+) requests per second", output)[-1]))
    print(f"SET per second: {rates[0]:,.0f} without search, {rates[1]:,.0f} with text search")


def measure_text(count: int) -> None:
    with started() as node:
        node.load(text(30) for _ in range(count))
        before = node.resident_mb()
        seconds = node.index(search="text", language="english")
        counted = node.call("STATUS")["search"]["memory_bytes"] // 10**6
        print(f"indexing: {count / seconds:,.0f} values per CPU second")
        grown = node.resident_mb() - before
        print(f"index memory: {counted} MB counted; the process grew {grown} MB")
        for mode in ("text", "any"):
            times = []
            for _ in range(200):
                start = time.perf_counter()
                node.call("SEARCH", query=text(3), mode=mode)
                times.append(1_000 * (time.perf_counter() - start))
            times.sort()
            print(f"three words, mode {mode}: p50 {times[100]:.1f} ms, p99 {times[197]:.1f} ms")


def measure_embedding() -> None:
    with open(os.path.join(os.path.dirname(__file__), "../../LICENSE-APACHE")) as file:
        english = re.findall("[a-z]+", file.read().lower())
    for embedder, count in (("sentence", 200), ("word", 20_000)):
        with started() as node:
            node.load(" ".join(RANDOM.choices(english, k=30)) for _ in range(count))
            # The first use loads the model, and of `word` it computes the vector of each token.
            node.index(embedder=embedder)
            try:
                for at in range(0, len(english) if embedder == "word" else 1, 100):
                    node.call("EMBEDDING", text=" ".join(english[at : at + 100]))
            except RuntimeError as error:
                sys.exit(f"embedding is not measured: {error}")
            rate = count / node.index(search="semantic")
            print(f"embedder {embedder}: {rate:,.0f} texts per CPU second, text indexing included")


if __name__ == "__main__":
    if shutil.which("redis-benchmark"):
        measure_writes()
    measure_text(int(sys.argv[2]))
    measure_embedding()
