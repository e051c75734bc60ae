"""The ``tls`` argument of a client."""

from __future__ import annotations

import os
import ssl
from typing import Union

#: A PEM file with the CAs to trust, True for the system's CAs, a context, or False for plaintext.
Tls = Union[None, bool, str, "os.PathLike[str]", ssl.SSLContext]


def tls_context(tls: Tls) -> ssl.SSLContext | None:
    """The context for a client's connections, or None for plaintext."""
    if tls is None:
        tls = os.environ.get("PEERAGE_TLS_CA_FILE") or False
    if isinstance(tls, bool):
        return ssl.create_default_context() if tls else None
    if isinstance(tls, ssl.SSLContext):
        return tls
    return ssl.create_default_context(cafile=os.fspath(tls))
