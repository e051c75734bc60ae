#!/usr/bin/env bash
# Measures HSET and SADD beside SET on three nodes, and the time of one HSET in a hash of 10 and of
# 10,000 fields. It measures and does not judge.
#
#   [REQUESTS=200000] [CONNECTIONS=50] [PIPELINE=16] benches/requests/collections.sh [SERVE FLAG...]
set -euo pipefail
source "$(dirname "$0")/../../tests/harness/lib.sh"
need redis-benchmark redis-tools

requests=${REQUESTS:-200000}
connections=${CONNECTIONS:-50}
pipeline=${PIPELINE:-16}
value=$(printf 'v%.0s' {1..16})
start_ring 3 "$@"

load() { # load OPTION... COMMAND...: requests per second, and the median latency in milliseconds
    redis-benchmark -p "${ports[0]}" --csv "$@" >"$work/load.csv" 2>"$work/load.log" ||
        fail "$(cat "$work/load.log")" >&2
    tail -1 "$work/load.csv" | tr -d '"' | awk -F, '{ printf "%.0f %s\n", $2, $5 }'
}

many=(-r 100000 -c "$connections" -P "$pipeline")
# The first write of a partition elects its leader.
load "${many[@]}" -n 10000 SADD warm:__rand_int__ m >/dev/null
echo "== $connections connections, pipeline $pipeline, 100,000 keys"
plain=
for command in "SET string:__rand_int__ $value" "HSET hash:__rand_int__ field $value" \
    "SADD set:__rand_int__ __rand_int__"; do
    read -r rate median < <(load "${many[@]}" -n "$requests" $command)
    plain=${plain:-$rate}
    printf '%-5s %7d per second, %3d %% of SET, median %s ms\n' "${command%% *}" "$rate" \
        $((100 * rate / plain)) "$median"
done

echo "== one connection, one HSET at a time, 16-byte values"
for fields in 10 10000; do
    redis-cli -p "${ports[0]}" HSET "of$fields" $(seq -f "%012.0f $value" 0 $((fields - 1))) \
        >/dev/null
    read -r rate median < <(load -r "$fields" -c 1 -n $((requests / 200 + 1)) \
        HSET "of$fields" __rand_int__ "$value")
    [ "$(redis-cli -p "${ports[1]}" HLEN "of$fields")" = "$fields" ] ||
        fail "the hash has changed size"
    printf '%5d fields: median %s ms, %d per second\n' "$fields" "$median" "$rate"
done
verdict PASS "measured"
