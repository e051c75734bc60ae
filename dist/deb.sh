#!/usr/bin/env bash
# Packages a binary as target/debian/peerage_VERSION_ARCH.deb, with its manual pages and shell
# completions. Usage: dist/deb.sh [BINARY]; by default it builds with the `production` profile.
# Needs cargo-deb (`cargo install --locked cargo-deb`) and Debian's dpkg-dev.
set -euo pipefail
binary=${1:+$(realpath "$1")}
cd "$(dirname "$0")/.."

if [ -z "$binary" ]; then
    cargo build --profile production --locked
    binary=target/production/peerage
fi

# The section package.metadata.deb of Cargo.toml lists these files.
stage=target/deb-files
rm -rf $stage
mkdir -p $stage
strip -o $stage/peerage "$binary"
$stage/peerage man $stage/man
gzip -9n $stage/man/*.1
for shell in bash zsh fish; do
    $stage/peerage completions $shell >$stage/completions.$shell
done
cargo-deb --no-build --no-strip --locked
