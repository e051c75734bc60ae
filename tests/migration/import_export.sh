#!/usr/bin/env bash
# The records of harness.packages through a cluster: imported through one node of three, all nodes
# killed with -9 at once, restarted, exported through another node. Both sides sorted by key must
# be byte-identical.
set -euo pipefail
source "$(dirname "$0")/../harness/lib.sh"

python3 -X utf8 -m harness.packages >"$work/packages.jsonl"
count=$(wc -l <"$work/packages.jsonl")

start_ring 3
echo "importing through n1"
time "$PEERAGE" import "$work/packages.jsonl" --json-values --addr "127.0.0.1:${ports[0]}"
kill_all
echo "all three killed"
for index in 0 1 2; do restart_node "$index"; done
wait_connected
echo "exporting through n2"
time "$PEERAGE" export "$work/export.jsonl" --json-values --addr "127.0.0.1:${ports[1]}"

LC_ALL=C sort "$work/packages.jsonl" >"$work/in"
LC_ALL=C sort "$work/export.jsonl" >"$work/out"
sha256sum "$work/in" "$work/out"
cmp "$work/in" "$work/out" || fail "what came out differs from what went in"
verdict PASS "$count records byte-identical after kill -9 of all three nodes"
