"""A producer for outages.py. It adds a job of the named module for each line of its input."""

import importlib
import sys
import traceback

import kombu.exceptions
import redis

enqueue = importlib.import_module(sys.argv[1]).enqueue
for number in map(int, sys.stdin):
    try:
        enqueue(number)
        print(number, flush=True)
    except (redis.RedisError, kombu.exceptions.OperationalError):
        traceback.print_exc()
        print("failed", flush=True)
