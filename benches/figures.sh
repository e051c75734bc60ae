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
sections='cluster   benches/peers/run.sh --nodes 3 --durable --only peerage,primary-secondary,redis,etcd --loads set,get,a --rates 2000 --seconds 1 --slices 3
single    benches/single_node.sh
counts    benches/counts.py "$PEERAGE"
scale     tests/show/scale.sh
modes     REQUESTS=20000 tests/show/modes.sh
hashes    REQUESTS=60000 tests/show/collections.sh
queues    DURATION=2 tests/show/queue_speed.sh throughput bytes wake-up bullmq
feed      WRITES=1000 ROUNDS=3 REQUESTS=50000 tests/show/feed_speed.sh
search    VALUES=100000 tests/show/search.sh
fields    tests/show/search_fields_speed.sh
sites     RUN_SECONDS=2 tests/show/sites/figures.py latency visibility bytes
memory    tests/show/memory.sh
tls       ROUNDS=3 REQUESTS=40000 tests/show/tls_cost.sh
backup    tests/show/backup.sh 300000
import    tests/show/import_speed.sh 200000'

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
