"""hit_rate.py PEERAGE_PORT REDIS_PORT KEYS READS: reads KEYS keys by Zipf's law, and writes each
one that is missing. After a warm-up of as many reads, prints the hit rate of the bucket `cache`.
Then does the same with Redis's allkeys-lru, whose memory is adjusted to hold as many keys."""
import itertools
import random
import sys
from collections.abc import Callable

from harness import Connection

PEERAGE_PORT, REDIS_PORT, KEYS, READS = map(int, sys.argv[1:])
EXPONENT = 0.99
PIPELINE = 100
VALUE = "v" * 100


def read_through(
    server: Connection, keys: list[int], after_pipeline: Callable[[], None] = lambda: None
) -> tuple[float, int]:
    """The hit rate, and the mean number of keys held."""
    hits, held = 0, []
    for first in range(0, len(keys), PIPELINE):
        names = [f"{{tag}}{key:08}" for key in keys[first:first + PIPELINE]]
        values = server.pipeline([("GET", name) for name in names])
        missing = [name for name, value in zip(names, values, strict=True) if value is None]
        server.pipeline([("SET", name, VALUE) for name in missing])
        hits += len(names) - len(missing)
        if first % (10 * PIPELINE) == 0:
            held.append(server.call("DBSIZE"))
        after_pipeline()
    return hits / len(keys), sum(held) // len(held)


def main() -> None:
    weights = list(itertools.accumulate(rank**-EXPONENT for rank in range(1, KEYS + 1)))
    draws = random.Random(1).choices(range(KEYS), cum_weights=weights, k=2 * READS)
    peerage, redis = Connection(PEERAGE_PORT), Connection(REDIS_PORT)
    peerage.call("KV.BUCKET", "cache")
    read_through(peerage, draws[:READS])
    ours, capacity = read_through(peerage, draws[READS:])
    print(f"peerage --evict     {ours:.2%} hits, {capacity} keys held")
    limit = 0

    def fit_memory() -> None:
        nonlocal limit
        excess = redis.call("DBSIZE") - capacity
        if not limit and excess >= 0:
            limit = int(redis.call("INFO", "memory").split("used_memory:")[1].split()[0])
        if limit:
            limit -= excess * len(VALUE) // 2
            redis.call("CONFIG", "SET", "maxmemory", limit)

    read_through(redis, draws[:READS], fit_memory)
    assert limit, "the warm-up did not fill the cache; use more reads"
    theirs, held = read_through(redis, draws[READS:], fit_memory)
    print(f"redis allkeys-lru   {theirs:.2%} hits, {held} keys held")
    sys.exit(ours < theirs)


main()
