"""MGET as a double collect (Afek et al., "Atomic Snapshots of Shared Memory", 1993)."""

from functools import partial

from . import reads
from .cluster import Cluster
from .log import Log
from .replica import Replica
from .scheduler import Process
from .versions import KEYS, LOG, Copy, Value

TRIES = 3


def mget(cluster: Cluster, log: Log, node: Replica) -> Process[dict[str, Value]]:
    for number in range(TRIES):
        read = _first_collect if number == 0 and cluster.rules.collect_twice else reads.read
        copies = yield from cluster.together(node, [read(cluster, node, key) for key in KEYS])
        values = {key: copy.value for key, copy in zip(KEYS, copies)}
        if not cluster.rules.collect_twice:
            return values
        confirmations = [_confirm(cluster, node, key, copy) for key, copy in zip(KEYS, copies)]
        if all((yield from cluster.together(node, confirmations))):
            return values
    cluster.reached["an MGET went to the log"] += 1
    return (yield from log.read_all())


def _first_collect(cluster: Cluster, node: Replica, key: str) -> Process[Copy]:
    """Of three replicas, the local copy suffices if it is surely on another one too."""
    may_suffice = cluster.scenario.replicas == 3 or not cluster.rules.local_copy_needs_three
    if may_suffice and node in cluster.replicas[key]:
        # The key may belong to another shard, which reads it at another instant.
        answers = cluster.ask(node, node, partial(node.on_read, key))
        yield lambda: answers
        if not answers[0].is_unconfirmed and not _may_be_lost(cluster, node, answers[0].copy):
            return answers[0].copy
    return (yield from reads.read(cluster, node, key))


def _may_be_lost(cluster: Cluster, node: Replica, copy: Copy) -> bool:
    """Whether the winner came from another leader, which may have crashed during its fsync."""
    if not (copy.winner and cluster.scenario.overlap and cluster.rules.leader_may_lose_write):
        return False
    return copy.winner.dot.actor not in (node.number, LOG)


def _confirm(cluster: Cluster, node: Replica, key: str, first: Copy) -> Process[bool]:
    if cluster.rules.confirm_local_copy or node not in cluster.replicas[key]:
        replies = list((yield from reads.collect(cluster, node, key)).values())
    else:
        peer = cluster.rng.choice(cluster.peers(node, key))
        replies = cluster.ask(node, peer, partial(peer.on_read, key))
        yield lambda: replies
    if cluster.rules.confirm_absence:
        return all(it.copy.agrees_with(first) for it in replies)
    return all(it.copy.siblings == first.siblings for it in replies)
