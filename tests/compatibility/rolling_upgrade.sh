#!/usr/bin/env bash
# A three-node cluster of an earlier release is upgraded node by node under load, is rolled back and
# upgraded again, moves to the newest feature level, and then grows.
#
#     rolling_upgrade.sh [RELEASE [MODE]]
#
# Without arguments it runs e919b45, and each later release in both modes. The binary of a release
# is $PEERAGE_OLD if a release is named. Otherwise it is built from the history, and is kept in
# target/releases. A release of a lower feature level must be refused after the upgrade.
set -euo pipefail
source "$(dirname "$0")/../harness/lib.sh"

# The load is light, so the build is unoptimised and has no semantic search.
build() { # build RELEASE: sets PEERAGE_OLD
    PEERAGE_OLD=$root/target/releases/$1/peerage
    [ ! -x "$PEERAGE_OLD" ] || return 0
    git -C "$root" cat-file -e "$1^{commit}" ||
        fail "this clone lacks the commit $1; fetch it, or name its binary in PEERAGE_OLD"
    mkdir "$work/$1"
    git -C "$root" archive "$1" | tar -x -C "$work/$1"
    (cd "$work/$1" && cargo build --locked --quiet --no-default-features --target-dir target)
    install -D "$work/$1/target/debug/peerage" "$PEERAGE_OLD"
    rm -r "${work:?}/$1"
}

if [ $# = 0 ]; then
    PEERAGE_OLD='' bash "$0" e919b45
    for release in ba1197c afe88a1 93ecfef 7550ea5 6cd6913d; do
        PEERAGE_OLD='' bash "$0" "$release" masterless
        PEERAGE_OLD='' bash "$0" "$release" primary-secondary
    done
    exit
fi
release=$1 mode=${2:-masterless} new_level=6
case $release in
e919b45) old_level=1 ;;
ba1197c) old_level=2 ;;
afe88a1) old_level=3 ;;
93ecfef) old_level=4 ;;
7550ea5) old_level=5 ;;
6cd6913d) old_level=6 ;;
*) fail "no release $release; there are e919b45, ba1197c, afe88a1, 93ecfef, 7550ea5 and 6cd6913d" ;;
esac
[ -n "${PEERAGE_OLD:-}" ] || build "$release"
mapfile -t extra < <(free_ports 4)
loads=(ring_load)
[ "$old_level" = 1 ] || loads+=(log_load)
flags=(--partitions 64)
[ "$mode" = masterless ] || flags=(--mode "$mode")

PEERAGE=$PEERAGE_OLD start_ring 3 "${flags[@]}"
addr=(--addr "127.0.0.1:${ports[0]}" -o table)
for load in "${loads[@]}"; do
    python3 "$here/$load.py" "${ports[@]}" "${extra[0]}" &
    pids[$load]=$!
done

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
verify() { steadily "$PEERAGE" verify "$@" "${addr[@]}"; }

sleep 2
switch "$PEERAGE" 0
echo "n1 is new"
if ((old_level < new_level)); then
    refused "earlier release" "$PEERAGE" cluster upgrade --yes "${addr[@]}"
fi
"$PEERAGE" bucket create mixed "${addr[@]}"
verify
switch "$PEERAGE" 1 2
if [ "$old_level" = 1 ]; then
    refused "cluster upgrade" "$PEERAGE" cluster remove n3 --yes "${addr[@]}"
fi
"$PEERAGE" bucket create new "${addr[@]}"
echo "all are new; rolling back"
switch "$PEERAGE_OLD" 2 0 1
verify --clocks
echo "all are old; upgrading"
switch "$PEERAGE" 0 1 2
"$PEERAGE" cluster upgrade --yes "${addr[@]}"
ask "${ports[0]}" '{"cmd":"STATUS"}' | grep -q "\"feature_level\":$new_level" ||
    fail "the level is not $new_level"
verify

seed=(--seed "127.0.0.1:${cluster_ports[0]}")
start n4 "${extra[0]}" "${extra[1]}" "${seed[@]}"
"$PEERAGE" cluster wait --nodes 4 --timeout 120 "${addr[@]}"
if ((old_level < new_level)); then
    PEERAGE=$PEERAGE_OLD start old "${extra[2]}" "${extra[3]}" "${seed[@]}"
    eventually grep upgrade_needed "$work/old.log"
    kill_node n2
    reason="has format 5"
    ((old_level < 5)) || reason="this version cannot read"
    refused "$reason" timeout 20 "$PEERAGE_OLD" serve --data-dir "$work/n2" --port 0
    restart_node 1
    "$PEERAGE" cluster wait --nodes 4 --timeout 120 "${addr[@]}"
fi

for load in "${loads[@]}"; do
    kill "${pids[$load]}" || true
    wait "${pids[$load]}" || fail "$load.py found a wrong value"
    unset "pids[$load]"
done
verify --keys
"$PEERAGE" status "${addr[@]}"
verdict PASS "$release, $mode: upgraded, rolled back, upgraded and grown to four nodes under load"
