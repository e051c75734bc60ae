"""redis-py; see faults.py."""

import itertools
import os
import sys
import threading
import time

import redis


def write(order):
    nodes = [("127.0.0.1", int(port)) for port in order.split(",")]
    # By default redis-py retries a dead Sentinel for seconds before it asks the next one.
    sentinels = redis.Sentinel(nodes, sentinel_kwargs={"retry": None, "socket_timeout": 0.5})
    master, key = sentinels.master_for("mymaster", socket_timeout=2), f"redis-py:{order}"
    for number in itertools.count():
        try:
            master.rpush(key, number)
            os.write(1, f"{key} {number} {time.time()}\n".encode())
        except redis.RedisError as error:
            print(key, error, file=sys.stderr)
        time.sleep(0.1)


for order in sys.argv[1:]:
    threading.Thread(target=write, args=[order]).start()
