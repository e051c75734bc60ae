#!/usr/bin/env bash
# Compares the hit rate of an evicting bucket with that of Redis's allkeys-lru, on KEYS keys
# (default 200,000) and READS reads (default 200,000). The cache has a megabyte for its keys.
set -euo pipefail
source "$(dirname "$0")/../../tests/harness/lib.sh"
start_ring 1 --memory-bytes 64MiB --withheld-mib 47 --partitions 16 --durability os
"$PEERAGE" bucket create cache --evict --addr "127.0.0.1:${ports[0]}"
start_redis --maxmemory-policy allkeys-lru
python3 "$here/hit_rate.py" "${ports[0]}" "$redis_port" "${KEYS:-200000}" "${READS:-200000}" ||
    fail "Redis has more hits, or a command failed"
verdict PASS "the evicting bucket has at least as many hits as Redis"
