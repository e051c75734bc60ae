#!/usr/bin/env python3
"""No acknowledged job is lost and none is popped twice while nodes are killed, join and leave.

    PEERAGE=PATH [BACKLOG=1000] tests/queues/faults.py [--tags-only]

A list and a stream in a single-partition database keep a backlog of 400-byte jobs. Another pair,
with a {tag} in an ordinary database, stays nearly empty, so that its consumers are blocked when a
fault comes. A fifth queue has no tag, so its jobs move between partitions. --tags-only puts all
of them into the ordinary database.
"""

import os
import sys
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[1]))

from harness import cli, report, temporary_nodes, wait_for, wait_healthy
from ledger import ListQueue, StreamQueue

BACKLOG = int(os.environ.get("BACKLOG", "1000"))
#: Pushes and deliveries that each queue must complete during a fault; more than can be under way.
WORK = 25


def wait_while_sound(queues, what, poll):
    def is_done():
        for queue in queues:
            assert not queue.errors, f"{queue}: {queue.errors}"
        return poll()

    wait_for(what, is_done)


def work(queues, when):
    """Waits until every queue has accepted and delivered more jobs."""
    targets = [
        (queue, jobs, len(jobs) + WORK)
        for queue in queues
        for jobs in (queue.acknowledged, queue.delivered)
    ]
    for queue, jobs, target in targets:
        wait_while_sound(queues, f"work on {queue} {when}", lambda j=jobs, t=target: len(j) >= t)
    report(f"worked {when}")


def restart(*nodes):
    for node in nodes:
        node.start()
    for node in nodes:
        node.wait_ready()
    for node in nodes:
        wait_healthy(node)


def wait_settled(node, owners):
    cli("cluster", "wait", "--nodes", owners, "--timeout", 100, "--addr", node.addr)
    assert node.ask("STATUS")["owners"] == owners, node.ask("STATUS")


def inject_faults(nodes, ports, queues):
    n1, n2, n3, n4 = nodes
    # Whichever node leads a queue's partition, its turn comes.
    for node in (n1, n2, n3):
        node.kill()
        work(queues, f"while {node.name} was dead")
        restart(node)

    for node in (n1, n2, n3):
        node.process.kill()
    for node in (n1, n2, n3):
        node.process.wait()
    restart(n1, n2, n3)
    work(queues, "after all nodes were killed")

    ports.append(n4.port)
    n4.start()
    work_during_change(queues, n1, n2, "n4 joined")
    restart(n2)
    wait_settled(n1, 4)
    work(queues, "on four nodes")

    # After this n4 is a replica of every queue, whether or not the join made it one.
    cli("cluster", "remove", n1.name, "--yes", "--addr", n2.addr)
    work_during_change(queues, n2, n3, "n1 left")
    restart(n3)
    wait_settled(n2, 3)
    n1.kill()
    ports.remove(n1.port)

    # Now no majority can do without the copies that n4 was given.
    n2.kill()
    work(queues, "while n2 was dead and n1 gone")
    restart(n2)


def work_during_change(queues, observer, victim, what):
    """Kills `victim` once the ring changes. The change then waits, so the work falls within it."""
    wait_for(f"a change in which {what}", lambda: observer.ask("STATUS")["change"], pause=0.005)
    victim.kill()
    work(queues, f"while {what} and {victim.name} was dead")
    assert observer.ask("STATUS")["change"], f"{what} before the work was done"


def drain(queues):
    for queue in queues:
        queue.stopping.set()
    for queue in queues:
        wait_while_sound(queues, f"the producers of {queue}", have_ended(queue.producers))
        queue.draining.set()
    for queue in queues:
        wait_while_sound(queues, f"the consumers of {queue}", have_ended(queue.consumers))
    assert not any(queue.errors for queue in queues)


def have_ended(threads):
    return lambda: not any(thread.is_alive() for thread in threads)


def run(nodes, tags_only):
    founders = nodes[:3]
    for node, seed in zip(nodes, (nodes[1], nodes[2], nodes[0], nodes[0])):
        node.seed(seed)
    restart(*founders)
    wait_settled(founders[0], 3)
    ports = [node.port for node in founders]

    database, tag = (0, "{deep}") if tags_only else (1, "deep")
    if not tags_only:
        cli("bucket", "set", "db1", "--single-partition", "--addr", founders[0].addr)
        for node in founders:
            wait_for("the policy", lambda n=node: "db1" in cli("bucket", "list", "--addr", n.addr))
    queues = [
        ListQueue(ports, database, f"{tag}-list", BACKLOG),
        StreamQueue(ports, database, f"{tag}-stream", BACKLOG),
        ListQueue(ports, 0, "{idle-list}", 0),
        StreamQueue(ports, 0, "{idle-stream}", 0),
        ListQueue(ports, 0, "spread-list", BACKLOG // 10),
    ]
    for queue in queues:
        queue.start()
    wait_while_sound(queues, "the backlog", lambda: all(queue.delivered for queue in queues))
    report(f"backlogs of {BACKLOG} jobs")

    inject_faults(nodes, ports, queues)
    drain(queues)
    for queue in queues:
        report(queue.check(ports[-1]))


def main():
    if sys.argv[1:] not in ([], ["--tags-only"]):
        sys.exit(__doc__)
    with temporary_nodes(4) as nodes:
        run(nodes, tags_only=bool(sys.argv[1:]))
    print("PASS queue faults: no job was lost or popped twice")


if __name__ == "__main__":
    main()
