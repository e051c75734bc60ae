"""Measures queries by field; see search_fields_speed.sh. Usage: search_fields_speed.py BINARY N"""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Callable

from search import RANDOM, WORDS, started, text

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
    count = int(sys.argv[2])
    with started() as node:
        node.load(record() for _ in range(count))
        seconds = node.index(search="text", language="english")
        print(f"indexing {count:,} records: {count / seconds:,.0f} per CPU second")
        for name, request in QUERIES.items():
            times, matches = [], 0
            for _ in range(300):
                fields = request()
                start = time.perf_counter()
                matches += node.call("SEARCH", **fields)["total"]
                times.append(1_000 * (time.perf_counter() - start))
            times.sort()
            figures = f"p50 {times[150]:.1f} ms, p99 {times[296]:.1f} ms"
            print(f"{name}: {figures}, {matches // 300:,} matches on average")
        print(f"index memory: {node.call('STATUS')['search']['memory_bytes'] // 10**6} MB")


if __name__ == "__main__":
    main()
