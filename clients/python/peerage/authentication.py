"""The error for a token that a node does not accept."""

from __future__ import annotations

from . import errors

#: The codes with which a node refuses a token.
CODES = ("wrong_token", "too_many_failures")


class RefusedError(errors.RefusedError):
    """A node refused the client's token. Another node may accept it."""
