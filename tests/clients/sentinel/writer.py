"""Pushes numbers with redis-py through Sentinel, and prints those that were acknowledged."""

import itertools
import os
import sys
import time

import redis

sentinels = [("127.0.0.1", int(port)) for port in os.environ["SENTINEL_PORTS"].split()]
# By default redis-py retries a dead Sentinel for seconds before it asks the next one.
master = redis.Sentinel(sentinels, sentinel_kwargs={"retry": None}).master_for("mymaster")
for number in itertools.count():
    try:
        master.rpush("redis-py", number)
        print(number, time.time_ns() // 1_000_000, flush=True)
    except redis.RedisError as error:
        print(error, file=sys.stderr)
    time.sleep(0.05)
