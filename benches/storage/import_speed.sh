#!/usr/bin/env bash
# Keys per second that `import` copies from a local redis-server and from its RDB file, into a fresh
# cluster each time. The keys are strings of 100 bytes, and then hashes of five fields.
#
# usage: import_speed.sh [STRINGS [NODES [IMPORT OPTION ...]]]
set -euo pipefail
source "$(dirname "$0")/../../tests/harness/lib.sh"

strings=${1:-1000000}
nodes=${2:-1}
options=("${@:3}")
start_redis
redis() { redis-cli -p "$redis_port" "$@"; }

measure() { # measure TITLE COUNT SOURCE...
    local title=$1 count=$2 addrs started ms stored index
    shift 2
    data=$(mktemp -d "$work/data.XXXXXX")
    start_ring "$nodes"
    addrs=$(printf '127.0.0.1:%s\n' "${ports[@]}" | paste -sd,)
    started=$(date +%s%3N)
    "$PEERAGE" import "$@" --addr "$addrs" "${options[@]}" || fail "$title: the import failed"
    ms=$(($(date +%s%3N) - started))
    stored=$(redis-cli -p "${ports[0]}" dbsize)
    [ "$stored" = "$count" ] || fail "$title: $stored of $count keys arrived"
    echo "$title: $count keys into $nodes node(s) in $ms ms, $((count * 1000 / ms)) keys/s"
    for ((index = 1; index <= nodes; index++)); do kill_node "n$index"; done
    rm -rf "$data"
}

fill() { # fill COUNT LUA: runs the statement for each i
    redis flushall >/dev/null
    redis eval "for i = 1, $1 do $2 end" 0 >/dev/null
    redis save >/dev/null
}

fill "$strings" "redis.call('set', 'key:' .. i, string.rep(redis.sha1hex(i), 3):sub(1, 100))"
measure "strings from the server" "$strings" --from "redis://127.0.0.1:$redis_port"
measure "strings from the RDB file" "$strings" "$work/dump.rdb"
hashes=$((strings / 10))
fill "$hashes" "redis.call('hset', 'user:' .. i, 'id', i, 'a', 'Ada', 'b', 'Bob', 'c', 3, 'd', 4)"
measure "hashes from the server" "$hashes" --from "redis://127.0.0.1:$redis_port"
verdict PASS "every key arrived"
