#!/usr/bin/env bash
# Applications written for Redis, unmodified, on three nodes: Django's cache and sessions,
# django-redis, redis-py's Lock, pipeline and JSON, Celery's result backend, Flask-Session,
# connect-redis, Keyv and redis-cli --stat. The versions are pinned in libraries/.
#
#   tests/clients/libraries.sh [SERVE OPTION ...]      for example --mode primary-secondary
set -euo pipefail
source "$(dirname "$0")/../harness/lib.sh"
need redis-cli redis-tools

echo "== install"
python_packages "$here/libraries/requirements.txt" "$clients/libraries/venv"
node_packages "$here/libraries/package.json" "$clients/libraries"
echo "== start"
start_cluster "$@"

echo "== Python"
PEERAGE_PORTS="${ports[*]}" PEERAGE_OPTIONS="$*" \
    "$python" "$here/libraries/python_apps.py" -v ||
    fail "the Python libraries"
echo "== Node"
timeout 120 node "$here/libraries/node_apps.cjs" "${ports[@]}" || fail "the Node libraries"

echo "== redis-cli --stat"
redis-cli -p "${ports[0]}" FLUSHALL >/dev/null
redis-cli -p "${ports[0]}" MSET a 1 b 2 >/dev/null
stdbuf -oL redis-cli -p "${ports[0]}" --stat >"$work/stat.log" &
pids[stat]=$!
eventually grep -E '^2 +[0-9.]+[BKMG] +[0-9]+ +0 +[0-9]+ \(\+[0-9]+\) +[0-9]+' "$work/stat.log"
cat "$work/stat.log"
verdict PASS "Django, Celery, Flask, Express and Keyv ran unmodified"
