#!/usr/bin/env bash
# Fuzzes the parsers with libFuzzer, one after the other, and stops at the first finding. It needs
# a C++ compiler.
#
#   tests/fuzz/run.sh [SECONDS] [TARGET...]
#
# Each target runs for SECONDS of CPU time, 600 by default. The targets are listed below.
# target/fuzz/TARGET/ keeps the log, the findings, and a corpus from which the next run goes on.
set -euo pipefail
cd "$(dirname "$0")/../.."

seconds=${1:-600}
targets=("${@:2}")
[ ${#targets[@]} -gt 0 ] || targets=(rdb files backup wal peer resp json commands queries)
if ! [[ $seconds =~ ^[1-9][0-9]*$ ]]; then
    echo "usage: $0 [SECONDS] [TARGET...]" >&2
    exit 2
fi

# The flags of `cargo fuzz` without a sanitizer, which would need a nightly compiler. With --target
# they do not apply to build scripts. The profile `test` has assertions and overflow checks.
flags=-Cpasses=sancov-module
for option in level=4 inline-8bit-counters pc-table trace-compares; do
    flags+=" -Cllvm-args=-sanitizer-coverage-$option"
done
host=$(rustc --print host-tuple)
RUSTFLAGS=$flags CARGO_INCREMENTAL=1 cargo build --locked --profile test --target "$host" \
    --package peerage-fuzz --features libfuzzer
fuzzer=${CARGO_TARGET_DIR:-target}/$host/debug/fuzzer

# libFuzzer's own limit counts wall time, so a busy machine would get a shorter run.
stop_after_cpu_time() { # PID
    local used
    while used=$(ps -o times= -p "$1"); do
        [ "$used" -lt "$seconds" ] || kill -USR1 "$1"
        sleep 1
    done
}

# Without a sanitizer libFuzzer cannot watch allocations, so a huge one must fail by itself.
ulimit -v $((1024 * 1024))
trap 'kill $(jobs -p) 2>/dev/null || true' EXIT
for target in "${targets[@]}"; do
    folder=target/fuzz/$target
    mkdir -p "$folder/corpus"
    PEERAGE_FUZZ_TARGET=$target PEERAGE_FUZZ_CORPUS=$folder/corpus "$fuzzer" "$folder/corpus" \
        -max_len=8192 -timeout=60 -print_final_stats=1 -print_funcs=0 \
        -dict=tests/fuzz/dictionary -artifact_prefix="$folder/" 2>"$folder/log" &
    pid=$!
    stop_after_cpu_time $pid 2>/dev/null &
    if ! wait $pid; then
        tail -n 40 "$folder/log"
        echo "$target failed; to repeat it: PEERAGE_FUZZ_TARGET=$target $fuzzer FILE"
        exit 1
    fi
    inputs=$(sed -n 's/^stat::number_of_executed_units: *//p' "$folder/log")
    edges=$(sed -n 's/.* cov: \([0-9]*\) .*/\1/p' "$folder/log" | tail -n 1)
    echo "$target: no finding in $inputs inputs, which covered $edges edges"
done
