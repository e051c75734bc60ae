#!/usr/bin/env bash
# Compares Peerage with Redis, Valkey and etcd on this machine: benches/peers/run.sh [--nodes 3] ...
# `run.sh --help` lists the arguments, and servers.sh says where the other servers come from.
# PEERAGE names another binary than that of this build, as for the other benchmarks, and PEERS
# a build of this benchmark, so that nothing is compiled.
set -euo pipefail
cd "$(dirname "$0")/../.."
. benches/peers/servers.sh

[ -z "${PEERS:-}" ] || exec "$PEERS" "$@"
exec cargo bench --quiet --bench peers -- "$@"
