"""What a replica stores for one key, and how two such copies merge."""

from typing import NamedTuple

KEYS = ("a", "b")
LOG = -1
"""The actor of the dots that the log mints. Other actors are the numbers of nodes."""

Value = int | None
"""Every write has its own number as its value. None is an absent key."""


class Dot(NamedTuple):
    actor: int
    sequence: int


class Rank(NamedTuple):
    """The order of siblings. A value from the log ranks just above the one that it replaces."""

    timestamp: float = 0.0
    leader: int = 0
    log_writes: int = 0


class Version(NamedTuple):
    rank: Rank
    dot: Dot
    value: int
    request_id: int | None = None
    """Set only for a plain write, so that a retry marker never removes the log's value."""


class Copy(NamedTuple):
    """A delete leaves no tombstone and no timestamp, only dots in the context."""

    siblings: frozenset[Version] = frozenset()
    context: frozenset[Dot] = frozenset()
    markers: frozenset[int] = frozenset()
    """Retry markers: the ids of the requests that the log has applied in place of a plain write."""

    @property
    def winner(self) -> Version | None:
        return max(self.siblings, default=None)

    @property
    def value(self) -> Value:
        return max(self.siblings).value if self.siblings else None

    @property
    def timestamp(self) -> float:
        return max(self.siblings).rank.timestamp if self.siblings else 0.0

    def merge(self, *others: "Copy") -> "Copy":
        siblings, context, markers = self
        for other in others:
            kept = {it for it in siblings if it in other.siblings or it.dot not in other.context}
            kept |= {it for it in other.siblings if it.dot not in context}
            context |= other.context
            markers |= other.markers
            siblings = frozenset(it for it in kept if it.request_id not in markers)
        return Copy(siblings, context, markers)

    def agrees_with(self, other: "Copy") -> bool:
        """Whether the siblings are equal. Absent keys must also have seen the same deletes."""
        return self.siblings == other.siblings and (
            bool(self.siblings) or self.context == other.context
        )


Items = dict[str, Copy]
