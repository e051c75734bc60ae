"""RQ: the jobs, and their tests."""

import time
from datetime import timedelta

import redis
from rq import Queue, Retry, Worker
from workers import URL, WORKER_URLS, Case, record, recorded, wait_for

JOBS = 40


def square(number):
    record("square", number)
    return number * number


def clock():
    return time.time()


def flaky(name, failures):
    record(name, 0)
    attempts = len(recorded(name))
    if attempts <= failures:
        raise ValueError("planned")
    return attempts


def enqueue(number):
    with redis.Redis.from_url(URL) as server:
        Queue(connection=server).enqueue(square, number)


def result(job):
    wait_for(job.description, lambda: job.get_status() in ("finished", "failed"))
    return job.return_value(refresh=True)


class Jobs(Case):
    @classmethod
    def setUpClass(cls):
        cls.server = redis.Redis.from_url(URL)
        cls.queue = Queue(connection=cls.server)
        cls.backlog = [cls.queue.enqueue(square, number) for number in range(JOBS)]
        cls.waiting = cls.queue.count
        for url in WORKER_URLS:
            cls.start_worker(url, "rq", "worker", "--url", url, "--with-scheduler")

    def test_each_job_of_the_backlog_ran_once(self):
        self.assertEqual(self.waiting, JOBS)
        self.assertEqual([result(job) for job in self.backlog], [n * n for n in range(JOBS)])
        self.assertEqual(recorded("square"), list(range(JOBS)))
        finished = set(self.queue.finished_job_registry.get_job_ids())
        self.assertLessEqual({job.id for job in self.backlog}, finished)

    def test_a_job_waits_for_its_dependency(self):
        began = time.time()
        first = self.queue.enqueue_in(timedelta(seconds=2), clock)
        second = self.queue.enqueue(clock, depends_on=first)
        # RQ rounds the time of a scheduled job down to a second.
        self.assertGreaterEqual(result(first), began + 1)
        self.assertGreater(result(second), result(first))

    def test_retries(self):
        self.assertEqual(result(self.queue.enqueue(flaky, "twice", 2, retry=Retry(2))), 3)
        job = self.queue.enqueue(flaky, "always", 9, retry=Retry(1))
        wait_for("the failure", lambda: job.id in self.queue.failed_job_registry.get_job_ids())
        self.assertIn("ValueError: planned", job.latest_result().exc_string)
        self.assertEqual(len(recorded("always")), 2)

    def test_workers_find_their_addresses(self):
        wait_for("two workers", lambda: Worker.count(connection=self.server) == 2)
        for worker in Worker.all(connection=self.server):
            self.assertRegex(worker.ip_address, r"^127\.0\.0\.1:\d+$")
