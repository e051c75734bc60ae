#!/usr/bin/env bash
# Measures search on one node: SET throughput, indexing, queries and embedding.
# PEERAGE names the binary; VALUES (default 1000000) is the number of 30-word values.
set -euo pipefail
exec python3 "$(dirname "$0")/search.py" "${PEERAGE:-target/release/peerage}" "${VALUES:-1000000}"
