#!/usr/bin/env bash
# Measures how costs grow with the cluster and with the data. It measures and does not judge.
#   nodes    durable SET on 3, 6 and 12 nodes, with the same number of connections per node: CPU
#            time, fsyncs and TCP segments between nodes per write, and the CPU time of an idle node
#   memory   GET of 1 KiB values on one node with a budget of 64 MiB, while the data grows to ten
#            times that; then again with its files dropped from the kernel's page cache
#
#   benches/cluster/scale.sh [PART ...]      default both
#
#   NODES="3 6 12"  CONNECTIONS=16 (per node)  DURATION=5 (seconds)  PERCENTS="10 100 1000" (data
#   over budget)  READS=100000
#
# All nodes share the cores, so compare the cost per SET and not the throughput. That cost grows
# because batches shrink and more requests are forwarded. It is bounded by six messages and three
# fsyncs in a cluster of any size.
set -euo pipefail
source "$(dirname "$0")/../../tests/harness/lib.sh"
need redis-benchmark redis-tools
need ss iproute2

duration=${DURATION:-5}
budget=$((64 << 20))

total() { awk '{ sum += $1 } END { printf "%.0f\n", sum }'; }

fsyncs() {
    for port in "${ports[@]}"; do redis-cli -p "$port" info storage; done |
        sed -n 's/^storage_syncs://p' | total
}

segments() { # with data, in both directions
    for port in "${cluster_ports[@]}"; do ss -Htin "( sport = :$port or dport = :$port )"; done |
        grep -o 'data_segs_out:[0-9]*' | cut -d: -f2 | total
}

generate() { # generate OPTION...: requests per second
    "$PEERAGE" bench throughput "${ports[@]/#/--addr=127.0.0.1:}" --protocols resp --output jsonl \
        --replace "$@" >"$work/load" 2>"$work/load.log" || fail "$(cat "$work/load.log")"
    grep -q '"failed":0\b' "$work/load" || fail "requests failed: $(cat "$work/load.log")"
    grep -o '"ops_per_s":[0-9]*' "$work/load" | cut -d: -f2
}

stop_all() {
    kill_all
    rm -r "$data"
}

nodes() {
    local count load idle rate before after
    echo "| nodes | SET/s | CPU us per SET | fsyncs per SET | segments per SET |" \
        "idle CPU per node |"
    for count in ${NODES:-3 6 12}; do
        data=$work/ring$count
        start_ring "$count" --bootstrap-expect "$count"
        load=(--sizes 0 --operations set --clients $((count * ${CONNECTIONS:-16})))
        sleep 2
        idle=$(cpu_ns "${!pids[@]}")
        sleep 2
        idle=$((($(cpu_ns "${!pids[@]}") - idle) / 2 / count))
        generate "${load[@]}" --seconds 1 >/dev/null
        before="$(fsyncs) $(segments) $(cpu_ns "${!pids[@]}")"
        rate=$(generate "${load[@]}" --seconds "$duration") || { echo "$rate"; exit 1; }
        after="$(cpu_ns "${!pids[@]}") $(segments) $(fsyncs)"
        echo "$before $after" | awk -v nodes="$count" -v rate="$rate" -v s="$duration" \
            -v idle="$idle" '{
            sets = rate * s
            printf "| %d | %d | %.0f | %.2f | %.2f | %.1f %% |\n", nodes, rate,
                ($4 - $3) / sets / 1000, ($6 - $1) / sets, ($5 - $2) / sets, idle / 1e7 }'
        stop_all
    done
}

reads() { # reads LABEL KEYS REQUESTS
    local before resident
    before=$(cpu_ns "${!pids[@]}")
    redis-benchmark -p "${ports[0]}" -t get -r "$2" -n "$3" --csv >"$work/reads" 2>&1 ||
        fail "$(cat "$work/reads")"
    resident=$(awk '$1 == "RssAnon:" { print int($2 / 1024) }' "/proc/${pids[n1]}/status")
    tail -1 "$work/reads" | tr -d '"' |
        awk -F, -v label="$1" -v ns=$((($(cpu_ns n1) - before) / $3)) -v resident="$resident" \
            '{ printf "| %s | %d | %.1f | %.2f | %d |\n", label, $2, ns / 1000, $7, resident }'
}

memory() {
    local percent keys count=${READS:-100000}
    echo "| data over budget | GET/s | CPU us per GET | p99 ms | heap MiB |"
    for percent in ${PERCENTS:-10 100 1000}; do
        data=$work/data$percent
        keys=$((budget * percent / 100 / 1024))
        start_ring 1 --memory-bytes "$budget"
        # The generator writes every key once, under the names that redis-benchmark reads.
        generate --sizes "$keys" --value-bytes 1024 --clients 8 --operations get --seconds 1 \
            >"$work/said" || { cat "$work/said"; exit 1; }
        reads "$percent %" "$keys" "$count"
        if [ "$percent" -gt 100 ]; then
            find "$data" -type f -exec dd if={} iflag=nocache count=0 status=none \;
            reads "$percent %, from disk" "$keys" $((count / 5))
        fi
        stop_all
    done
}

[ $# -gt 0 ] || set -- nodes memory
for part in "$@"; do
    case $part in
    nodes | memory) "$part" ;;
    *) fail "unknown part $part; there are nodes and memory" ;;
    esac
done
verdict PASS "measured"
