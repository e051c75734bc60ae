"""Prints the median milliseconds of a push, and from a push to the reply of an idle waiter.

    wake_up.py PUSHES DATABASE PORT...

Every node takes turns as the producer's, and the next one is the waiter's.
"""

import statistics
import sys
import time

from harness import Connection

pushes, database, *ports = map(int, sys.argv[1:])
producers = [Connection(port, database) for port in ports]
waiters = [Connection(port, database) for port in ports[1:] + ports[:1]]
job = "j" * 100
alone, woken = [], []
for turn in range(pushes):
    producer, waiter = producers[turn % len(ports)], waiters[turn % len(ports)]
    # Both pushes follow the same pause, in which the waiter also registers.
    time.sleep(0.02)
    began = time.perf_counter()
    producer.call("LPUSH", "wake-up", job)
    alone.append(time.perf_counter() - began)
    assert producer.call("RPOP", "wake-up") == job

    waiter.send("BRPOP", "wake-up", 0)
    time.sleep(0.02)
    began = time.perf_counter()
    producer.send("LPUSH", "wake-up", job)
    reply = waiter.receive()
    woken.append(time.perf_counter() - began)
    assert reply == ["wake-up", job]
    producer.receive()
print(*(f"{1000 * statistics.median(times):.3f}" for times in (alone, woken)))
