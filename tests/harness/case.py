"""The base class of the Python tests, and their common settings."""

import contextlib
import os
import socket
import subprocess
import tempfile
import unittest
from pathlib import Path

from .connection import Connection
from .node import Node, form, wait_healthy
from .ports import free_port
from .process import PEERAGE, cli

ROLES = ("read", "write", "admin")


def tls_flags(folder, name, ca=None):
    return [
        *("--tls-cert-file", folder / f"{name}.crt", "--tls-key-file", folder / f"{name}.key"),
        *("--tls-ca-file", ca or folder / "ca.crt"),
    ]


class Case(unittest.TestCase):
    """Tests whose nodes and files last until the end of their class."""

    @classmethod
    def setUpClass(cls):
        folder = tempfile.TemporaryDirectory(prefix="peerage-deploy-")
        cls.addClassCleanup(folder.cleanup)
        cls.folder = Path(folder.name)

    @classmethod
    def node(cls, name, *flags):
        node = Node(cls.folder, name, flags)
        cls.addClassCleanup(node.kill)
        return node

    @classmethod
    def cluster(cls, count, *flags):
        return cls.form([cls.node(f"n{number + 1}", *flags) for number in range(count)], flags)

    @classmethod
    def sites(cls, count):
        """A cluster of the sites eu and us, each with this many nodes."""
        names = [(site, f"{site}{number + 1}") for site in ("eu", "us") for number in range(count)]
        nodes = cls.form([cls.node(name, "--site", site) for site, name in names])
        return nodes[:count], nodes[count:]

    @classmethod
    def form(cls, nodes, flags=()):
        form(nodes)
        for node in nodes:
            if "--tokens-file" not in flags and "--tls-ca-file" not in flags:
                wait_healthy(node)
        return nodes

    @classmethod
    def secret(cls):
        """The flags for a cluster secret, without which nodes with tokens form no cluster."""
        cli("secret", cls.folder / "cluster.secret")
        return ["--cluster-secret-file", cls.folder / "cluster.secret"]

    @classmethod
    def tokens(cls):
        """The flags of a node that requires tokens, and a token for each role."""
        flags = ["--tokens-file", cls.folder / "tokens"]
        tokens = {}
        for role in ROLES:
            command = [PEERAGE, "token", "create", role, "--role", role, *flags]
            tokens[role] = subprocess.check_output(command, stderr=subprocess.DEVNULL, text=True)
        return flags, {role: token.strip() for role, token in tokens.items()}

    @contextlib.contextmanager
    def new_redis(self, file):
        """Runs $REDIS_NEW on an RDB file, and yields a connection and its port."""
        port = free_port()
        command = [os.environ["REDIS_NEW"], "--bind", "127.0.0.1", "--port", str(port)]
        command += ["--dir", file.parent, "--dbfilename", file.name]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
            try:
                while "Ready to accept" not in (line := server.stdout.readline()):
                    self.assertTrue(line, "Redis has exited")
                with Connection(port) as connection:
                    yield connection, port
            finally:
                server.kill()


#: These flags leave a megabyte for keys.
LITTLE_MEMORY = ("--memory-bytes", "64MiB", "--withheld-mib", 47, "--durability", "os")


def add_tagged_keys(node, first, count):
    """Writes keys of one shard, and returns whether the node had memory for them."""
    pairs = "".join(f" {{tag}}{number} v" for number in range(first, first + count))
    with socket.create_connection(("127.0.0.1", node.port)) as line, line.makefile() as replies:
        line.sendall(f"MSET{pairs}\r\n".encode())
        return not replies.readline().startswith("-OOM")
