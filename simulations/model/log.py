"""The consensus log, in the abstract.

It locks and reads by messages, concurrently with plain writes. But it never crashes, it runs one
request for a key at a time, and a decided entry reaches a majority at one instant.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

from . import reads
from .cluster import Cluster
from .replica import ReadReply, Replica
from .scheduler import Process
from .versions import KEYS, LOG, Copy, Dot, Rank, Value, Version

OldValues = dict[str, Value]


class Found(NamedTuple):
    """What a round has read of one key."""

    copy: Copy
    replaced: frozenset[Dot]
    """The dots that a write of this round replaces."""
    request_ids: frozenset[int]


@dataclass
class Round:
    number: int
    takes_locks: bool
    is_decided: bool = False


Evaluate = Callable[[str, Found], Copy]
"""Computes a key's part of the entry."""


class Log:
    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._busy: set[str] = set()
        self._results: dict[int, OldValues] = {}

    def read_all(self) -> Process[OldValues]:
        return self._submit(list(KEYS), lambda _, found: found.copy, True, None)

    def write(self, values: dict[str, Value], request_id: int | None = None) -> Process[OldValues]:
        """Sets or deletes the keys atomically."""
        deletes = None in values.values()
        takes_locks = len(values) > 1 or deletes and self._cluster.rules.delete_locks

        def evaluate(key: str, found: Found) -> Copy:
            return self._replace(found, values[key])

        return self._submit(list(values), evaluate, takes_locks, request_id)

    def retry_set(self, key: str, value: int, request_id: int) -> Process[OldValues]:
        """Either completes the plain attempt of a SET, or takes its place."""
        cluster = self._cluster

        def evaluate(_: str, found: Found) -> Copy:
            if request_id in found.request_ids and cluster.rules.retry_finds_attempt:
                cluster.reached["a retry found the first attempt"] += 1
                return found.copy
            cluster.reached["a retry replaced the first attempt"] += 1
            entry = self._replace(found, value)
            if cluster.rules.retry_leaves_marker:
                return entry._replace(markers=frozenset([request_id]))
            return entry

        return self._submit([key], evaluate, cluster.rules.retry_locks, request_id)

    def _replace(self, found: Found, value: Value) -> Copy:
        """The value inherits the timestamp of the winner, so a write that the log missed wins."""
        winner = found.copy.winner
        rank = winner.rank if winner else Rank()
        rank = rank._replace(log_writes=rank.log_writes + 1)
        dot = Dot(LOG, self._cluster.next_number())
        siblings = [] if value is None else [Version(rank, dot, value)]
        return Copy(frozenset(siblings), found.replaced | {dot})

    def _submit(
        self, keys: list[str], evaluate: Evaluate, takes_locks: bool, request_id: int | None
    ) -> Process[OldValues]:
        # The round goes on even if the node that submitted it gives up or crashes.
        task = self._cluster.spawn(self._run(keys, evaluate, takes_locks, request_id))
        yield task.has_ended
        return task.result

    def _run(
        self, keys: list[str], evaluate: Evaluate, takes_locks: bool, request_id: int | None
    ) -> Process[OldValues]:
        cluster = self._cluster
        yield lambda: self._busy.isdisjoint(keys)
        if request_id in self._results and cluster.rules.log_keeps_results:
            cluster.reached["the log repeated a result"] += 1
            return self._results[request_id]
        self._busy.update(keys)
        this = Round(cluster.next_number(), takes_locks)
        old_values = {}
        entry = {}
        for key in keys:
            leader = cluster.rng.choice(cluster.replicas[key])
            found = yield from self._read(this, leader, key)
            old_values[key] = found.copy.value
            entry[key] = evaluate(key, found)
        yield cluster.alarm(cluster.delay(leader, cluster.rng.choice(cluster.nodes)))
        this.is_decided = True
        if request_id:
            self._results[request_id] = old_values
        for key, copy in entry.items():
            if len(keys) == 1:
                self._apply(this, key, copy)
            else:
                cluster.after(cluster.delay(leader, leader), partial(self._apply, this, key, copy))
        return old_values

    def _read(self, this: Round, leader: Replica, key: str) -> Process[Found]:
        """A strict read. If the round takes locks, each replica locks the key as it answers."""
        cluster = self._cluster

        def on_read(replica: Replica) -> Process[ReadReply]:
            if this.takes_locks and not this.is_decided:
                replica.locks[key].add(this.number)
            return replica.on_read(key, passes_locks=True)

        def ask(replica: Replica) -> list[ReadReply]:
            return cluster.ask(leader, replica, partial(on_read, replica), is_reliable=True)

        collect = partial(reads.first_replies, cluster.replicas[key], ask, cluster.majority)
        known_before = leader.data[key].context
        while True:
            replies = yield from collect()
            yield from reads.write_back(cluster, leader, key, replies, for_log=True)
            if not reads.must_read_again(cluster, replies):
                break
        copy = reads.merged(replies)
        replaced = copy.context
        winner = copy.winner
        if winner and winner.dot not in known_before:
            # The replies may lack a write that was acknowledged before the winner began.
            for reply in (yield from collect()).values():
                replaced |= {it.dot for it in reply.copy.siblings if it < winner}
        request_ids = frozenset(it for reply in replies.values() for it in reply.request_ids)
        return Found(copy, replaced, request_ids)

    def _apply(self, this: Round, key: str, copy: Copy) -> None:
        cluster = self._cluster

        def apply_at(replica: Replica) -> None:
            replica.store({key: copy})
            replica.locks[key].discard(this.number)

        replicas = cluster.rng.sample(cluster.replicas[key], cluster.scenario.replicas)
        for voter in replicas[: cluster.majority]:
            apply_at(voter)
        for late in replicas[cluster.majority :]:
            cluster.after(3 * cluster.delay(replicas[0], late), partial(apply_at, late))
        self._busy.discard(key)
