"""Plain writes at their leader: a SET, or a run of pipelined SETs."""

from functools import partial
from typing import NamedTuple

from . import reads
from .cluster import Cluster
from .log import Log
from .replica import Ack, OpenWrite, Replica
from .scheduler import Process
from .versions import Copy, Dot, Items, Rank, Version

RUN_TRIES = 3
EPOCH = 1000
"""Keeps every timestamp positive, however slow the clock."""
TICK = 1e-6


class Write(NamedTuple):
    dot: Dot
    items: Items


def lead_set(
    cluster: Cluster, node: Replica, key: str, value: int, request_id: int | None
) -> Process[None]:
    """Leads the only plain attempt of a SET."""
    rules = cluster.rules
    if cluster.scenario.replicas > 3 or request_id and rules.id_needs_pre_read:
        yield from _set_after_pre_read(cluster, node, key, value, request_id)
        return
    values = {key: value}
    yield lambda: _may_start(node, values)
    write = _stamp(cluster, node, values, 0, request_id)
    floor = yield from _replicate(cluster, node, write, rules.tentative)
    if floor is not None:
        cluster.reached["a SET was stamped again"] += 1
        # The leader may by now have a later tentative write. If this one replaced it, a peer would
        # acknowledge its known dot, although neither had to outrank what preceded that later write.
        context = write.items[key].context if rules.keep_first_context else None
        write = _stamp(cluster, node, values, floor, request_id, context)
        yield from _replicate(cluster, node, write, False)


def lead_run(cluster: Cluster, log: Log, node: Replica, values: dict[str, int]) -> Process[None]:
    """Leads the SETs of a pipeline, whose keys have the same three replicas, as one batch."""
    floor: float | None = 0
    is_tentative = cluster.rules.tentative
    for _ in range(RUN_TRIES):
        if is_tentative:
            yield lambda: _may_start(node, values)
        write = _stamp(cluster, node, values, floor or 0, None)
        floor = yield from _replicate(cluster, node, write, is_tentative)
        if floor is None:
            return
        is_tentative = cluster.rules.withdraw_runs
    cluster.reached["a run went to the log"] += 1
    yield from log.write(dict(values))


def _set_after_pre_read(
    cluster: Cluster, node: Replica, key: str, value: int, request_id: int | None
) -> Process[None]:
    """Stamps the SET above what a majority holds, so that no peer has to refuse it.

    A retry may remove this attempt, which cannot bring back what the attempt has replaced. So an
    attempt with an id replaces only versions that the retry is certain to see and replace too:
    those that were on a majority before the retry's round.
    """
    rules = cluster.rules
    found = Copy()
    if rules.pre_read != "none":
        count = cluster.majority if rules.pre_read == "majority" else 2
        replies = yield from reads.collect(cluster, node, key, count)
        found = reads.merged(replies)
        markers = found.markers
        if request_id and rules.pre_read_writes_back:
            markers |= yield from reads.write_back(cluster, node, key, replies)
        if request_id in markers and rules.pre_read_heeds_marker:
            cluster.reached["a first attempt met the marker of its retry"] += 1
            return
    values = {key: value}
    yield lambda: _may_start(node, values)
    context = found.context
    if not (request_id and rules.replace_only_pre_read):
        context |= node.data[key].context
    write = _stamp(cluster, node, values, found.timestamp, request_id, context)
    yield from _replicate(cluster, node, write, False)


def _may_start(node: Replica, values: dict[str, int]) -> bool:
    is_run = len(values) > 1
    if node.on_disk or is_run and node.rules.run_respects_locks and node.is_locked(values):
        return False
    rivals = [it for it in node.open_writes if values.keys() & it.before and (is_run or it.is_run)]
    return not (rivals and node.rules.run_holds_keys)


def _stamp(
    cluster: Cluster,
    node: Replica,
    values: dict[str, int],
    floor: float,
    request_id: int | None,
    context: frozenset[Dot] | None = None,
) -> Write:
    """Mints a write that replaces the `context`, or else all that the leader holds."""
    floor = max(floor, node.last_timestamp, *(node.data[key].timestamp for key in values))
    node.last_timestamp = max(EPOCH + cluster.now + node.skew, floor + TICK)
    rank = Rank(node.last_timestamp, node.number)
    dot = Dot(node.number, cluster.next_number())
    items = {}
    for key, value in values.items():
        replaced = node.data[key].context if context is None else context
        items[key] = Copy(frozenset([Version(rank, dot, value, request_id)]), replaced | {dot})
    return Write(dot, items)


def _replicate(
    cluster: Cluster, node: Replica, write: Write, is_tentative: bool
) -> Process[float | None]:
    """Stores the write on a majority. If it is refused, returns the timestamp to exceed."""
    rules = cluster.rules
    attempt = OpenWrite({key: node.data[key] for key in write.items})
    may_acknowledge = node.may_acknowledge(write.items)
    node.store(write.items)
    if cluster.scenario.replicas == 3:
        node.open_writes.append(attempt)
    if is_tentative and cluster.scenario.overlap:
        _begin_fsync(cluster, node, node.data | attempt.before)

    def send(peer: Replica, is_tentative: bool) -> list[Ack]:
        handler = partial(peer.on_replicate, write.items, write.dot, is_tentative)
        return cluster.call(node, peer, handler)

    peers = cluster.peers(node, next(iter(write.items)))
    # A tentative write goes only to the peers that seem responsive.
    asked = cluster.rng.sample(peers, 1) if is_tentative and cluster.chance(0.2) else peers
    acks = {peer: send(peer, is_tentative) for peer in asked}

    def count(*kinds: str) -> int:
        return sum(any(it.kind in kinds for it in answers) for answers in acks.values())

    def is_decided() -> bool:
        if node.on_disk and rules.await_own_fsync:
            return False
        refusals_needed = len(asked) if rules.await_all_refusals else 1
        return count("done", "locked") > 0 or count("refused") >= refusals_needed

    try:
        yield is_decided
        attempt.fate = "stored" if count("done", "locked") else "refused"
    finally:
        # A timeout or a crash ends the process here.
        attempt.fate = attempt.fate or "unknown"
        if attempt in node.open_writes:
            node.open_writes.remove(attempt)

    if attempt.fate == "refused":
        if attempt.is_run and rules.withdraw_runs:
            cluster.reached["a run was withdrawn"] += 1
            for key, copy in attempt.before.items():
                node.data[key] = copy._replace(context=copy.context | {write.dot})
        return max(it.timestamp for answers in acks.values() for it in answers)

    node.confirmed.add(write.dot)
    for peer in peers:
        if peer not in acks or any(it.kind == "refused" for it in acks[peer]):
            send(peer, False)
    yield lambda: count("done") >= cluster.majority - 1 and may_acknowledge()
    return None


def _begin_fsync(cluster: Cluster, node: Replica, on_disk: Items) -> None:
    def finish() -> None:
        if node.on_disk is on_disk:
            node.on_disk = None

    node.on_disk = on_disk
    cluster.after(cluster.rng.expovariate(1) * cluster.rng.choice([0.3, 3]), finish)
    if cluster.chance(cluster.scenario.power_loss):
        cluster.after(cluster.rng.uniform(0, 2), lambda: cluster.crash(node))
