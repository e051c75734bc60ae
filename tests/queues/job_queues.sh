#!/usr/bin/env bash
# Job queue libraries and Symfony's tag-aware cache, unmodified. Producers use the first node, and
# workers the next two. The versions are pinned here; Sidekiq and Symfony are Debian's.
#
#   [BACKLOG=1000] tests/queues/job_queues.sh [--redis | --standalone | --primary-secondary]
#                                             [CASE ...]
#
#   bullmq celery rq dramatiq sidekiq symfony   five nodes with default settings
#   bullmq-tag                                  the same, with a {tag} prefix
#   bullmq-standalone                           three nodes with --redis-mode standalone
#   bullmq-primary                              three nodes in primary-secondary mode
#   outages                                     all queues while nodes are killed and one joins
#
# The default is every case. --redis runs them against one redis-server instead, which checks the
# cases themselves, and the other options run them in that mode. BACKLOG is the number of
# tasks that wait before Celery's workers start.
set -euo pipefail
source "$(dirname "$0")/../harness/lib.sh"
need redis-cli redis-tools

forced=
case ${1:-} in --redis | --standalone | --primary-secondary) forced=${1#--} && shift ;; esac
[ $# -gt 0 ] || set -- bullmq celery rq dramatiq sidekiq symfony bullmq-tag bullmq-standalone \
    bullmq-primary outages
declare -A databases=([bullmq]=1 [celery]=2 [rq]=3 [dramatiq]=4 [sidekiq]=5 [bullmq-tag]=0
    [bullmq-primary]=6 [bullmq-standalone]=7 [symfony]=8 [outages]=0)
for case in "$@"; do
    [ -n "${databases[$case]:-}" ] || fail "no case $case; there are: ${!databases[*]}"
done

running=
serve() { # serve standalone|masterless|primary-secondary|redis|none: replaces other servers
    [ "$running" != "$1" ] || return 0
    kill_all
    running=$1
    data=$(mktemp -d "$work/$1.XXXXXX")
    if [ "$1" = redis ]; then
        start_redis
        ports=("$redis_port" "$redis_port" "$redis_port")
    elif [ "$1" = standalone ]; then
        start_cluster --redis-mode standalone
    elif [ "$1" = masterless ]; then
        ring_size=5 start_cluster
    elif [ "$1" != none ]; then
        start_cluster --mode "$1"
    fi
}

run_case() { # run_case CASE
    # On expiry `timeout` signals its whole process group, which includes the workers.
    local limit=(timeout --kill-after 10 400) prefix=()
    case $1 in
    bullmq*)
        [ "$1" != bullmq-tag ] || prefix=('{jobs}')
        node_packages "$here/package.json" "$clients/queues"
        "${limit[@]}" node "$here/bullmq_jobs.cjs" "${prefix[@]}"
        ;;
    sidekiq)
        need sidekiq ruby-sidekiq
        "${limit[@]}" ruby "$here/sidekiq_jobs.rb"
        ;;
    symfony)
        need php "php-cli, php-redis and php-symfony-cache"
        "${limit[@]}" php "$here/symfony_cache.php"
        ;;
    outages)
        need sidekiq ruby-sidekiq
        node_packages "$here/package.json" "$clients/queues"
        python_packages "$here/requirements.txt" "$clients/queues/venv"
        (cd "$here" && PEERAGE=$PEERAGE "${limit[@]}" "$python" -B outages.py)
        ;;
    *)
        python_packages "$here/requirements.txt" "$clients/queues/venv"
        (cd "$here" && "${limit[@]}" "$python" -m unittest "$1_jobs")
        ;;
    esac
}

export QUEUE_URLS QUEUE_FOLDER BACKLOG=${BACKLOG:-$(size 1000 5000)}
failed=()
for case in "$@"; do
    echo "== $case ($SECONDS s)"
    database=${databases[$case]}
    case $case in
    bullmq-standalone) serve "${forced:-standalone}" ;;
    bullmq-primary) serve "${forced:-primary-secondary}" ;;
    outages) serve none ;;
    *) serve "${forced:-masterless}" ;;
    esac
    QUEUE_URLS=$(printf "redis://127.0.0.1:%s/$database " "${ports[@]:0:3}")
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
