#!/usr/bin/env bash
# Applications written for Redis, unmodified, on three nodes: Django's cache and sessions,
# django-redis, redis-py's Lock and pipeline, Celery's result backend, Flask-Session, connect-redis,
# Keyv and redis-cli --stat. The versions are pinned in libraries/.
#
#   tests/show/libraries.sh [SERVE OPTION ...]      for example --mode primary-secondary
set -euo pipefail
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
need redis-cli redis-tools
need python3 python3

libraries=$clients/libraries
mkdir -p "$libraries"
[ -x "$libraries/venv/bin/python" ] || python3 -m venv "$libraries/venv"
steadily "$libraries/venv/bin/pip" install --quiet --disable-pip-version-check \
    --requirement "$here/libraries/requirements.txt"
node_runtime
cp "$here"/libraries/{package.json,node_apps.cjs} "$libraries"
(cd "$libraries" && steadily npm install --silent --no-fund --no-audit)

start_ring 3 "$@"
for port in "${ports[@]}"; do
    end=$((SECONDS + 30))
    until [[ $(redis-cli -p "$port" INCR ready) =~ ^[0-9]+$ ]]; do
        [ "$SECONDS" -lt "$end" ] || fail "port $port reaches no majority"
        sleep 0.1
    done
done

echo "== Python"
PEERAGE_PORTS="${ports[*]}" PEERAGE_OPTIONS="$*" \
    "$libraries/venv/bin/python" -B "$here/libraries/python_apps.py" -v ||
    fail "the Python libraries"
echo "== Node"
(cd "$libraries" && timeout 120 node node_apps.cjs "${ports[@]}") || fail "the Node libraries"

echo "== redis-cli --stat"
redis-cli -p "${ports[0]}" FLUSHALL >/dev/null
redis-cli -p "${ports[0]}" MSET a 1 b 2 >/dev/null
timeout 3 stdbuf -oL redis-cli -p "${ports[0]}" --stat >"$work/stat" || true
cat "$work/stat"
grep -Eq '^2 +[0-9.]+[BKMG] +[0-9]+ +0 +[0-9]+ \(\+[0-9]+\) +[0-9]+' "$work/stat" ||
    fail "redis-cli --stat"
verdict PASS "Django, Celery, Flask, Express and Keyv ran unmodified"
