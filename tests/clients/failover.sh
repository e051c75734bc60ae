#!/usr/bin/env bash
# redis-py, node-redis, ioredis, Ruby's redis and Predis, configured for Sentinel, write again after
# the master is killed, frozen, or cut off from its peers, wherever it is in their lists. No
# acknowledged write is lost. Prints the longest pause of each library; the time limit is 5 s.
# Measure with PEERAGE_TIMED=1, because node-redis otherwise has a longer timeout.
#
#   tests/clients/failover.sh [standalone | cluster | primary-secondary ...]
set -euo pipefail
source "$(dirname "$0")/../harness/lib.sh"
need ruby ruby-redis
need php php-cli
php -r 'require "Predis/Autoloader.php";' || fail "needs Predis (Debian package php-predis)"
python_clients
node_clients
[ $# -gt 0 ] || set -- $(size standalone "standalone cluster primary-secondary")

NODE_PATH=$clients/node_modules PYTHONPATH=$PYTHONPATH:$root/clients/python \
    "$python" "$here/failover/faults.py" "$work" "$@"
verdict PASS "every library wrote again after each fault in $*"
