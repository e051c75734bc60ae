"""Five queue libraries lose no acknowledged job while nodes are killed and one joins.

job_queues.sh runs this. All use database 0 of five nodes, with their default key names. Their own
node stays up, because most of them lose a job whose pop is cut off, also with Redis.

Every job must run, or after a worker's error still be stored where its library will find it.
Only Sidekiq and Celery fetch with BRPOP, which leaves no such record. With Redis too they lose a
job if they miss that reply, so each such event excuses one job.

A producer reads the numbers of jobs, and prints each one that was acknowledged, or "failed".
"""

import contextlib
import os
import re
import subprocess
import sys
import threading
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))

import redis
from faults import restart, wait_settled
from harness import form, report, temporary_nodes, wait_for
from stranded import FINDERS

#: The producer and the worker of each library.
COMMANDS = {
    "bullmq": ("node bullmq_steady.cjs produce", "node bullmq_steady.cjs work"),
    "celery": ("python steady.py celery_jobs", "celery --app celery_jobs worker --concurrency 1"),
    "rq": ("python steady.py rq_jobs", "rq worker"),
    "dramatiq": ("python steady.py dramatiq_jobs", "dramatiq dramatiq_jobs --processes 1"),
    "sidekiq": ("ruby sidekiq_steady.rb", "sidekiq --require ./sidekiq_steady.rb"),
}
#: The jobs that each library must accept and run during a fault.
WORK = 5
FAILURE = re.compile("UNKNOWN request|UNAVAILABLE|OVERLOADED|Error: .*timed out|connection timeout")
#: What a worker logs when it abandons a BRPOP that may have taken a job.
ABANDONED_POP = {
    "sidekiq": "Error fetching job: .*(?:UNKNOWN request|timed out)",
    "celery": "Unrecoverable error|Connection to broker lost",
}


class Library:
    def __init__(self, name, node, cleanup):
        self.name, self.cleanup = name, cleanup
        self.server = cleanup.enter_context(redis.Redis.from_url(f"redis://{node.addr}"))
        self.folder = Path(os.environ["QUEUE_FOLDER"]) / name
        self.folder.mkdir()
        self.log = self.folder.with_suffix(".log")
        urls = ("QUEUE_URL", "QUEUE_URLS", "REDIS_URL", "RQ_REDIS_URL")
        self.environment = {
            **os.environ,
            **dict.fromkeys(urls, f"redis://{node.addr}"),
            "QUEUE_FOLDER": str(self.folder),
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        }
        self.producer = self.start(COMMANDS[name][0], self.folder / "acknowledged", None)
        self.start_worker()
        self.stopping, self.feeder = threading.Event(), threading.Thread(target=self.feed)
        self.feeder.start()
        cleanup.callback(self.stop_producing)

    def feed(self):
        """Keeps only a few jobs waiting, so that no backlog grows on a slow machine."""
        number = 0
        while not self.stopping.wait(0.1):
            is_answered = len((self.folder / "acknowledged").read_text().split()) == number
            if is_answered and len(self.missing()) < WORK + self.errors():
                os.write(self.producer.stdin.fileno(), b"%d\n" % number)
                number += 1

    def stop_producing(self):
        self.stopping.set()
        self.feeder.join()
        self.producer.terminate()
        self.producer.wait()

    def start(self, command, output, errors):
        with open(output, "a") as file:
            streams = {"stdin": subprocess.PIPE, "stdout": file, "stderr": errors}
            process = subprocess.Popen(command.split(), env=self.environment, **streams)
        self.cleanup.enter_context(process)
        self.cleanup.callback(process.terminate)
        return process

    def start_worker(self):
        self.worker = self.start(COMMANDS[self.name][1], self.log, subprocess.STDOUT)

    def jobs(self, pattern):
        return {job for path in self.folder.glob(pattern) for job in path.read_text().split()}

    def acknowledged(self):
        return self.jobs("acknowledged") - {"failed"}

    def completed(self):
        return self.jobs("*.runs")

    def wait_for(self, what, poll):
        """Meanwhile restarts a worker that an error has ended, as a supervisor would."""

        def is_done():
            if self.worker.poll() is not None:
                assert self.errors(), f"the worker of {self.name} has exited"
                self.start_worker()
            return poll()

        wait_for(f"{self.name} to run {what}", is_done, 120)

    def errors(self):
        return len(FAILURE.findall(self.log.read_text()))

    def missing(self):
        return self.acknowledged() - self.completed()

    def lost(self):
        find = FINDERS.get(self.name)
        stranded = find(self.server) if find and self.errors() else []
        return self.missing() - set(map(str, stranded))

    def is_drained(self):
        pattern = ABANDONED_POP.get(self.name)
        abandoned = re.findall(pattern, self.log.read_text()) if pattern else []
        return len(self.lost()) <= len(abandoned)


def work(libraries, when):
    earlier = [library.acknowledged() for library in libraries]
    for library, jobs in zip(libraries, earlier):
        library.wait_for(
            f"new jobs {when}", lambda it=library, old=jobs: len(it.completed() - old) >= WORK
        )
    report(f"worked {when}")


def main():
    with temporary_nodes(6) as nodes, contextlib.ExitStack() as cleanup:
        own, *others, newcomer = nodes
        form([own, *others])
        wait_settled(own, 5)
        libraries = [Library(name, own, cleanup) for name in COMMANDS]
        work(libraries, "on five nodes")
        for node in others[:3]:
            node.kill()
            work(libraries, f"while {node.name} was dead")
            restart(node)
        newcomer.seed(own)
        newcomer.start()
        wait_settled(own, 6)
        work(libraries, "on six nodes")
        for library in libraries:
            library.stop_producing()
        for library in libraries:
            library.wait_for("every acknowledged job", library.is_drained)
            report(
                f"{library.name}: {len(library.acknowledged())} acknowledged, "
                f"{len(library.missing())} not run, {len(library.lost())} lost, "
                f"{library.errors()} errors"
            )


if __name__ == "__main__":
    main()
