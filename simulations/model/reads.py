"""Reads of one key, and anti-entropy."""

from collections.abc import Callable
from functools import partial

from .cluster import Cluster
from .replica import ReadReply, Replica
from .scheduler import Process
from .versions import Copy, Value

Replies = dict[Replica, ReadReply]


def get(cluster: Cluster, node: Replica, key: str) -> Process[Value]:
    return (yield from read(cluster, node, key)).value


def read(cluster: Cluster, node: Replica, key: str) -> Process[Copy]:
    """A read at the level `strict`: what it returns is on a majority."""
    while True:
        replies = yield from collect(cluster, node, key)
        if cluster.rules.write_back:
            yield from write_back(cluster, node, key, replies)
        if not must_read_again(cluster, replies):
            return merged(replies)


def collect(
    cluster: Cluster, node: Replica, key: str, count: int | None = None
) -> Process[Replies]:
    """The replies of a majority, or of `count` replicas."""

    def ask(replica: Replica) -> list[ReadReply]:
        return cluster.ask(node, replica, partial(replica.on_read, key))

    return (yield from first_replies(cluster.replicas[key], ask, count or cluster.majority))


def first_replies(
    replicas: list[Replica], ask: Callable[[Replica], list[ReadReply]], count: int
) -> Process[Replies]:
    asked = {it: ask(it) for it in replicas}
    yield lambda: sum(map(bool, asked.values())) >= count
    return {replica: answers[0] for replica, answers in asked.items() if answers}


def merged(replies: Replies) -> Copy:
    return Copy().merge(*(it.copy for it in replies.values()))


def stale(replies: Replies) -> list[Replica]:
    copy = merged(replies)
    return [replica for replica, reply in replies.items() if not reply.copy.agrees_with(copy)]


def write_back(
    cluster: Cluster, node: Replica, key: str, replies: Replies, for_log: bool = False
) -> Process[frozenset[int]]:
    """Repairs the stale replicas among those that replied. Returns their retry markers."""
    copy = merged(replies)
    acks = [
        cluster.ask(node, it, partial(it.on_write_back, key, copy, for_log), for_log)
        for it in stale(replies)
    ]
    yield lambda: all(acks)
    return frozenset(marker for answers in acks for marker in answers[0])


def must_read_again(cluster: Cluster, replies: Replies) -> bool:
    """Whether the winner is a tentative write that may never have won on a majority."""
    if not cluster.rules.read_again or cluster.scenario.replicas > 3:
        return False
    winner = merged(replies).winner
    is_unconfirmed = any(it.is_unconfirmed and it.copy.winner == winner for it in replies.values())
    return is_unconfirmed and bool(stale(replies))


def anti_entropy(cluster: Cluster, node: Replica, peer: Replica, key: str) -> Process[None]:
    reply = yield from node.on_read(key)
    cluster.ask(node, peer, partial(peer.on_write_back, key, reply.copy, False))
