"""The memory of real nodes through an outage, a join and a restart. PEERAGE_FULL=1 makes it long."""

import contextlib
import itertools
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from harness import ErrorReply, request_id, wait_for
from harness.case import Case
from harness.node import wait_healthy
from harness.process import IS_FULL, report

MIB = 1 << 20
KEYS = 600_000 if IS_FULL else 100_000
PHASE_SECONDS = 30 if IS_FULL else 4
VALUE = "v" * 200
SCRIPT = "return redis.call('INCR', KEYS[1])"


def small_values(key):
    return [("SET", key, VALUE), ("GET", key + 1), ("SET", f"ttl:{key}", VALUE, "EX", 5)]


def long_keys(key):
    return [("SET", f"{key % 5000:01000}", "v"), ("DEL", f"{(key + 1) % 5000:01000}")]


def large_values(key):
    return [("SET", f"large:{key % 200}", "v" * (key % 300_000)), ("GET", f"large:{key % 199}")]


def collections(key):
    return [
        ("KV.ID", request_id()),
        ("HSET", f"hash:{key % 1000}", key, VALUE),
        ("LPUSH", f"queue:{key % 10}", VALUE),
        ("RPOP", f"queue:{key % 10}"),
        ("ZADD", "board", key, key % 50_000),
        ("EVAL", SCRIPT, 1, f"count:{key}"),
    ]


#: Each kind of client, and how many of its rounds it pipelines.
CLIENTS = [(small_values, 100), (long_keys, 50), (large_values, 2), (collections, 20)]


def fill(node):
    with node.connect() as client:
        for first in range(0, KEYS, 500):
            client.pipeline([("SET", key, VALUE) for key in range(first, first + 500)])


def work(node, commands, rounds, stop):
    """Returns the number of pipelines that succeeded."""
    done = 0
    while not stop.is_set():
        with contextlib.suppress(ErrorReply, OSError), node.connect() as client:
            while not stop.is_set():
                keys = random.sample(range(KEYS), rounds)
                client.pipeline([*itertools.chain.from_iterable(map(commands, keys))])
                done += 1
        stop.wait(0.1)
    return done


def unaccounted(node):
    return node.metrics()["peerage_memory_unaccounted_bytes"]


class MixedLoad(Case):
    def start(self, budget):
        flags = ("--memory-bytes", budget, "--segment-bytes", "64MiB")
        nodes = [self.node(f"n{number}", *flags) for number in range(1, 5)]
        for node in nodes:
            node.is_plain = True
            node.flags += ["--http-port", node.http_port]
            self.addCleanup(node.kill)
        fill(self.form(nodes[:3])[0])
        return nodes

    @contextlib.contextmanager
    def load(self, nodes, clients):
        stop = threading.Event()
        with ThreadPoolExecutor(len(nodes) * len(clients)) as pool:
            results = [pool.submit(work, node, *it, stop) for node in nodes for it in clients]
            try:
                yield
            finally:
                stop.set()
            self.assertTrue(all(it.result() for it in results))

    def check_peak(self, node, budget):
        peak = node.memory_bytes("VmHWM") - node.memory_bytes("RssFile")
        report(f"{node.name} peaked at {peak // MIB} MiB")
        self.assertLess(peak, 1.25 * budget, node.name)

    def test_no_node_exceeds_its_budget_by_a_quarter(self):
        budget = 256 * MIB
        first, second, third, newcomer = nodes = self.start(budget)
        with self.load([first, second], CLIENTS):
            time.sleep(PHASE_SECONDS)
            self.check_peak(third, budget)
            third.kill()
            time.sleep(2 * PHASE_SECONDS)
            third.start()
            third.wait_ready()
            newcomer.seed(first)
            newcomer.start()
            newcomer.wait_ready()
            first.cli("cluster", "wait", "--timeout", 600, timeout=660)
            self.check_peak(second, budget)
            second.stop()
            second.start()
            second.wait_ready()
            time.sleep(PHASE_SECONDS)
        self.assertGreater(newcomer.metrics()["peerage_storage_live_bytes"], KEYS * len(VALUE) / 2)
        for node in nodes:
            self.check_peak(node, budget)

    def test_little_is_unaccounted_after_an_outage(self):
        *survivors, third, _ = nodes = self.start(512 * MIB)
        third.kill()
        fill(survivors[0])
        third.start()
        third.wait_ready()
        wait_healthy(survivors[0])

        def is_little():
            sizes = [int(unaccounted(node)) // MIB for node in nodes[:3]]
            report(f"unaccounted MiB: {sizes}")
            return max(sizes) <= 64

        wait_for("little to be unaccounted", is_little, pause=5)
