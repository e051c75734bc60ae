"""Real nodes for the Python tests and benchmarks. Shell scripts use lib.sh, and Rust uses rust/.

Put `tests/` on the module path to import it. $PEERAGE names the binary.
"""

from .connection import Connection, ErrorReply, JsonConnection, encode, request_id
from .node import Node, Response, form, running, temporary_nodes, wait_healthy
from .ports import free_port
from .process import IS_FULL, IS_TIMED, PATIENCE, PEERAGE, ROOT, cli, report, run, wait_for

__all__ = [
    "IS_FULL",
    "IS_TIMED",
    "PATIENCE",
    "PEERAGE",
    "ROOT",
    "Connection",
    "ErrorReply",
    "JsonConnection",
    "Node",
    "Response",
    "cli",
    "encode",
    "form",
    "free_port",
    "report",
    "request_id",
    "run",
    "running",
    "temporary_nodes",
    "wait_for",
    "wait_healthy",
]
