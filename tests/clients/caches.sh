#!/usr/bin/env bash
# The client-side caches of redis-py and node-redis end equal to the store, after writes through
# other nodes and a kill. The versions are pinned in libraries/.
#
#   tests/clients/caches.sh [SERVE OPTION ...]      for example --redis-mode standalone
set -euo pipefail
source "$(dirname "$0")/../harness/lib.sh"

python_packages "$here/libraries/requirements.txt" "$clients/libraries/venv"
node_packages "$here/libraries/package.json" "$clients/libraries"
"$python" "$here/caches/compare.py" "$@" || fail "the client-side caches"
verdict PASS "the caches of redis-py and node-redis equal the store"
