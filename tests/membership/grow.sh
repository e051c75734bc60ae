#!/usr/bin/env bash
# A cluster that grows, with the records of harness.packages: import into one node, start two
# more with one seed each, wait, delete the first node, and export the same bytes from the others.
set -euo pipefail
source "$(dirname "$0")/../harness/lib.sh"

python3 -X utf8 -m harness.packages >"$work/packages.jsonl"
count=$(wc -l <"$work/packages.jsonl")

start_ring 1
"$PEERAGE" import "$work/packages.jsonl" --json-values --addr "127.0.0.1:${ports[0]}"
mapfile -t more < <(free_ports 4)
start n2 "${more[0]}" "${more[2]}" --seed "127.0.0.1:${cluster_ports[0]}"
start n3 "${more[1]}" "${more[3]}" --seed "127.0.0.1:${cluster_ports[0]}"
time "$PEERAGE" cluster wait --nodes 3 --timeout 900 --addr "127.0.0.1:${ports[0]}"
kill_node n1
rm -r "$work/n1"

LC_ALL=C sort "$work/packages.jsonl" >"$work/in"
for port in "${more[@]:0:2}"; do
    "$PEERAGE" export "$work/$port.jsonl" --json-values --addr "127.0.0.1:$port"
    LC_ALL=C sort "$work/$port.jsonl" | cmp "$work/in" - || fail "the export differs"
done
verdict PASS "$count records byte-identical after the only node that they were written to is gone"
