#!/usr/bin/env bash
# redis-py, ioredis and Sidekiq, configured for Sentinel, write while each node in turn is killed,
# and no acknowledged write is lost. Prints the longest pause between two writes of each client.
#
#   tests/clients/sentinel.sh [standalone | primary-secondary ...]
set -euo pipefail
source "$(dirname "$0")/../harness/lib.sh"
need redis-cli redis-tools
need sidekiq ruby-sidekiq
python_clients
node_clients
[ $# -gt 0 ] || set -- standalone primary-secondary

# Each writer prints the number and the time in milliseconds of every acknowledged write.
writers=(redis-py ioredis sidekiq)
spawn() { # spawn NAME COMMAND...
    "${@:2}" >"$data/$1" 2>"$work/$1.log" &
    pids[$1]=$!
}

has_lines() { [ "$(wc -l <"$data/$1")" -ge "$2" ]; }

await_work() {
    local client
    for client in "${writers[@]}" worker; do
        eventually has_lines "$client" $(($(wc -l <"$data/$client") + 10))
    done
}

stored() { # stored WRITER: the numbers that the cluster has
    if [ "$1" = sidekiq ]; then
        redis-cli -p "${ports[0]}" LRANGE queue:kept 0 -1 | grep -oP '"args":\[\K\d+'
    else
        redis-cli -p "${ports[0]}" LRANGE "$1" 0 -1
    fi
}

has_lost_nothing() { ! cut -d ' ' -f 1 "$data/$1" | grep -vxFf <(stored "$1"); }

for mode in "$@"; do
    flags=(--redis-mode "$mode")
    [ "$mode" != primary-secondary ] || flags=(--mode "$mode")
    data=$(mktemp -d "$work/$mode.XXXXXX")
    (cd "$data" && touch "${writers[@]}" worker)
    start_cluster "${flags[@]}"
    export SENTINEL_PORTS="${ports[*]}" NODE_PATH=$clients/node_modules
    spawn redis-py "$python" "$here/sentinel/writer.py"
    spawn ioredis node "$here/sentinel/writer.cjs"
    spawn sidekiq ruby "$here/sentinel/jobs.rb"
    spawn worker sidekiq --require "$here/sentinel/jobs.rb" --concurrency 2
    await_work
    for index in 0 1 2; do
        kill_node "n$((index + 1))"
        await_work
        restart_node "$index" "${flags[@]}"
        wait_connected
        await_work
    done
    for writer in "${writers[@]}"; do kill_node "$writer"; done
    for writer in "${writers[@]}"; do
        eventually has_lost_nothing "$writer"
        awk -v who="$mode, $writer" 'NR > 1 && $2 - last > most { most = $2 - last } { last = $2 }
            END { print who ": " NR " writes, longest pause " most " ms" }' "$data/$writer"
    done
    kill_all
done
verdict PASS "no acknowledged write was lost in $*"
