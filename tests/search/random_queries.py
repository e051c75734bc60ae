#!/usr/bin/env python3
"""On one node and on five, 50 generated queries with fields, ranges and sorting equal a plain scan.

The records come from harness.packages. RECORDS takes fewer of them, and SEED chooses the queries.
"""

from __future__ import annotations

import collections
import datetime
import json
import operator
import os
import random
import re
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[1]))

from harness import IS_FULL, JsonConnection, form, temporary_nodes, wait_for
from harness.packages import packages

Record = dict[str, Any]
#: The text of a query, and the same as a test of a record.
Condition = tuple[str, Callable[[Record], bool]]

COMPARISONS = {">": operator.gt, ">=": operator.ge, "<": operator.lt, "<=": operator.le}
SORTS = ["_key", "size", "installed.size", "date", "section", "priority"]


def read_records() -> dict[str, Record]:
    records = {}
    for fields in packages().values():
        if not fields.keys() >= {"Package", "SHA256", "Section", "Priority", "Maintainer"}:
            continue
        # The records have no date, so one is derived from the checksum.
        days = datetime.timedelta(int(fields["SHA256"][:4], 16) % 3_000)
        record = {
            "name": fields["Package"],
            "section": fields["Section"],
            "priority": fields["Priority"],
            "size": int(fields["Size"]),
            "date": str(datetime.date(2017, 1, 1) + days),
            "description": fields["Description"],
            "maintainer": fields["Maintainer"],
            "depends": re.findall(r"(?:^|[,|] )([^ ,:]+)", fields.get("Depends", "")),
        }
        if "Installed-Size" in fields:
            record["installed"] = {"size": int(fields["Installed-Size"])}
        if "Tag" in fields:
            record["tags"] = re.split(r",\s*", fields["Tag"])
        records[fields["Package"]] = record
    return records


def values(record: Record, path: str) -> list[Any]:
    found: Any = record
    for name in ("name" if path == "_key" else path).split("."):
        if name not in found:
            return []
        found = found[name]
    return found if isinstance(found, list) else [found]


def on(path: str, written: str, test: Callable[[Any], bool]) -> Condition:
    return f"{path}:{written}", lambda record: any(map(test, values(record, path)))


def condition(chance: random.Random, sample: Record) -> Condition:
    """A condition whose operands come from a record."""
    sign, compare = chance.choice(list(COMPARISONS.items()))
    size, month, section = sample["size"], sample["date"][:7], sample["section"]
    start = sample["name"][:3]
    choices = [
        on("size", f"{sign}{size}", lambda it: compare(it, size)),
        on("size", f"{size // 4}..{size * 2}", lambda it: size // 4 <= it <= size * 2),
        on("installed.size", f"{sign}{size // 300}", lambda it: compare(it, size // 300)),
        on("date", f"{sign}{month}", lambda it: compare(it[:7], month)),
        on("date", month[:4], lambda it: it[:4] == month[:4]),
        on("section", f"={section}", lambda it: it == section),
        on("section", f"!={section}", lambda it: it != section),
        on("name", f"={start}*", lambda it: it.startswith(start)),
        on("tags", "*", lambda _: True),
    ]
    for path in ("depends", "tags"):
        if values(sample, path):
            member = chance.choice(sample[path])
            choices.append(on(path, f'="{member}"', member.__eq__))
    if words := re.findall(r"(?<!\S)[a-z]{4,}(?!\S)", sample["description"]):
        word = chance.choice(words)
        pattern = re.compile(rf"(?<![^\W_]){word}(?![^\W_])", re.IGNORECASE)
        choices.append(on("description", word, lambda it: bool(pattern.search(it))))
    return chance.choice(choices)


def query(chance: random.Random, records: list[Record]) -> Condition:
    sample = chance.choice(records)
    (a, first), (b, second) = condition(chance, sample), condition(chance, sample)
    c, third = condition(chance, chance.choice(records))
    shapes: list[Condition] = [
        (f"{a} {b}", lambda it: first(it) and second(it)),
        (f"{a} -{c}", lambda it: first(it) and not third(it)),
        (f"({a} OR {c}) {b}", lambda it: (first(it) or third(it)) and second(it)),
    ]
    return chance.choice(shapes)


def check(nodes: list[JsonConnection], records: dict[str, Record], chance: random.Random) -> int:
    """Runs one query through all of its pages. Returns the number of hits."""
    text, test = query(chance, list(records.values()))
    path, is_descending = chance.choice(SORTS), chance.random() < 0.5
    expected = [record for record in records.values() if test(record)]
    request = {"query": text, "sort": "-" * is_descending + path, "count_by": ["section"]}
    hits: list[Any] = []
    page: Any = {"cursor": ""}
    while "cursor" in page:
        limit = chance.choice([50, 1_000, 1_000])
        page = chance.choice(nodes).call("SEARCH", limit=limit, cursor=page["cursor"], **request)
        hits += page["hits"]
    order = sorted(filter(None, (values(it, path) for it in expected)), reverse=is_descending)
    order += [[]] * (len(expected) - len(order))
    counts = {it["value"]: it["count"] for it in page["counts"]["section"]}
    agreements = {
        "keys": sorted(hit["key"] for hit in hits) == sorted(it["name"] for it in expected),
        "values": all(json.loads(hit["value"]) == records[hit["key"]] for hit in hits),
        "order": [values(records[hit["key"]], path) for hit in hits] == order,
        "total": page["total"] == len(expected),
        "counts": counts == collections.Counter(it["section"] for it in expected),
    }
    if wrong := [name for name, agrees in agreements.items() if not agrees]:
        sys.exit(f"{request}: {wrong} differ; {len(hits)} hits, {len(expected)} in the scan")
    return len(hits)


def is_indexed(node: JsonConnection) -> bool:
    index = node.call("STATUS")["search"]
    return 0 < index["partitions"] == index["partitions_current"] and not index["pending"]


def main() -> None:
    records = read_records()
    if 0 < (wanted := int(os.environ.get("RECORDS", "0"))) < len(records):
        records = dict(random.Random(1).sample(list(records.items()), wanted))
    items = [{"key": key, "value": json.dumps(record)} for key, record in records.items()]
    for count in (1, 5):
        with temporary_nodes(count, is_plain=IS_FULL) as processes:
            form(processes)
            nodes = [process.connect_json() for process in processes]
            for node in nodes:
                wait_for("all replicas", lambda node=node: node.ask("COUNT", level="all")["ok"])
            for at in range(0, len(items), 500):
                nodes[0].call("BULK_SET", items=items[at : at + 500], level="all")
            nodes[0].call("BUCKET_SET", bucket="default", search="text")
            for node in nodes:
                wait_for("the index", lambda node=node: is_indexed(node), seconds=1_800)
            chance = random.Random(int(os.environ.get("SEED", "1")))
            hits = sum(check(nodes, records, chance) for _ in range(50))
            print(f"{count} node(s), {len(records):,} records: 50 queries equal a scan", end=" ")
            print(f"({hits:,} hits)")
    print("PASS random_queries: 50 queries equal a scan on one node and on five")


if __name__ == "__main__":
    main()
