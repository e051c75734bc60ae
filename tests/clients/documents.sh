#!/usr/bin/env bash
# Libraries that search hashes and JSON documents, unmodified, on three nodes: RedisVL, Redis OM,
# LangGraph's checkpoints and store, and LangChain's vector store, caches and chat history. The
# versions are pinned in documents/.
#
#   tests/clients/documents.sh [SERVE OPTION ...]
set -euo pipefail
source "$(dirname "$0")/../harness/lib.sh"

echo "== install"
python_packages "$here/documents/requirements.txt" "$clients/documents/venv"
echo "== start"
start_cluster "$@"

echo "== Python"
REDIS_OM_URL="redis://127.0.0.1:${ports[0]}" "$python" -W ignore "$here/documents/apps.py" -v ||
    fail "the libraries"
verdict PASS "RedisVL, Redis OM, LangGraph and LangChain ran unmodified"
