"""Two libraries cache keys through n1, which is a replica of only some, while others write them."""

import contextlib
import json
import random
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import redis
from harness import ErrorReply, form, report, temporary_nodes, wait_for, wait_healthy
from redis.cache import CacheConfig

# Otherwise redis-py caches nothing from the Redis that Peerage is compared with.
redis.connection.CacheProxyConnection.MIN_ALLOWED_VERSION = "7.2.0"

KEYS = [f"{kind}{number}" for kind in ("string", "hash") for number in range(30)]


def read_all(client):
    """None if a read has failed."""
    with contextlib.suppress(redis.ResponseError):
        return [client.hget(key, "f") if "hash" in key else client.get(key) for key in KEYS]


def write_all(node, seed):
    draw = random.Random(seed)
    with node.connect() as connection:
        for key in draw.sample(KEYS, len(KEYS)):
            write = ["HSET", key, "f", seed] if "hash" in key else ["SET", key, seed]
            # A write beside the kill may fail, and may still be applied.
            with contextlib.suppress(ErrorReply):
                connection.call(*draw.choice([write, write, ["DEL", key], ["PEXPIRE", key, 50]]))


def check(nodes, script):
    first, second, third, victim = nodes
    options = {"host": "127.0.0.1", "protocol": 3, "decode_responses": True, "socket_timeout": 60}
    cached = redis.Redis(port=first.port, cache_config=CacheConfig(), **options)
    plain, observer = (redis.Redis(port=node.port, **options) for node in (second, first))

    def read_caches():
        print(json.dumps(KEYS), file=script.stdin, flush=True)
        return [read_all(cached), json.loads(script.stdout.readline())]

    def served_reads():
        stats = observer.info("commandstats")
        return [stats.get(f"cmdstat_{name}", {}).get("calls") for name in ("get", "hget")]

    def is_equal_and_cached():
        stored = read_all(plain)
        if read_caches() != [stored, stored]:
            return False
        # redis-py does not cache an absent key.
        present = [key for key, value in zip(KEYS, stored) if value]
        before = served_reads()
        print(json.dumps(present), file=script.stdin, flush=True)
        script.stdout.readline()
        for key in present:
            cached.hget(key, "f") if "hash" in key else cached.get(key)
        return served_reads() == before

    for step in range(4):
        with ThreadPoolExecutor() as pool:
            writers = [pool.submit(write_all, it, f"{it.name}-{step}") for it in (second, third)]
            if step == 2:
                victim.kill()
            while not all(writer.done() for writer in writers):
                read_caches()
            for writer in writers:
                writer.result()
        wait_for("the caches to equal the store", is_equal_and_cached)
        report(f"step {step}: both caches are equal to the store, and answer by themselves")


with temporary_nodes(4, "--shards", 2, "--bootstrap-expect", 4, *sys.argv[1:]) as cluster:
    form(cluster)
    wait_healthy(cluster[0])
    command = ["node", Path(__file__).with_name("reader.cjs"), str(cluster[0].port)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as js:
        check(cluster, js)
