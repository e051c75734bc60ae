#!/usr/bin/env bash
# Runs the files tests/SUBJECT/test_*.py, which judge real nodes with independent tools.
#
#   tests/run_python.sh [SUBJECT | SUBJECT/FILE ...] [UNITTEST OPTION ...]      default all
#
# Needs promtool, chromium, chromedriver, redis-cli, openssl, a JDK, ip, strace and systemd-analyze.
# $PEERAGE names the binary; screenshots of the console go to $SCREENSHOTS, if it is set.
#
# The systemd unit, the Dockerfile, the Compose file and the Kubernetes manifest are validated, but
# do not run on those systems. The manifest's settings, its probe and shrink.sh run as processes,
# with stand-ins for DNS, the controller and kubectl.
set -euo pipefail
source "$(dirname "$0")/harness/lib.sh"

python_packages "$here/harness/requirements.txt" "$root/target/python-tests"
# The service files call the binary by its usual name.
ln -s "$(command -v "$PEERAGE")" "$work/peerage"
PEERAGE=$work/peerage
prefer_memory
cd "$here"
files=()
while [[ $# -gt 0 && $1 != -* ]]; do
    if [ -d "$1" ]; then files+=("${1%/}"/test_*.py); else files+=("$1"); fi
    shift
done
[ ${#files[@]} -gt 0 ] || files=(*/test_*.py)
PYTHONPATH=$PYTHONPATH:$root/clients/python "$python" -m unittest "$@" "${files[@]}"
