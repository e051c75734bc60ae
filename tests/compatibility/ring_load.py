"""Writes and deletes through a changing cluster until SIGTERM, then checks every key.

    ring_load.py PORT...

Every operation is at level quorum, and each key is read and compared with a model before it is
written. The exit status is 0 if no acknowledged write was lost and no deleted key came back.
"""

import random
import signal
import sys
import threading
import time
from typing import Any

from harness import JsonConnection

KEYS = 300


def ask(port: int, **request: Any) -> dict[str, Any]:
    """One request on its own connection. Without a reply the outcome is unknown."""
    try:
        link = JsonConnection(port)
    except OSError:
        return {"ok": False, "outcome": "refused"}
    try:
        with link:
            return link.ask(**request, level="quorum")
    except (OSError, ValueError):
        return {"ok": False, "outcome": "unknown"}


def read(ports: list[int], key: str, allowed: list[str | None]) -> str:
    """Reads the key through any node that answers, checks it, and returns its context."""
    deadline = time.monotonic() + 60
    while not (reply := ask(random.choice(ports), cmd="GET", key=key, siblings=True))["ok"]:
        if time.monotonic() > deadline:
            sys.exit(f"{key} cannot be read: {reply}")
        time.sleep(0.005)
    if any(value not in allowed for value in reply["values"] or [None]):
        sys.exit(f"{key} must be one of {allowed}: {reply}")
    return str(reply["context"])


def main(ports: list[int]) -> None:
    stop = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stop.set())
    keys = [f"load{number}" for number in range(KEYS)]
    model: dict[str, list[str | None]] = {}
    counts = {"acknowledged": 0, "refused": 0, "unknown": 0}
    turn = 0
    while not stop.wait(0.002):
        turn += 1
        index = random.randrange(KEYS)
        key = keys[index]
        context = read(ports, key, model.setdefault(key, [None]))
        value = None if turn % 3 == 0 else f"turn {turn}"
        command = "SET" if value else "DELETE"
        reply = ask(random.choice(ports), cmd=command, key=key, value=value, context=context)
        outcome = "acknowledged" if reply["ok"] else reply["outcome"]
        counts[outcome] += 1
        if outcome == "acknowledged":
            model[key] = [value]
        elif outcome == "unknown":
            model[key].append(value)
            keys[index] = f"after{turn}"
    for key, allowed in model.items():
        read(ports, key, allowed)
    print(f"{len(model)} keys are as written; writes and deletes: {counts}")
    sys.exit(0 if counts["acknowledged"] > 0 else "nothing was acknowledged")


if __name__ == "__main__":
    main([int(port) for port in sys.argv[1:]])
