# Puts redis-server, valkey-server and etcd on the PATH; source it from the repository's root.
# If micromamba is installed, conda-forge's current builds go to target/peers and come first.
# Otherwise the installed servers are used, and missing ones are unpacked there from Debian.

unpacked="$PWD/target/peers"
export PATH="$unpacked/redis-server/bin:$unpacked/etcd/bin:$PATH:/usr/sbin:$unpacked/usr/bin"
PATH+=":$unpacked/valkey-server/bin"

# fetch PROGRAM [DEBIAN_PACKAGE...]
fetch() {
    local program=$1
    shift
    if [ ! -x "$unpacked/$program/bin/$program" ] && command -v micromamba >/dev/null; then
        micromamba create --quiet --yes --prefix "$unpacked/$program" -c conda-forge "$program" \
            >&2 || true
    fi
    if ! command -v "$program" >/dev/null && [ $# -gt 0 ] && command -v apt-get >/dev/null; then
        mkdir -p "$unpacked"
        (cd "$unpacked" && apt-get download -qq "$@" && for package in *.deb; do
            dpkg-deb -x "$package" .
        done) || true
    fi
    command -v "$program" >/dev/null || echo "$program is left out; install it, or micromamba" >&2
}
fetch redis-server redis-server redis-tools
fetch etcd etcd-server
fetch valkey-server
