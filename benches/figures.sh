#!/usr/bin/env bash
# Prints the tables of docs/benchmarks.md, in about four minutes. Run it on an idle machine.
#
#   benches/figures.sh BINARY [--write]      --write also puts the tables into that page
#
#   COMMIT            the commit that BINARY was built from; default HEAD
#   PEERS             a build of the load generator, benches/peers; without it Cargo builds one
#   SLICES=5          slices for each figure, which is their median
#   SLICE_SECONDS=2   the length of a slice
#
# benches/peers/servers.sh fetches Redis and etcd. The data goes to TMPDIR, which must be on a disk.
set -euo pipefail
if ! [[ -f ${1:-} && -x $1 && ${2:---write} = --write && $# -le 2 ]]; then
    echo "usage: benches/figures.sh BINARY [--write]" >&2
    exit 2
fi
PEERAGE=$(realpath "$1")
source "$(dirname "$0")/../tests/harness/lib.sh"
cd "$root"
. benches/peers/servers.sh
need redis-server redis-server
need etcd etcd-server
slices=${SLICES:-5}

provenance() {
    local commit redis etcd processor
    commit=${COMMIT:-$(git rev-parse --short=7 HEAD)}
    redis=$(redis-server --version | sed 's/.* v=\([^ ]*\).*/\1/')
    etcd=$(etcd --version | sed -n 's/^etcd Version: //p')
    processor=$(sed -n '/^model name/{s/.*: //p;q}' /proc/cpuinfo)
    echo "Measured with Peerage at commit $commit, Redis $redis and etcd $etcd, on $(nproc) cores" \
        "of $processor. The load average was $(cut -d ' ' -f 1 /proc/loadavg) at the start." |
        fmt -w 100
}

table() { # table TITLE COLUMN...
    printf '\n### %s\n\n|' "$1"
    printf ' %s |' "${@:2}"
    printf '\n|'
    printf ' --- |%.0s' "${@:2}"
    echo
}

compare() { # compare SUFFIX OPTION...: rows from the load generator; SUFFIX follows the load's name
    benches/peers/run.sh --durable --slices "$slices" --seconds "${SLICE_SECONDS:-2}" "${@:2}" |
        awk -F ' *[|] *' -v suffix="$1" '
            BEGIN { name["peerage"] = "Peerage"; name["redis"] = "Redis"; name["etcd"] = "etcd"
                    name["primary-secondary"] = "Peerage, primary-secondary" }
            $3 == "durability" { load = $2 suffix }
            $2 in name { printf "| %s | %s | %d | %.1f | %.1f |\n", load, name[$2], $4, $6, $9/1e3 }'
}

tables() {
    local columns=(load system requests/s "CPU (us)" "p99 (ms)")
    provenance
    table "Three nodes" "${columns[@]}"
    compare "" --nodes 3 --only peerage,primary-secondary,redis,etcd --loads set,get
    compare "" --nodes 3 --only peerage,redis --loads incr,hset,lpush,zincrby
    table "One node" "${columns[@]}"
    compare "" --only peerage,redis --loads set,get
    compare ", pipeline 16" --only peerage,redis --loads get --pipeline 16
}

tables >"$work/tables"
sed -Ei '/^\|/ { :again; s/([0-9])([0-9]{3})\b/\1,\2/; t again }' "$work/tables"
cat "$work/tables"
if [ $# = 2 ]; then
    page=docs/benchmarks.md
    before=$(sed '/^## Results$/q' $page) after=$(sed -n '/^## Method$/,$p' $page)
    printf '%s\n\n%s\n\n%s\n' "$before" "$(<"$work/tables")" "$after" >$page
fi
