#!/usr/bin/env bash
# Compares one node, with one shard and with two, to Redis and Valkey. All servers run at once, and
# redis-benchmark drives them in alternating slices with 100-byte values and 50 connections. A ratio
# is taken within each slice; its median and quartiles are printed. It measures and does not judge.
#   set   durable SET without a pipeline, against `appendfsync always`
#   get   GET at pipeline 16, without fsyncs
#
#   benches/single_node.sh [LOAD ...]      default both
#
#   SLICES=7  SET_KEYS=100000  SETS=20000 (per slice)  GET_KEYS=1000000  GETS=300000 (per slice)
#
# A second shard costs CPU time: it adds wake-ups, half of the requests move between two cores and
# miss the short path, and no shard may fsync inline.
set -euo pipefail
source "$(dirname "$0")/../tests/harness/lib.sh"
cd "$root"
. benches/peers/servers.sh
need redis-server redis-server

declare -A port=()
others=(redis)
! command -v valkey-server >/dev/null || others+=(valkey)
servers=("${others[@]}" shards1 shards2)

start_servers() { # start_servers DURABILITY REDIS_OPTION...
    local server free
    for server in "${servers[@]}"; do
        mapfile -t free < <(free_ports 2)
        port[$server]=${free[0]}
        if [[ $server = shards* ]]; then
            start "$server" "${free[@]}" --durability "$1" --shards "${server#shards}"
            wait_ready "${free[0]}"
        else
            mkdir -p "$data/$server"
            "$server-server" --bind 127.0.0.1 --port "${free[0]}" --dir "$data/$server" --save '' \
                "${@:2}" >"$work/$server.log" &
            pids[$server]=$!
            eventually answers PONG -p "${free[0]}" PING
        fi
    done
}

fill() { # fill KEYS: writes each key that redis-benchmark can choose
    local server
    awk -v keys="$1" 'BEGIN { for (n = 0; n < keys; n++)
        printf "*3\r\n$3\r\nSET\r\n$16\r\nkey:%012d\r\n$100\r\n%0100d\r\n", n, n }' >"$data/fill"
    for server in "${servers[@]}"; do
        redis-cli -p "${port[$server]}" --pipe <"$data/fill" >"$work/said" 2>&1 ||
            fail "$server: $(tail -3 "$work/said")"
    done
}

slice() { # slice NUMBER SERVER REQUESTS OPTION...: appends "NUMBER SERVER RATE CPU_NS" to a file
    local before rate
    before=$(cpu_ns "$2")
    redis-benchmark -p "${port[$2]}" -c 50 -d 100 --csv -n "${@:3}" >"$work/said" 2>&1 ||
        fail "$2: $(tail -3 "$work/said")"
    rate=$(tail -1 "$work/said" | cut -d '"' -f 4)
    echo "$1 $2 $rate $((($(cpu_ns "$2") - before) / $3))" >>"$data/slices"
}

compare() { # compare TITLE REQUESTS OPTION...
    local turn step server
    # Slice 0 warms the caches and does not count.
    for turn in $(seq 0 "${SLICES:-7}"); do
        for step in "${!servers[@]}"; do
            slice "$turn" "${servers[(turn + step) % ${#servers[@]}]}" "${@:2}"
        done
    done
    for server in "${servers[@]}"; do kill_node "$server"; done 2>/dev/null
    python3 - "$1" "$data/slices" "${others[@]}" <<'PY'
import collections, statistics, sys
title, path, *others = sys.argv[1:]
rates, cpu = collections.defaultdict(list), collections.defaultdict(list)
for turn, server, rate, ns in map(str.split, open(path)):
    if turn != "0":
        rates[server].append(float(rate))
        cpu[server].append(int(ns))

def over(figures, server, other):
    ratios = sorted(ours / theirs for ours, theirs in zip(figures[server], figures[other]))
    low, high = ratios[len(ratios) // 4], ratios[3 * len(ratios) // 4]
    return f"{statistics.median(ratios):.2f} ({low:.2f} to {high:.2f})"

for shards in "12":
    server = f"shards{shards}"
    cells = [title, shards, f"{statistics.median(cpu[server]) / 1000:.1f} us"]
    cells += [over(cpu, server, other) for other in others] + [over(rates, server, "redis")]
    print("|", " | ".join(cells), "|")
PY
    rm -r "$data"
}

load_set() {
    local keys=${SET_KEYS:-100000}
    start_servers always --appendonly yes --appendfsync always
    fill "$keys"
    compare "durable SET" "${SETS:-20000}" -t set -r "$keys"
}

load_get() {
    local keys=${GET_KEYS:-1000000}
    start_servers os --appendonly no
    fill "$keys"
    compare "GET, pipeline 16" "${GETS:-300000}" -t get -P 16 -r "$keys"
}

[ $# -gt 0 ] || set -- set get
for load in "$@"; do declare -F "load_$load" >/dev/null || fail "no load $load"; done
for other in "${others[@]}"; do "$other-server" --version | cut -d ' ' -f 1-3; done
echo "| load | shards | CPU time | $(printf 'over %s | ' "${others[@]}")throughput over redis |"
for load in "$@"; do
    data=$work/$load
    "load_$load"
done
verdict PASS "measured"
