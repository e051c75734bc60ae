#!/usr/bin/env python3
"""Runs real nodes under load and faults for a long time, and checks that they lose nothing.

    PEERAGE=target/release/peerage tests/soak/run.py --minutes 90 FOLDER

Five nodes with two shards and TLS serve plain writes, TTLs of keys and fields, a queue,
transactions, JSON, searches by words and by vectors, and a continuous backup to object storage.
Meanwhile nodes are killed, paused, cut off, added, removed and replaced. Clients choose no level,
retry each write under its request id, and check replies as they go. At the end, every key must hold
its last write, in the cluster and in a node that is restored from the backup.

No request may fail for minutes, no node may use far more than its memory budget, and the backup
must keep adding restore points. In a run of an hour or more, memory, disk use and descriptors must
also be level in the second half.

FOLDER must not exist yet. It gets the nodes' logs and the chart soak.png, and after a failure their
data too. The script needs two idle cores, matplotlib, iproute2, the S3 server `weed` in $SEAWEEDFS,
and the right to create network namespaces.
"""

import argparse
import collections
import contextlib
import os
import random
import shutil
import subprocess
import sys
import threading
import time
from pathlib import Path
from types import SimpleNamespace

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[1]))

from backup import object_storage
from client import Client
from cluster import BUDGET_MIB, SETTLE_SECONDS, Cluster, Faults
from harness import PATIENCE, Node, cli, form, report, running, wait_for
from harness.sites import Network, enter_namespace
from plot import plot
from tally import GROWTH_MAX, Tally
from workloads import Documents, Expiring, ExpiringFields, Plain, Queue, Transfers, Vectors

SAMPLE_SECONDS = 5
CALM_SECONDS = (5, 30)
#: A shorter run has not filled its caches and logs by the middle.
LEVEL_MINUTES = 60
#: The longest time without a restore point. The shipped alert fires after about as long.
BACKUP_GAP_SECONDS = 900
#: The most memory that a node may use, as a multiple of its budget.
MEMORY_MAX = 1.25
#: A client stops after this many wrong replies, since one can cause all that follow.
FAILURES_MAX = 5


class Soak:
    def __init__(self, cluster, options):
        self.cluster, self.minutes, self.folder = cluster, options.minutes, options.folder
        self.tally, self.stopping = Tally(), threading.Event()
        self.backups = f"s3://{object_storage.BUCKET}/soak"
        self.metrics = self.folder / "backup.prom"
        self.workloads = [
            Plain(options.keys),
            Expiring(),
            ExpiringFields(),
            Queue(),
            Transfers(),
            Documents(),
            Vectors(),
        ]

    def client(self, workload, cluster=None):
        return Client(cluster or self.cluster, self.tally, workload.database)

    def fill(self):
        self.cluster.form()
        Client(self.cluster, self.tally, Documents.database).write(("DEL", "nothing"))
        self.cluster.cli("bucket", "set", f"db{Documents.database}", "--search", "text")
        for workload in self.workloads:
            with contextlib.closing(self.client(workload)) as client:
                workload.fill(client)
        self.cluster.cli("index", "wait")
        report("filled the cluster")
        self.tally = Tally()

    @contextlib.contextmanager
    def object_storage(self):
        """Runs an S3 server, and points the commands that this script starts at it."""
        certificate = self.folder / "certs" / self.cluster.machines[0].wan
        self.storage = object_storage.Server(self.folder / "storage", certificate)
        try:
            self.storage.wait_ready()
            os.environ["AWS_ENDPOINT_URL"] = f"http://127.0.0.1:{self.storage.ports['s3']}"
            os.environ["AWS_ACCESS_KEY_ID"] = object_storage.KEY_ID
            os.environ["AWS_SECRET_ACCESS_KEY"] = object_storage.SECRET
            yield
        finally:
            self.storage.stop()

    @contextlib.contextmanager
    def following(self):
        """Runs the backup, which drops old files several times during the soak."""
        period = f"{max(self.minutes // 9, 2)}m"
        words = ["backup", "follow", self.backups, "--metrics-file", self.metrics]
        words += ["--keep", period, "--full-every", period]
        command = self.cluster.command(*words, machines=self.cluster.machines)
        with open(self.folder / "backup.log", "wb") as log:
            self.backup = subprocess.Popen(command, stdout=log, stderr=log)
        try:
            yield
        finally:
            self.backup.terminate()
            self.backup.wait(PATIENCE)

    def drive(self, workload):
        client, failures = self.client(workload), 0
        while failures < FAILURES_MAX and not self.stopping.is_set():
            due = time.monotonic() + 1 / workload.rate
            try:
                workload.step(client)
            except Exception as error:  # noqa: BLE001
                failures += 1
                self.tally.fail(f"{type(workload).__name__}: {error!r}")
            time.sleep(max(0, due - time.monotonic()))
        client.close()

    def watch(self):
        began, gap = time.time(), 0
        while not self.stopping.wait(SAMPLE_SECONDS):
            gap = max(gap, time.time() - max(began, self.newest_point()))
            stored_bytes = sum(self.storage.sizes("soak").values())
            self.tally.sample(self.cluster.members, self.backup, stored_bytes)
            self.tally.save(self.folder / "samples.json")
        report(text := f"the backup had no restore point for up to {gap:.0f} s")
        if gap > BACKUP_GAP_SECONDS:
            self.tally.fail(text)

    def endure(self):
        jobs = [(self.drive, [it]) for it in self.workloads for _ in range(it.threads)]
        jobs.append((self.watch, []))
        threads = [threading.Thread(target=job, args=args, daemon=True) for job, args in jobs]
        for thread in threads:
            thread.start()
        try:
            for fault in Faults(self.cluster, self.tally).forever():
                time.sleep(random.uniform(*CALM_SECONDS))
                self.cluster.settle()
                if self.tally.minute() >= self.minutes:
                    break
                fault()
        finally:
            self.stopping.set()
        for thread in threads:
            thread.join()

    def check(self, cluster, name):
        """Every key must hold its last write, and there may be no other key."""
        counts = collections.Counter()
        for workload in self.workloads:
            try:
                with contextlib.closing(self.client(workload, cluster)) as client:
                    counts[workload.database] += workload.check(client)
            except AssertionError as error:
                self.tally.fail(f"{type(workload).__name__} in {name}: {error}")
        for database, count in counts.items():
            with contextlib.closing(Client(cluster, self.tally, database)) as client:
                client.connect().socket.settimeout(SETTLE_SECONDS)
                if (size := client.read(("DBSIZE",))) != count:
                    self.tally.fail(f"database {database} of {name} has {size} keys, not {count}")
        report(f"checked {counts.total():,} keys in {name}")

    def replicas_agree(self):
        done = subprocess.run(self.cluster.command("verify"), capture_output=True, check=False)
        (self.folder / "verify.log").write_bytes(done.stdout + done.stderr)
        return done.returncode == 0

    def newest_point(self):
        """The time of the newest restore point, or 0."""
        with contextlib.suppress(FileNotFoundError):
            newest = self.metrics.read_text().split("\npeerage_backup_timestamp_seconds ")[1]
            return int(newest.split()[0])
        return 0

    def wait_backed_up(self, moment):
        def has_point():
            assert self.backup.poll() is None, "the backup has exited"
            return self.newest_point() > moment

        wait_for("a restore point after the last write", has_point, SETTLE_SECONDS, pause=1)

    def check_restore(self):
        cli("backup", "verify", self.backups, timeout=SETTLE_SECONDS)
        with running([Node(self.folder, "restored", is_plain=True)]) as nodes:
            form(nodes)
            nodes[0].cli("backup", "restore", self.backups, "--yes", timeout=SETTLE_SECONDS)
            nodes[0].cli("index", "wait", timeout=SETTLE_SECONDS)
            self.check(SimpleNamespace(members=nodes, tls=None), "the restored node")

    def check_levels(self):
        peak = self.tally.peak_memory()
        report(text := f"a node used up to {peak:.0f} MiB of memory, with a budget of {BUDGET_MIB}")
        if peak > MEMORY_MAX * BUDGET_MIB:
            self.tally.fail(text)
        for name, before, after in self.tally.levels():
            report(text := f"{name}: {before:.0f} in the third quarter, {after:.0f} in the fourth")
            if self.minutes >= LEVEL_MINUTES and after > GROWTH_MAX * before:
                self.tally.fail(f"not level: {text}")

    def run(self):
        self.fill()
        with self.following():
            self.endure()
            ended = time.time()
            plot(self.folder)
            self.check_levels()
            wait_for("the replicas to agree; see verify.log", self.replicas_agree, SETTLE_SECONDS)
            self.check(self.cluster, "the cluster")
            self.wait_backed_up(ended)
        self.cluster.check_running()
        self.check_restore()

    def summarise(self):
        for kind, count in self.tally.errors.most_common():
            print(f"{count:8,} retries: {kind}")
        kinds = collections.Counter(fault["kind"] for fault in self.tally.faults)
        requests = sum(sample["requests"] for sample in self.tally.samples)
        print(f"{requests:,} commands and pipelines; faults: {dict(kinds)}")
        print(*(f"FAILED: {text}" for text in self.tally.failures), sep="\n")


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("folder", type=Path)
    parser.add_argument("--minutes", type=int, default=90, help="of load and faults")
    parser.add_argument("--keys", type=int, default=1_000_000, help="for plain writes")
    options = parser.parse_args()
    if options.minutes < 1 or options.keys < 1_000:
        parser.error("--minutes must be at least 1, and --keys at least 1000")
    if options.folder.exists():
        parser.error(f"{options.folder} exists already")
    if "SEAWEEDFS" not in os.environ:
        parser.error("$SEAWEEDFS must name the program weed")
    if reason := enter_namespace():
        sys.exit(f"cannot create network namespaces, so nothing was run: {reason}")
    options.folder.mkdir(parents=True)
    with Network(has_namespaces=True) as network:
        soak = Soak(Cluster(network, options.folder), options)
        with running(soak.cluster.nodes), soak.object_storage():
            try:
                soak.run()
            finally:
                soak.summarise()
    if soak.tally.failures:
        sys.exit(1)
    for data in [options.folder / "storage", *options.folder.glob("*/data")]:
        shutil.rmtree(data)
    print("The soak lost nothing.")


if __name__ == "__main__":
    main()
