#!/usr/bin/env bash
# Kills one of three nodes under load and restarts it after a minute, in which it misses about
# 100,000 writes. No write may fail, and all nodes must be equal within 30 s of its return. The
# longest gap between acknowledgements is shown next to that of etcd with its leader killed, if etcd
# is installed, and next to a bare fsync on the shared disk.
set -euo pipefail
source "$(dirname "$0")/../../tests/harness/lib.sh"

load() { python3 "$root/tests/show/node_loss.py" "$1" "$2" "$work" "${@:3}"; }

tell() { # tell SYSTEM: how it went; sets writes, failed and gap
    local at_death sync
    read -r writes failed gap at_death sync <"$work/tally"
    echo "$1: $writes writes, $failed failed; at most $gap ms without an acknowledgement," \
        "$at_death ms around the death; a bare sync took up to $sync ms"
}

start_ring 3
load peerage 65 "${ports[@]}" >"$work/tally" &
pids[load]=$!
sleep 5
kill_node n2
sleep 5
wait "${pids[load]}"
unset "pids[load]"
tell Peerage
[ "$failed" = 0 ] || fail "$failed writes failed while one of three nodes was away"
restart_node 1
wait_ready "${ports[1]}"
within 30 replicas_are_equal
told="$writes writes, none failed, equal after $waited s; longest gap $gap ms"
for node in n1 n2 n3; do kill_node "$node"; done

PATH=$PATH:/usr/sbin
if ! command -v etcd >/dev/null; then
    verdict PASS "$told; etcd is not installed"
    exit
fi
mapfile -t port < <(free_ports 6)
members=$(for n in 0 1 2; do printf 'n%s=http://127.0.0.1:%s,' "$n" "${port[n + 3]}"; done)
for n in 0 1 2; do
    client=http://127.0.0.1:${port[n]} peer=http://127.0.0.1:${port[n + 3]}
    etcd --name "n$n" --data-dir "$work/etcd$n" --log-level error --initial-cluster "${members%,}" \
        --listen-client-urls "$client" --advertise-client-urls "$client" \
        --listen-peer-urls "$peer" --initial-advertise-peer-urls "$peer" >"$work/etcd$n.log" 2>&1 &
    pids[etcd$n]=$!
done
leads() { # leads PORT: whether this node of etcd is the leader
    python3 - "$1" <<'PY'
import json, sys, urllib.request
url = f"http://127.0.0.1:{sys.argv[1]}/v3/maintenance/status"
status = json.load(urllib.request.urlopen(urllib.request.Request(url, b"{}"), timeout=1))
sys.exit(status["header"]["member_id"] != status.get("leader"))
PY
}
leader=""
SECONDS=0
until [ -n "$leader" ]; do
    [ "$SECONDS" -lt 120 ] || fail "etcd has no leader"
    sleep 1
    for n in 0 1 2; do if leads "${port[n]}" 2>/dev/null; then leader=$n; fi; done
done
load etcd 20 "${port[@]:0:3}" >"$work/tally" &
pids[load]=$!
sleep 5
kill_node "etcd$leader"
wait "${pids[load]}"
unset "pids[load]"
tell etcd
verdict PASS "$told, etcd $gap ms"
