#!/usr/bin/env bash
# Measures a node's CPU time per GET and SET, in plaintext and with TLS, and for the binary in
# $BEFORE too, if that is set. REQUESTS and ROUNDS size the run; each figure is a median.
set -euo pipefail
source "$(dirname "$0")/../../tests/harness/lib.sh"
need redis-benchmark redis-tools
requests=${REQUESTS:-300000}
now=$PEERAGE

"$now" certs create n1 --dir "$work/certs" >/dev/null
server_tls=(--tls-cert-file "$work/certs/n1.crt" --tls-key-file "$work/certs/n1.key"
    --tls-ca-file "$work/certs/ca.crt" --tls-mode optional)

measure() { # LABEL BINARY [tls]: appends "LABEL COMMAND PIPELINE NANOSECONDS" to the results
    local label=$1 server=() client=() command depth count before
    [ -z "${3:-}" ] || { server=("${server_tls[@]}") client=(--tls --cacert "$work/certs/ca.crt"); }
    PEERAGE=$2 start_ring 1 --durability os --shards 1 "${server[@]}"
    for depth in 1 16; do
        for command in set get; do
            count=$((depth == 1 ? requests : 4 * requests))
            before=$(cpu_ns n1)
            redis-benchmark -p "${ports[0]}" "${client[@]}" -t $command -n $count -P $depth -c 50 \
                -d 100 -r 100000 -q >/dev/null 2>&1 || fail "redis-benchmark failed for $label"
            echo "$label $command $depth $((($(cpu_ns n1) - before) / count))" >>"$work/results"
        done
    done
    kill_node n1
    rm -r "$work/n1"
}

for _ in $(seq "${ROUNDS:-5}"); do
    [ -z "${BEFORE:-}" ] || measure before "$BEFORE"
    measure plaintext "$now"
    measure tls "$now" tls
done

python3 - "$work/results" <<'PY'
import collections, statistics, sys
samples = collections.defaultdict(lambda: collections.defaultdict(list))
for label, command, depth, ns in map(str.split, open(sys.argv[1])):
    samples[command, depth][label].append(int(ns))
for (command, depth), found in samples.items():
    ns = {label: statistics.median(values) for label, values in found.items()}
    line = f"{command} x{depth}: plaintext {ns['plaintext']:.0f} ns"
    if "before" in ns:
        line += f" ({ns['plaintext'] / ns['before'] - 1:+.1%} against {ns['before']:.0f} before)"
    print(f"{line}, TLS {ns['tls']:.0f} ns ({ns['tls'] / ns['plaintext'] - 1:+.1%})")
PY
verdict PASS "measured"
