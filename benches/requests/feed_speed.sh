#!/usr/bin/env bash
# Measures the change feed on three nodes: the delay from a write to its event at another node, and
# the SET throughput without a consumer, with one, and of the binary in $BEFORE, if that is set.
# WRITES sizes the first part, REQUESTS and ROUNDS the second; each throughput is a median.
set -euo pipefail
source "$(dirname "$0")/../../tests/harness/lib.sh"
need redis-benchmark redis-tools
requests=${REQUESTS:-200000}
now=$PEERAGE

stop_ring() {
    kill_all
    rm -r "$work"/n[123]
}

start_ring 3
PYTHONPATH=$root/clients/python python3 - "${WRITES:-2000}" "${ports[@]}" <<'PY' || fail "no delay"
import random, sys, threading, time
from peerage import KVClient

count, first, _, last = map(int, sys.argv[1:])
sent, acknowledged, seen = {}, {}, {}
feed = KVClient("127.0.0.1", last).changes("delay:")
next(feed)

def consume():
    for batch in feed:
        for change in batch:
            if change.event == "set":
                seen.setdefault(change.key, time.monotonic())
        if len(seen) == count:
            return

consumer = threading.Thread(target=consume, daemon=True)
consumer.start()
with KVClient("127.0.0.1", first) as client:
    for key in (f"delay:{number}" for number in range(count)):
        time.sleep(random.uniform(0, 0.01))
        sent[key] = time.monotonic()
        client.set(key, "x" * 100)
        acknowledged[key] = time.monotonic()
consumer.join(60)
if len(seen) < count:
    sys.exit(f"only {len(seen)} of {count} writes were reported")
for name, start in [("sending a write", sent), ("its acknowledgement", acknowledged)]:
    ms = sorted(1000 * (seen[key] - start[key]) for key in seen)
    p50, p99 = ms[count // 2], ms[count * 99 // 100]
    print(f"from {name} to its event: p50 {p50:.1f} ms, p99 {p99:.1f} ms, most {ms[-1]:.1f} ms")
PY
stop_ring

measure() { # LABEL BINARY [consumer]: appends "LABEL SETS_PER_SECOND CATCH_UP_MS" to the results
    local label=$1 rate ended
    PEERAGE=$2 start_ring 3
    if [ -n "${3:-}" ]; then
        rm -f "$work/events"
        "$now" watch --print-cursor -o jsonl --addr "127.0.0.1:${ports[2]}" >"$work/events" &
        pids[watch]=$!
        wait_event '"event":"cursor"'
    fi
    rate=$(redis-benchmark -p "${ports[0]}" -t set -n "$requests" -c 50 -d 100 -r 100000 --csv \
        2>/dev/null | awk -F '"' '$2 == "SET" { print $4 }')
    [ -n "$rate" ] || fail "redis-benchmark failed for $label"
    ended=$(date +%s%3N)
    if [ -n "${3:-}" ]; then
        # A consumer that fell behind would cost the writers less, so its lag is shown too.
        redis-cli -p "${ports[0]}" set last 1 >/dev/null
        wait_event '"key":"last"'
        wait_event '"caught_up":true' 1
        kill_node watch
    fi
    echo "$label $rate $(($(date +%s%3N) - ended))" >>"$work/results"
    stop_ring
}

wait_event() { # TEXT [LINES]: until the consumer has printed it, or has it in its last lines
    local end=$((SECONDS + 120))
    until grep -qF "$1" <(tail -n "${2:-+1}" "$work/events" 2>/dev/null); do
        [ "$SECONDS" -lt "$end" ] || fail "the consumer did not print $1"
        sleep 0.05
    done
}

for _ in $(seq "${ROUNDS:-5}"); do
    [ -z "${BEFORE:-}" ] || measure before "$BEFORE"
    measure none "$now"
    measure one "$now" consumer
done

python3 - "$work/results" <<'PY'
import collections, statistics, sys
rates, lags = collections.defaultdict(list), collections.defaultdict(list)
for label, rate, lag_ms in map(str.split, open(sys.argv[1])):
    rates[label].append(float(rate))
    lags[label].append(int(lag_ms))
rate = {label: statistics.median(values) for label, values in rates.items()}
line = f"SET without a consumer: {rate['none']:,.0f}/s"
if "before" in rate:
    line += f" ({rate['none'] / rate['before']:.0%} of {rate['before']:,.0f}/s before)"
print(line)
print(f"SET with one consumer: {rate['one']:,.0f}/s ({rate['one'] / rate['none']:.0%} of that);",
      f"it caught up {statistics.median(lags['one']):.0f} ms after the last write")
PY
verdict PASS "measured"
