#!/usr/bin/env bash
# Drives the `dev` prompt through a pipe, alongside redis-cli. A value written through the first of
# five nodes must be readable through the last. The cluster must survive a killed node, its restart
# and a network partition, and `explain` must show the writes of both sides.
# Time limits: 10 s for the nodes to be ready, and 15 s for each later step.
set -euo pipefail
source "$(dirname "$0")/../harness/lib.sh"
need redis-cli redis-tools

mkfifo "$work/prompt"
begin=$(date +%s%N)
"$PEERAGE" dev --port 0 <"$work/prompt" >"$work/dev.log" 2>&1 &
pids[dev]=$!
exec 8>"$work/prompt"
prompts() { [ "$(grep -c '^dev> wait 0' "$work/dev.log")" -ge "$1" ]; }
said=0
say() { # say LINE: returns once dev has run it, and so echoes the next line
    echo "dev> $1"
    printf '%s\nwait 0\n' "$1" >&8
    eventually prompts $((++said))
}
cli() { redis-cli -p "${ports[$1 - 1]}" "${@:2}"; }
prints() { local got && got=$("${@:2}") && echo "$got" && [ "$got" = "$1" ]; }
expect() { # expect TEXT COMMAND...: polls until the command prints TEXT
    within "$(time_limit 15)" prints "$@"
    echo "  ${*:2} -> $1"
}
unreachable() { ask "${ports[$1 - 1]}" '{"cmd":"STATUS"}' | grep -o '"reachable":false' | wc -l; }

within "$(time_limit 10)" grep try: "$work/dev.log"
mapfile -t ports < <(grep -oP 'clients 127.0.0.1:\K\d+' "$work/dev.log")
[ ${#ports[@]} = 5 ] || fail "dev names ${#ports[@]} nodes"
for port in "${ports[@]}"; do wait_ready "$port" "$(time_limit 10)"; done
echo "five nodes answer after $((($(date +%s%N) - begin) / 1000000)) ms"
expect OK cli 1 set k v
expect v cli 5 get k
for number in $(seq 40); do cli 1 set "key-$number" "$number"; done | sort | uniq -c
say "kill 2"
expect "" bash -c "redis-cli -p ${ports[1]} ping 2>/dev/null | grep PONG || true"
for node in 1 3 4 5; do
    for number in $(seq 40); do
        got=$(cli "$node" get "key-$number")
        [ "$got" = "$number" ] || fail "without node 2, node $node reads key-$number as $got"
        got=$(cli "$node" set "key-$number" "$number")
        [ "$got" = OK ] || fail "without node 2, node $node writes key-$number: $got"
    done
    echo "  node $node reads and writes all 40 keys"
done
say "restart 2"
wait_ready "${ports[1]}" "$(time_limit 15)"
for number in $(seq 40); do expect "$number" cli 2 get "key-$number" >/dev/null; done
expect OK cli 2 set back yes
expect yes cli 4 get back
# Placement is random, and a side without a replica of the key would refuse its write.
for key in lunch{1..100}; do
    [[ $(ask "${ports[0]}" '{"cmd":"EXPLAIN","key":"'"$key"'"}') != *'"name":"n1"'* ]] || break
done
say "partition 1 2 | 3 4 5"
expect 3 unreachable 1
expect 2 unreachable 4
say "@1 set $key soup --level sloppy"
say "@4 set $key pasta --level sloppy"
say "heal"
expect OK cli 1 set healed yes
expect yes cli 5 get healed
expect 2 bash -c "redis-cli -p ${ports[1]} kv.get $key | grep -c 'soup\|pasta'"
wait_connected
say "explain $key"
say "status"
echo quit >&8
exec 8>&-
wait "${pids[dev]}" || fail "dev ended with $?"
unset "pids[dev]"
sed 's/^/    | /' "$work/dev.log"
grep -q "is returned by a plain read" "$work/dev.log" || fail "the two lunches are not explained"
grep -q "is a sibling" "$work/dev.log" || fail "one lunch is forgotten"
! grep -q "no answer\|cannot reach" "$work/dev.log" || fail "a node is still cut off after heal"
verdict PASS "kill, restart, partition, heal and explain at the prompt"
