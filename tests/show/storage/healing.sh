#!/usr/bin/env bash
# Checks anti-entropy on three real nodes with a million keys, without any reads:
#   missed   one node is killed, 1 % of the keys are rewritten, and it restarts: all replicas must
#            be equal within 60 s
#   equal    it is killed and restarted again, having missed nothing: confirming that may cost at
#            most 1 KiB per partition and pair of nodes, including heartbeats and gossip
#
#   tests/show/healing.sh [KEYS]
set -euo pipefail
. "$(dirname "$0")/lib.sh"

keys=${1:-1000000}
partitions=1024
need python3 python3
need ss iproute2

cat >"$work/load.py" <<'PY'
"""load.py PORT FIRST COUNT STEP VALUE: MSETs of 500 keys, each STEP apart"""
import socket
import sys

port, first, count, step = map(int, sys.argv[1:5])
value = sys.argv[5].encode() * 10
link = socket.create_connection(("127.0.0.1", port))
replies = link.makefile("rb")
for start in range(first, first + count, 500):
    parts = [b"MSET"]
    for number in range(start, min(start + 500, first + count)):
        parts += [b"key:%016d" % (number * step), value]
    packed = b"".join(b"$%d\r\n%s\r\n" % (len(part), part) for part in parts)
    link.sendall(b"*%d\r\n" % len(parts) + packed)
    reply = replies.readline()
    if reply != b"+OK\r\n":
        sys.exit(reply.decode())
PY

verified() { "$PEERAGE" verify --addr "127.0.0.1:${ports[0]}" -o json 2>/dev/null; }

findings() { head -c 600 "$work/verified"; }

await_equality() { # await_equality SECONDS: prints how long it took
    local begin=$SECONDS
    until verified >"$work/verified"; do
        [ $((SECONDS - begin)) -lt "$1" ] || fail "not equal after $1 s: $(findings)"
        sleep 1
    done
    echo $((SECONDS - begin))
}

sent_between_nodes() { # bytes that the links between nodes have carried, in both directions
    local filter="" port
    for port in "${cluster_ports[@]}"; do
        filter+="${filter:+ or }sport = :$port or dport = :$port"
    done
    ss -tinH "( $filter )" | grep -o 'bytes_sent:[0-9]*' | cut -d: -f2 |
        awk '{sum += $1} END {print sum + 0}'
}

start_ring 3
python3 "$work/load.py" "${ports[0]}" 0 "$keys" 1 0123456789
echo "$keys keys are there; equal after $(await_equality 120) s"

kill_node n3
python3 "$work/load.py" "${ports[0]}" 0 $((keys / 100)) 100 abcdefghij
restart_node 2
wait_ready "${ports[2]}"
took=$(await_equality 60)
echo "one in a hundred was missed; equal after $took s"

kill_node n3
sleep 5
restart_node 2
wait_ready "${ports[2]}"
before=$(sent_between_nodes)
sleep 15
each=$((($(sent_between_nodes) - before) / (2 * partitions)))
verified >"$work/verified" || fail "a node that missed nothing differs: $(findings)"
[ "$each" -le 1024 ] || fail "$each bytes for each partition and pair of nodes"
verdict PASS "equal $took s after the return; $each bytes a partition and pair where all is equal"
