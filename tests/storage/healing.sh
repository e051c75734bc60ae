#!/usr/bin/env bash
# Checks anti-entropy on three real nodes without reads, on 20,000 keys (a million at full size):
#   missed   one node is killed, 1 % of the keys are rewritten, and it restarts: all replicas must
#            become equal (time limit: 60 s)
#   equal    it is killed and restarted again, having missed nothing: confirming that may cost at
#            most 1 KiB per partition and pair of nodes, including heartbeats and gossip
#
#   tests/storage/healing.sh [KEYS]
set -euo pipefail
source "$(dirname "$0")/../harness/lib.sh"

keys=${1:-$(size 20000 1000000)}
partitions=1024
need ss iproute2

load() { # load STEP TEXT: writes every key whose number is a multiple of STEP
    python3 - "${ports[0]}" "$keys" "$@" <<'PY'
import sys
from harness import JsonConnection

port, keys, step = map(int, sys.argv[1:4])
connection, numbers, value = JsonConnection(port), range(0, keys, step), sys.argv[4] * 10
for first in range(0, len(numbers), 500):
    items = [{"key": f"key:{it:016}", "value": value} for it in numbers[first : first + 500]]
    connection.call("BULK_SET", items=items)
PY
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
load 1 0123456789
within "$(time_limit 120)" replicas_are_equal
echo "$keys keys are there; equal after $waited s"

kill_node n3
load 100 abcdefghij
restart_node 2
wait_ready "${ports[2]}"
within "$(time_limit 60)" replicas_are_equal
took=$waited
echo "one in a hundred was missed; equal after $took s"

kill_node n3
for port in "${ports[@]:0:2}"; do
    eventually replies "$port" '"reachable":false' '{"cmd":"STATUS"}'
done
restart_node 2
wait_ready "${ports[2]}"
before=$(sent_between_nodes)
sleep 15 # the period over which bytes are counted
each=$((($(sent_between_nodes) - before) / (2 * partitions)))
found=$(replicas_are_equal) || fail "a node that missed nothing differs: ${found:0:600}"
[ "$each" -le 1024 ] || fail "$each bytes for each partition and pair of nodes"
verdict PASS "equal $took s after the return; $each bytes a partition and pair where all is equal"
