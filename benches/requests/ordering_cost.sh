#!/usr/bin/env bash
# Compares the CPU that two binaries spend on SET, GET, INCR and DEL on three nodes. A SET with a
# TTL reads from a majority first. Both clusters run side by side and take turns; the CPU time of
# all three nodes counts. It measures and does not judge.
#
#   PEERAGE=new PEERAGE_OLD=old benches/requests/ordering_cost.sh [PIPELINE]   default pipeline 16
set -euo pipefail
source "$(dirname "$0")/../../tests/harness/lib.sh"

pipeline=${1:-16}
turns=${TURNS:-6}
writes=${WRITES:-40000} # of one turn
keys=100000
need redis-benchmark redis-tools
[ -x "${PEERAGE_OLD:-}" ] || fail "PEERAGE_OLD must name the binary to compare with"
declare -A binary=([old]=$PEERAGE_OLD [new]=$PEERAGE) port=()
value=$(printf 'v%.0s' {1..100})

mapfile -t free < <(free_ports 12)
first=0
for side in old new; do
    for node in 0 1 2; do
        PEERAGE=${binary[$side]} start "$side$node" "${free[first + node]}" \
            "${free[first + 3 + node]}" --seed "127.0.0.1:${free[first + 3 + (node + 1) % 3]}"
    done
    for node in 0 1 2; do wait_ready "${free[first + node]}"; done
    port[$side]=${free[first]}
    first=6
done

load() { # SIDE REQUESTS COMMAND...
    redis-benchmark -p "${port[$1]}" -r "$keys" -P "$pipeline" -n "$2" --csv \
        "${@:3}" >"$work/load.log" 2>&1 ||
        fail "$(cat "$work/load.log")"
}

compare() { # TITLE COMMAND...
    local -A total=([old]=0 [new]=0)
    local side before
    for side in old new; do load "$side" $((3 * writes)) "${@:2}"; done
    for _ in $(seq "$turns"); do
        for side in old new; do
            before=$(cpu_ns "$side"{0,1,2})
            load "$side" "$writes" "${@:2}"
            total[$side]=$((total[$side] + $(cpu_ns "$side"{0,1,2}) - before))
        done
    done
    printf '%s: %d ns before, %d ns now, %d %%\n' "$1" $((total[old] / turns / writes)) \
        $((total[new] / turns / writes)) $((100 * total[new] / total[old]))
}

compare "SET without a TTL" SET key:__rand_int__ "$value"
compare GET GET key:__rand_int__
compare "SET with a TTL" SET key:__rand_int__ "$value" EX 3600
compare INCR INCR counter:__rand_int__
compare DEL DEL key:__rand_int__
verdict PASS "CPU per request on three nodes at pipeline $pipeline"
