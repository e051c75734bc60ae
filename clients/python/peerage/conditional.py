"""Conditional writes: locks, compare-and-set, counters and swaps.

Each method reads and writes a key in one step, and needs a majority of the key's replicas. A write
that gets no reply is retried under its request id and returns its first result, so a counter never
counts it twice.
"""

from __future__ import annotations

from typing import Generic

from .errors import RefusedError
from .results import T, Written
from .typed import STRING, type_fields
from .wire import Data, Reply, Seconds, seconds, to_bytes

#: The ``if_match`` that every version satisfies.
_ANY_VERSION = "*"


class ConditionalWrites(Generic[T]):
    """The conditional writes of :class:`peerage.BaseClient`."""

    def set_if_absent(
        self, key: Data, value: Data, *, ttl: Seconds | None = None, type: str = STRING
    ) -> Written | None:
        """Stores ``value`` only if ``key`` has none, like SET NX; returns None if it has one."""
        return self._set_if(key, value, ttl, type, if_absent=True)

    def set_if_present(
        self, key: Data, value: Data, *, ttl: Seconds | None = None, type: str = STRING
    ) -> Written | None:
        """Stores ``value`` only if ``key`` has one, like SET XX; returns None if it has none."""
        return self._set_if(key, value, ttl, type, if_match=_ANY_VERSION)

    def set_if_match(
        self,
        key: Data,
        value: Data,
        context: str,
        *,
        ttl: Seconds | None = None,
        type: str = STRING,
    ) -> Written | None:
        """Compare-and-set: stores ``value`` only if ``key`` still holds the version that
        ``context`` came with, from ``siblings`` or from a write. Returns None otherwise."""
        return self._set_if(key, value, ttl, type, if_match=_required(context))

    def delete_if_match(self, key: Data, context: str) -> bool:
        """Deletes ``key`` only if it still holds the version that ``context`` came with."""
        return self._ask_if("DELETE", key=to_bytes(key), if_match=_required(context)) is not None

    def delete_if_value(self, key: Data, value: Data) -> bool:
        """Deletes ``key`` only if it holds ``value``; this is how a lock is released."""
        return self._ask_if("DELETE", key=to_bytes(key), if_value=to_bytes(value)) is not None

    def get_set(self, key: Data, value: Data, *, ttl: Seconds | None = None) -> T | None:
        """Stores ``value`` and returns the value that it replaced."""
        fields = {"key": to_bytes(key), "value": to_bytes(value), "ttl": seconds(ttl)}
        return self._previous(self._ask("SET", previous=True, **fields))

    def get_delete(self, key: Data) -> T | None:
        """Deletes ``key`` and returns its value."""
        return self._previous(self._ask("DELETE", key=to_bytes(key), previous=True))

    def incr(self, key: Data, by: int = 1) -> int:
        """Adds ``by`` to a 64-bit counter and returns its new value. A missing key counts as 0, and
        a key keeps its TTL."""
        return self._ask("INCR", key=to_bytes(key), by=by).take("value", int)

    def incr_float(self, key: Data, by: float) -> float:
        """Adds ``by`` to a floating-point number and returns its new value."""
        reply = self._ask("INCRBYFLOAT", key=to_bytes(key), by=str(by))
        return float(reply.data(reply.fields.get("value"), "value"))

    def append(self, key: Data, suffix: Data) -> int:
        """Appends to a value, or creates it, and returns its new length in bytes."""
        return self._ask("APPEND", key=to_bytes(key), value=to_bytes(suffix)).take("length", int)

    def _set_if(
        self, key: Data, value: Data, ttl: Seconds | None, type: str, **more: object
    ) -> Written | None:
        fields = {"key": to_bytes(key), "value": self._encode(value, type), "ttl": seconds(ttl)}
        reply = self._ask_if("SET", **fields, **type_fields(type), **more)
        if reply is None:
            return None
        return Written(
            context=reply.take("context", str),
            siblings=1,
            acks=sum(reply.take("acks", dict).values()),
            seq=reply.take("seq", int),
            debug_ignored=False,
        )

    def _ask_if(self, command: str, **fields: object) -> Reply | None:
        """The reply to a conditional write; None if its condition did not hold."""
        try:
            return self._ask(command, **fields)
        except RefusedError as error:
            if error.code != "condition_failed":
                raise
            return None

    def _previous(self, reply: Reply) -> T | None:
        return None if reply.fields.get("previous") is None else self._taken(reply, "previous")

    def _ask(self, command: str, **fields: object) -> Reply:
        raise NotImplementedError("BaseClient sends the requests")

    def _encode(self, value: Data, type: str) -> bytes:
        raise NotImplementedError("BaseClient encodes the values")

    def _taken(self, reply: Reply, name: str) -> T:
        raise NotImplementedError("BaseClient decodes the values")


def _required(context: str) -> str:
    """A context of None would be left out of the request, making the write unconditional."""
    if not isinstance(context, str):
        raise TypeError("context must be the context of a read or a write")
    return context
