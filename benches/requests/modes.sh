#!/usr/bin/env bash
# Measures conditional writes and primary-secondary mode on three durable nodes with 50 connections:
# INCR on one key and SET NX on distinct keys beside plain SET, and failover after kill -9.
# REQUESTS sets the number of requests of each figure.
#
# Distinct keys are spread over all partitions, so few of them share an entry of a consensus log. An
# entry takes six messages and two writes on each follower, where a SET takes four and one.
set -euo pipefail
source "$(dirname "$0")/../../tests/harness/lib.sh"
need redis-benchmark redis-tools
requests=${REQUESTS:-40000}

rate() { # rate PORT COMMAND...: requests a second; redis-benchmark stops at the first error
    local port=$1
    shift
    redis-benchmark -p "$port" -c 50 -n "$requests" -r 1000000000 --csv "$@" 2>"$work/bench.err" |
        awk -F '"' 'NR == 2 { printf "%d", $4; found = 1 } END { exit !found }' ||
        { cat "$work/bench.err" >&2; return 1; }
}

throughput() { # throughput PORT
    local value plain incr absent
    value=$(printf '%0100d' 0)
    plain=$(rate "$1" SET 'plain:__rand_int__' "$value")
    incr=$(rate "$1" INCR hot)
    absent=$(rate "$1" SET 'lock:__rand_int__' "$value" NX)
    echo "  SET                     $plain a second"
    echo "  INCR on one key         $incr a second, $((100 * incr / plain)) % of SET"
    echo "  SET NX on distinct keys $absent a second, $((100 * absent / plain)) % of SET"
}

primary() { # the index of the primary, once all three nodes name it
    local end=$((SECONDS + 30)) port names
    while [ "$SECONDS" -lt "$end" ]; do
        names=$(for port in "${ports[@]}"; do
            ask "$port" '{"cmd":"INFO"}' | grep -o '"primary":"n[0-9]"' || echo none
        done | sort -u)
        if [[ $names =~ ^\"primary\":\"n([0-9])\"$ ]]; then
            echo $((BASH_REMATCH[1] - 1))
            return
        fi
        sleep 0.1
    done
    return 1
}

failover_ms() { # failover_ms PID PORT: kills that process, and times the next write through PORT
    python3 - "$@" <<'PY'
import json, os, signal, socket, sys, time
lines = socket.create_connection(("127.0.0.1", int(sys.argv[2])), timeout=30).makefile("rw")
os.kill(int(sys.argv[1]), signal.SIGKILL)
killed = time.monotonic()
while time.monotonic() - killed < 30:
    print('{"cmd":"SET","key":"failover","value":"v"}', file=lines, flush=True)
    if json.loads(lines.readline())["ok"]:
        print(round(1000 * (time.monotonic() - killed)))
        sys.exit(0)
    time.sleep(0.005)
sys.exit(1)
PY
}

echo "== masterless (targets: INCR 50 %, SET NX 25 %)"
data=$work/masterless
start_ring 3
throughput "${ports[0]}"
for node in n1 n2 n3; do kill_node "$node"; done

echo "== primary-secondary, at the primary"
data=$work/primary-secondary
start_ring 3 --mode primary-secondary
index=$(primary) || fail "no primary"
throughput "${ports[index]}"

times=()
for _ in 1 2 3 4 5; do
    node=n$((index + 1))
    ms=$(failover_ms "${pids[$node]}" "${ports[(index + 1) % 3]}") || fail "no failover"
    times+=("$ms")
    wait "${pids[$node]}" 2>/dev/null || true
    restart_node "$index" --mode primary-secondary
    wait_ready "${ports[index]}"
    index=$(primary) || fail "no primary"
    sleep 1
done 2>/dev/null
echo "  failover after kill -9  ${times[*]} ms (target: 1500)"
for node in n1 n2 n3; do kill_node "$node"; done
verdict PASS "measured"
