#!/usr/bin/env bash
# Flask-Session, express-session, a rate limiter and a cart run in two sites before, during and
# after a cut, without an error. Afterwards the counts are exact, and deleted sessions stay deleted.
# The versions are pinned in tests/clients/libraries/.
#
#   [CUT_SECONDS=60] tests/sites/sessions.sh
set -euo pipefail
source "$(dirname "$0")/../harness/lib.sh"

python_packages "$here/../clients/libraries/requirements.txt" "$clients/libraries/venv"
node_packages "$here/../clients/libraries/package.json" "$clients/libraries"

prefer_memory
"$python" "$here/sessions/cut.py" || fail "the applications"
verdict PASS "sessions, a rate limiter and a cart ran in both sites through a cut"
