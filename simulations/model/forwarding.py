"""The route of a SET from the node that a client asks to a leader, or to the log.

A request has at most one plain attempt. Every attempt that may follow another is marked as a
retry, and goes through the log.
"""

from collections.abc import Callable
from functools import partial
from typing import Literal, NamedTuple

from . import writes
from .cluster import Cluster
from .log import Log
from .replica import Replica
from .scheduler import Process, any_of

Reply = Literal["done", "declined"]


class SetRequest(NamedTuple):
    key: str
    value: int
    request_id: int | None
    is_retry: bool


def coordinate(cluster: Cluster, log: Log, node: Replica, request: SetRequest) -> Process[None]:
    """Returns once the SET is acknowledged. Otherwise it times out, with an unknown outcome."""
    if node in cluster.replicas[request.key]:
        yield from _lead(cluster, log, node, request)
        return
    if not request.request_id and cluster.chance(cluster.scenario.failover):
        request = request._replace(request_id=cluster.next_number())
    calls: list[list[Reply]] = []

    def is_done() -> bool:
        return any("done" in it for it in calls)

    for leader in cluster.rng.sample(cluster.replicas[request.key], cluster.scenario.replicas):
        handler = partial(_on_forward, cluster, log, leader, cluster.next_number(), request)
        calls.append(cluster.call(node, leader, handler))
        may_fail_over = request.request_id or not cluster.rules.failover_needs_id
        is_overdue = cluster.alarm(retry_delay(cluster)) if may_fail_over else lambda: False
        yield any_of(is_done, lambda: calls[-1], is_overdue)
        if is_done():
            return
        if calls[-1]:
            cluster.reached["a leader declined"] += 1
        else:
            cluster.reached["a coordinator failed over"] += 1
            if request.request_id and cluster.rules.failover_is_retry:
                request = request._replace(is_retry=True)
    yield is_done


def retry_delay(cluster: Cluster) -> float:
    """How long a sender waits for a reply before it tries another node."""
    return cluster.rng.expovariate(1) * (3 if cluster.chance(cluster.scenario.impatience) else 40)


def _on_forward(
    cluster: Cluster,
    log: Log,
    node: Replica,
    message_id: int,
    request: SetRequest,
    answer: Callable[[Reply], None],
) -> Process[None]:
    # Memory suffices, because no copy of a message outlives a restart of its receiver.
    if message_id in node.forwards and cluster.rules.drop_duplicate_forwards:
        return
    node.forwards.add(message_id)
    if cluster.chance(cluster.scenario.declines):
        answer("declined")
        return
    task = cluster.spawn(_lead(cluster, log, node, request), node, cluster.scenario.timeout)
    yield task.has_ended
    if task.has_result():
        answer("done")


def _lead(cluster: Cluster, log: Log, node: Replica, request: SetRequest) -> Process[None]:
    key, value, request_id, is_retry = request
    if request_id and is_retry and cluster.rules.retry_uses_log:
        yield from log.retry_set(key, value, request_id)
    else:
        yield from writes.lead_set(cluster, node, key, value, request_id)
