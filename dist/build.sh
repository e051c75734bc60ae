#!/usr/bin/env bash
# Builds the production binary, target/dist/peerage, with the `production` profile and
# profile-guided optimisation: an instrumented build counts branches under load, and a second build
# uses the counts. This is several times slower than `cargo build --release`; benches/figures.sh
# can measure the gain. Needs python3 and `rustup component add llvm-tools`.
# LLVM_PROFDATA names another llvm-profdata, which must have the LLVM version of rustc.
# If redis-benchmark is installed, the load includes counters and collections.
set -euo pipefail
cd "$(dirname "$0")/.."

host=$(rustc --print host-tuple)
profdata=${LLVM_PROFDATA:-$(rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata}
if [ ! -x "$profdata" ]; then
    echo "nothing was built: llvm-profdata is missing; \`rustup component add llvm-tools\`" >&2
    exit 1
fi
out=$PWD/target/dist
PEERAGE=$out/$host/production/peerage
. tests/harness/lib.sh

step() { echo "== $* ($SECONDS s)" >&2; }

build() { # FLAGS; with a target named, build scripts are compiled without them
    RUSTFLAGS="${RUSTFLAGS:-} $1" cargo build --profile production --locked --quiet \
        --target "$host" --target-dir "$out"
}

load() { # FLAG...; what the generator counts is left out
    LLVM_PROFILE_FILE=$work/generator.profraw "$PEERAGE" bench throughput \
        "${ports[@]/#/--addr=127.0.0.1:}" --replace "$@" >"$work/load" 2>&1 ||
        fail "$(cat "$work/load")"
}

train() { # NODES DURABILITY KEYS
    step "load: $1 node(s), durability $2"
    local data=$work/data pid
    # Short segments, so that there are compactions.
    start_ring "$1" --durability "$2" --segment-bytes $((16 << 20))
    load --sizes "$3"
    load --sizes "$3" --pipeline 16 --operations get,set
    if command -v redis-benchmark >/dev/null; then
        redis-benchmark -p "${ports[0]}" -q -n 10000 -r 10000 -t incr,hset,lpush,rpop,sadd,zadd \
            >"$work/load" 2>&1 || fail "$(cat "$work/load")"
    fi
    # Only a process that ends in order writes its counts.
    kill "${pids[@]}"
    for pid in "${pids[@]}"; do wait "$pid"; done
    pids=()
    rm -r "$data"
}

step "the build that counts"
# Both builds have the same settings of Cargo: these enter the names under which counts are found.
build "-Cprofile-generate -Cdebuginfo=0"
export LLVM_PROFILE_FILE=$work/counts/%p.profraw
train 1 os 200000
train 1 always 10000
train 3 always 10000
step "faults: what never ran would be compiled to be short, not fast"
"$PEERAGE" sim run --seeds 10 --jobs 1 >/dev/null
"$profdata" merge --output "$out/peerage.profdata" "$work/counts"

step "the build by these counts"
build "-Cprofile-use=$out/peerage.profdata"
install "$PEERAGE" "$out/peerage"
step "done: target/dist/peerage"
