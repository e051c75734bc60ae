"""Fails unless a simulation summary has checked, injected and acknowledged enough, has crossed
every bound, and has excused little.

peerage sim run --seeds N -o json | python3 .ci/floors.py PEERAGE

Of a campaign, whose record has only its failures and excuses, it checks the ceilings:

python3 .ci/floors.py PEERAGE < DIRECTORY/campaign.json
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
# So often must each of these verdicts be reached for each seed.
VERDICTS_PER_SEED = {
    "CT1 a drawn request succeeded": 15,
    "SP2 a transaction succeeded beside steady writes": 0.12,
    "SP7 a lock without an owner was timed": 1,
    "V2 a majority served a write during a cut": 7,
}
# The ceilings count runs out of so many.
CEILING_SEEDS = 200
# The most runs that may use each kind of excuse. A kind that is not listed fails.
EXCUSE_CEILINGS = {
    # Losses.
    "a delete at one missed a write of the log": 4,
    "a disk lost a write unnoticed, or its only copy": 21,
    "a field had forgotten its total at a delete": 4,
    "a forged context removed a value": 11,
    "a majority lost power before a lax durability had synced": 20,
    "a wrong clock gave a later write an earlier timestamp": 4,
    "an old value returned at the limit on retry markers": 4,
    "an unannounced copy of a disk voted": 11,
    "damaged disks forgot what a write had replaced": 4,
    "every copy was corrupt, and a node reported unknown losses": 15,
    # Anomalies.
    "a damaged replica acted before it knew of its loss": 4,
    "a disk lost a hint, or its delivered write": 4,
    "a slow clock hid the age of a forgotten request id": 4,
    "a starting node took its clone for a rollback": 4,
    "a survivor kept a vote that a lost majority had replaced": 1,
    "a write at a weak level was applied again": 1,
    "a wrong clock expired a value early or late": 12,
    "an acknowledgement counted a write that a disk lost": 20,
    "an unannounced copy of a disk answered": 8,
    # Failed or late requests.
    "a further fault struck before a rebuild or ring change had ended": 1,
    "a node could not tell what its corrupt bytes had held": 1,
    "a sick node stalled with a convergent write in flight": 4,
    "a tiny table or fast clocks made a request id look forgotten": 2,
    "health missed a bad link, or a slow or damaged node": 4,
    "slow disks, distant sites or a catch-up held up a majority": 3,
}
# The coverage points that show a bound of src/core/bounds.rs being crossed.
# simulations/main.rs demands the others of single scenarios.
CROSSED_BOUNDS = [
    "a node that no member had answered went on alone",
    "a peer's position waited to be stored",
    "a log dropped a stored result",
    "an unused permit expired",
]


def excesses(excuses: dict[str, int], seeds: int) -> list[str]:
    found = []
    for reason, runs in excuses.items():
        if reason not in EXCUSE_CEILINGS:
            found.append(f"the excuse '{reason}' has no ceiling, and {runs} runs used it")
            continue
        ceiling = math.ceil(EXCUSE_CEILINGS[reason] * seeds / CEILING_SEEDS)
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
        # A share of few runs would not allow even one in which the faults leave nothing to check.
        if runs["checked"] < min(CHECKED_SHARE * drawn, max(drawn - 1, min(drawn, 1))):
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
    for verdict, per_seed in VERDICTS_PER_SEED.items():
        times = account["verdicts"].get(verdict, 0)
        if times < per_seed * summary["seeds"]:
            found.append(f"the verdict '{verdict}' was reached only {times} times")
    return found


def main() -> None:
    summary = json.load(sys.stdin)
    if "fingerprint" in summary:
        found = [f"seeds violate {name}" for name in summary["failures"]]
        found += excesses(summary["excuses"], summary["done"])
        if found:
            sys.exit("\n".join(found))
        print(f"{summary['done']} seeds hold, and exceed no ceiling")
        return
    listed = subprocess.check_output([sys.argv[1], "sim", "list-faults", "-o", "jsonl"])
    rows = [json.loads(line) for line in listed.splitlines()]
    # The other rows describe fields of a request, such as `context = "forged"`.
    found = shortfalls(summary, [row["name"] for row in rows if " " not in row["name"]])
    found += excesses(summary["account"]["exemptions"], summary["seeds"])
    if found:
        sys.exit("\n".join(found))
    print(f"{summary['seeds']} seeds hold, reach every floor, and exceed no ceiling")


if __name__ == "__main__":
    main()
