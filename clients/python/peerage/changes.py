"""The change feed: the method that the clients inherit, and its results."""

from __future__ import annotations

import dataclasses
import time
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Generic

from .connection import Deadline
from .errors import PeerageError
from .results import T
from .transport import PAUSE_MAX, Patience, Transport
from .typed import STRING
from .wire import Data, Reply, Request, to_bytes


@dataclass(frozen=True)
class Change(Generic[T]):
    """One event of the feed."""

    #: ``set``: the key's current state. ``delete``: the key is absent. ``reset``: drop the keys
    #: that you hold in ``slots``; a ``set`` follows for each one that exists.
    event: str
    #: None for a reset.
    key: T | None = None
    #: The Redis slot of the key.
    slot: int | None = None
    #: What a plain read returns. It is None for a large collection; read that with ``get``.
    value: T | None = None
    #: ``string``, ``hash``, ``set``, ``list``, ``zset`` or ``stream``.
    type: str | None = None
    #: When the value expires, in milliseconds since the Unix epoch.
    expires_ms: int | None = None
    #: The size in bytes of a large collection whose value was left out.
    size: int | None = None
    #: The first and the last slot of each range of a reset.
    slots: tuple[tuple[int, int], ...] = ()


class ChangeBatch(list[Change[T]]):
    """Changes in the order in which to apply them. It is a list with two more attributes."""

    #: Resumes after these changes, on any node.
    cursor: str = ""
    #: Whether every write has been reported that a read at the client's level would have seen.
    caught_up: bool = False


class ChangeMethods(Generic[T]):
    """The change feed of a client: see docs/change-feed.md."""

    _common: dict[str, Any]
    _patience: Patience
    _transport: Transport

    def changes(
        self,
        prefix: Data = "",
        *,
        cursor: str | None = None,
        snapshot: bool = False,
        limit: int = 1_000,
        wait: float = 5.0,
    ) -> Iterator[ChangeBatch[T]]:
        """Batches of the changes of the client's bucket, without end, over a connection of its own.

        It fails over, and while no node can answer it keeps trying. So it raises only errors that a
        retry would repeat, such as ``bad_cursor``.

        :param cursor: of an earlier batch with the same bucket and prefix. Without one the feed
            starts when the first batch is asked for.
        :param snapshot: without a cursor, begin with every key that exists.
        :param wait: seconds, up to 30, after which an idle feed yields an empty batch.
        """
        transport = self._transport.fork()
        options = {**self._common, "prefix": to_bytes(prefix), "limit": limit}
        waited = 0.0
        try:
            while True:
                start = {"snapshot": snapshot} if cursor is None else {"cursor": cursor}
                request = Request("CHANGES", {**options, **start, "wait_ms": round(1000 * waited)})
                batch = self._batch(self._poll(transport, request, waited))
                cursor, waited = batch.cursor, wait if batch.caught_up else 0.0
                yield batch
        finally:
            transport.close()

    def _poll(self, transport: Transport, request: Request, wait: float) -> Reply:
        usual = self._patience
        patience = dataclasses.replace(
            usual, timeout=usual.timeout + wait, per_node=usual.per_node + wait
        )
        while True:
            try:
                return transport.call(request, patience, Deadline(patience.timeout))
            except PeerageError as error:
                if not error.may_retry:
                    raise
            time.sleep(PAUSE_MAX)

    def _batch(self, reply: Reply) -> ChangeBatch[T]:
        batch: ChangeBatch[T] = ChangeBatch()
        batch.extend(self._change(reply, raw) for raw in reply.take("events", list))
        batch.cursor = reply.take("cursor", str)
        batch.caught_up = reply.take("caught_up", bool)
        return batch

    def _change(self, reply: Reply, raw: object) -> Change[T]:
        fields = reply.of(raw, "events", dict)
        event = reply.of(fields.get("event"), "event", str)
        if event == "reset":
            slots = reply.of(fields.get("slots"), "slots", list)
            return Change(event, slots=tuple((first, last) for first, last in slots))
        key = self._decode(reply.data(fields.get("key"), "key"))
        slot = reply.of(fields.get("slot"), "slot", int)
        if event != "set":
            return Change(event, key, slot)
        size = fields.get("bytes")
        value = self._decode(reply.data(fields.get("value"), "value")) if size is None else None
        return Change(
            event, key, slot, value, fields.get("type", STRING), fields.get("expires_ms"), size
        )

    def _decode(self, data: bytes) -> T:
        raise NotImplementedError("KVClient and KVBytesClient decode keys and values")
