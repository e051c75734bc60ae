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
    "a delete at one and a transaction ran before either heard of the other": 4,
    "a delete at one ran on a node that no message of the open round had reached": 4,
    "a deleted value returned at the limit on retry markers": 4,
    "a disk lost a write unnoticed, or its only copy": 21,
    "a field had forgotten its total at a delete": 4,
    "a forged context removed a value": 11,
    "a majority lost power before a lax durability had synced": 20,
    "a wrong clock gave a later write an earlier timestamp": 4,
    "an unannounced copy of a disk voted": 11,
    "damaged disks forgot what a write had replaced": 4,
    "during a fault, a delete at one missed a transaction": 4,
    "every copy was corrupt, and a node reported unknown losses": 15,
    # Anomalies.
    "a batch was replayed after its part was forgotten": 4,
    "a cache had the newest value, and a later read missed it": 4,
    "a damaged replica took back an expired value": 4,
    "a damaged replica voted behind a gap in its log": 4,
    "a deferred write was handed over after its request id was forgotten": 4,
    "a fault destroyed a hint before the reply arrived": 4,
    "a hint was deleted after a disk lost its write": 6,
    "a read of a damaged replica could have missed a write": 4,
    "a replaced value returned at the limit on retry markers": 4,
    "a starting node took its clone for a rollback": 4,
    "a survivor kept a vote that a lost majority had replaced": 1,
    "a slow clock hid the age of a forgotten request id": 4,
    "a weak batch was a transaction, and its retry plain": 1,
    "a wrong clock expired a value early or late": 12,
    "an acknowledgement counted a write that a disk lost": 20,
    "an unannounced copy of a disk answered": 8,
    "recovery lost corrupt records without a report": 4,
    "the copies of an empty retry counted for its write": 4,
    # Failed or late requests.
    "a client repeated a write whose reply was not kept": 6,
    "a key that only corrupt disks hold waited for a read": 5,
    "a lock stayed beside a slow log or a lagging replica": 8,
    "a read waited for a voter to catch up": 4,
    "a request timed out on slow disks, and was sent again": 4,
    "a secondary was cut off from a working primary": 4,
    "a sick node stalled with a convergent write in flight": 4,
    "a torn promise followed a lost write": 1,
    "most clocks were ahead when a log dropped request ids": 1,
    "a voter stopped before a rebuilt one had its vote back": 4,
    "a waiting write outlasted a tiny table of request ids": 4,
    "a majority was cut off before a ring change ended": 1,
    "a survivor failed before a forced removal ended": 1,
    "a write timed out behind a transaction of distant sites": 1,
    "health missed a bad link, or a slow or damaged node": 4,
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
