#!/usr/bin/env bash
# Runs test scripts at full size, and holds the product to the time limits that their
# headers state. As tests, they only wait for the outcome. Run this on an idle machine.
#
#   benches/time_limits.sh [SCRIPT ...]      paths within tests/; default all that have limits
set -euo pipefail
source "$(dirname "$0")/../tests/harness/lib.sh"

[ $# -gt 0 ] ||
    set -- command_line/dev.sh sites/faults.py storage/{batch_steps,deletes,expiry,healing}.sh
failed=()
for script in "$@"; do
    PEERAGE_FULL=1 PEERAGE_TIMED=1 "$root/tests/$script" || failed+=("$script")
done
[ ${#failed[@]} = 0 ] || fail "${failed[*]}"
verdict PASS "every time limit was kept"
