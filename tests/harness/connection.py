"""Connections that never retry, so that their user sees the outcome of every command."""

import json
import os
import socket
import ssl
import time
from collections.abc import Sequence
from typing import Any, Self

from .process import PATIENCE


class ErrorReply(Exception):
    """The node answered with an error."""


def encode(*words: object) -> bytes:
    """A command in RESP."""
    parts = (word if isinstance(word, bytes) else str(word).encode() for word in words)
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(it), it) for it in parts)


def request_id() -> str:
    """A new UUID of version 7, whose time tells a node how old the request is."""
    digits = os.urandom(9).hex()
    return f"{time.time_ns() // 1_000_000:012x}7{digits[:3]}8{digits[3:]}"


class Stream:
    def __init__(
        self,
        port: int,
        host: str = "127.0.0.1",
        tls: ssl.SSLContext | None = None,
        timeout: float = 2 * PATIENCE,
    ) -> None:
        self.socket = socket.create_connection((host, port), timeout)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname=host)
        self.replies = self.socket.makefile("rb")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self.replies.close()
        self.socket.close()

    def read_line(self) -> bytes:
        line = self.replies.readline()
        if not line.endswith(b"\n"):
            raise ConnectionError("closed")
        return line


class JsonConnection(Stream):
    """Newline-JSON."""

    def ask(self, cmd: str, **fields: object) -> Any:
        """Returns the reply, even if it is an error."""
        self.socket.sendall(json.dumps({"cmd": cmd, **fields}).encode() + b"\n")
        return json.loads(self.read_line())

    def call(self, cmd: str, **fields: object) -> Any:
        """Allows the request the longest timeout, and raises an error reply."""
        reply = self.ask(cmd, **{"timeout_ms": 60_000, **fields})
        if not reply["ok"]:
            raise ErrorReply(reply["error"])
        return reply


class Connection(Stream):
    """RESP2, with replies decoded as text. An error reply is raised."""

    def __init__(self, port: int, database: int = 0, host: str = "127.0.0.1", **more: Any) -> None:
        super().__init__(port, host, **more)
        self.call("SELECT", database)

    def call(self, *words: object) -> Any:
        self.send(*words)
        return self.receive()

    def pipeline(self, commands: Sequence[Sequence[object]]) -> list[Any]:
        """After an error reply the later ones stay unread, so the connection must be closed."""
        self.socket.sendall(b"".join(encode(*words) for words in commands))
        return [self.receive() for _ in commands]

    def send(self, *words: object) -> None:
        self.socket.sendall(encode(*words))

    def receive(self) -> Any:
        line = self.read_line()
        kind, text = line[:1], line[1:-2].decode()
        if kind == b"-":
            raise ErrorReply(text)
        if kind == b"+":
            return text
        number = int(text)
        if kind == b":":
            return number
        if number < 0:
            return None
        if kind == b"*":
            return [self.receive() for _ in range(number)]
        value = self.replies.read(number + 2)
        if len(value) < number + 2:
            raise ConnectionError("closed")
        return value[:-2].decode()
