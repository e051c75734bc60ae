"""The error for a token that a node does not accept."""

from __future__ import annotations

from . import errors

#: The codes with which a node refuses a token.
CODES = ("wrong_token", "too_many_failures")


class RefusedError(errors.RefusedError, errors.UnreachableError):
    """A node refused the client's token.

    It is an :class:`peerage.UnreachableError` too, because earlier releases raised that, and
    programs catch it. Tell the two apart by ``code``, or catch :class:`peerage.RefusedError` first.
    """
