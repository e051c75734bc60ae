#!/usr/bin/env bash
# Measures memory per key, and checks the behaviour at the memory budget, on one node each:
#   per key  1,000,000 keys of 20 bytes with 100-byte values: at most 87 resident bytes per key,
#            excluding the value cache
#   budget   a node with 64 MiB is filled until it refuses with out_of_memory; it must stay within
#            its budget plus process overhead, serve reads and deletes, and accept writes again once
#            enough is deleted; it must restart, still full, within the memory limit of which 64 MiB
#            is the default 60 %
#
#   benches/storage/memory.sh [KEYS]
#
# Memory per key is the growth of a restarted node divided by its keys. The peak of the full node's
# restart varies, and can miss its bound by a few percent.
set -euo pipefail
source "$(dirname "$0")/../../tests/harness/lib.sh"

keys=${1:-1000000}
budget=$((64 * 1024 * 1024))
bare=$((96 * 1024 * 1024)) # threads, buffers, a compaction: what a process takes beside its budget

load() { python3 "$root/tests/show/load.py" "$@"; }
mib() { echo $((($1 + (1 << 19)) >> 20)); }
resident() { awk '$1 == "VmRSS:" { print $2 * 1024 }' "/proc/${pids[$1]}/status"; }
figure() { load "$1" info | tr -d '\r' | sed -n "s/^$2://p"; }

mapfile -t port < <(free_ports 2)
start n1 "${port[@]}"
wait_ready "${port[0]}"
before=$(resident n1)
load "${port[0]}" fill 0 "$keys" >/dev/null
kill_node n1 # what was allocated on the way to the disk is none of what a key costs
start n1 "${port[@]}"
wait_ready "${port[0]}"
load "${port[0]}" fill 0 1 >/dev/null
each=$((($(resident n1) - before) / keys))
stored=$(figure "${port[0]}" memory_store_bytes)
echo "$keys keys: $each resident bytes a key, $((stored / keys)) of them counted as stored"
[ "$each" -le 87 ] || fail "a key takes more than 87 bytes"
kill_node n1
rm -rf "$work/n1"

mapfile -t port < <(free_ports 2)
start n2 "${port[@]}" --memory-bytes "$budget"
wait_ready "${port[0]}"
read -r kept refusal < <(load "${port[0]}" fill 0 10000000)
peak=$(awk '$1 == "VmHWM:" { print $2 * 1024 }' "/proc/${pids[n2]}/status")
echo "$kept keys fit $budget bytes, peak resident $peak bytes; then: $refusal"
grep -q '^-OOM ' <<<"$refusal" || fail "not refused as out of memory: $refusal"
[ "$peak" -le $((budget + bare)) ] || fail "the process took $peak bytes"
ask "${port[0]}" '{"cmd":"GET","key":"key:0000000000000007"}' | grep -q '"value"' ||
    fail "reads do not go on"
said=$(load "${port[0]}" insist)
grep -q '"code":"out_of_memory"' <<<"$said" && grep -q '"outcome":"refused"' <<<"$said" ||
    fail "JSON does not say why: $said"
kill_node n2
start n2 "${port[@]}" --memory-bytes "$budget"
wait_ready "${port[0]}"
peak=$(awk '$1 == "VmHWM:" { all = $2 } $1 == "RssFile:" { print (all - $2) * 1024 }' \
    "/proc/${pids[n2]}/status")
bound=$((budget * 100 / 60))
restart="the restart peaked at $(mib "$peak") MiB of heap; the bound is $(mib "$bound") MiB"
echo "$restart"
read -r gone _ < <(load "${port[0]}" delete 0 $((kept / 10)))
[ "$gone" = $((kept / 10)) ] || fail "only $gone deletes of $((kept / 10)) went on"
ask "${port[0]}" '{"cmd":"SET","key":"one more","value":"v"}' | grep -q '"ok":true' ||
    fail "writes do not go on after the deletes"
# This comes last, so that a miss hides no other check.
[ "$peak" -le "$bound" ] || fail "$restart"
verdict PASS "$each bytes a key; a used-up budget refuses values, and nothing else"
