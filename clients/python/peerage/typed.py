"""Redis types in requests and replies. A collection travels as JSON text beside its type."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Generic

from .results import T
from .wire import Reply

STRING = "string"
#: The field of SET that names each type of collection.
_FIELDS = {
    "hash": "type",
    "set": "type",
    "list": "collection",
    "zset": "collection",
    "stream": "collection",
    "ReJSON-RL": "collection",
}
#: In JSON text: an escaped backslash, a surrogate pair, or the surrogate that stands for one byte.
_ESCAPE = re.compile(
    rb"\\\\|\\u[dD][89abAB]..\\u[dD][c-fC-F]..|\\u[dD][cC]([89a-fA-F][0-9a-fA-F])"
)


@dataclass(frozen=True)
class TypedValue(Generic[T]):
    """A value and its type. ``set(key, it.value, type=it.type)`` stores it again."""

    #: A string, or the JSON text of a collection.
    value: T
    #: ``string``, ``hash``, ``set``, ``list``, ``zset``, ``stream``, or ``ReJSON-RL`` for JSON.
    type: str


def type_fields(name: str) -> dict[str, str]:
    """The fields of a SET that stores this type. A node would ignore a name that it lacks."""
    if name == STRING:
        return {}
    if name not in _FIELDS:
        raise ValueError(f"type must be {STRING} or one of {', '.join(_FIELDS)}, not {name!r}")
    return {_FIELDS[name]: name}


def restore_bytes(text: bytes) -> bytes:
    """The JSON text of a collection, with each escape of a surrogate as the byte it stands for.

    A text client shows a byte that is not UTF-8 as a surrogate, which ``json.dumps`` escapes.
    """
    return _ESCAPE.sub(lambda found: bytes([int(found[1], 16)]) if found[1] else found[0], text)


def sibling_types(reply: Reply, count: int) -> tuple[str, ...]:
    """The type of each sibling. A reply lists them only if a loser is a collection."""
    winner_first = [reply.fields.get("type", STRING), *[STRING] * count]
    return tuple(reply.fields.get("types", winner_first)[:count])
