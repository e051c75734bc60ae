"""A producer for outages.py. It prints each job of the named module that was acknowledged."""

import importlib
import itertools
import sys
import time
import traceback

import kombu.exceptions
import redis

enqueue = importlib.import_module(sys.argv[1]).enqueue
for number in itertools.count():
    time.sleep(0.2)
    try:
        enqueue(number)
        print(number, flush=True)
    except (redis.RedisError, kombu.exceptions.OperationalError):
        traceback.print_exc()
