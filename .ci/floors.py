"""Fails unless a simulation summary has checked, injected and acknowledged enough, has crossed
every bound, and has excused little.

peerage sim run --seeds N -o json | python3 .ci/floors.py PEERAGE
"""

import json
import math
import subprocess
import sys
from typing import Any

# Of the runs that draw an invariant's feature, so many must check it.
CHECKED_SHARE = 0.95
# Of all runs, so many must inject each kind of fault.
INJECTED_SHARE = 0.03
# Of all operations, so many must be acknowledged. The reply `not_found` may count as refused.
ACKNOWLEDGED_SHARE = 0.72
# And so many must still be refused, because refusals are under test too.
REFUSED_SHARE = 0.08
# So many transactions across partitions must succeed for each seed, and this share of them.
SPANNING_PER_SEED = 3
SPANNING_SHARE = 0.4
# The ceilings count runs out of so many.
CEILING_SEEDS = 200
# The most runs that may use each kind of excuse. A kind that is not listed fails.
EXCUSE_CEILINGS = {
}
# The coverage points that show a bound of src/core/bounds.rs being crossed.
CROSSED_BOUNDS = [
]


def excesses(summary: dict[str, Any]) -> list[str]:
    found = []
    for reason, runs in summary["account"]["exemptions"].items():
        if reason not in EXCUSE_CEILINGS:
            found.append(f"the excuse '{reason}' has no ceiling, and {runs} runs used it")
            continue
        ceiling = math.ceil(EXCUSE_CEILINGS[reason] * summary["seeds"] / CEILING_SEEDS)
        if runs > ceiling:
            found.append(f"{runs} runs used the excuse '{reason}'; its ceiling is {ceiling}")
    return found


def shortfalls(summary: dict[str, Any], faults: list[str]) -> list[str]:
    account = summary["account"]
    found = [f"seed {it['seed']} ({it['class']}): {it['text']}" for it in summary["violations"]]
    missed = [point for point in CROSSED_BOUNDS if point not in summary["marks_hit"]]
    found += [f"no run reached the coverage point '{point}'" for point in missed]
    for name, runs in account["invariants"].items():
        drawn = runs["checked"] + runs["skipped"]
        if runs["checked"] < CHECKED_SHARE * drawn:
            found.append(f"{name} was checked in only {runs['checked']} of {drawn} runs")
    for name in faults:
        runs = account["faults"].get(name, {}).get("runs", 0)
        if runs < INJECTED_SHARE * summary["seeds"]:
            found.append(f"{name} was injected in only {runs} of {summary['seeds']} runs")
    operations, refused = summary["operations"], summary["refused"]
    acknowledged = operations - refused - summary["outcome_unknown"]
    if acknowledged < ACKNOWLEDGED_SHARE * operations:
        found.append(f"only {acknowledged} of {operations} operations were acknowledged")
    if refused < REFUSED_SHARE * operations:
        found.append(f"only {refused} of {operations} operations were refused")
    succeeded, failed = (
        account["verdicts"].get(f"SP1 a transaction across partitions {verdict}", 0)
        for verdict in ("succeeded", "failed")
    )
    if succeeded < max(SPANNING_PER_SEED * summary["seeds"], SPANNING_SHARE * (succeeded + failed)):
        found.append(f"only {succeeded} transactions across partitions succeeded; {failed} failed")
    return found


def main() -> None:
    summary = json.load(sys.stdin)
    listed = subprocess.check_output([sys.argv[1], "sim", "list-faults", "-o", "jsonl"])
    rows = [json.loads(line) for line in listed.splitlines()]
    # The other rows describe fields of a request, such as `context = "forged"`.
    found = shortfalls(summary, [row["name"] for row in rows if " " not in row["name"]])
    found += excesses(summary)
    if found:
        sys.exit("\n".join(found))
    print(f"{summary['seeds']} seeds hold, reach every floor, and exceed no ceiling")


if __name__ == "__main__":
    main()
