"""The clients: one method a command, on top of :mod:`peerage.transport`.

What always holds: a method returns only when what it promises was acknowledged or answered, and
raises a :class:`peerage.errors.PeerageError` otherwise; "not found" is an answer, not an error.
"""

from __future__ import annotations

import copy
import dataclasses
import math
import os
import random
import threading
import time
from types import TracebackType
from typing import (
    Any,
    Callable,
    Dict,
    Iterable,
    Iterator,
    List,
    Mapping,
    Optional,
    Sequence,
    Tuple,
    Type,
    TypeVar,
    Union,
)

from .changes import ChangeMethods
from .conditional import ConditionalWrites
from .connection import Address, Deadline
from .errors import PeerageError, RefusedError
from .process import ProcessLocal
from .results import Conflict, Siblings, T, Version, Written
from .search import SearchMethods
from .tls import Tls, tls_context
from .transport import Patience, Transport, turn
from .typed import STRING, TypedValue, restore_bytes, sibling_types, type_fields
from .wire import (
    IN_SESSION,
    NAMED,
    READS,
    Data,
    Reply,
    Request,
    Seconds,
    new_request_id,
    seconds,
    to_bytes,
    to_text,
)

HOST = "127.0.0.1"
PORT = 6379

#: Keys of one MGET or one page; docs/limits.md, `PAGE_KEYS_MAX`.
PAGE_KEYS_MAX = 1_000

#: The longest pause of ``update`` after its first conflict, and after any, in seconds.
_BACKOFF_FIRST, _BACKOFF_MAX = 0.005, 0.1

#: One item of a batch: (key, value), (key, value, ttl), or a dict with "key", "value" and "ttl".
Item = Union[Tuple[Data, Data], Tuple[Data, Data, Optional[Seconds]], Mapping[str, Any]]

#: Items of a batch, or one mapping of keys to values.
Items = Union[Mapping[Any, Data], Iterable[Item]]

_Self = TypeVar("_Self", bound="BaseClient[Any]")


class _Session:
    """What the answers to a client have shown, as the last of them says."""

    def __init__(self, token: str) -> None:
        self.token = token
        #: Each request carries what the one before it has seen, whichever thread asked.
        self.lock = ProcessLocal(threading.Lock)


class BaseClient(ConditionalWrites[T], SearchMethods[T], ChangeMethods[T]):
    """A client of one cluster, of which it knows at least one node.

    ``KVClient("127.0.0.1", 6379)`` asks that node; ``KVClient(addresses=["a:6379", "b:6379"])``
    asks the first node that answers, and another one when it fails. Any node takes any request.

    A request is repeated at another node when it gets no answer. Writes have an id, under which
    nodes carry them out once; what is not known in the end, :class:`OutcomeUnknownError` says.

    Threads may share a client; their requests then wait for one another. After a fork, parent and
    child may both go on using it, each over its own connection.

    :param host: of the node; 127.0.0.1 unless told otherwise.
    :param port: for clients; 6379 unless told otherwise.
    :param timeout: seconds after which a call is over, all tries included.
    :param addresses: (host, port) or "HOST:PORT" of several nodes, instead of host and port.
    :param bucket: of all keys; it must exist. The one called ``default`` else.
    :param level: ``one``, ``sloppy``, ``quorum``, ``strict``, ``all``, ``local``, ``each`` or
        ``available``; that of the bucket else, which is ``strict`` unless it was changed.
    :param patience: seconds after which a node that does not answer is passed over.
    :param session: True = no read shows less than what this client has written or was shown before,
        whichever node answers and at whatever level; a token = the same, going on from what another
        client had seen (its :attr:`session`).
    :param retry_writes: False = writes have no id, and are not repeated once they may have arrived.
    :param rounds: how often the addresses are gone through; 1 = each is tried once.
    :param token: shown to every node first; the variable PEERAGE_TOKEN unless given.
    :param tls: a PEM file with the CAs to trust, True for the system's CAs, an SSLContext, or False
        for plaintext; the file in PEERAGE_TLS_CA_FILE unless given, and without one plaintext.
    :raises UnreachableError: when no address takes a connection.
    :raises RefusedError: with the code ``wrong_token``, when no node accepts the token.
    """

    def __init__(
        self,
        host: Optional[str] = None,
        port: Optional[int] = None,
        timeout: float = Patience.timeout,
        *,
        addresses: Optional[Sequence[Union[str, Tuple[str, int]]]] = None,
        level: Optional[str] = None,
        patience: float = Patience.per_node,
        rounds: int = Patience.rounds,
        token: Optional[str] = None,
        retry_writes: bool = True,
        session: Union[bool, str] = False,
        bucket: Optional[str] = None,
        tls: Tls = None,
    ) -> None:
        if addresses is None:
            addresses = [(host or HOST, PORT if port is None else port)]
        elif host is not None or port is not None:
            raise ValueError("give host and port, or addresses, not both")
        elif isinstance(addresses, str):
            raise ValueError("addresses is a list, such as ['127.0.0.1:6379']")
        self._patience = Patience(timeout, patience, rounds)
        self._retry_writes = retry_writes
        self._session: Optional[_Session] = None
        if session is not False:
            self._session = _Session("" if session is True else session)
        self._common: Dict[str, Any] = {"level": level, "bucket": bucket}
        self._transport = Transport(
            [_address(one) for one in addresses],
            os.environ.get("PEERAGE_TOKEN") or None if token is None else token,
            tls_context(tls),
        )
        self._transport.connect(self._patience)

    # What existing programs use

    def set(
        self,
        key: Data,
        value: Data,
        debug: bool = False,
        *,
        context: Optional[str] = None,
        ttl: Optional[Seconds] = None,
        type: str = STRING,
    ) -> bool:
        """Stores ``value`` under ``key`` and returns True; see :meth:`put` for what else is known.

        :param debug: asks for simulated faults; nodes that were not started for it ignore it.
        :param context: of a read: replaces exactly what that read saw. ``NOTHING_SEEN``: replaces
            nothing. None: replaces every value.
        :param ttl: seconds after which the value ends, to the millisecond. None: it never does.
        :param type: ``hash``, ``set``, ``list``, ``zset`` or ``stream`` stores ``value`` as that
            collection. Such a write needs a majority, and takes no context.
        """
        self.put(key, value, context=context, debug=debug, ttl=ttl, type=type)
        return True

    def get(self, key: Data) -> Optional[T]:
        """The value of ``key``, None where it is absent; of siblings, the winner."""
        reply = self._ask("GET", key=to_bytes(key))
        return None if reply.found_nothing else self._taken(reply, "value")

    def get_typed(self, key: Data) -> Optional[TypedValue[T]]:
        """Like :meth:`get`, with the Redis type of the value."""
        reply = self._ask("GET", key=to_bytes(key))
        if reply.found_nothing:
            return None
        return TypedValue(self._taken(reply, "value"), reply.fields.get("type", STRING))

    def delete(self, key: Data, *, context: Optional[str] = None) -> bool:
        """Removes ``key``, and says whether it was there. ``context`` as for :meth:`set`."""
        return self._ask("DELETE", key=to_bytes(key), context=context).take("deleted", bool)

    def expire(self, key: Data, ttl: Seconds) -> bool:
        """Lets the value of ``key`` end in ``ttl`` seconds; False where there is none."""
        reply = self._ask("EXPIRE", key=to_bytes(key), ttl=seconds(ttl))
        return not reply.found_nothing

    def persist(self, key: Data) -> bool:
        """Lets the value of ``key`` never end; False where there is none that would have."""
        reply = self._ask("PERSIST", key=to_bytes(key))
        return False if reply.found_nothing else reply.take("changed", bool)

    def ttl(self, key: Data) -> Optional[float]:
        """Seconds until the value of ``key`` ends, by the clock of the node that answers;
        ``math.inf`` where it never does, None where there is none."""
        reply = self._ask("TTL", key=to_bytes(key))
        if reply.found_nothing:
            return None
        left_ms = reply.fields.get("ttl_ms")
        return math.inf if left_ms is None else reply.of(left_ms, "ttl_ms", int) / 1000

    def bulk_set(
        self,
        items: Items,
        debug: bool = False,
        *,
        ttl: Optional[Seconds] = None,
        isolated: bool = False,
    ) -> bool:
        """Stores all items or none, and returns True.

        In a convergent bucket, keys that share no replica are written in parts instead. Keys with
        one ``{tag}`` always share their replicas.

        :param items: (key, value) tuples, dicts with "key" and "value", or one dict of all. A tuple
            may have a third part, and a dict a "ttl": when this value ends.
        :param ttl: of all that say nothing themselves, as for :meth:`set`.
        :param isolated: True = refuse, with nothing applied, what would be written in parts.
        """
        encoded = [_item(item) for item in (items.items() if isinstance(items, Mapping) else items)]
        require = "isolated" if isolated else None
        self._ask("BULK_SET", items=encoded, debug=debug, ttl=seconds(ttl), require=require)
        return True

    def keys(self, *, prefix: Data = "", pattern: Data = "") -> List[T]:
        """All keys as a list, in no order that means anything; :meth:`scan` keeps memory low."""
        return list(self.scan(prefix=prefix, pattern=pattern))

    def count(self, *, prefix: Data = "", pattern: Data = "") -> int:
        """The number of keys."""
        return self._ask("COUNT", **_filters(prefix, pattern)).take("count", int)

    def ping(self) -> bool:
        """Whether a node answers."""
        try:
            return self._ask("PING").take("pong", bool)
        except PeerageError:
            return False

    @property
    def session(self) -> Optional[str]:
        """What this client has seen, for another one to go on with; None without a session."""
        return None if self._session is None else self._session.token

    def close(self) -> None:
        """Closes the connection. A later call opens another one."""
        self._transport.close()

    def reconnect(self) -> None:
        """Closes the connection and opens another one."""
        self._transport.close()
        self._transport.connect(self._patience)

    def __enter__(self: _Self) -> _Self:
        return self

    def __exit__(
        self,
        kind: Optional[Type[BaseException]],
        error: Optional[BaseException],
        trace: Optional[TracebackType],
    ) -> None:
        self.close()

    # Concurrent writers

    def siblings(self, key: Data) -> Siblings[T]:
        """All values of ``key`` that are current, and the context of having seen them."""
        reply = self._ask("GET", key=to_bytes(key), siblings=True)
        values = reply.take("values", list)
        times = reply.of(reply.fields.get("expires_ms", [None]), "expires_ms", list)
        return Siblings(
            values=tuple(self._decode(reply.data(raw, "values")) for raw in values),
            context=reply.take("context", str),
            vclock=reply.take("vclock", dict),
            types=sibling_types(reply, len(values)),
            degraded=reply.fields.get("degraded") is True,
            expires_ms=None if None in times else max(times),
            prefer_context=reply.fields.get("prefer_context") is True,
        )

    def put(
        self,
        key: Data,
        value: Data,
        *,
        context: Optional[str] = None,
        debug: bool = False,
        ttl: Optional[Seconds] = None,
        request_id: Optional[str] = None,
        type: str = STRING,
    ) -> Written:
        """Like :meth:`set`, and returns what is known of the write.

        :param request_id: the id of an earlier try of this very write, to go on with it.
        """
        fields = {"context": context, "debug": debug, "ttl": seconds(ttl), "request_id": request_id}
        return self._put(key, value, type, **fields)

    def update(
        self,
        key: Data,
        change: Callable[[Tuple[T, ...]], Data],
        *,
        ttl: Optional[Seconds] = None,
    ) -> Written:
        """Replaces the values of ``key`` by what ``change`` makes of them, in one atomic step.

        ``change`` gets all siblings, or no values where the key is absent. If another client has
        written, deleted or expired the key meanwhile, ``change`` is called again; after ``timeout``
        the error is ``condition_failed``.

        Only at the levels ``available``, ``local`` and ``one``, and in a bucket that keeps or
        merges siblings, is a string written at once, with the context of the read. A concurrent
        write then stays beside it, for the next update to merge.

        The key keeps the type of its winner, or that of the sibling which ``change`` returns as it
        is.

        :param ttl: seconds after which the new value ends; ``math.inf``: it never does. None: it
            ends when the last of the values that were read would have.
        """
        new_ttl = None if ttl == math.inf else seconds(ttl)
        deadline = Deadline(self._patience.timeout)
        backoff = _BACKOFF_FIRST
        while True:
            seen = self.siblings(key)
            value = to_bytes(change(seen.values))
            kept = [kind for old, kind in zip(seen.values, seen.types) if to_bytes(old) == value]
            kind = (*kept, *seen.types, STRING)[0]
            # Unlike keep_ttl, this does not make a key permanent that has expired since the read.
            expiry = {"expires_at_ms": seen.expires_ms if ttl is None else None}
            if kind == STRING and seen.prefer_context:
                return self._put(key, value, kind, context=seen.context, ttl=new_ttl, **expiry)
            condition = {"if_match": seen.context} if seen.values else {"if_absent": True}
            written = self._set_if(key, value, new_ttl, kind, **condition, **expiry)
            if written is not None:
                return written
            if deadline.left() == 0:
                raise RefusedError(f"others kept changing this {kind}", "condition_failed")
            # Unlike the module's generator, this one differs between forked or seeded processes.
            time.sleep(min(random.SystemRandom().uniform(0, backoff), deadline.left()))
            backoff = min(2 * backoff, _BACKOFF_MAX)

    def conflicts(self) -> Iterator[Conflict[T]]:
        """Every key that has siblings, with all of its values."""
        for reply in self._pages("CONFLICTS", {}):
            for raw in reply.take("conflicts", list):
                entry = reply.of(raw, "conflicts", dict)
                versions = reply.of(entry.get("siblings"), "siblings", list)
                yield Conflict(
                    key=self._decode(reply.data(entry.get("key"), "key")),
                    versions=tuple(self._version(reply, version) for version in versions),
                )

    # Many keys

    def mget(self, keys: Iterable[Data]) -> List[Optional[T]]:
        """The values of ``keys``, in their order; None for those that are absent.

        At the default level, up to 1,000 keys are read at one instant.
        """
        encoded = [to_bytes(key) for key in keys]
        values: List[Optional[T]] = []
        for start in range(0, len(encoded), PAGE_KEYS_MAX):
            asked = encoded[start : start + PAGE_KEYS_MAX]
            reply = self._ask("MGET", keys=asked)
            raws = reply.take("values", list)
            if len(raws) != len(asked):
                raise reply.malformed(f"with {len(raws)} values to {len(asked)} keys")
            for raw in raws:
                values.append(None if raw is None else self._decode(reply.data(raw, "values")))
        return values

    def scan(
        self, *, prefix: Data = "", pattern: Data = "", page_size: int = PAGE_KEYS_MAX
    ) -> Iterator[T]:
        """Every key, page by page; a walk goes on at another node when one fails.

        A key that is there all the while comes exactly once, one that comes or goes may or may not.

        :param prefix: only keys that begin with it.
        :param pattern: only keys that match it, with ``*``, ``?`` and ``[...]`` as in Redis.
        :param page_size: keys asked for at once, 1,000 at most.
        """
        fields = {**_filters(prefix, pattern), "limit": page_size}
        for reply in self._pages("SCAN", fields):
            for raw in reply.take("keys", list):
                yield self._decode(reply.data(raw, "keys"))

    def scan_items(
        self, *, prefix: Data = "", pattern: Data = "", page_size: int = PAGE_KEYS_MAX
    ) -> Iterator[Tuple[T, T]]:
        """Like :meth:`scan`, with the value of each key beside it."""
        for key, typed in self.scan_typed(prefix=prefix, pattern=pattern, page_size=page_size):
            yield key, typed.value

    def scan_typed(
        self, *, prefix: Data = "", pattern: Data = "", page_size: int = PAGE_KEYS_MAX
    ) -> Iterator[Tuple[T, TypedValue[T]]]:
        """Like :meth:`scan_items`, with the Redis type of each value."""
        fields = {**_filters(prefix, pattern), "limit": page_size, "values": True}
        for reply in self._pages("SCAN", fields):
            for raw in reply.take("items", list):
                item = reply.of(raw, "items", dict)
                key = reply.data(item.get("key"), "key")
                value = self._decode(reply.data(item.get("value"), "value"))
                yield self._decode(key), TypedValue(value, item.get("type", STRING))

    # How requests are carried out, and by whom

    def using(
        self: _Self,
        *,
        level: Optional[str] = None,
        r: Optional[int] = None,
        w: Optional[int] = None,
        timeout: Optional[float] = None,
    ) -> _Self:
        """The same client, on the same connection, with another level or time to wait.

        ``client.using(level="strict", timeout=1).get("k")``; what is not given stays as it is.

        :param r: replicas that must answer a read, instead of the level's number.
        :param w: replicas that must have a write, instead of the level's number.
        """
        given = {"level": level, "r": r, "w": w}
        other = copy.copy(self)
        other._common = {**self._common, **_present(given)}
        if timeout is not None:
            other._patience = dataclasses.replace(self._patience, timeout=timeout)
        return other

    def explain(self, key: Data) -> Dict[str, Any]:
        """Where ``key`` lies and what each of its replicas holds, as docs/protocols.md has it."""
        return self._ask("EXPLAIN", key=to_bytes(key)).fields

    def status(self) -> Dict[str, Any]:
        """The cluster as the node sees it that is asked now, as docs/protocols.md has it."""
        return self._ask("STATUS").fields

    def info(self) -> Dict[str, Any]:
        """The node that is asked now, as docs/protocols.md has it."""
        return self._ask("INFO").fields

    def _ask(self, command: str, **fields: object) -> Reply:
        replicas = "w" if command in READS else "r"
        common = {name: given for name, given in self._common.items() if name != replicas}
        if command in NAMED and self._retry_writes and not fields.get("request_id"):
            fields.update(request_id=new_request_id(), first_try=True)
        given = _present({**common, **fields})
        deadline = Deadline(self._patience.timeout)
        if self._session is None or command not in IN_SESSION:
            return self._transport.call(Request(command, given), self._patience, deadline)
        with turn(self._session.lock.get(), deadline):
            request = Request(command, {**given, "session": self._session.token})
            reply = self._transport.call(request, self._patience, deadline)
            self._session.token = reply.take("session", str)
        return reply

    def _put(self, key: Data, value: Data, type: str, **fields: object) -> Written:
        reply = self._ask(
            "SET", key=to_bytes(key), value=self._encode(value, type), **fields, **type_fields(type)
        )
        return Written(
            context=reply.take("context", str),
            siblings=reply.of(reply.fields.get("siblings", 1), "siblings", int),
            acks=sum(reply.take("acks", dict).values()),
            seq=reply.take("seq", int),
            debug_ignored=reply.fields.get("debug") == "ignored",
            degraded=reply.fields.get("degraded") is True,
        )

    def _pages(self, command: str, fields: Mapping[str, object]) -> Iterator[Reply]:
        cursor = "0"
        while True:
            reply = self._ask(command, cursor=cursor, **fields)
            yield reply
            before, cursor = cursor, reply.take("cursor", str)
            if cursor == "0":
                return
            if cursor == before:
                raise reply.malformed("that does not move the cursor on")

    def _taken(self, reply: Reply, name: str) -> T:
        return self._decode(reply.data(reply.fields.get(name), name))

    def _version(self, reply: Reply, raw: object) -> Version[T]:
        fields = reply.of(raw, "siblings", dict)
        return Version(
            value=self._decode(reply.data(fields.get("value"), "value")),
            dot=reply.of(fields.get("dot"), "dot", str),
            written_ms=reply.of(fields.get("written_ms"), "written_ms", int),
            type=fields.get("type", STRING),
        )

    def _encode(self, value: Data, type: str) -> bytes:
        return to_bytes(value)

    def _decode(self, data: bytes) -> T:
        raise NotImplementedError("KVClient and KVBytesClient say what keys and values are")


class KVClient(BaseClient[str]):
    """A client whose keys and values are text.

    It takes bytes as well. Bytes that are not UTF-8 come back as text with surrogates, as names of
    files do in Python (``os.fsdecode``), and mean the same bytes when they are sent again; a
    program that stores such bytes is better off with :class:`KVBytesClient`.
    """

    def _encode(self, value: Data, type: str) -> bytes:
        return to_bytes(value) if type == STRING else restore_bytes(to_bytes(value))

    def _decode(self, data: bytes) -> str:
        return to_text(data)


class KVBytesClient(BaseClient[bytes]):
    """A client whose keys and values are bytes. It takes text as well, and stores its UTF-8."""

    def _decode(self, data: bytes) -> bytes:
        return data


def _address(given: Union[str, Tuple[str, int]]) -> Address:
    return Address.parse(given if isinstance(given, str) else f"{given[0]}:{given[1]}")


def _item(item: Item) -> Dict[str, object]:
    if isinstance(item, Mapping):
        key, value, ttl = item["key"], item["value"], item.get("ttl")
    else:
        key, value, ttl = (*item, None)[:3]
        if len(item) > 3:
            raise ValueError("an item is (key, value) or (key, value, ttl)")
    return _present({"key": to_bytes(key), "value": to_bytes(value), "ttl": seconds(ttl)})


def _filters(prefix: Data, pattern: Data) -> Dict[str, object]:
    given = {"prefix": to_bytes(prefix), "pattern": to_bytes(pattern)}
    return {name: data for name, data in given.items() if data}


def _present(fields: Mapping[str, object]) -> Dict[str, object]:
    return {name: given for name, given in fields.items() if given is not None}
