#!/usr/bin/env bash
# Prints every figure that docs/benchmarks.md and the README quote, each after its command.
#
#   benches/figures.sh BINARY [SECTION ...]      default all sections; --list names them
#
# Run it on an idle machine. It first builds the load generator and fetches the other servers and
# the embedding model, and then measures for at most LIMIT seconds (default 840). Sections that
# fail or run out of time are named at the end, and the exit code is then 1.
set -euo pipefail

# Each line is a section's name and its command.
sections='cluster   benches/peers/run.sh --nodes 3 --durable'
sections+=' --only peerage,primary-secondary,redis,etcd'
sections+=' --loads set,get,a --rates 2000 --seconds 1 --slices 3
single    benches/single_node.sh
counts    benches/counts.py "$PEERAGE" --only SET --only GET --only HSET --only EVAL
scale     benches/cluster/scale.sh
modes     REQUESTS=20000 benches/requests/modes.sh
hashes    REQUESTS=60000 benches/requests/collections.sh
queues    DURATION=2 benches/queues/queue_speed.sh throughput bytes wake-up bullmq
feed      WRITES=1000 ROUNDS=3 REQUESTS=50000 benches/requests/feed_speed.sh
search    VALUES=100000 benches/search/text.py
fields    benches/search/fields.py
sites     RUN_SECONDS=2 benches/cluster/sites.py latency visibility bytes
memory    benches/storage/memory.sh
tls       ROUNDS=3 REQUESTS=40000 benches/requests/tls_cost.sh
backup    benches/storage/backup.sh 300000
import    benches/storage/import_speed.sh 200000'

refuse() {
    echo "$1" >&2
    exit 2
}

command_of() { awk -v name="$1" '$1 == name { sub(/^[a-z]+ +/, ""); print }' <<<"$sections"; }

if [ "${1:-}" = --list ]; then
    echo "$sections"
    exit
fi
[[ -f ${1:-} && -x $1 ]] || refuse "usage: benches/figures.sh BINARY [SECTION ...]"
PEERAGE=$(realpath "$1")
export PEERAGE
shift
cd "$(dirname "$0")/.."
mapfile -t all < <(cut -d ' ' -f 1 <<<"$sections")
[ $# -gt 0 ] || set -- "${all[@]}"
for name in "$@"; do
    [ -n "$(command_of "$name")" ] || refuse "there is no section $name; choose from: ${all[*]}"
done

[[ " $* " != *" cluster "* ]] || benches/peers/run.sh --help >/dev/null
[[ " $* " != *" search "* ]] || "$PEERAGE" model fetch >&2 || true

echo "$("$PEERAGE" --version), SHA-256 $(sha256sum <"$PEERAGE" | cut -c 1-12)"
echo "$(nproc) cores of$(grep -m 1 '^model name' /proc/cpuinfo | cut -d : -f 2), $(uname -sr)"
echo "load average $(cut -d ' ' -f 1 /proc/loadavg)"

# `timeout` gives a section its own process group, which Ctrl-C does not reach.
job=""
trap '[ -z "$job" ] || kill "$job"' EXIT
SECONDS=0
missing=()
for name in "$@"; do
    command=$(command_of "$name")
    left=$((${LIMIT:-840} - SECONDS))
    printf '\n## %s (at %d s): %s\n' "$name" "$SECONDS" "$command"
    if [ "$left" -gt 0 ]; then
        timeout --kill-after 5 "$left" bash -c "$command" </dev/null &
        job=$!
        wait "$job" || missing+=("$name")
        job=""
    else
        missing+=("$name")
    fi
done
printf '\n## done in %d s\n' "$SECONDS"
if [ ${#missing[@]} -gt 0 ]; then
    echo "failed or ran out of time: ${missing[*]}"
    exit 1
fi
