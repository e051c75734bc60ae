#!/usr/bin/env bash
# Kills the coordinator of a batch with kill -9 at each step, on five nodes. A step is a
# send, a log write or an fsync; strace kills the process before the first, then the second, and so
# on, until the batch succeeds. Every round uses the same data and request. The batch must end
# complete or absent, and complete if it was acknowledged.
#
# The small form kills at fsyncs, and the coordinator stays away. At full size it also restarts, and
# the kills must cover every stage from nothing written to acknowledged. That takes several minutes.
set -euo pipefail
source "$(dirname "$0")/../harness/lib.sh"
need strace strace
need redis-cli redis-tools

options=(--shards 1 --segment-bytes $((1 << 20)))
mapfile -t keys < <(seq -f 'key-%g' 12)
declare -A seen=()

bulk() { # bulk VALUE REQUEST-ID: through the coordinator
    local items
    items=$(printf '{"key":"%s","value":"'"$1"'"},' "${keys[@]}")
    ask "${ports[0]}" "{\"cmd\":\"BULK_SET\",\"request_id\":\"$2\",\"items\":[${items%,}]}" 2>&1
}

look() { # sets `shown` to none or all, by what another node reads of the new values
    local values
    # The keys stay locked until other nodes have settled the transaction.
    eventually redis-cli -e -p "${ports[1]}" MGET "${keys[@]}" >/dev/null
    values=$(redis-cli -p "${ports[1]}" MGET "${keys[@]}" | sort -u | xargs)
    case $values in
        old) shown=none ;;
        "new old") fail "$round: half a batch is read" ;;
        new) shown=all ;;
        *) fail "$round: acknowledged values are not read: $values" ;;
    esac
}

# Sets `is_through` where the batch was over before the coordinator came to that call.
play() { # play away|back THREAD CALL COUNT
    round="$2 before $3 $4, $1"
    rm -rf "$data" && cp -a "$work/before" "$data"
    for index in 0 1 2 3 4; do restart_node "$index" "${options[@]}"; done
    wait_connected
    # What replicas say to one another after a start is no step of the batch.
    sleep 1.5
    local thread reply at_once
    thread=$(basename "$(dirname "$(grep -lx "$2" "/proc/${pids[n1]}"/task/*/comm)")")
    strace -qq -o "$work/trace" -p "$thread" -e trace="$3" -e inject="$3:signal=KILL:when=$4" &
    pids[strace]=$!
    until grep -q '^TracerPid:.[1-9]' "/proc/$thread/status"; do
        kill -0 "${pids[strace]}" || fail "strace may not attach to a process here"
        sleep 0.01
    done
    reply=$(bulk new 0000000000000000000000000000beef)
    [ -z "$reply" ] || is_through=yes
    [[ -z $reply || $reply == *'"ok":true'* ]] || fail "$round: $reply"
    kill -9 "${pids[n1]}" 2>/dev/null || true
    wait "${pids[n1]}" "${pids[strace]}" 2>/dev/null || true
    unset "pids[n1]" "pids[strace]"
    [ -n "$reply" ] || [ "$(grep -c "^$3(" "$work/trace")" = "$4" ] || fail "$round: it hung"
    look
    at_once=$shown
    [[ -z $reply || $shown == all ]] || fail "$round: acknowledged, and $shown of it is there"
    [ "$1" = away ] || restart_node 0 "${options[@]}"
    look
    [[ $at_once == none || $shown == all ]] || fail "$round: what was read is gone"
    local story="$at_once, then $shown${reply:+, acknowledged}"
    seen[$story]=$((${seen[$story]:-0} + 1))
    echo "$round: $story"
    kill_all
}

data=$work/data
start_ring 5 "${options[@]}"
"$PEERAGE" cluster wait --nodes 5 --timeout 120 --addr "127.0.0.1:${ports[0]}" >/dev/null
reply=$(bulk old 0000000000000000000000000000cafe)
[[ $reply == *'"ok":true'* ]] || fail "the first batch failed: $reply"
eventually replicas_are_equal
sleep 2 # for the nodes to forget that transaction
kill_all
mv "$data" "$work/before"

steps=("log fdatasync") stories=("all, then all, acknowledged")
if [ "${PEERAGE_FULL:-}" = 1 ]; then
    steps+=("shard-0 writev" "shard-0 sendto" "log pwritev")
    stories+=("none, then none" "all, then all")
fi
for fate in $(size away "away back"); do
    for step in "${steps[@]}"; do
        is_through=""
        for ((count = 1; ${#is_through} == 0; count++)); do play "$fate" $step "$count"; done
    done
done
said=""
for story in "${stories[@]}"; do
    [ -n "${seen[$story]:-}" ] || fail "no kill left this behind: $story"
    said+="; $story: ${seen[$story]}"
done
verdict PASS "no half, nothing acknowledged lost$said"
