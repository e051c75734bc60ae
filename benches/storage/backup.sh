#!/usr/bin/env bash
# The speed and client memory of backup and restore. For each number of keys (by default 500,000
# and 5 million), three nodes are filled, backed up, and restored into three new nodes. A second
# backup, of the new nodes, must hold as many keys.
#
# Usage: backup.sh [KEYS ...]
set -euo pipefail
source "$(dirname "$0")/../../tests/harness/lib.sh"

measure() { # measure LABEL KEYS COMMAND...: prints the time, the rate and the peak memory
    python3 - "$@" <<'PY'
import resource, subprocess, sys, time
label, keys, *command = sys.argv[1:]
start = time.monotonic()
subprocess.run(command, check=True, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)
seconds = time.monotonic() - start
peak = resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss / 1024
print(f"{label:8}{keys:>9} keys{seconds:8.1f} s{int(keys) / seconds:10.0f} keys/s{peak:6.0f} MiB")
PY
}

new_cluster() { # replaces the cluster with three empty nodes, and sets addr
    kill_all
    rm -rf "$work"/n[123]
    start_ring 3
    addr=127.0.0.1:${ports[0]},127.0.0.1:${ports[1]},127.0.0.1:${ports[2]}
}

sizes=("$@")
[ $# -gt 0 ] || sizes=(500000 5000000)
for keys in "${sizes[@]}"; do
    new_cluster
    awk -v keys="$keys" 'BEGIN {
        print "key,value"
        for (i = 0; i < keys; i++) printf "key:%09d,%0100d\n", i, i
    }' | "$PEERAGE" import - --addr "$addr" >/dev/null
    measure create "$keys" "$PEERAGE" backup create "$work/backup" --replace --addr "$addr"
    measure verify "$keys" "$PEERAGE" backup verify "$work/backup"
    new_cluster
    measure restore "$keys" "$PEERAGE" backup restore "$work/backup" --addr "$addr"
    found=$("$PEERAGE" backup create "$work/again" --replace --addr "$addr" -o json |
        python3 -c 'import json, sys; print(sum(row["keys"] for row in json.load(sys.stdin)))')
    [ "$found" = "$keys" ] || fail "$found keys were restored instead of $keys"
done
verdict PASS "every key was restored"
