#!/usr/bin/env bash
# Checks that deletes leave nothing behind. KEYS keys (50,000; a million at full size) with 100-byte
# values are set and deleted on a real node. The log must then shrink to less than 1 MB, not
# counting preallocated segments. Time limits: three minutes for that, and 50 ms for a scan.
#
#   tests/storage/deletes.sh [KEYS]
set -euo pipefail
source "$(dirname "$0")/../harness/lib.sh"

keys=${1:-$(size 50000 1000000)}

load() { python3 "$root/tests/show/load.py" "${port[0]}" "$@"; }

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
has_shrunk() { sleep 2 && left=$(held) && echo "$left of $full bytes" && [ "$left" -lt 1000000 ]; }
within "$(time_limit 180)" has_shrunk
began=$(date +%s%N)
found=$("$PEERAGE" scan --prefix key: --addr "127.0.0.1:${port[0]}" | wc -l)
took=$((($(date +%s%N) - began) / 1000000))
[ "$found" = 0 ] || fail "a scan finds $found keys"
! is_timed || [ "$took" -lt 50 ] || fail "a scan of nothing took $took ms"
verdict PASS "$keys keys: $left of $full bytes are left $waited s after the last delete; \
a scan takes $took ms"
