#!/usr/bin/env bash
# A three-node cluster of the first release is upgraded node by node under writes and deletes, is
# rolled back and upgraded again, and then grows. The old binary is $PEERAGE_OLD, or is built.
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

if [ -z "${PEERAGE_OLD:-}" ]; then
    mkdir "$work/old"
    git -C "$root" archive e919b45 | tar -x -C "$work/old"
    (cd "$work/old" && cargo build --release --locked --quiet --target-dir target)
    PEERAGE_OLD=$work/old/target/release/peerage
fi
mapfile -t extra < <(free_ports 4)

PEERAGE=$PEERAGE_OLD start_ring 3 --partitions 64
addr=(--addr "127.0.0.1:${ports[0]}" -o table)
python3 "$here/ring_load.py" "${ports[@]}" "${extra[0]}" &
pids[load]=$!

switch() { # switch BINARY INDEX...: restarts these nodes, one at a time
    local binary=$1 index node
    shift
    for index in "$@"; do
        node=n$((index + 1))
        kill "${pids[$node]}"
        wait "${pids[$node]}" || fail "$node did not stop cleanly"
        PEERAGE=$binary restart_node "$index"
        wait_ready "${ports[index]}"
        sleep 2
    done
}
refused() { # refused TEXT COMMAND...: the command must fail and say TEXT
    local text=$1
    shift
    if "$@" >"$work/said" 2>&1 || ! grep -q -- "$text" "$work/said"; then
        fail "$* must be refused with '$text': $(cat "$work/said")"
    fi
}
verify() { steadily "$PEERAGE" verify --keys "${addr[@]}"; }

sleep 2
switch "$PEERAGE" 0
echo "n1 is new"
refused "previous release" "$PEERAGE" cluster upgrade --yes "${addr[@]}"
"$PEERAGE" bucket create mixed "${addr[@]}"
switch "$PEERAGE" 1 2
refused "cluster upgrade" "$PEERAGE" cluster remove n3 --yes "${addr[@]}"
"$PEERAGE" bucket create new "${addr[@]}"
echo "all are new; rolling back"
switch "$PEERAGE_OLD" 2 0 1
verify
echo "all are old; upgrading"
switch "$PEERAGE" 0 1 2
"$PEERAGE" cluster upgrade --yes "${addr[@]}"

seed=(--seed "127.0.0.1:${cluster_ports[0]}")
PEERAGE=$PEERAGE_OLD start old "${extra[2]}" "${extra[3]}" "${seed[@]}"
start n4 "${extra[0]}" "${extra[1]}" "${seed[@]}"
"$PEERAGE" cluster wait --nodes 4 --timeout 120 "${addr[@]}"
grep -q upgrade_needed "$work/old.log" || fail "an old node was not refused: $(cat "$work/old.log")"
kill_node n2
refused "has format 3" timeout 20 "$PEERAGE_OLD" serve --data-dir "$work/n2" --port 0
restart_node 1
"$PEERAGE" cluster wait --nodes 4 --timeout 120 "${addr[@]}"

kill "${pids[load]}"
wait "${pids[load]}" || fail "the load found a wrong value"
unset "pids[load]"
verify
"$PEERAGE" status "${addr[@]}"
verdict PASS "upgraded, rolled back, upgraded and grown to four nodes under load"
