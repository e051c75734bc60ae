#!/usr/bin/env python3
"""Measures search on one node: SET throughput, indexing, queries and embedding.

PEERAGE names the binary; VALUES (default 1000000) is the number of 30-word values.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import random
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))

from harness import ROOT, ErrorReply, JsonConnection, Node, form, temporary_nodes

RANDOM = random.Random(1)
SYLLABLES = [c + v for c in "bdfgklmnprstvz" for v in "aeiou"]
#: Made-up words with Zipf's distribution.
WORDS = ["".join(RANDOM.choices(SYLLABLES, k=3)) for _ in range(50_000)]
WEIGHTS = list(itertools.accumulate(1 / rank for rank in range(1, len(WORDS) + 1)))


class Client(JsonConnection):
    """A connection that fills and indexes its node."""

    def __init__(self, node: Node) -> None:
        super().__init__(node.port)
        self.node = node

    def load(self, texts: Iterator[str]) -> None:
        items = ({"key": f"doc{number}", "value": text} for number, text in enumerate(texts))
        while batch := list(itertools.islice(items, 2_000)):
            self.call("BULK_SET", items=batch)

    def index(self, **settings: str) -> float:
        """Changes the search settings; returns the CPU seconds until all is indexed."""
        before = self.node.cpu_seconds()
        self.call("BUCKET_SET", bucket="default", **settings)
        while True:
            time.sleep(0.3)
            index = self.call("STATUS")["search"]
            if index["model_missing"]:
                sys.exit("embedding is not measured: run `peerage model fetch`")
            behind = index["partitions"] - index["partitions_current"]
            if behind + index["pending"] + index["unembedded"] == 0:
                return self.node.cpu_seconds() - before


@contextlib.contextmanager
def started() -> Iterator[Client]:
    with temporary_nodes(1, prefix=["env", "RAYON_NUM_THREADS=1"], is_plain=True) as nodes:
        form(nodes)
        with Client(nodes[0]) as client:
            yield client


def text(length: int) -> str:
    return " ".join(RANDOM.choices(WORDS, cum_weights=WEIGHTS, k=length))


def measure_writes() -> None:
    rates = []
    for kind in ("off", "text"):
        with started() as client:
            client.index(search=kind, language="english")
            command = ["redis-benchmark", "-p", str(client.node.port), "-q", "-n", "150000"]
            command += ["-r", "999999"]
            output = subprocess.check_output([*command, "SET", "k__rand_int__", text(14)])
            rates.append(float(re.findall(rb"([\d.]+) requests per second", output)[-1]))
    print(f"SET per second: {rates[0]:,.0f} without search, {rates[1]:,.0f} with text search")


def measure_text(count: int) -> None:
    with started() as client:
        client.load(text(30) for _ in range(count))
        before = client.node.memory_bytes() // 10**6
        seconds = client.index(search="text", language="english")
        counted = client.call("STATUS")["search"]["memory_bytes"] // 10**6
        print(f"indexing: {count / seconds:,.0f} values per CPU second")
        grown = client.node.memory_bytes() // 10**6 - before
        print(f"index memory: {counted} MB counted; the process grew {grown} MB")
        for mode in ("text", "any"):
            times = []
            for _ in range(200):
                start = time.perf_counter()
                client.call("SEARCH", query=text(3), mode=mode)
                times.append(1_000 * (time.perf_counter() - start))
            times.sort()
            print(f"three words, mode {mode}: p50 {times[100]:.1f} ms, p99 {times[197]:.1f} ms")


def measure_embedding() -> None:
    english = re.findall("[a-z]+", (ROOT / "LICENSE-APACHE").read_text().lower())
    for embedder, count in (("sentence", 200), ("word", 20_000)):
        with started() as client:
            client.load(" ".join(RANDOM.choices(english, k=30)) for _ in range(count))
            # The first use loads the model, and of `word` it computes the vector of each token.
            client.index(embedder=embedder)
            try:
                for at in range(0, len(english) if embedder == "word" else 1, 100):
                    client.call("EMBEDDING", text=" ".join(english[at : at + 100]))
            except ErrorReply as error:
                sys.exit(f"embedding is not measured: {error}")
            rate = count / client.index(search="semantic")
            print(f"embedder {embedder}: {rate:,.0f} texts per CPU second, text indexing included")


if __name__ == "__main__":
    if shutil.which("redis-benchmark"):
        measure_writes()
    measure_text(int(os.environ.get("VALUES", "1000000")))
    measure_embedding()
