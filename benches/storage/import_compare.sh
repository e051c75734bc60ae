#!/usr/bin/env bash
# Keys per second that two binaries import from a local redis-server, each into a fresh node of its
# own version: strings of 100 bytes, and hashes of five fields. Hashes gain from larger counts.
#
# usage: import_compare.sh OLD NEW [STRINGS [HASHES]]
set -euo pipefail
old=$(realpath "${1:?usage: import_compare.sh OLD NEW [STRINGS [HASHES]]}")
new=$(realpath "${2:?name the second binary}")
export PEERAGE=$new
source "$(dirname "$0")/../../tests/harness/lib.sh"

start_redis

measure() { # measure BINARY COUNT: sets rate
    local started
    PEERAGE=$1
    data=$(mktemp -d "$work/data.XXXXXX")
    start_ring 1
    started=$(date +%s%3N)
    "$1" import --from "redis://127.0.0.1:$redis_port" --addr "127.0.0.1:${ports[0]}" \
        2>"$work/import.log" || fail "$(cat "$work/import.log")"
    rate=$(($2 * 1000 / ($(date +%s%3N) - started)))
    [ "$(redis-cli -p "${ports[0]}" dbsize)" = "$2" ] || fail "$1 did not copy every key"
    kill_node n1
    rm -rf "$data"
}

compare() { # compare TITLE COUNT LUA: the statement writes the key with the number i
    local before ratio
    redis-cli -p "$redis_port" eval "redis.call('flushall') for i = 1, $2 do $3 end" 0 >/dev/null
    measure "$old" "$2"
    before=$rate
    measure "$new" "$2"
    ratio=$(awk "BEGIN { printf \"%.2f\", $rate / $before }")
    echo "$2 $1: old $before keys/s, new $rate keys/s, ratio $ratio"
}

compare strings "${3:-200000}" \
    "redis.call('set', 'key:' .. i, string.rep(redis.sha1hex(i), 3):sub(1, 100))"
compare hashes "${4:-150000}" \
    "redis.call('hset', 'user:' .. i, 'id', i, 'a', 'Ada', 'b', 'Bob', 'c', 3, 'd', 4)"
verdict PASS "every key arrived"
