#!/usr/bin/env bash
# Tests what a deployment uses, with independent tools: metrics, health, TLS, the HTTP API, the
# console and the service files. Arguments go to unittest, such as `test_tls` or `-k siblings`.
# Needs promtool, chromium, chromedriver, redis-cli, openssl, a JDK, ip and systemd-analyze.
# $PEERAGE names the binary; screenshots of the console go to $SCREENSHOTS, if it is set.
set -euo pipefail
source "$(dirname "$0")/../harness/lib.sh"

python_packages "$here/requirements.txt" "$root/target/deploy-tools"
# The service files call the binary by its usual name.
ln -s "$(command -v "$PEERAGE")" "$work/peerage"
PEERAGE=$work/peerage
prefer_memory
cd "$here"
PYTHONPATH=$PYTHONPATH:$root/clients/python "$python" -m unittest "$@"
