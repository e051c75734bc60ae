"""The binary under test, commands that must succeed, and waits with deadlines."""

import http.client
import os
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

ROOT = Path(__file__).resolve().parents[2]
PEERAGE = os.environ.get("PEERAGE") or str(ROOT / "target/release/peerage")
#: Whether tests run at full size.
IS_FULL = os.environ.get("PEERAGE_FULL") == "1"
#: Whether the product's time limits are checked, which needs an idle machine.
IS_TIMED = os.environ.get("PEERAGE_TIMED") == "1"
#: Seconds for what should happen at once, even on a busy machine.
PATIENCE = 60

T = TypeVar("T")
_BEGAN = time.monotonic()


def report(text: str) -> None:
    print(f"{time.monotonic() - _BEGAN:5.1f} s  {text}", flush=True)


def wait_for(what: str, poll: Callable[[], T], seconds: float = PATIENCE, pause: float = 0.1) -> T:
    """Polls until ``poll`` returns something true. A connection that fails counts as false."""
    deadline = time.monotonic() + seconds
    last: object = None
    while time.monotonic() < deadline:
        try:
            if found := poll():
                return found
            last = found
        except (OSError, http.client.HTTPException) as error:
            last = error
        time.sleep(pause)
    raise AssertionError(f"timed out waiting for {what}; last: {last!r}")


def run(*command: object, code: int = 0, timeout: float = 2 * PATIENCE, **options: Any) -> str:
    """Runs a command that must exit with ``code``, and returns all that it printed."""
    done = subprocess.run(
        [str(word) for word in command],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=timeout,
        check=False,
        **options,
    )
    assert done.returncode == code, f"{command} exited with {done.returncode}:\n{done.stdout}"
    return done.stdout


def cli(*words: object, **options: Any) -> str:
    return run(PEERAGE, *words, **options)
