"""One node's state, and how it answers the messages of leaders, readers and the log.

A put is durable at once, because no output of a real node precedes its fsync. The exception is
`Scenario.overlap`, under which a leader handles nothing else until its fsync has ended.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Literal, NamedTuple

from .rules import Rules
from .scheduler import Condition, Process
from .versions import KEYS, Copy, Dot, Items


@dataclass(eq=False)
class OpenWrite:
    """A write at its leader, until a peer has stored it or all have refused it."""

    before: Items
    """What its keys would hold without it."""
    fate: Literal["stored", "refused", "unknown"] | None = None

    @property
    def is_run(self) -> bool:
        return len(self.before) > 1


class ReadReply(NamedTuple):
    copy: Copy
    is_unconfirmed: bool
    """Whether the winner is the replica's own write, and no peer is known to have stored it."""
    request_ids: frozenset[int]
    """The recorded ids. A real replica would answer only for the id about which it is asked."""


class Ack(NamedTuple):
    """A write that is `locked` has been stored, and gets a `done` later."""

    kind: Literal["done", "locked", "refused"]
    timestamp: float = 0.0


class Replica:
    def __init__(self, number: int, skew: float, rules: Rules) -> None:
        self.number = number
        self.skew = skew
        self.rules = rules
        self.restarts = 0
        self.isolated_until = 0.0

        # These survive a crash.
        self.data: Items = dict.fromkeys(KEYS, Copy())
        self.request_ids: frozenset[int] = frozenset()
        self.last_timestamp = 0.0
        self.locks: dict[str, set[int]] = {key: set() for key in KEYS}

        self._reset_memory()

    def _reset_memory(self) -> None:
        self.on_disk: Items | None = None
        """During the fsync of an own write, the data without that write."""
        self.open_writes: list[OpenWrite] = []
        self.confirmed: set[Dot] = set()
        self.highest_refused: dict[int, int] = defaultdict(int)
        self.forwards: set[int] = set()

    def restart(self) -> None:
        self.restarts += 1
        self.data = self.on_disk or self.data
        if not self.rules.durable_ids:
            self.request_ids = frozenset()
        self._reset_memory()

    def store(self, items: Items, records_ids: bool = True) -> None:
        for key, copy in items.items():
            for data in (self.data, self.on_disk, *(it.before for it in self.open_writes)):
                if data and key in data:
                    data[key] = data[key].merge(copy)
        if records_ids:
            self._record_ids(items)

    def _record_ids(self, items: Items) -> None:
        """An id is recorded even if its value has already been replaced here."""
        for copy in items.values():
            self.request_ids |= {it.request_id for it in copy.siblings if it.request_id}

    def is_locked(self, keys: Iterable[str]) -> bool:
        return any(self.locks[key] for key in keys)

    def locks_released(self, items: Items) -> Condition:
        """Holds once the present locks of these keys are gone. Later locks do not count."""
        held = [(self.locks[key], lock) for key in items for lock in self.locks[key]]
        return lambda: all(lock not in locks for locks, lock in held)

    def may_acknowledge(self, items: Items) -> Condition:
        """The condition for acknowledging a write that is being stored now."""
        is_released = self.locks_released(items)
        runs = [it for it in self.open_writes if it.is_run and items.keys() & it.before]
        if not self.rules.run_holds_keys:
            return is_released
        return lambda: is_released() and all(it.fate for it in runs)

    def on_read(self, key: str, passes_locks: bool = False) -> Process[ReadReply]:
        """Computes the answer on arrival, and releases it once the open writes are stored."""
        while True:
            yield lambda: (passes_locks or not self.locks[key]) and not self.on_disk
            copy = self.data[key]
            request_ids = self.request_ids
            hidden = [it for it in self.open_writes if key in it.before]
            if not self.rules.hide_open_writes:
                break
            yield _have_ended(hidden)
            if not any(it.fate == "refused" for it in hidden):
                break
        dot = copy.winner.dot if copy.winner else None
        is_unconfirmed = dot is not None and dot.actor == self.number and dot not in self.confirmed
        return ReadReply(copy, is_unconfirmed, request_ids)

    def on_write_back(self, key: str, copy: Copy, passes_locks: bool) -> Process[frozenset[int]]:
        """Answers with the key's retry markers."""
        yield lambda: not self.on_disk
        self.store({key: copy}, self.rules.repairs_record_ids)
        if self.rules.write_back_awaits_locks and not passes_locks:
            yield self.locks_released({key: copy})
        return self.data[key].markers

    def on_replicate(
        self, items: Items, dot: Dot, is_tentative: bool, answer: Callable[[Ack], None]
    ) -> Process[None]:
        yield lambda: not self.on_disk
        # A known dot is acknowledged without merging: it may belong to a withdrawn run.
        new = {key: copy for key, copy in items.items() if dot not in self.data[key].context}
        if is_tentative and new and self._must_refuse(items, new, dot):
            self.highest_refused[dot.actor] = max(self.highest_refused[dot.actor], dot.sequence)
            answer(Ack("refused", max(self.data[key].timestamp for key in items)))
            return
        self.store(new)
        self._record_ids(items)
        may_acknowledge = self.may_acknowledge(items)
        if not may_acknowledge():
            answer(Ack("locked"))
            yield may_acknowledge
        answer(Ack("done"))

    def _must_refuse(self, items: Items, new: Items, dot: Dot) -> bool:
        if self.rules.refuse_duplicates and dot.sequence <= self.highest_refused[dot.actor]:
            return True
        if self.rules.run_respects_locks and len(items) > 1 and self.is_locked(items):
            return True
        winners = (self.data[key].merge(copy).winner for key, copy in new.items())
        return any(winner and winner.dot != dot for winner in winners)


def _have_ended(writes: list[OpenWrite]) -> Condition:
    return lambda: all(it.fate for it in writes)
