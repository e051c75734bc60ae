"""Dramatiq with its broker and its result backend on the server: the actors, and their tests."""

import time

import dramatiq
from dramatiq.brokers.redis import RedisBroker
from dramatiq.results import ResultFailure, Results
from dramatiq.results.backends import RedisBackend
from workers import PATIENCE, URL, WORKER_URLS, Case, record, recorded, wait_for

MESSAGES = 300
WAIT = {"block": True, "timeout": 1000 * PATIENCE}
# The default runs the maintenance part of the broker's script in one call of a thousand.
broker = RedisBroker(url=URL, maintenance_chance=100_000)
# A wait for a result is one blocking command, which redis-py would give up after 5 s.
backend = RedisBackend(url=f"{URL}?socket_timeout={2 * PATIENCE}")
broker.add_middleware(Results(backend=backend, store_results=True))
dramatiq.set_broker(broker)


@dramatiq.actor
def square(number):
    record("square", number)
    return number * number


@dramatiq.actor
def add(left, right):
    return left + right


@dramatiq.actor
def clock():
    return time.time()


@dramatiq.actor(max_retries=2, min_backoff=100, max_backoff=200)
def flaky(name, failures):
    record(name, 0)
    attempts = len(recorded(name))
    if attempts <= failures:
        raise ValueError("planned")
    return attempts


def enqueue(number):
    square.send(number)


class Actors(Case):
    @classmethod
    def setUpClass(cls):
        cls.backlog = [square.send(number) for number in range(MESSAGES)]
        cls.waiting = broker.client.llen("dramatiq:default")
        for url in WORKER_URLS:
            cls.start_worker(url, "dramatiq", "dramatiq_jobs", "--processes", "1", "--threads", "4")

    def test_each_message_of_the_backlog_ran_once(self):
        self.assertEqual(self.waiting, MESSAGES)
        results = [message.get_result(**WAIT) for message in self.backlog]
        self.assertEqual(results, [number * number for number in range(MESSAGES)])
        broker.join("default", timeout=WAIT["timeout"])
        self.assertEqual(recorded("square"), list(range(MESSAGES)))

    def test_a_pipeline(self):
        steps = dramatiq.pipeline([add.message(1, 2), add.message(3), add.message(4)])
        self.assertEqual(steps.run().get_result(**WAIT), 10)

    def test_a_delay(self):
        began = time.time()
        message = clock.send_with_options(delay=1000)
        self.assertGreaterEqual(message.get_result(**WAIT), began + 0.99)

    def test_retries(self):
        self.assertEqual(flaky.send("twice", 2).get_result(**WAIT), 3)
        message = flaky.send("always", 9)
        self.assertRaisesRegex(ResultFailure, "planned", message.get_result, **WAIT)
        dead = "dramatiq:default.XQ"
        wait_for("the dead letter", lambda: broker.client.zcard(dead) == 1)
        self.assertEqual(len(recorded("always")), 3)
