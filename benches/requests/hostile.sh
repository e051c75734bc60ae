#!/usr/bin/env bash
# Opens 10,000 idle connections, 500 slow ones and 1,000 that never read, and sends random bytes on
# new ones. The node must stay within its memory budget, and a normal client's p99 within twice its
# p99 alone. The load takes half of the machine, so run this when it is idle. A low open-file limit
# reduces the number of connections, and the script says so.
#
# The full load needs `ulimit -n` 12,600, and the bound on latency needs Linux 6.12.
set -euo pipefail
source "$(dirname "$0")/../../tests/harness/lib.sh"

ulimit -n "$(ulimit -Hn)"
files=$(ulimit -n)
idle=10000 slow=500 deaf=1000
if [ "$files" -lt 12600 ]; then
    idle=$(((files - 600) * 10 / 12)) slow=$((files / 24)) deaf=$((files / 12))
    echo "ulimit -n is $files and cannot be raised: fewer connections than 11,500"
fi
budget=$((128 * 1024 * 1024))
mapfile -t ports < <(free_ports 2)
start n1 "${ports[0]}" "${ports[1]}" --connections-max 20000 --client-bytes-max "$budget" \
    --request-ms 20000 --unread-ms 20000 --durability interval
wait_ready "${ports[0]}"
code=0
python3 "$root/tests/show/hostile.py" "${ports[0]}" "${pids[n1]}" "$idle" "$slow" "$deaf" \
    "${HOSTILE_SECONDS:-30}" "$budget" || code=$?
kill -0 "${pids[n1]}" || fail "the node is gone"
[ "$code" != 3 ] || fail "an honest client notices the crowd: p99 more than doubled"
[ "$code" = 0 ] || fail "see above"
ask "${ports[0]}" '{"cmd":"PING"}' | grep -q '"pong":true' || fail "the node does not answer"
verdict PASS "$((idle + slow + deaf)) hostile connections cost no more than the budget, nor others"
