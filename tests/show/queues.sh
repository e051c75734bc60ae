#!/usr/bin/env bash
# Job queue libraries, unmodified, on three nodes. Producers use the first node, and workers the
# other two. The versions are pinned in queues/, except Sidekiq, which is Debian's ruby-sidekiq.
#
#   [BACKLOG=5000] tests/show/queues.sh [--redis | --primary-secondary] [CASE ...]
#
#   bullmq celery rq dramatiq sidekiq   masterless, with --redis-mode standalone
#   bullmq-tag                          masterless, with a {tag} prefix in an ordinary database
#   bullmq-primary                      primary-secondary mode
#
# The default is every case. --redis runs them against one redis-server instead, which checks the
# cases themselves, and --primary-secondary runs them all in that mode. BACKLOG is the number of
# tasks that wait before Celery's workers start.
set -euo pipefail
source "$(dirname "$0")/../harness/lib.sh"
need redis-cli redis-tools

forced=
case ${1:-} in --redis | --primary-secondary) forced=${1#--} && shift ;; esac
[ $# -gt 0 ] || set -- bullmq celery rq dramatiq sidekiq bullmq-tag bullmq-primary
declare -A databases=([bullmq]=1 [celery]=2 [rq]=3 [dramatiq]=4 [sidekiq]=5 [bullmq-tag]=0
    [bullmq-primary]=6)
for case in "$@"; do
    [ -n "${databases[$case]:-}" ] || fail "no case $case; there are: ${!databases[*]}"
done

running=
serve() { # serve standalone|masterless|primary-secondary|redis: replaces other servers
    [ "$running" != "$1" ] || return 0
    kill_all
    running=$1
    data=$(mktemp -d "$work/$1.XXXXXX")
    if [ "$1" = redis ]; then
        start_redis
        ports=("$redis_port" "$redis_port" "$redis_port")
    elif [ "$1" = standalone ]; then
        start_cluster --redis-mode standalone
    else
        start_cluster --mode "$1"
    fi
}

run_case() { # run_case CASE
    # On expiry `timeout` signals its whole process group, which includes the workers.
    local limit=(timeout --kill-after 10 400) prefix=()
    case $1 in
    bullmq*)
        [ "$1" != bullmq-tag ] || prefix=('{jobs}')
        node_packages "$here/queues/package.json" "$clients/queues"
        "${limit[@]}" node "$here/queues/bullmq_jobs.cjs" "${prefix[@]}"
        ;;
    sidekiq)
        need sidekiq ruby-sidekiq
        "${limit[@]}" ruby "$here/queues/sidekiq_jobs.rb"
        ;;
    *)
        python_packages "$here/queues/requirements.txt" "$clients/queues/venv"
        (cd "$here/queues" && "${limit[@]}" "$python" -m unittest "$1_jobs")
        ;;
    esac
}

export QUEUE_URLS QUEUE_FOLDER
failed=()
for case in "$@"; do
    echo "== $case ($SECONDS s)"
    database=${databases[$case]}
    mode=standalone
    [ "$case" != bullmq-tag ] || mode=masterless
    [ "$case" != bullmq-primary ] || mode=primary-secondary
    serve "${forced:-$mode}"
    QUEUE_URLS=$(printf "redis://127.0.0.1:%s/$database " "${ports[@]}")
    QUEUE_FOLDER=$work/$case
    mkdir "$QUEUE_FOLDER"
    if ! run_case "$case"; then
        failed+=("$case")
        find "$work" -maxdepth 2 \( -path "$work/n?.log" -o -path "$QUEUE_FOLDER/*.log" \) \
            -exec tail -v -n 30 {} +
    fi
done
[ ${#failed[@]} = 0 ] || fail "${failed[*]}"
verdict PASS "$* ran their jobs in $SECONDS s"
