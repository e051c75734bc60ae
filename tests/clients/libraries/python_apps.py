"""Python libraries for Redis, each with its usual settings, on the nodes of PEERAGE_PORTS."""

import os
import unittest
from concurrent.futures import ThreadPoolExecutor

import celery
import django
import flask
import flask_session
import redis
from celery.contrib.testing.worker import start_worker
from django.conf import settings
from django.contrib.sessions.backends.cache import SessionStore
from django.core.cache import caches

PORTS = [int(port) for port in os.environ["PEERAGE_PORTS"].split()]
NODES = range(len(PORTS))


def url(node, database=0):
    return f"redis://127.0.0.1:{PORTS[node]}/{database}"


def on_every_node(work):
    """Runs work(node) in two threads for each node, and returns all results."""
    with ThreadPoolExecutor(2 * len(NODES)) as pool:
        return list(pool.map(work, [*NODES, *NODES]))


class DjangoCache(unittest.TestCase):
    backend = "django"

    def setUp(self):
        self.one, self.other = caches[f"{self.backend}0"], caches[f"{self.backend}2"]
        self.one.clear()

    def test_single_keys(self):
        self.one.set("user", {"name": "Ada"}, 60)
        self.assertEqual(self.other.get("user"), {"name": "Ada"})
        self.assertFalse(self.other.add("user", "other"))
        self.assertTrue(self.other.add("new", 1))
        self.assertEqual(self.one.incr("new", 4), 5)
        self.assertEqual(self.one.get_or_set("made", lambda: [1]), [1])
        self.assertTrue(self.one.touch("user", None))
        self.assertTrue(self.other.delete("user"))
        self.assertFalse(self.one.has_key("user"))
        self.assertRaises(ValueError, self.one.incr, "user")

    def test_many_keys(self):
        values = {f"key{number}": number for number in range(50)}
        self.one.set_many(values, 60)
        self.assertEqual(self.other.get_many(values), values)
        self.other.delete_many(list(values)[1:])
        self.assertEqual(self.one.get_many(values), {"key0": 0})
        self.one.set_many({"key0": 1, "key1": 1}, 0)
        self.assertEqual(self.other.get_many(values), {})

    def test_clear_empties_only_its_database(self):
        plain = redis.Redis.from_url(url(1))
        plain.set("kept", "v")
        self.one.set("dropped", "v")
        self.assertEqual(redis.Redis.from_url(url(1, 1)).keys(), [b":1:dropped"])
        self.other.clear()
        self.assertEqual((self.one.get("dropped"), plain.get("kept")), (None, b"v"))


class DjangoRedis(DjangoCache):
    backend = "django-redis"

    def test_concurrent_increments_are_exact(self):
        self.one.set("hits", 0)

        def count(node):
            return [caches[f"{self.backend}{node}"].incr("hits") for _ in range(50)]

        counts = sorted(count for counts in on_every_node(count) for count in counts)
        self.assertEqual(counts, list(range(1, 301)))
        self.assertEqual(self.other.get("hits"), 300)

    def test_patterns_locks_and_sets(self):
        self.one.set_many({"page:1": 1, "page:2": 2, "other": 3}, 60)
        self.assertEqual(self.other.delete_pattern("page:*"), 2)
        self.assertEqual(self.one.keys("*"), ["other"])
        self.assertGreater(self.one.ttl("other"), 0)
        with self.one.lock("job", timeout=60):
            self.assertFalse(self.other.lock("job").acquire(blocking=False))
        self.one.sadd("tags", "a", "b")
        self.assertEqual(self.other.smembers("tags"), {"a", "b"})


class DjangoSessions(unittest.TestCase):
    def test_a_session_is_created_rotated_and_flushed(self):
        session = SessionStore()
        session["user"] = 7
        session.save()
        first = session.session_key
        self.assertEqual(SessionStore(first)["user"], 7)
        session.cycle_key()
        self.assertEqual((session.exists(first), session["user"]), (False, 7))
        second = session.session_key
        session.flush()
        self.assertNotIn("user", SessionStore(second))


class RedisPy(unittest.TestCase):
    def test_a_lock_excludes_clients_of_other_nodes(self):
        def count(node):
            client = redis.Redis(port=PORTS[node])
            for _ in range(5):
                with client.lock("lock", timeout=60, sleep=0.01) as lock:
                    client.set("guarded", int(client.getdel("guarded") or 0) + 1)
                    self.assertTrue(lock.extend(5) and lock.reacquire() and lock.owned())

        on_every_node(count)
        self.assertEqual(redis.Redis(port=PORTS[0]).get("guarded"), b"30")

    def test_the_default_pipeline_is_a_transaction(self):
        for protocol in (2, 3):
            client = redis.Redis(port=PORTS[1], protocol=protocol)
            client.delete("rate", "{u}name", "{u}tags")
            self.assertEqual(client.pipeline().incr("rate").expire("rate", 60).execute(), [1, True])
            pipe = client.pipeline().set("a", 1).set("b", 2, ex=60).delete("rate")
            self.assertEqual(pipe.execute(), [True, True, 1])
            self.assertEqual(client.pipeline().get("a").get("rate").execute(), [b"1", None])
            pipe = client.pipeline().hset("{u}name", mapping={"f": "v"}).sadd("{u}tags", "t")
            pipe.hgetall("{u}name").smembers("{u}tags")
            self.assertEqual(pipe.execute(), [1, 1, {b"f": b"v"}, {b"t"}])
            pipe = client.pipeline().incr("a").incr("b")
            self.assertEqual(pipe.execute(), [2, 3])

    def test_watch_retries_until_every_update_counts(self):
        def add_one(pipe):
            balance = int(pipe.get("balance") or 0)
            pipe.multi()
            pipe.set("balance", balance + 1)

        def count(node):
            client = redis.Redis(port=PORTS[node])
            for _ in range(5):
                client.transaction(add_one, "balance")

        on_every_node(count)
        self.assertEqual(redis.Redis(port=PORTS[2]).get("balance"), b"30")

    def test_a_json_document_is_changed_in_parts_through_every_node(self):
        for protocol in (2, 3):
            options = {"protocol": protocol, "decode_responses": True}
            one, two, three = (redis.from_url(url(node), **options).json() for node in range(3))
            product = {"id": 9007199254740993, "stock": 5, "tags": [], "sizes": []}
            one.set("product", "$", product)
            self.assertEqual(two.numincrby("product", "$.stock", -1), [4])
            self.assertEqual(three.arrappend("product", "$.tags", "sale"), [1])
            one.merge("product", "$", {"price": 20})
            expected = {**product, "stock": 4, "tags": ["sale"], "price": 20}
            self.assertEqual(list(two.get("product").items()), list(expected.items()))


class CeleryResults(unittest.TestCase):
    @staticmethod
    def app(node):
        app = celery.Celery(broker="memory://", backend=url(node, 2))
        app.conf.broker_transport_options = {"polling_interval": 0.05}

        @app.task(name="divide", shared=False)
        def divide(left, right):
            return left / right

        return app, divide

    def test_results_reach_a_client_of_another_node(self):
        (worker, _), (client, divide) = self.app(0), self.app(2)
        with start_worker(worker, perform_ping_check=False, loglevel="critical"):
            results = [divide.delay(number, 2) for number in range(5)]
            self.assertEqual([it.get(timeout=60) for it in results], [0, 0.5, 1, 1.5, 2])
            self.assertRaises(ZeroDivisionError, divide.delay(1, 0).get, timeout=60)
            group = celery.group([divide.s(4, 2), divide.s(9, 3)], app=client)()
            self.assertEqual(group.get(timeout=60), [2, 3])
        self.assertEqual(client.AsyncResult(results[1].id).state, "SUCCESS")
        results[1].forget()
        self.assertEqual(client.AsyncResult(results[1].id).state, "PENDING")


class FlaskSession(unittest.TestCase):
    @staticmethod
    def browser(node):
        app = flask.Flask(__name__)
        app.config.update(SESSION_TYPE="redis", SESSION_REDIS=redis.Redis.from_url(url(node)))
        flask_session.Session(app)

        @app.get("/visit")
        def visit():
            flask.session["visits"] = flask.session.get("visits", 0) + 1
            return str(flask.session["visits"])

        @app.get("/leave")
        def leave():
            flask.session.clear()
            return ""

        return app.test_client()

    def test_a_session_follows_its_cookie_to_another_node(self):
        one, other = self.browser(0), self.browser(1)
        self.assertEqual(one.get("/visit").text, "1")
        other.set_cookie("session", one.get_cookie("session").value)
        self.assertEqual(other.get("/visit").text, "2")
        other.get("/leave")
        self.assertEqual(one.get("/visit").text, "1")


if __name__ == "__main__":
    BACKENDS = {
        "django": "django.core.cache.backends.redis.RedisCache",
        "django-redis": "django_redis.cache.RedisCache",
    }
    CACHES = {
        f"{name}{node}": {"BACKEND": backend, "LOCATION": url(node, 1)}
        for name, backend in BACKENDS.items()
        for node in NODES
    }
    settings.configure(SECRET_KEY="test", CACHES={"default": CACHES["django0"], **CACHES})
    django.setup()
    unittest.main()
