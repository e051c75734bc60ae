#!/usr/bin/env bash
# Uses strace to check which thread fsyncs. The only shard of a single node does so inline while it
# gets only writes. The log thread does if there are reads, other shards or nodes, or a slow disk.
# The first case needs fsyncs of under a millisecond, and the second a read every 100 ms. A busy
# machine can spoil either, so they are repeated until a run is undisturbed.
set -euo pipefail
source "$(dirname "$0")/../harness/lib.sh"
need strace strace
need redis-cli redis-tools

prefer_memory
data=${in_memory:-$work}
writes=100
mapfile -t port < <(free_ports 4)
seed=()

# Sets `synced` to the number of syncs that a shard has waited for.
trace() { # SHARDS COMMAND-BEFORE-EACH-WRITE [FLAG-OF-STRACE...]
    strace -f -qq --decode-pids=comm -o "$work/trace" -e trace=fdatasync "${@:3}" \
        "$PEERAGE" serve --data-dir "$data/n1" --port "${port[0]}" --cluster-port "${port[1]}" \
        --shards "$1" --segment-bytes $((4 << 20)) "${seed[@]}" \
        >"$work/n1.log" 2>&1 </dev/null &
    pids[strace]=$!
    wait_ready "${port[0]}"
    # To see that it is ready was a read.
    sleep 0.2
    seq -f "$2"$'\nSET key-%g value' "$writes" | redis-cli -p "${port[0]}" >"$work/replies"
    [ "$(grep -c OK "$work/replies")" = "$writes" ] || fail "$(sort -u "$work/replies")"
    # strace passes the signal of its death on to nobody: stop the node itself.
    kill -TERM "$(pgrep -P "${pids[strace]}")"
    wait "${pids[strace]}"
    unset "pids[strace]"
    rm -r "$data/n1"
    synced=$(grep -c '<shard-.*fdatasync(' "$work/trace" || true)
}

trace_until() { # trace_until ARITHMETIC ARGUMENT-OF-TRACE...
    for _ in $(seq 20); do
        trace "${@:2}"
        if (($1)); then return; fi
    done
    return 1
}

trace_until 'synced > writes / 2' 1 PING || fail "the shard synced only $synced of $writes writes"
said="the shard synced $synced of $writes writes"
trace_until 'synced == 0' 1 "GET key-1" || fail "a shard waited for $synced syncs beside reads"
trace 2 PING
[ "$synced" = 0 ] || fail "a shard waited for $synced syncs beside another one"
trace 1 PING -e inject=fdatasync:delay_exit=5ms
[ "$synced" = 0 ] || fail "a shard waited for $synced syncs of a slow disk"
seed=(--seed "127.0.0.1:${port[3]}")
start n2 "${port[2]}" "${port[3]}" --seed "127.0.0.1:${port[1]}"
trace 1 PING
[ "$synced" = 0 ] || fail "a shard waited for $synced syncs beside another node"
verdict PASS "$said; none beside reads, another shard or node, or on a slow disk"
