#!/usr/bin/env bash
# Measures lists, streams and sorted sets on three durable nodes, in a single-partition database,
# and prints a line for each row. It measures and does not judge.
#
#   benches/queues/queue_speed.sh [ROW ...]   throughput bytes wake-up bullmq zadd-cpu; default all
#
#   DURATION=5          seconds of one measurement of throughput or CPU
#   CONNECTIONS=50      and PIPELINE=1, for those measurements
#   SMALL=1000          and LARGE=1000000: the members of the two sorted sets
#   BACKLOG=10000       the elements of the list before bytes are counted
#   PUSHES=300          for bytes and for wake-up
#   ROW_SECONDS=100     after which a row is given up, and TOTAL_SECONDS=240 for all rows
#   MODE=masterless     or primary-secondary
set -euo pipefail
source "$(dirname "$0")/../../tests/harness/lib.sh"
need redis-benchmark redis-tools

duration=${DURATION:-5}
small=${SMALL:-1000}
large=${LARGE:-1000000}
pushes=${PUSHES:-300}
mode=${MODE:-masterless}
many=(-c "${CONNECTIONS:-50}" -P "${PIPELINE:-1}")
value=$(printf 'v%.0s' {1..100})
[ $# -gt 0 ] || set -- throughput bytes wake-up bullmq zadd-cpu

in_time() { # in_time COMMAND...: stopped when the row's time is up
    [ "$SECONDS" -lt "$deadline" ] && timeout $((deadline - SECONDS)) "$@"
}

ratio() { awk -v a="$1" -v b="$2" 'BEGIN { printf "%.2f", a / b }'; }

load() { # load PORT DATABASE OPTION... COMMAND...: requests per second; any error reply fails it
    in_time redis-benchmark -p "$1" --dbnum "$2" --csv "${@:3}" >"$work/load.csv" 2>"$work/row.log"
    tail -1 "$work/load.csv" | tr -d '"' | awk -F, '{ printf "%.0f\n", $2 + 0.5 }'
}

requests_for() { # requests_for DATABASE OPTION... COMMAND...: warms up; a node's share of DURATION
    local rate port
    rate=$(load "${ports[0]}" "$1" "${many[@]}" -n 200 "${@:2}")
    for port in "${ports[@]}"; do
        rate=$(load "$port" "$1" "${many[@]}" -n $((rate * duration / 10 + 100)) "${@:2}")
    done
    echo $((rate * duration / 3 + 100))
}

# One node leads the partition, so each node coordinates a third of the requests.
on_each_node() { # on_each_node REQUESTS DATABASE OPTION... COMMAND...: requests per second
    local port
    for port in "${ports[@]}"; do load "$port" "$2" "${many[@]}" -n "$1" "${@:3}"; done |
        awk '{ time += 1 / $1 } END { if (NR) printf "%.0f\n", NR / time }'
}

rate() { # rate DATABASE OPTION... COMMAND...
    local requests
    requests=$(requests_for "$@")
    on_each_node "$requests" "$@"
}

row_throughput() {
    local plain list stream sorted
    plain=$(rate 0 -r 100000 SET key:__rand_int__ "$value")
    list=$(rate 1 LPUSH list "$value")
    stream=$(rate 1 XADD stream '*' job "$value")
    sorted=$(rate 1 -r 100000 ZADD sorted __rand_int__ member:__rand_int__)
    printf 'throughput: SET %d/s; LPUSH %d/s, %d %%; XADD %d/s, %d %%; ZADD %d/s, %d %%\n' \
        "$plain" "$list" $((100 * list / plain)) "$stream" $((100 * stream / plain)) \
        "$sorted" $((100 * sorted / plain))
}

zadd_ns() { # zadd_ns MEMBERS: the CPU time of giving a random member a random score
    local key=members:$1 requests before
    awk -v key="$key" -v members="$1" 'BEGIN {
        for (n = 0; n < members; n++)
            printf "%s %d %012d", n % 1000 ? "" : (n ? "\n" : "") "ZADD " key, n, n
        print "" }' | in_time redis-cli -p "${ports[0]}" -n 1 | sort -u >"$work/row.log"
    [ "$(redis-cli -p "${ports[0]}" -n 1 ZCARD "$key")" = "$1" ]
    local command=(1 -r "$1" ZADD "$key" __rand_int__ __rand_int__)
    requests=$(requests_for "${command[@]}")
    before=$(cpu_ns n1 n2 n3)
    on_each_node "$requests" "${command[@]}" >/dev/null
    echo $((($(cpu_ns n1 n2 n3) - before) / (3 * requests)))
}

row_zadd-cpu() {
    local few lots
    few=$(zadd_ns "$small")
    lots=$(zadd_ns "$large")
    printf 'CPU per ZADD: %d ns at %d members, %d ns at %d; ratio %s\n' \
        "$few" "$small" "$lots" "$large" "$(ratio "$lots" "$few")"
}

written() { # for each node: the bytes appended to its log, and those that the kernel wrote for it
    local index
    for index in 0 1 2; do
        redis-cli -p "${ports[index]}" INFO storage |
            awk -F '[:\r]' '$1 == "storage_appended_bytes" { printf "%s ", $2 }'
        awk '$1 == "write_bytes:" { print $2 }' "/proc/${pids[n$((index + 1))]}/io"
    done
}

row_bytes() {
    load "${ports[0]}" 1 -c 10 -P 16 -n "${BACKLOG:-10000}" RPUSH long "$value" >/dev/null
    written >"$work/before"
    load "${ports[0]}" 1 -c 1 -n "$pushes" RPUSH long "$value" >/dev/null
    written | paste "$work/before" - | awk -v pushes="$pushes" '
        $3 - $1 > appended { appended = $3 - $1 }
        $4 - $2 > disk { disk = $4 - $2 }
        END {
            printf "bytes per RPUSH on the busiest node: %.1f KiB of log, %.1f KiB to disk\n",
                appended / pushes / 1024, disk / pushes / 1024 }'
}

row_wake-up() {
    local times
    times=$(in_time python3 "$here/wake_up.py" "$pushes" 1 "${ports[@]}")
    set -- $times
    printf 'wake-up: median %s ms from push to waiter, %s ms for a push; ratio %s\n' \
        "$2" "$1" "$(ratio "$2" "$1")"
}

row_bullmq() {
    local ours theirs
    ours=$(in_time node "$here/bullmq_speed.cjs" "$duration" 1 "${ports[@]}")
    theirs=$(in_time node "$here/bullmq_speed.cjs" "$duration" 1 "$redis_port")
    set -- $ours $theirs
    printf 'BullMQ: %d jobs/s (add %d, work %d); Redis %d (add %d, work %d); ratio %s\n' \
        "$@" "$(ratio "$1" "$4")"
}

for row in "$@"; do declare -F "row_$row" >/dev/null || fail "no row $row"; done
if [[ " $* " = *" bullmq "* ]]; then
    node_packages "$root/tests/queues/package.json" "$clients/queues"
    start_redis --appendonly yes --appendfsync always
fi

shopt -s inherit_errexit
failed=()
end=$((SECONDS + ${TOTAL_SECONDS:-240}))
for row in "$@"; do
    # A new cluster for each row, so that no row pays for the compaction of another.
    data=$(mktemp -d "$work/data.XXXXXX")
    start_cluster --mode "$mode"
    [ "$mode" != masterless ] || single_partition 1
    deadline=$((SECONDS + ${ROW_SECONDS:-100}))
    deadline=$((deadline < end ? deadline : end))
    : >"$work/row.log"
    # In the background, because `set -e` has no effect within a condition.
    "row_$row" &
    if ! wait $!; then
        failed+=("$row")
        echo "$row: failed or ran out of time: $(tail -3 "$work/row.log")"
    fi
    for node in n1 n2 n3; do kill_node "$node"; done
    rm -rf "$data"
done
[ ${#failed[@]} = 0 ] || fail "${failed[*]}"
verdict PASS "measured in $SECONDS s"
