#!/usr/bin/env bash
# Runs the scripts of this folder with the binary in $PEERAGE, and prints the seconds of each.
#
#   tests/show/run.sh [GROUP ...]      clients queues sites storage records tools; default all
#
# The output of a script is shown only if it fails; the others still run.
#
#   PEERAGE_FULL=1    runs them at full size
#   PEERAGE_TIMED=1   also checks the time limits that their headers state
#   PEERAGE_CLIENTS   a directory that keeps the libraries from pip and npm between runs
#   PEERAGE_PLANTED   a binary with planted bugs, so that page.sh draws real violations
#
# They need Python 3.11 and the Debian packages python3-venv, redis-tools, ruby-sidekiq, iproute2,
# strace, procps, php-cli, php-predis, php-redis, php-symfony-cache and chromium.
set -euo pipefail
source "$(dirname "$0")/../harness/lib.sh"

# Group, lane and script. Lanes run side by side, each one script at a time. Scripts that keep a
# core busy share one lane, and those that mostly wait share the other.
table='clients busy    clients.sh
clients busy    cluster_clients.sh
clients busy    libraries.sh
clients busy    caches.sh
clients busy    python.sh
queues  busy    queues.sh
queues  busy    queues/faults.py
queues  busy    transfers.py
queues  busy    sentinel.sh
queues  busy    failover.sh
records busy    records/grow.sh
records busy    records/import_export.sh
records busy    records/search_fields.py
storage busy    storage/self_sync.sh
storage busy    storage/sync_before_ack.sh
storage waiting storage/batch_steps.sh
storage waiting storage/deletes.sh
storage waiting storage/expiry.sh
storage waiting storage/healing.sh
sites   busy    sites/faults.py
sites   busy    sites/prediction.py
sites   busy    sessions.sh
tools   waiting dev.sh
tools   busy    page/page.sh'
script_seconds_max=$(size 1200 7200)

cd "$here"
mapfile -t groups < <(awk '!seen[$1]++ { print $1 }' <<<"$table")
[ $# -gt 0 ] || set -- "${groups[@]}"
for group in "$@"; do
    [[ " ${groups[*]} " = *" $group "* ]] || fail "no group $group; there are: ${groups[*]}"
done
strays=$({ find . -name '*.sh' -o -type f -perm -u+x && grep -rlzP '\A#!' .; } | cut -c 3- |
    sort -u | grep -vxF -e run.sh -f <(awk '{ print $3 }' <<<"$table") || true)
[ -z "$strays" ] || fail "these scripts belong to no group: ${strays//$'\n'/ }"

run_lane() { # run_lane SCRIPT...
    local script began log code
    job=
    # `timeout` gives a script and its nodes a process group, and passes a signal on to all of it.
    trap '[ -z "$job" ] || { kill "$job"; wait; }; exit 1' TERM
    for script in "$@"; do
        began=$SECONDS log=$work/${script//\//-}.out code=0
        timeout --verbose --kill-after 20 "$script_seconds_max" "./$script" >"$log" 2>&1 &
        job=$!
        wait "$job" || code=$?
        kill -9 -- "-$job" 2>/dev/null || true
        job=
        if [ "$code" = 0 ]; then
            printf 'PASS %4d s  %s\n' $((SECONDS - began)) "$script"
            grep -E '(SKIP|WARNING) sites' "$log" || true
        else
            cat "$log"
            printf 'FAIL %4d s  %s (exit code %d)\n' $((SECONDS - began)) "$script" "$code"
            echo "$script" >>"$work/failed"
        fi
    done
}

before_removal() {
    kill $(jobs -p) 2>/dev/null || true
    wait
}

export PEERAGE_CLIENTS=$clients
[ "${PEERAGE_FULL:-}" = 1 ] || prefer_memory
lanes=()
for lane in busy waiting; do
    mapfile -t scripts < <(awk -v lane=$lane -v groups=" $* " \
        '$2 == lane && index(groups, " " $1 " ") { print $3 }' <<<"$table")
    run_lane "${scripts[@]}" </dev/null &
    lanes+=($!)
done
for lane in "${lanes[@]}"; do wait "$lane"; done
[ ! -e "$work/failed" ] || fail "$(xargs <"$work/failed")"
verdict PASS "$* in $SECONDS s"
