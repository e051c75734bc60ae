"""Redis types in requests and replies. A collection travels as JSON text beside its type."""

from __future__ import annotations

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
}


@dataclass(frozen=True)
class TypedValue(Generic[T]):
    """A value and its type. ``set(key, it.value, type=it.type)`` stores it again."""

    #: A string, or the JSON text of a collection.
    value: T
    #: ``string``, ``hash``, ``set``, ``list``, ``zset`` or ``stream``.
    type: str


def type_fields(name: str) -> dict[str, str]:
    """The fields of a SET that stores this type. A node would ignore a name that it lacks."""
    if name == STRING:
        return {}
    if name not in _FIELDS:
        raise ValueError(f"type must be {STRING} or one of {', '.join(_FIELDS)}, not {name!r}")
    return {_FIELDS[name]: name}


def sibling_types(reply: Reply, count: int) -> tuple[str, ...]:
    """The type of each sibling. A reply lists them only if a loser is a collection."""
    winner_first = [reply.fields.get("type", STRING), *[STRING] * count]
    return tuple(reply.fields.get("types", winner_first)[:count])
