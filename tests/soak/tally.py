"""What a soak records: latencies, errors, faults, and the resources of its processes."""

import collections
import contextlib
import json
import os
import re
import statistics
import time
from pathlib import Path

from harness import report

RESOURCES = {"memory": "memory (MiB)", "disk": "disk use (MiB)", "descriptors": "descriptors"}
MIB = 1024 * 1024
#: A resource is level if its mean grows by no more than this from one quarter to the next.
GROWTH_MAX = 1.15


def disk_bytes(folder):
    total = 0
    for parent, _, names in os.walk(folder):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                total += os.stat(f"{parent}/{name}").st_blocks * 512
    return total


def usage(process, stored_bytes):
    """None if the process has ended."""
    with contextlib.suppress(OSError):
        pages = int(Path(f"/proc/{process.pid}/statm").read_text().split()[1])
        memory, descriptors = (
            pages * os.sysconf("SC_PAGESIZE"),
            os.listdir(f"/proc/{process.pid}/fd"),
        )
        if pages and process.poll() is None:
            return dict(zip(RESOURCES, (memory / MIB, stored_bytes / MIB, len(descriptors))))
    return None


class Tally:
    def __init__(self):
        self.began, self.latencies, self.errors = time.monotonic(), [], collections.Counter()
        self.samples, self.faults, self.failures = [], [], []

    def minute(self):
        return (time.monotonic() - self.began) / 60

    def fail(self, text):
        report(f"FAILED: {text}")
        self.failures.append(text)

    def add_latency(self, seconds):
        self.latencies.append(seconds * 1_000)

    def add_error(self, error, is_expected):
        is_socket = isinstance(error, OSError)
        kind = type(error).__name__ if is_socket else re.sub(r"\w*\d\w*", "#", str(error))[:160]
        if not is_expected and kind not in self.errors:
            self.fail(f"an unexpected error: {error}")
        self.errors[kind] += 1

    @contextlib.contextmanager
    def fault(self, kind, nodes):
        names, began = " and ".join(node.name for node in nodes), self.minute()
        report(f"{kind} {names}")
        yield
        self.faults.append({"kind": kind, "nodes": names, "from": began, "to": self.minute()})
        report(f"{kind} {names}: ended")

    def sample(self, members, backup, backup_bytes):
        """Records the latencies since the last sample, and the resources now."""
        latencies, self.latencies = sorted(self.latencies), []
        ranks = {"median": 0.5, "p99": 0.99, "worst": 1} if latencies else {}
        nodes = [usage(node.process, disk_bytes(node.data_dir)) for node in members]
        running = [it for it in nodes if it]
        largest = {name: max((it[name] for it in running), default=0) for name in RESOURCES}
        self.samples.append(
            {
                "minute": self.minute(),
                "requests": len(latencies),
                "latency": {
                    it: latencies[int(at * (len(latencies) - 1))] for it, at in ranks.items()
                },
                "usage": {
                    "the node that never restarts": nodes[0],
                    "the largest node": largest,
                    "the backup": usage(backup, backup_bytes),
                },
            }
        )

    def levels(self):
        """Yields each resource of each process, with its means in the last two quarters."""
        quarter = len(self.samples) // 4
        quarters = self.samples[-2 * quarter : -quarter], self.samples[-quarter:]
        for process in self.samples[0]["usage"]:
            usages = [[it["usage"][process] for it in part] for part in quarters]
            for name, label in RESOURCES.items():
                means = (statistics.mean([it[name] for it in part if it] or [0]) for part in usages)
                yield f"{label} of {process}", *means

    def peak_memory(self):
        """The most that any node has used, in MiB."""
        return max(it["usage"]["the largest node"]["memory"] for it in self.samples)

    def save(self, path):
        path.write_text(json.dumps({"samples": self.samples, "faults": self.faults}))
