"""Producers and consumers of one queue, and the account of every job that they handled.

A push is acknowledged, refused or of unknown outcome, and is never retried. A pop of unknown
outcome may have taken jobs that no consumer saw; those must be in flight at the end, that is in the
consumer's own list or among its pending entries. Nothing puts a job back, so none may come twice.
"""

import itertools
import random
import threading
import time
from collections import Counter

from harness import Connection, ErrorReply

PRODUCERS = 2
CONSUMERS = ("c0", "c1", "c2")
JOB_BYTES = 400
REFUSED, UNKNOWN = object(), object()


class Client:
    """Sends each command once, and changes to a random node after a failure or now and then."""

    def __init__(self, ports, database):
        self.ports, self.database, self.connection = ports, database, None

    def call(self, *words):
        """Returns the reply, REFUSED or UNKNOWN."""
        if random.random() < 0.02:
            self.close()
        try:
            if not self.connection:
                self.connection = Connection(random.choice(self.ports), self.database)
        except (OSError, ErrorReply):
            return self.fail(REFUSED)
        try:
            return self.connection.call(*words)
        except OSError:
            return self.fail(UNKNOWN)
        except ErrorReply as error:
            prefix = str(error).split()[0]
            if prefix == "UNKNOWN":
                return self.fail(UNKNOWN)
            if prefix in ("UNAVAILABLE", "OVERLOADED", "ERR") and "corrupt" not in str(error):
                return self.fail(REFUSED)
            raise

    def until_answered(self, *words):
        """Repeats an idempotent command. Also returns whether an earlier attempt may count."""
        deadline, in_doubt = time.monotonic() + 90, False
        while (reply := self.call(*words)) in (REFUSED, UNKNOWN):
            assert time.monotonic() < deadline, f"no answer to {words[:2]}"
            in_doubt |= reply is UNKNOWN
        return reply, in_doubt

    def fail(self, outcome):
        self.close()
        time.sleep(0.05)
        return outcome

    def close(self):
        if self.connection:
            self.connection.close()
        self.connection = None


class Queue:
    """Subclasses give the commands. Consumers leave `backlog` jobs until the queue is drained."""

    def __init__(self, ports, database, key, backlog):
        self.ports, self.database, self.key, self.backlog = ports, database, key, backlog
        self.numbers = itertools.count()
        self.acknowledged, self.in_doubt, self.delivered = [], [], []
        self.unknown_pops, self.errors = [], []
        self.stopping, self.draining = threading.Event(), threading.Event()
        self.producers, self.consumers = [], []

    def __str__(self):
        return f"{self.key} in database {self.database}"

    def start(self):
        client = Client(self.ports, self.database)
        self.create(client)
        client.close()
        self.producers = [self.spawn(self.produce) for _ in range(PRODUCERS)]
        self.consumers = [self.spawn(self.consume, name) for name in CONSUMERS]

    def spawn(self, loop, *arguments):
        def run():
            client = Client(self.ports, self.database)
            try:
                loop(client, *arguments)
            except BaseException as error:
                self.errors.append(error)
                raise
            finally:
                client.close()

        thread = threading.Thread(target=run, daemon=True)
        thread.start()
        return thread

    def waiting(self):
        return len(self.acknowledged) - len(self.delivered)

    def produce(self, client):
        while not self.stopping.is_set():
            job = f"{next(self.numbers)}:".ljust(JOB_BYTES, random.choice("abcdefgh"))
            reply = client.call(*self.push(job))
            if reply is not REFUSED:
                (self.in_doubt if reply is UNKNOWN else self.acknowledged).append(job)
            if self.waiting() >= self.backlog:
                time.sleep(0.03)

    def consume(self, client, name):
        while True:
            draining = self.draining.is_set()
            if self.backlog and not draining and self.waiting() <= self.backlog:
                time.sleep(0.02)
                continue
            reply = client.call(*self.pop(name))
            if reply is UNKNOWN:
                self.unknown_pops.append(name)
            elif reply is None and draining:
                return
            elif reply not in (None, REFUSED):
                jobs, acknowledgement = self.popped(name, reply)
                self.delivered.extend(jobs)
                removed, in_doubt = client.until_answered(*acknowledgement)
                # The command is atomic, so an earlier attempt has removed all or nothing.
                assert removed == len(jobs) or (in_doubt and removed == 0), (
                    f"{self}: {removed} of the jobs {numbers(jobs)} were in flight"
                )

    def check(self, port):
        """Compares the account with what the node at `port` holds, and returns a summary."""
        connection = Connection(port, self.database)
        waiting, in_flight = self.remains(connection)
        connection.close()
        unseen = [job for jobs in in_flight.values() for job in jobs]
        found = Counter(self.delivered + unseen + waiting)
        acknowledged = set(self.acknowledged)
        faults = {
            "lost": acknowledged - set(found),
            "popped twice": [job for job, count in found.items() if count > 1],
            "refused or never sent": set(found) - acknowledged - set(self.in_doubt),
            # A push of unknown outcome may arrive after the consumers have finished.
            "not given to a consumer": acknowledged & set(waiting),
        }
        for fault, jobs in faults.items():
            assert not jobs, f"{self}: {fault}: {numbers(jobs)}"
        for name, jobs in in_flight.items():
            assert len(jobs) <= self.POP_MAX * self.unknown_pops.count(name), (
                f"{self}: no pop of {name} accounts for {numbers(jobs)}"
            )
        return (
            f"{self}: {len(acknowledged)} acknowledged, {len(self.delivered)} delivered, "
            f"{len(unseen)} in flight; {len(self.in_doubt)} pushes and "
            f"{len(self.unknown_pops)} pops of unknown outcome"
        )


class ListQueue(Queue):
    POP_MAX = 1

    def create(self, client):
        """A list needs no preparation."""

    def push(self, job):
        return "LPUSH", self.key, job

    def pop(self, name):
        return "BLMOVE", self.key, f"{self.key}:{name}", "RIGHT", "LEFT", 1

    def popped(self, name, job):
        return [job], ("LREM", f"{self.key}:{name}", 0, job)

    def remains(self, connection):
        keys = [self.key, *(f"{self.key}:{name}" for name in CONSUMERS)]
        waiting, *in_flight = atomically(connection, [("LRANGE", key, 0, -1) for key in keys])
        return waiting, dict(zip(CONSUMERS, in_flight))


class StreamQueue(Queue):
    """Entries are never trimmed, so the stream must hold every job at the end."""

    POP_MAX = 4

    def create(self, client):
        client.until_answered("EVAL", CREATE_GROUP, 1, self.key)

    def push(self, job):
        return "XADD", self.key, "*", "job", job

    def pop(self, name):
        options = ("COUNT", self.POP_MAX, "BLOCK", 1000)
        return "XREADGROUP", "GROUP", "workers", name, *options, "STREAMS", self.key, ">"

    def popped(self, name, reply):
        [[_, entries]] = reply
        ids = [entry_id for entry_id, _ in entries]
        return [job for _, (_, job) in entries], ("XACK", self.key, "workers", *ids)

    def remains(self, connection):
        commands = [
            ("XRANGE", self.key, "-", "+"),
            ("XPENDING", self.key, "workers", "-", "+", 1_000_000),
            ("XREADGROUP", "GROUP", "workers", "audit", "NOACK", "STREAMS", self.key, ">"),
        ]
        entries, pending, unread = atomically(connection, commands)
        jobs = {entry_id: job for entry_id, (_, job) in entries}
        waiting = self.popped("audit", unread)[0] if unread else []
        in_flight = {name: [] for name in CONSUMERS}
        for entry_id, name, *_ in pending:
            in_flight[name].append(jobs[entry_id])
        stored = Counter(job for _, (_, job) in entries)
        handled = Counter(self.delivered + waiting + [jobs[row[0]] for row in pending])
        assert stored == handled, (
            f"{self}: skipped: {numbers(stored - handled)}; "
            f"popped twice or no longer stored: {numbers(handled - stored)}"
        )
        return waiting, in_flight


CREATE_GROUP = """
if redis.call('EXISTS', KEYS[1]) == 0 then
    redis.call('XGROUP', 'CREATE', KEYS[1], 'workers', '0', 'MKSTREAM')
end
"""


def atomically(connection, commands):
    for command in [("MULTI",), *commands]:
        connection.call(*command)
    return connection.call("EXEC")


def numbers(jobs):
    return sorted(job.split(":")[0] for job in jobs)[:20]
