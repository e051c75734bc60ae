#!/usr/bin/env bash
# Runs the test scripts with the binary in $PEERAGE, and prints the seconds of each.
#
#   tests/run_scripts.sh [SUBJECT ...]      folders of the table below; default all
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
source "$(dirname "$0")/harness/lib.sh"

# Lane and script. Lanes run side by side, each one script at a time. Scripts that keep a
# core busy share one lane, and those that mostly wait share the other.
table='
busy    clients/basic_commands.sh
busy    clients/cluster_clients.sh
busy    clients/libraries.sh
busy    clients/documents.sh
busy    clients/caches.sh
busy    clients/python.sh
busy    queues/job_queues.sh
busy    queues/faults.py
busy    consensus/transfers.py
busy    clients/sentinel.sh
busy    clients/failover.sh
busy    membership/grow.sh
busy    migration/import_export.sh
busy    search/random_queries.py
busy    storage/self_sync.sh
busy    storage/sync_before_ack.sh
waiting storage/batch_steps.sh
waiting storage/deletes.sh
waiting storage/expiry.sh
waiting storage/healing.sh
busy    sites/faults.py
busy    sites/prediction.py
busy    sites/sessions.sh
waiting command_line/dev.sh
busy    simulator/page/page.sh
'
script_seconds_max=$(size 1200 7200)

cd "$here"
mapfile -t subjects < <(awk -F '[ /]+' 'NF && !seen[$2]++ { print $2 }' <<<"$table")
[ $# -gt 0 ] || set -- "${subjects[@]}"
for subject in "$@"; do
    [[ " ${subjects[*]} " = *" $subject "* ]] || fail "$subject is not among: ${subjects[*]}"
done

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
    mapfile -t scripts < <(awk -v lane=$lane -v subjects=" $* " \
        '{ split($2, path, "/") } $1 == lane && index(subjects, " " path[1] " ") { print $2 }' \
        <<<"$table")
    run_lane "${scripts[@]}" </dev/null &
    lanes+=($!)
done
for lane in "${lanes[@]}"; do wait "$lane"; done
[ ! -e "$work/failed" ] || fail "$(xargs <"$work/failed")"
verdict PASS "$* in $SECONDS s"
