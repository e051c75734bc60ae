"""Measures the acknowledged writes per CPU second of `peerage sim run`.

python3 benches/seeds.py [--from N] [--seeds N] PEERAGE...

The binaries take turns with each seed, so that other load on the machine slows them alike. Compare
only builds of the same profile. Seeds differ widely, so fewer than 100 give a rough figure.
"""

import argparse
import json
import os
import subprocess
import sys
from collections import Counter

FIELDS = ("seeds", "events", "operations", "refused", "acknowledged_writes")


def children_cpu_ms() -> int:
    times = os.times()
    return round(1000 * (times.children_user + times.children_system))


def run_seed(binary: str, seed: int) -> Counter[str]:
    command = [binary, "sim", "run", f"--from={seed}", "--seeds=1", "--jobs=1", "--output=json"]
    before_ms = children_cpu_ms()
    ran = subprocess.run(command, capture_output=True, text=True, check=False)
    cpu_ms = children_cpu_ms() - before_ms
    if not ran.stdout:
        sys.exit(f"{binary}, seed {seed}: {ran.stderr}")
    summary = json.loads(ran.stdout)
    for violation in summary["violations"]:
        print(f"{binary}, seed {seed}: {violation['text']}", file=sys.stderr)
    faults = sum(it["injected"] for it in summary["account"]["faults"].values())
    return Counter({name: summary[name] for name in FIELDS} | {"cpu_ms": cpu_ms, "faults": faults})


def describe(total: Counter[str]) -> str:
    seeds, writes, cpu_s = total["seeds"], total["acknowledged_writes"], total["cpu_ms"] / 1000
    return (
        f"{writes / cpu_s:.0f} acknowledged writes per CPU second, "
        f"{total['refused'] / total['operations']:.0%} of operations refused; "
        f"per seed {cpu_s / seeds:.2f} CPU seconds, {writes // seeds} writes, "
        f"{total['faults'] // seeds} faults and {total['events'] // seeds} events"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--from", dest="first", type=int, default=1)
    parser.add_argument("--seeds", type=int, default=100)
    parser.add_argument("binaries", nargs="+", metavar="PEERAGE")
    arguments = parser.parse_args()
    totals: dict[str, Counter[str]] = {binary: Counter() for binary in arguments.binaries}
    for seed in range(arguments.first, arguments.first + arguments.seeds):
        for binary, total in totals.items():
            total.update(run_seed(binary, seed))
    for binary, total in totals.items():
        print(f"{binary}: {describe(total)}")


if __name__ == "__main__":
    main()
