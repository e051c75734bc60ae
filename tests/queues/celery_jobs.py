"""Celery with its broker and its result backend on the server: the tasks, and their tests."""

import os
import time

import redis
from celery import Celery, chain, chord
from workers import PATIENCE, URL, WORKER_URLS, Case, record, recorded, wait_for

BACKLOG = int(os.environ["BACKLOG"])
app = Celery("celery_jobs", broker=URL, backend=URL)


@app.task(ignore_result=True)
def note(number):
    record("note", number)


@app.task
def add(left, right):
    return left + right


@app.task
def total(numbers):
    return sum(numbers)


@app.task
def clock():
    return time.time()


@app.task(bind=True, max_retries=2, default_retry_delay=0.2, acks_late=True)
def flaky(task, failures):
    if task.request.retries < failures:
        raise task.retry(exc=ValueError("planned"))
    return task.request.retries


def enqueue(number):
    note.delay(number)


class Tasks(Case):
    @classmethod
    def setUpClass(cls):
        cls.server = redis.Redis.from_url(URL)
        for number in range(BACKLOG):
            note.delay(number)
        cls.waiting = cls.server.llen("celery")
        for number, url in enumerate(WORKER_URLS):
            options = ("--concurrency", "2", "--hostname", f"w{number}@test")
            cls.start_worker(url, "celery", "--app", "celery_jobs", "worker", *options)
        wait_for("the backlog", lambda: len(recorded("note")) >= BACKLOG, 3 * PATIENCE)

    def test_each_task_of_the_backlog_ran_once(self):
        self.assertEqual(self.waiting, BACKLOG)
        keys = ("celery", "unacked", "unacked_index")
        wait_for("every acknowledgement", lambda: not self.server.exists(*keys))
        self.assertEqual(recorded("note"), list(range(BACKLOG)))

    def test_a_chord(self):
        result = chord(add.s(number, number) for number in range(50))(total.s())
        self.assertEqual(result.get(PATIENCE), 2450)

    def test_a_chain(self):
        self.assertEqual(chain(add.s(1, 2), add.s(3), add.s(4))().get(PATIENCE), 10)

    def test_a_countdown(self):
        began = time.time()
        self.assertGreaterEqual(clock.apply_async(countdown=1).get(PATIENCE), began + 0.99)

    def test_retries(self):
        self.assertEqual(flaky.delay(2).get(PATIENCE), 2)
        self.assertRaisesRegex(ValueError, "planned", flaky.delay(3).get, PATIENCE)

    def test_both_workers_answer_a_broadcast(self):
        wait_for("two replies", lambda: len(app.control.ping(timeout=5, limit=2)) == 2)
