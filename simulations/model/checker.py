"""Decides whether a history is strictly serializable. It knows nothing of the protocol.

All attempts of a request are one operation. So a history passes only if each request takes effect
at most once, and exactly once if it was acknowledged. Source: Wing and Gong, "Testing and
Verifying Concurrent Objects", 1993.
"""

import math
from dataclasses import dataclass

from .versions import KEYS, Value

UNKNOWN = math.inf
"""The end of an operation whose outcome is unknown: it may take effect at any time, or never."""


@dataclass(eq=False)
class Operation:
    command: str
    began: float
    ended: float
    writes: dict[str, Value]
    reads: dict[str, Value]
    follows: "Operation | None" = None
    """The operation before this one in its pipeline."""

    def __str__(self) -> str:
        effects = [f"read {key}={value}" for key, value in self.reads.items()]
        effects += [f"wrote {key}={value}" for key, value in self.writes.items()]
        return f"{self.began:>5} to {self.ended:<5} {self.command:<10} {', '.join(effects)}"


def is_strictly_serializable(history: list[Operation]) -> bool:
    """Searches for one order that respects real time and the order within each pipeline."""
    # An unknown write whose values nobody has read may as well never take effect.
    shown = {item for it in history for item in it.reads.items()}
    history = [it for it in history if it.ended != UNKNOWN or shown & it.writes.items()]

    # A set of operations is a bit mask.
    bits = {it: 1 << index for index, it in enumerate(history)}
    required = sum(bits[it] for it in history if it.ended != UNKNOWN)
    predecessors = {
        it: sum(bits[other] for other in history if other.ended < it.began or other is it.follows)
        for it in history
    }

    stack: list[tuple[int, tuple[Value, ...]]] = [(0, (None,) * len(KEYS))]
    visited = set(stack)
    while stack:
        done, values = stack.pop()
        if required & ~done == 0:
            return True
        state = dict(zip(KEYS, values))
        for operation in reversed(history):
            is_ready = not done & bits[operation] and predecessors[operation] & ~done == 0
            if is_ready and operation.reads.items() <= state.items():
                successor = (done | bits[operation], tuple((state | operation.writes).values()))
                if successor not in visited:
                    visited.add(successor)
                    stack.append(successor)
    return False
