#!/usr/bin/env bash
# Loads Debian's package records as JSON, and checks that 50 generated queries with fields, ranges
# and sorting equal a plain scan, on one node and on five.
# RECORDS limits the records; SEED chooses the queries.
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
need apt-cache apt

apt-cache dumpavail | python3 -B "$here/search_fields.py" "$PEERAGE" "${RECORDS:-0}" "${SEED:-1}" ||
    fail "see above"
verdict PASS "50 queries equal a scan on one node and on five"
