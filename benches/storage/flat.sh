#!/usr/bin/env bash
# Measures how the CPU cost of a write grows with the number of keys. Two nodes are overwritten
# alternately with 100-byte values: one has a thousand keys, and the other a million, which exceeds
# its caches. Both take four million writes first, so that compaction is running. All CPU time
# counts, including background work between slices. The ratio must be at most 1.2.
#
#   benches/storage/flat.sh [PIPELINE [FLAG...]]      default pipeline 1; flags go to both nodes
#
# At pipeline 16 Peerage misses that bound, mostly because of compaction.
set -euo pipefail
source "$(dirname "$0")/../../tests/harness/lib.sh"

pipeline=${1:-1}
keys=(1000 1000000)
turns=40
writes=40000 # of one turn; those of all turns are some 340 MB of log
need redis-benchmark redis-tools

overwrite() { # NODE PIPELINE WRITES
    redis-benchmark -p "${port[$1]}" -r "${keys[$1]}" -P "$2" -n "$3" -t set -d 100 --csv \
        >"$work/load.log" 2>&1 || fail "$(cat "$work/load.log")"
}

mapfile -t port < <(free_ports 4)
for node in 0 1; do
    start "n$node" "${port[node]}" "${port[node + 2]}" --memory-bytes $((256 << 20)) "${@:2}"
    wait_ready "${port[node]}"
    overwrite "$node" 16 4000000
done
before=("$(cpu_ns n0)" "$(cpu_ns n1)")
for _ in $(seq "$turns"); do
    for node in 0 1; do overwrite "$node" "$pipeline" "$writes"; done
done
few=$((($(cpu_ns n0) - before[0]) / turns / writes))
many=$((($(cpu_ns n1) - before[1]) / turns / writes))
said="a write takes $few ns with a thousand keys, $many ns with a million: $((100 * many / few)) %"
[ $((10 * many)) -le $((12 * few)) ] || fail "$said"
verdict PASS "$said"
