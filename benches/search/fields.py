#!/usr/bin/env python3
"""Measures filtered and sorted queries on one node. Their target is a p99 of 50 ms.

    PEERAGE=PATH benches/search/fields.py [RECORDS]      default 1000000
"""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Callable

sys.dont_write_bytecode = True

from text import RANDOM, WORDS, started, text

SECTIONS = WORDS[:50]


def record() -> str:
    date = f"{RANDOM.randint(2015, 2024)}-{RANDOM.randint(1, 12):02}-{RANDOM.randint(1, 28):02}"
    fields = {"section": RANDOM.choice(SECTIONS), "size": RANDOM.randrange(10**7), "date": date}
    return json.dumps({**fields, "description": text(8)})


def size() -> str:
    return f"size:>{RANDOM.randrange(10**7)}"


QUERIES: dict[str, Callable[[], dict[str, str]]] = {
    "a value and a range, sorted": lambda: {
        "query": f"section:{RANDOM.choice(SECTIONS)} {size()}",
        "sort": "-size",
    },
    "a range over up to all records, sorted": lambda: {"query": size(), "sort": "date"},
    "a word and a range, sorted": lambda: {"query": f"{text(1)} {size()}", "sort": "-date"},
    "a range, counted": lambda: {"query": size(), "count_by": "section"},
}


def main() -> None:
    count = int(sys.argv[1]) if sys.argv[1:] else 1_000_000
    with started() as client:
        client.load(record() for _ in range(count))
        seconds = client.index(search="text", language="english")
        print(f"indexing {count:,} records: {count / seconds:,.0f} per CPU second")
        for name, request in QUERIES.items():
            times, matches = [], 0
            for _ in range(300):
                fields = request()
                start = time.perf_counter()
                matches += client.call("SEARCH", **fields)["total"]
                times.append(1_000 * (time.perf_counter() - start))
            times.sort()
            figures = f"p50 {times[150]:.1f} ms, p99 {times[296]:.1f} ms"
            print(f"{name}: {figures}, {matches // 300:,} matches on average")
        print(f"index memory: {client.call('STATUS')['search']['memory_bytes'] // 10**6} MB")


if __name__ == "__main__":
    main()
