#!/usr/bin/env bash
# Compares Peerage with Redis, Valkey and etcd on this machine: benches/peers/run.sh [--nodes 3] ...
# Uses the servers that are installed, and unpacks the others into target/peers: Redis and etcd from
# Debian, and Valkey from conda-forge if micromamba is there. `run.sh --help` lists the arguments.
# PEERAGE names another binary than that of this build, as for the scripts of tests/show.
set -euo pipefail
cd "$(dirname "$0")/../.."

unpacked="$PWD/target/peers"
export PATH="$PATH:/usr/sbin:$unpacked/usr/bin:$unpacked/valkey/bin"

# fetch PROGRAM PACKAGE...: the packages of Debian that hold a program that is missing.
fetch() {
    local program=$1
    shift
    command -v "$program" >/dev/null && return
    if ! command -v apt-get >/dev/null; then
        echo "$program is not installed and is left out; your system's packages may have it" >&2
        return
    fi
    mkdir -p "$unpacked"
    (cd "$unpacked" && apt-get download -qq "$@" && for package in *.deb; do
        dpkg-deb -x "$package" .
    done) || echo "$program could not be had and is left out; try apt-get install $*" >&2
}
fetch redis-server redis-server redis-tools
fetch etcd etcd-server
if ! command -v valkey-server >/dev/null; then
    micromamba create --quiet --yes --prefix "$unpacked/valkey" -c conda-forge valkey-server >&2 ||
        echo "valkey-server is left out; install it, or micromamba" >&2
fi

exec cargo bench --quiet --bench peers -- "$@"
