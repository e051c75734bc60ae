"""A client for tests of RESP3 and of refusals: it returns error replies instead of raising them."""

import json
import socket

from .process import PATIENCE


class Error(str):
    """An error reply."""


class Client:
    """A connection in either protocol, whose replies no library has interpreted."""

    def __init__(self, node):
        self.socket = socket.create_connection(("127.0.0.1", node.port), PATIENCE)
        self.replies = self.socket.makefile("rb")

    def close(self):
        self.replies.close()
        self.socket.close()

    def json(self, cmd, **fields):
        self.socket.sendall(json.dumps({"cmd": cmd, **fields}).encode() + b"\n")
        return json.loads(self.replies.readline())

    def say(self, line):
        return self.call(*line.split())

    def call(self, *words):
        bulks = "".join(f"${len(str(word))}\r\n{word}\r\n" for word in words)
        self.socket.sendall(f"*{len(words)}\r\n{bulks}".encode())
        return self.read()

    def read(self):
        line = self.replies.readline().decode().rstrip("\r\n")
        kind, rest = line[0], line[1:]
        if kind == "_" or (kind in "$*" and rest == "-1"):
            return None
        if kind in "$=":
            return self.replies.read(int(rest) + 2)[:-2].decode("latin-1")
        if kind in "*~>":
            return [self.read() for _ in range(int(rest))]
        if kind == "%":
            return {self.read(): self.read() for _ in range(int(rest))}
        return {"-": Error, ":": int}.get(kind, str)(rest)
