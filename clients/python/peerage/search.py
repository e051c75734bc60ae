"""Search by words, fields and meaning: the methods that the clients inherit, and their results."""

from __future__ import annotations

import warnings
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from types import MappingProxyType
from typing import Generic

from .results import T
from .wire import Data, Reply, to_bytes


@dataclass(frozen=True)
class Hit(Generic[T]):
    """A value that matches a search."""

    key: T
    #: The value, as a read returned it during the search.
    value: T
    #: BM25 for words, the cosine for meaning, and 0 to 1 for both together. Higher is better.
    score: float
    #: A short part of the value.
    snippet: str
    #: Each match is ``snippet[start:end]``.
    highlights: tuple[tuple[int, int], ...]


class Hits(list[Hit[T]]):
    """The best matches, best first. It is a list with a few more attributes."""

    #: The number of matches, including those beyond the limit.
    total: int = 0
    #: Values that are not indexed because they are not UTF-8.
    skipped: int = 0
    #: In a search by meaning: values that have no vector yet.
    unembedded: int = 0
    #: Partitions that were not searched; empty without ``allow_partial``.
    missing: tuple[int, ...] = ()
    #: Mistakes in the query that were tolerated.
    warnings: tuple[str, ...] = ()
    #: Pass it to the same search to get the next page; None on the last page.
    cursor: str | None = None
    #: For each field of ``count_by``, the number of matches by value, the most frequent first.
    counts: Mapping[str, dict[str, int]] = MappingProxyType({})


class SearchMethods(Generic[T]):
    """The search methods of a client. The bucket needs an index: see docs/search.md.

    All searches take ``limit`` (1 to 1,000), ``fresh`` (false accepts indexes that lack recent
    writes) and ``allow_partial`` (leave out what cannot be searched, instead of failing).

    Some also take ``filter`` (a query that every hit must match too), ``sort`` (a field or
    ``_key``; ``-size`` is descending), ``cursor`` (from the previous page) and ``count_by`` (the
    fields whose values are counted).
    """

    def search(
        self,
        query: str = "",
        limit: int = 10,
        *,
        mode: str = "text",
        fresh: bool = True,
        allow_partial: bool = False,
        filter: str | None = None,
        sort: str | None = None,
        cursor: str | None = None,
        count_by: Sequence[str] = (),
    ) -> Hits[T]:
        """Values with all words of ``query``, which may use OR, NOT, "phrases" and prefix*.

        JSON values and hashes are also found by their fields, as in ``city:London age:>=30``.

        :param mode: ``text``, ``any`` (one word is enough) or ``hybrid`` (words and meaning).
        """
        more = _refinement(filter, sort, cursor, count_by)
        return self._find("SEARCH", limit, fresh, allow_partial, query=query, mode=mode, **more)

    def search_all(
        self,
        query: str = "*",
        *,
        mode: str = "text",
        filter: str | None = None,
        sort: str | None = None,
        fresh: bool = True,
        page_size: int = 1000,
    ) -> Iterator[Hit[T]]:
        """All hits of a search, page by page. Warnings about the query go to ``warnings.warn``.

        Without ``sort``, a search by words lists them by key, because scores change with every
        write and pages by score could miss hits.
        """
        if mode == "hybrid":
            raise ValueError("a hybrid search has only one page")
        if not sort and mode != "semantic":
            sort = "_key"
        cursor = None
        while True:
            hits = self.search(
                query, page_size, mode=mode, fresh=fresh, filter=filter, sort=sort, cursor=cursor
            )
            for warning in hits.warnings if cursor is None else ():
                warnings.warn(warning, stacklevel=2)
            cursor = hits.cursor
            yield from hits
            if cursor is None:
                return

    def search_phrase(
        self, phrase: str, limit: int = 10, *, fresh: bool = True, allow_partial: bool = False
    ) -> Hits[T]:
        """Values with exactly these words, in this order."""
        return self._find("SEARCH_PHRASE", limit, fresh, allow_partial, phrase=phrase)

    def search_prefix(
        self, prefix: str, limit: int = 10, *, fresh: bool = True, allow_partial: bool = False
    ) -> Hits[T]:
        """Values with a word that begins with ``prefix``."""
        return self._find("SEARCH_PREFIX", limit, fresh, allow_partial, prefix=prefix)

    def search_semantic(
        self,
        query: str,
        limit: int = 10,
        threshold: float | None = None,
        *,
        fresh: bool = True,
        allow_partial: bool = False,
        filter: str | None = None,
        sort: str | None = None,
        cursor: str | None = None,
        count_by: Sequence[str] = (),
    ) -> Hits[T]:
        """The values closest in meaning to ``query``, with a cosine of at least ``threshold``."""
        more = _refinement(filter, sort, cursor, count_by)
        return self._find(
            "SEARCH_SEMANTIC", limit, fresh, allow_partial, query=query, threshold=threshold, **more
        )

    def find_similar(
        self,
        key: Data,
        limit: int = 10,
        threshold: float | None = None,
        *,
        fresh: bool = True,
        allow_partial: bool = False,
        filter: str | None = None,
        sort: str | None = None,
        cursor: str | None = None,
        count_by: Sequence[str] = (),
    ) -> Hits[T]:
        """The values closest in meaning to the value of ``key``; none if that is absent."""
        more = {"key": to_bytes(key), **_refinement(filter, sort, cursor, count_by)}
        return self._find("FIND_SIMILAR", limit, fresh, allow_partial, threshold=threshold, **more)

    def term_frequency(self, term: str, *, fresh: bool = True) -> int:
        """The number of values that contain exactly this word."""
        return self._ask("TERM_FREQUENCY", term=term, fresh=fresh).take("count", int)

    def terms(self, prefix: str = "", *, fresh: bool = True) -> Iterator[tuple[str, int]]:
        """The indexed words in order, each with the number of values that contain it."""
        after, more = "", True
        while more:
            reply = self._ask("TERMS", prefix=prefix, after=after, fresh=fresh)
            for raw in reply.take("terms", list):
                term = reply.of(raw, "terms", dict)
                after = reply.of(term.get("term"), "term", str)
                yield after, reply.of(term.get("count"), "count", int)
            more = reply.take("more", bool)

    def embedding(
        self, text: str | None = None, *, key: Data | None = None
    ) -> list[float] | None:
        """The unit vector of ``text``, or of the value of ``key``; None if that is absent."""
        reply = self._ask("EMBEDDING", text=text, key=None if key is None else to_bytes(key))
        return None if reply.found_nothing else reply.take("embedding", list)

    def _find(
        self, command: str, limit: int, fresh: bool, allow_partial: bool, **fields: object
    ) -> Hits[T]:
        reply = self._ask(command, limit=limit, fresh=fresh, allow_partial=allow_partial, **fields)
        hits: Hits[T] = Hits()
        if reply.found_nothing:
            return hits
        hits.extend(self._hit(reply, raw) for raw in reply.take("hits", list))
        hits.total = reply.take("total", int)
        hits.skipped = reply.fields.get("skipped", 0)
        hits.unembedded = reply.fields.get("unembedded", 0)
        hits.missing = tuple(reply.fields.get("missing", ()))
        hits.warnings = tuple(reply.fields.get("warnings", ()))
        hits.cursor = reply.fields.get("cursor")
        hits.counts = {
            field: {it["value"]: it["count"] for it in values}
            for field, values in reply.fields.get("counts", {}).items()
        }
        return hits

    def _hit(self, reply: Reply, raw: object) -> Hit[T]:
        fields = reply.of(raw, "hits", dict)
        highlights = reply.of(fields.get("highlights"), "highlights", list)
        return Hit(
            key=self._decode(reply.data(fields.get("key"), "key")),
            value=self._decode(reply.data(fields.get("value"), "value")),
            score=reply.of(fields.get("score"), "score", float),
            snippet=reply.of(fields.get("snippet"), "snippet", str),
            highlights=tuple((start, end) for start, end in highlights),
        )

    def _ask(self, command: str, **fields: object) -> Reply:
        raise NotImplementedError("BaseClient sends requests")

    def _decode(self, data: bytes) -> T:
        raise NotImplementedError("KVClient and KVBytesClient decode keys and values")


def _refinement(
    query: str | None, sort: str | None, cursor: str | None, count_by: Sequence[str]
) -> dict[str, object]:
    fields = [count_by] if isinstance(count_by, str) else list(count_by)
    return {"filter": query, "sort": sort, "cursor": cursor, "count_by": fields or None}
