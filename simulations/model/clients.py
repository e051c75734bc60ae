"""Clients, which send commands, retry those that have an id, and record what they observe."""

from typing import NamedTuple

from . import forwarding, reads, writes
from .checker import UNKNOWN, Operation
from .cluster import Cluster
from .log import Log
from .mget import mget
from .replica import Replica
from .scheduler import Process, Task, any_of
from .versions import KEYS, Value

ATTEMPTS = 3
HASTY_TIMEOUT = 1

Observed = dict[str, Value]


class Command(NamedTuple):
    kind: str
    """`swap` is SET with GET, `del` is GETDEL, and `run` is a pipeline of two SETs."""
    key: str
    value: int
    request_id: int | None

    @property
    def both_keys(self) -> dict[str, int]:
        """The value for each key, with the command's own key first."""
        return {self.key: self.value} | dict.fromkeys(KEYS, self.value)

    @property
    def writes(self) -> dict[str, Value]:
        if self.kind in ("run", "mset"):
            return dict(self.both_keys)
        if self.kind in ("set", "swap", "del"):
            return {self.key: None if self.kind == "del" else self.value}
        return {}


class Clients:
    def __init__(self, cluster: Cluster, keys: tuple[str, ...]) -> None:
        self.history: list[Operation] = []
        self.unanswered = 0
        self._cluster = cluster
        self._keys = keys
        self._log = Log(cluster)

    def client(self, commands: list[str]) -> Process[None]:
        """Sends commands one at a time. Each is a KIND, or KIND:KEY:NODE."""
        cluster = self._cluster
        rng = cluster.rng
        for text in commands:
            yield cluster.alarm(rng.expovariate(1) * rng.choice([0.1, 0.1, 5]))
            kind, *place = text.split(":")
            key = place[0] if place else rng.choice(self._keys)
            node = cluster.nodes[int(place[1])] if place else rng.choice(cluster.nodes)
            value = cluster.next_number()
            command = Command(kind.rstrip("+"), key, value, value if "+" in kind else None)
            began = cluster.next_number()
            observed = yield from self._send(node, command)
            self._record(f"{kind}:{key}:{node.number}", command, began, observed)

    def _send(self, node: Replica, command: Command) -> Process[Observed | None]:
        """Returns None if the outcome is unknown. An abandoned attempt goes on at its node."""
        cluster = self._cluster
        is_retry = False
        for _ in range(ATTEMPTS - 1 if command.request_id else 0):
            task = self._attempt(node, command, is_retry)
            yield any_of(task.has_result, cluster.alarm(forwarding.retry_delay(cluster)))
            if task.has_result():
                return task.result
            node = cluster.rng.choice(cluster.nodes)
            is_retry = True
        task = self._attempt(node, command, is_retry)
        yield task.has_ended
        return task.result if task.has_result() else None

    def _attempt(self, node: Replica, command: Command, is_retry: bool) -> Task[Observed]:
        cluster = self._cluster
        is_hasty = command.kind == "set" and cluster.chance(cluster.scenario.hasty)
        timeout = HASTY_TIMEOUT if is_hasty else cluster.scenario.timeout
        return cluster.spawn(self._execute(node, command, is_retry), node, timeout)

    def _execute(self, node: Replica, command: Command, is_retry: bool) -> Process[Observed]:
        """What the node does with a command."""
        cluster = self._cluster
        kind, key, value, request_id = command
        if request_id:
            # A retry may overtake the first attempt on the way from the client.
            yield cluster.alarm(cluster.delay(node, node))
        if kind == "get":
            return {key: (yield from reads.get(cluster, node, key))}
        if kind == "mget":
            return (yield from mget(cluster, self._log, node))
        if kind in ("swap", "del"):
            return (yield from self._log.write(command.writes, request_id))
        if kind == "set":
            request = forwarding.SetRequest(key, value, request_id, is_retry)
            yield from forwarding.coordinate(cluster, self._log, node, request)
        else:
            yield from self._write_both_keys(node, command)
        return {}

    def _write_both_keys(self, node: Replica, command: Command) -> Process[None]:
        cluster = self._cluster
        is_batch = command.kind == "run" or cluster.rules.mset == "batch"
        if command.kind == "run" and cluster.rules.runs == "apart":
            requests = [forwarding.SetRequest(key, command.value, None, False) for key in KEYS]
            sets = [forwarding.coordinate(cluster, self._log, node, it) for it in requests]
            yield from cluster.together(node, sets)
        elif is_batch and cluster.scenario.nodes == 3 and not command.request_id:
            yield from writes.lead_run(cluster, self._log, node, command.both_keys)
        else:
            yield from self._log.write(command.writes, command.request_id)

    def _record(self, name: str, command: Command, began: int, observed: Observed | None) -> None:
        ended = UNKNOWN if observed is None else self._cluster.next_number()
        self.unanswered += observed is None
        if command.kind != "run":
            self.history.append(Operation(name, began, ended, command.writes, observed or {}))
            return
        first, second = (
            Operation(name, began, ended, {key: command.value}, {}) for key in command.both_keys
        )
        # If the outcome is unknown, either SET may be applied alone.
        second.follows = None if observed is None else first
        self.history += [first, second]
