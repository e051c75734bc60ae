"""What the cases of the Python queue libraries share: addresses, workers and a record of runs."""

import os
import re
import subprocess
import sys
import time
import unittest
from pathlib import Path

PRODUCER_URL, *WORKER_URLS = os.environ["QUEUE_URLS"].split()
#: The node of this process, which is a producer unless `start_worker` started it.
URL = os.environ.get("QUEUE_URL", PRODUCER_URL)
FOLDER = Path(os.environ["QUEUE_FOLDER"])
#: Seconds for what should happen at once, even on a busy machine.
PATIENCE = 90

_workers = []


def record(name, number):
    """Notes a run of a job in a file, so that the count does not depend on the server."""
    with open(FOLDER / f"{name}.runs", "a") as runs:
        runs.write(f"{number}\n")


def recorded(name):
    path = FOLDER / f"{name}.runs"
    return sorted(map(int, path.read_text().split())) if path.exists() else []


def wait_for(what, poll, seconds=PATIENCE):
    deadline = time.monotonic() + seconds
    while not poll():
        assert all(worker.poll() is None for worker in _workers), "a worker has exited"
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.2)


class Case(unittest.TestCase):
    """Tests whose workers last until the end of their class, and must then stop cleanly."""

    @classmethod
    def start_worker(cls, url, program, *arguments):
        log = FOLDER / f"worker{len(list(FOLDER.glob('*.log')))}.log"
        with open(log, "w") as output:
            worker = subprocess.Popen(
                [Path(sys.executable).with_name(program), *arguments],
                env={**os.environ, "QUEUE_URL": url},
                stdout=output,
                stderr=output,
            )
        _workers.append(worker)
        cls.addClassCleanup(check_exit, worker, log)

    @classmethod
    def tearDownClass(cls):
        while _workers:
            _workers.pop().terminate()


def check_exit(worker, log):
    if worker in _workers:  # setUpClass failed
        worker.terminate()
    try:
        code = worker.wait(PATIENCE)
    finally:
        worker.kill()
    assert code == 0, f"a worker exited with {code}"
    # Workers log a failed command and carry on, so the results alone would not show it.
    errors = re.findall(r"^.*(?:redis\.exceptions|ResponseError).*$", log.read_text(), re.MULTILINE)
    assert not errors, errors
