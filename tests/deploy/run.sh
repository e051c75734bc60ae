#!/usr/bin/env bash
# Tests what a deployment uses, with independent tools: metrics, health, TLS, the HTTP API, the
# console and the service files. Arguments go to unittest, such as `test_tls` or `-k siblings`.
# Needs promtool, chromium, chromedriver, redis-cli, openssl, a JDK, ip, strace and systemd-analyze.
# $PEERAGE names the binary; screenshots of the console go to $SCREENSHOTS, if it is set.
#
# The systemd unit, the Dockerfile, the Compose file and the Kubernetes manifest are validated, but
# do not run on those systems. The manifest's settings, its probe and shrink.sh run as processes,
# with stand-ins for DNS, the controller and kubectl.
set -euo pipefail
source "$(dirname "$0")/../harness/lib.sh"

python_packages "$here/requirements.txt" "$root/target/deploy-tools"
# The service files call the binary by its usual name.
ln -s "$(command -v "$PEERAGE")" "$work/peerage"
PEERAGE=$work/peerage
prefer_memory
cd "$here"
PYTHONPATH=$PYTHONPATH:$root/clients/python "$python" -m unittest "$@"
