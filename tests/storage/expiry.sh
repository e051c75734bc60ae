#!/usr/bin/env bash
# Checks TTLs on three real nodes: every node returns a value until it expires and never after, even
# across kill -9, and purges it. It then simulates SEEDS seeds (5; 1,000 at full size) with an hour
# of clock skew. Time limit: a minute for the purge.
set -euo pipefail
source "$(dirname "$0")/../harness/lib.sh"
start_ring 3
ttl=20 # seconds in which even a busy machine writes and reads the keys

holds() { # holds NODE TEXT JSON: the reply of a node holds this text
    local reply
    reply=$(ask "${ports[$1 - 1]}" "$3")
    [[ $reply == *"$2"* ]] || fail "n$1 answers $reply to $3, without $2"
}
for key in 1 2 3 4 5 6 7 8 9; do
    holds 1 '"ok":true' "{\"cmd\":\"SET\",\"key\":\"short$key\",\"value\":\"v\",\"ttl\":$ttl}"
done
holds 1 '"ok":true' '{"cmd":"SET","key":"long","value":"v","ttl":600}'
for node in 1 2 3; do holds "$node" '"value":"v"' '{"cmd":"GET","key":"short1"}'; done
kill_node n2
sleep "$ttl" # the clock is the condition: no read after this may return the value
for node in 1 3; do holds "$node" 'not_found' '{"cmd":"GET","key":"short1"}'; done
restart_node 1
wait_connected
for node in 1 2 3; do
    holds "$node" 'not_found' '{"cmd":"GET","key":"short1"}'
    holds "$node" '"value":"v"' '{"cmd":"GET","key":"long"}'
    holds "$node" '"keys":["long"]' '{"cmd":"KEYS"}'
done
echo "  shown until its end and not after, through kill -9"
within "$(time_limit 2)" replies "${ports[1]}" '"count":1}' '{"cmd":"COUNT","level":"all"}'
are_purged() {
    local key reply
    for key in short{1..9}; do
        reply=$(ask "${ports[1]}" "{\"cmd\":\"EXPLAIN\",\"key\":\"$key\"}")
        [[ $reply == *'"ok":true'* && $reply != *'"dot"'* ]] || return 1
    done
}
within "$(time_limit 62)" are_purged
echo "  purged from every replica after $waited s"
"$PEERAGE" sim run "$root/simulations/faults/expiry_under_clock_skew.toml" \
    --seeds "${SEEDS:-$(size 5 1000)}" >"$work/seeds" 2>&1 ||
    { tail -30 "$work/seeds"; fail "seeds"; }
grep -m1 seeds "$work/seeds" || true
verdict PASS "no value was shown after its time, and none came back"
