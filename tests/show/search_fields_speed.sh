#!/usr/bin/env bash
# Measures filtered and sorted queries over N JSON records (default 1000000) on one node.
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

python3 -B "$here/search_fields_speed.py" "$PEERAGE" "${1:-1000000}" || fail "see above"
verdict PASS "measured; the target for a filtered and sorted query is a p99 of 50 ms"
