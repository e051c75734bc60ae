"""A local cluster for tests, with faults on demand. It runs ``peerage dev``."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import subprocess
import tempfile
from collections.abc import Mapping
from typing import Any, NamedTuple

from .client import KVClient

#: Seconds that a cluster may take to stop before it is killed.
_STOP_SECONDS = 60


class DevError(RuntimeError):
    """The cluster did not start, or one of its commands failed."""


class DevNode(NamedTuple):
    """A node. Its state is running, paused, killed, removed or failed."""

    name: str
    site: str | None
    host: str
    port: int
    http_port: int
    state: str

    @property
    def url(self) -> str:
        """Its address for Redis libraries."""
        return f"redis://{self.host}:{self.port}"


class DevCluster(contextlib.AbstractContextManager["DevCluster"]):
    """Starts a cluster on free ports, and returns when it serves. Closing it deletes its data.

    ``sites`` gives the number of nodes of each site, in place of ``nodes``. ``settings`` are those
    of a settings file. The program is ``binary``, else ``$PEERAGE``, else ``peerage`` on the path.
    Methods take a node as ``2`` or ``"n2"``, or a whole site by its name.
    """

    def __init__(
        self,
        nodes: int = 3,
        *,
        sites: Mapping[str, int] | None = None,
        settings: Mapping[str, object] | None = None,
        binary: str | os.PathLike[str] | None = None,
    ) -> None:
        wanted = os.fspath(binary or os.environ.get("PEERAGE") or "peerage")
        program = shutil.which(wanted)
        if program is None:
            raise DevError(f"cannot find {wanted}; install it, or set PEERAGE to its path")
        command = [program, "dev", "--port=0", "--output=json"]
        listed = ",".join(f"{name}:{count}" for name, count in (sites or {}).items())
        command.append(f"--sites={listed}" if listed else f"--nodes={nodes}")
        command += [f"--set={name}={json.dumps(it)}" for name, it in (settings or {}).items()]
        #: The nodes, as of the last command.
        self.nodes: list[DevNode] = []
        self._clients: list[KVClient] = []
        self._errors = tempfile.TemporaryFile("w+", encoding="utf-8")  # noqa: SIM115
        pipe = subprocess.PIPE
        self._process = subprocess.Popen(
            command, stdin=pipe, stdout=pipe, stderr=self._errors, encoding="utf-8"
        )
        try:
            self._read()
        except BaseException:
            self.close()
            raise

    def node(self, which: int | str = 1) -> DevNode:
        """A node, or the first of a site."""
        return self._named(which)[0]

    def client(self, via: int | str | None = None, **options: Any) -> KVClient:
        """A client of one node or site, or of all nodes. It is closed with the cluster."""
        nodes = self.nodes if via is None else self._named(via)
        self._clients.append(KVClient(addresses=[(it.host, it.port) for it in nodes], **options))
        return self._clients[-1]

    def run(self, line: str) -> str:
        """Runs one line of the prompt, and returns its output."""
        if "\n" in line:
            raise ValueError("expected one line")
        if self._process.poll() is not None:
            raise DevError("the cluster has stopped")
        print(line, file=self._process.stdin, flush=True)
        reply = self._read()
        if not reply["ok"]:
            raise DevError(f"{line}: {reply['error']}")
        return str(reply["output"])

    def kill(self, which: int | str) -> None:
        """Stops it like kill -9."""
        self.run(f"kill {which}")

    def restart(self, which: int | str) -> None:
        """Starts it again with its data, and waits until it serves."""
        self.run(f"restart {which}")

    def pause(self, which: int | str) -> None:
        """Freezes it like SIGSTOP: its connections stay open, and nothing is answered."""
        self.run(f"pause {which}")

    def resume(self, which: int | str) -> None:
        """Ends a pause."""
        self.run(f"resume {which}")

    def partition(self, *groups: int | str | list[int | str]) -> None:
        """Splits the network. The nodes that no group names form one more."""
        lists = (group if isinstance(group, list) else [group] for group in groups)
        self.run("partition " + " | ".join(",".join(map(str, it)) for it in lists))

    def cut(self, sender: int | str, receiver: int | str) -> None:
        """Cuts the network in one direction."""
        self.run(f"cut {sender} -> {receiver}")

    def heal(self) -> None:
        """Ends the network partition and all cuts, and waits until the nodes have noticed."""
        self.run("heal")

    def latency(self, seconds: float) -> None:
        """Sets the one-way delay between sites, or without sites between nodes."""
        self.run(f"latency {round(seconds * 1000)}ms")

    def close(self) -> None:
        """Stops the cluster, unless it has stopped already."""
        while self._clients:
            self._clients.pop().close()
        with contextlib.suppress(BrokenPipeError), self._errors, self._process as process:
            process.terminate()
            try:
                process.wait(_STOP_SECONDS)
            except subprocess.TimeoutExpired:
                process.kill()

    def __exit__(self, *_: object) -> None:
        self.close()

    def _named(self, which: int | str) -> list[DevNode]:
        found = [it for it in self.nodes if str(which) in (it.name, it.name[1:], it.site)]
        if not found:
            raise DevError(f"there is no node or site {which}")
        return found

    def _read(self) -> Any:
        assert self._process.stdout is not None
        line = self._process.stdout.readline()
        if not line:
            code = self._process.wait()
            self._errors.seek(0)
            raise DevError(f"peerage dev ended with code {code}: {self._errors.read().strip()}")
        reply = json.loads(line)
        self.nodes = [DevNode(*(it[name] for name in DevNode._fields)) for it in reply["nodes"]]
        return reply
