#!/usr/bin/env bash
# Tests what a deployment uses, with independent tools: metrics, health, TLS, the HTTP API, the
# console and the service files. Arguments go to unittest, such as `test_tls` or `-k siblings`.
# Needs promtool, chromium, chromedriver, redis-cli, openssl, a JDK, ip and systemd-analyze.
# $PEERAGE names the binary; screenshots of the console go to $SCREENSHOTS, if it is set.
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
if [ -z "${PEERAGE:-}" ]; then
    (cd "$root" && cargo build --locked --quiet)
    PEERAGE=$root/target/debug/peerage
fi
PEERAGE=$(realpath "$PEERAGE")
cd "$root/tests/deploy"

tools=$root/target/deploy-tools
if ! cmp -s requirements.txt "$tools/requirements.txt"; then
    python3 -m venv "$tools"
    "$tools/bin/pip" install --quiet --disable-pip-version-check -r requirements.txt
    cp requirements.txt "$tools"
fi
export PEERAGE PYTHONPATH=$root/clients/python PYTHONDONTWRITEBYTECODE=1
exec "$tools/bin/python" -m unittest "$@"
