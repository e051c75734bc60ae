#!/usr/bin/env bash
# A cluster goes from the last release to this one under load, and loses no acknowledged write.
# Afterwards the last release refuses its directories as too new.
#
#     [NODES=3] rolling_upgrade.sh RELEASE masterless|primary-secondary one_at_a_time|all_at_once
#
# The binary of RELEASE is $PEERAGE_OLD. Without that, it is built from the history and kept in
# target/releases. With PEERAGE_TIMED=1, a key may pause only for one restart and an election.
set -euo pipefail
source "$(dirname "$0")/../harness/lib.sh"

[ $# = 3 ] || fail "usage: rolling_upgrade.sh RELEASE MODE UPGRADE"
release=$1 mode=$2 upgrade=$3 count=${NODES:-3} election_ms=1500
old=${PEERAGE_OLD:-$root/target/releases/$release/peerage}
if [ -z "${PEERAGE_OLD:-}" ] && [ ! -x "$old" ]; then
    git -C "$root" cat-file -e "$release^{commit}" ||
        fail "this clone lacks the commit $release; fetch it, or name its binary in PEERAGE_OLD"
    mkdir "$work/old"
    git -C "$root" archive "$release" | tar -x -C "$work/old"
    # The load is light, so the build is unoptimised and has no semantic search.
    (cd "$work/old" && cargo build --locked --quiet --no-default-features --target-dir target)
    install -D "$work/old/target/debug/peerage" "$old"
    rm -r "${work:?}/old"
fi

now_ms() { date +%s%3N; }
ask_node() { "$PEERAGE" "${@:2}" --addr "127.0.0.1:${ports[$1]}" -o table; } # INDEX COMMAND...
says() { [[ $("${@:2}" 2>&1 | tee /dev/stderr) =~ $1 ]]; }                    # PATTERN COMMAND...
settle() { ask_node 0 cluster wait --nodes "$count" --timeout "$patience"; }

switch() { # switch INDEX...: restarts these nodes together as new ones, and raises restart_ms
    local index began
    began=$(now_ms)
    for index in "$@"; do kill "${pids[n$((index + 1))]}"; done
    for index in "$@"; do wait "${pids[n$((index + 1))]}" || fail "no clean stop"; done
    for index in "$@"; do restart_node "$index"; done
    for index in "$@"; do eventually replies "${ports[index]}" '"ok":true' '{"cmd":"INFO"}'; done
    restart_ms=$(($(now_ms) - began > restart_ms ? $(now_ms) - began : restart_ms))
}

measured() { # measured UPGRADE: runs it, and reports for how long a key could not be written
    python3 "$here/pause_probe.py" "${ports[@]}" >"$work/pause" &
    pids[probe]=$! restart_ms=0
    sleep 1
    "$1"
    settle
    kill "${pids[probe]}" && wait "${pids[probe]}"
    unset "pids[probe]"
    echo "$1: the longest pause took $(<"$work/pause") ms, and the longest restart $restart_ms ms"
    ! is_timed || (($(<"$work/pause") <= restart_ms + election_ms)) || fail "the pause is too long"
    steadily "$PEERAGE" verify --addr "127.0.0.1:${ports[0]}" -o table
}

one_at_a_time() {
    local index remedy='restart every node that speaks protocol 6 with the newer release'
    switch 0
    eventually says "n2 +protocol 6 .*peer protocol 6, and this node 7; $remedy" ask_node 0 status
    for index in 0 1; do
        says "cannot settle: .*$remedy" ask_node "$index" cluster wait --timeout 60 ||
            fail "cluster wait must name the remedy"
    done
    local warning="WARN.*:${cluster_ports[1]} speaks peer protocol 6.*$remedy"
    [ "$(grep -c "$warning" "$work/n1.log")" = 1 ] || fail "n1 must warn of n2 once"
    grep -q "WARN.*speaks peer protocol 7.*$remedy" "$work/n2.log" || fail "n2 must be told why"
    for ((index = 1; index < count; index++)); do
        switch "$index"
        # Long enough to show a pause that would last until the next restart.
        sleep 4
    done
}

all_at_once() { switch "${!ports[@]}"; }

flags=(--partitions 64)
[ "$mode" = masterless ] || flags=(--mode "$mode")
PEERAGE=$old start_ring "$count" "${flags[@]}"
settle
for load in ring_load log_load; do
    python3 "$here/$load.py" "${ports[@]}" &
    pids[$load]=$!
done

measured "$upgrade"

for load in ring_load log_load; do
    kill "${pids[$load]}" || true
    wait "${pids[$load]}" || fail "$load.py found a wrong value"
    unset "pids[$load]"
done
steadily "$PEERAGE" verify --keys --addr "127.0.0.1:${ports[0]}" -o table
ask_node 0 status --check --fail-on-warning

kill "${pids[n1]}" && wait "${pids[n1]}"
PEERAGE=$old restart_node 0
eventually grep -q "this version cannot read" "$work/n1.log"
! wait "${pids[n1]}" || fail "the last release must refuse the directory"
restart_node 0
eventually ask_node 0 cluster wait --nodes "$count" --timeout 30
verdict PASS "$release, $mode, $upgrade: $count nodes upgraded under load"
