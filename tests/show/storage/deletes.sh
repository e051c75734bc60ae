#!/usr/bin/env bash
# Checks that deletes leave nothing behind. KEYS keys (default 1,000,000) with 100-byte values are
# set and deleted on a real node. Within three idle minutes the log must hold less than 1 MB, not
# counting preallocated segments, and a scan must take less than 50 ms.
#
#   tests/show/deletes.sh [KEYS]
set -euo pipefail
. "$(dirname "$0")/lib.sh"

keys=${1:-1000000}
need python3 python3

load() { python3 "$here/load.py" "${port[0]}" "$@"; }

held() { # bytes of the log up to the last one that is not zero, file by file
    python3 - "$work/n1/log" <<'PY'
import pathlib
import sys

total = 0
for file in pathlib.Path(sys.argv[1]).iterdir():
    try:
        total += len(file.read_bytes().rstrip(b"\0"))
    except FileNotFoundError:
        pass  # compacted meanwhile
print(total)
PY
}

mapfile -t port < <(free_ports 2)
start n1 "${port[@]}"
wait_ready "${port[0]}"
load fill 0 "$keys" >/dev/null
full=$(held)
load delete 0 "$keys" >/dev/null
SECONDS=0
until left=$(held) && [ "$left" -lt 1000000 ]; do
    [ "$SECONDS" -lt 180 ] || fail "$left bytes are left after 3 minutes, of $full"
    sleep 2
done
waited=$SECONDS
began=$(date +%s%N)
found=$("$PEERAGE" scan --prefix key: --addr "127.0.0.1:${port[0]}" | wc -l)
took=$((($(date +%s%N) - began) / 1000000))
[ "$found" = 0 ] || fail "a scan finds $found keys"
[ "$took" -lt 50 ] || fail "a scan of nothing took $took ms"
verdict PASS "$keys keys: $left of $full bytes are left $waited s after the last delete; a scan takes \
$took ms"
