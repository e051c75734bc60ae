"""The workloads. Each is the only writer of its keys, and knows what every one of them must hold.

`fill` writes the first data. `step` makes a few requests and checks their replies. `expected` gives
each key's value once the steps have ended. A workload takes up to `rate` steps a second.
"""

import collections
import itertools
import json
import random
import struct
import threading
import time

VALUE_BYTES = 100
#: The writes in one pipeline of a fill.
FILL_WRITES = 500


def batches(items, size):
    items = iter(items)
    while batch := list(itertools.islice(items, size)):
        yield batch


def fields(reply):
    return dict(zip(reply[::2], reply[1::2]))


def expect(found, wanted, what):
    assert found == wanted, f"{what} is {found!r}, but should be {wanted!r}"


class Workload:
    database, rate = 0, 10
    #: The number of threads that call `step`.
    threads = 1

    def fill(self, client):
        for batch in batches(self.expected(), FILL_WRITES):
            client.load([("SET", *pair) for pair in batch])

    def check(self, client):
        """Reads every key, and returns how many of them exist."""
        count, wrong = 0, []
        for batch in batches(self.expected(), FILL_WRITES):
            values = client.read(("MGET", *(key for key, _ in batch)))
            wrong += [(*pair, found) for pair, found in zip(batch, values) if found != pair[1]]
            count += sum(value is not None for value in values)
        assert not wrong, f"{len(wrong)} keys are wrong; (key, wanted, found): {wrong[:5]}"
        return count


class Plain(Workload):
    """Overwrites random keys with a pipeline or an MSET, and reads one."""

    WRITES = 20

    def __init__(self, keys):
        self.versions = [0] * keys

    def pair(self, number):
        return f"plain:{number}", f"{number}.{self.versions[number]}".ljust(VALUE_BYTES, "-")

    def expected(self):
        return map(self.pair, range(len(self.versions)))

    def step(self, client):
        numbers = random.sample(range(len(self.versions)), self.WRITES)
        for number in numbers:
            self.versions[number] += 1
        pairs = list(map(self.pair, numbers))
        if random.random() < 0.5:
            client.write_all([[("SET", *pair)] for pair in pairs])
        else:
            client.write(("MSET", *itertools.chain(*pairs)))
        key, value = self.pair(random.randrange(len(self.versions)))
        expect(client.read(("GET", key)), value, key)


class Expiring(Workload):
    """Sets keys with and without TTLs, deletes them, and reads them around their expiry."""

    rate = 20
    LIFETIMES_SECONDS = (2, 30, 30 * 86_400, None)
    #: A reply this close to the expiry may have either result.
    MARGIN_SECONDS = 1

    def __init__(self):
        self.slots = {f"expiring:{number}": (None, None) for number in range(2_000)}
        self.keys, self.versions = list(self.slots), itertools.count()

    def fill(self, client):
        pass

    def setting(self, key, value, expiry):
        return ("SET", key, value, *expiry)

    def getting(self, key):
        return ("GET", key)

    def deleting(self, key):
        return ("DEL", key)

    def value_at(self, key, moment):
        value, expires = self.slots[key]
        return value if expires is None or moment < expires else None

    def expected(self):
        """Waits for the short TTLs to end."""
        soon = time.time() + 3_600
        ends = [expires for _, expires in self.slots.values() if expires and expires < soon]
        time.sleep(max(0, max(ends, default=0) + self.MARGIN_SECONDS - time.time()))
        return ((key, self.value_at(key, soon)) for key in self.keys)

    def step(self, client):
        key, value = random.choice(self.keys), str(next(self.versions))
        lifetime = random.choice(self.LIFETIMES_SECONDS)
        if random.random() < 0.2:
            self.slots[key] = (None, None)
            client.write(self.deleting(key))
        else:
            self.slots[key] = (value, expires := lifetime and int(time.time()) + lifetime)
            client.write(self.setting(key, value, ("EXAT", expires) if expires else ()))
        key, began = random.choice(self.keys), time.time()
        found = client.read(self.getting(key))
        moments = (began - self.MARGIN_SECONDS, time.time() + self.MARGIN_SECONDS)
        allowed = {self.value_at(key, moment) for moment in moments}
        assert found in allowed, f"{key} is {found!r}, but should be {self.slots[key]}"


class ExpiringFields(Expiring):
    """The same with the fields of a few hashes."""

    rate = 10

    def hash_of(self, field):
        return f"fields:{field[-1]}"

    def setting(self, field, value, expiry):
        return ("HSETEX", self.hash_of(field), *expiry, "FIELDS", 1, field, value)

    def getting(self, field):
        return ("HGET", self.hash_of(field), field)

    def deleting(self, field):
        return ("HDEL", self.hash_of(field), field)

    def check(self, client):
        hashes = {self.hash_of(field): {} for field in self.keys}
        for field, value in self.expected():
            if value is not None:
                hashes[self.hash_of(field)][field] = value
        for key, wanted in hashes.items():
            expect(fields(client.read(("HGETALL", key))), wanted, key)
        return sum(map(bool, hashes.values()))


class Queue(Workload):
    """Every job must come out of a long list once, and in order."""

    WAITING, RUNNING, BACKLOG = "{jobs}:waiting", "{jobs}:running", 5_000

    def __init__(self):
        self.names = (f"job {number}".ljust(VALUE_BYTES, "-") for number in itertools.count())
        self.jobs = collections.deque(itertools.islice(self.names, self.BACKLOG))

    def fill(self, client):
        client.write(("RPUSH", self.WAITING, *self.jobs))

    def step(self, client):
        self.jobs.append(next(self.names))
        expect(client.write(("RPUSH", self.WAITING, self.jobs[-1])), len(self.jobs), "the length")
        job, wanted = (
            client.write(("LMOVE", self.WAITING, self.RUNNING, "LEFT", "RIGHT")),
            self.jobs.popleft(),
        )
        expect(job, wanted, "the next job")
        expect(client.write(("LREM", self.RUNNING, 0, job)), 1, f"the count of {job}")

    def check(self, client):
        jobs = client.read(("LRANGE", self.WAITING, 0, -1))
        assert jobs == list(self.jobs), f"the queue differs in {set(jobs) ^ set(self.jobs)}"
        expect(client.read(("LLEN", self.RUNNING)), 0, "the number of running jobs")
        return 1


class Transfers(Workload):
    """Transactions across partitions move money, and others must always find the same total."""

    threads, rate = 2, 5

    def __init__(self):
        self.balances = {f"account:{number}": 0 for number in range(20)}
        self.lock = threading.Lock()

    def expected(self):
        return ((key, str(balance)) for key, balance in self.balances.items())

    def step(self, client):
        (source, target), amount = random.sample(list(self.balances), 2), random.randint(1, 1_000)
        with self.lock:
            self.balances[source] -= amount
            self.balances[target] += amount
        client.write(("MULTI",), ("DECRBY", source, amount), ("INCRBY", target, amount), ("EXEC",))
        if random.random() < 0.1:
            found = client.read(("MULTI",), *(("GET", key) for key in self.balances), ("EXEC",))
            expect(sum(map(int, found)), 0, f"the sum of {found}")


class Documents(Workload):
    """Each version of a document has a word of its own, by which a search must find it."""

    database, rate = 1, 2

    def __init__(self):
        self.versions = [0] * 2_000

    def word(self, number):
        return f"w{number}x{self.versions[number]}"

    def pair(self, number):
        return f"document:{number}", f"This is a short text about {self.word(number)}."

    def expected(self):
        return map(self.pair, range(len(self.versions)))

    def search(self, client, number):
        reply = client.read(("KV.SEARCH", self.word(number)))
        hits = [(hit["key"], hit["value"]) for hit in map(fields, fields(reply)["hits"])]
        expect(hits, [self.pair(number)], f"the result for {self.word(number)}")

    def step(self, client):
        number = random.randrange(len(self.versions))
        self.versions[number] += 1
        client.write(("SET", *self.pair(number)))
        self.search(client, random.choice([number, random.randrange(len(self.versions))]))

    def check(self, client):
        for number in range(len(self.versions)):
            self.search(client, number)
        return super().check(client)


class Vectors(Workload):
    """Changes parts of JSON documents, and searches them by their vectors."""

    database, rate = 2, 2
    DIMENSIONS = 32
    INDEX = (
        "FT.CREATE points ON JSON SCHEMA $.version AS version NUMERIC $.v AS v"
        f" VECTOR HNSW 6 TYPE FLOAT32 DIM {DIMENSIONS} DISTANCE_METRIC L2"
    )

    def __init__(self):
        self.versions = {f"point:{number}": 0 for number in range(20_000)}
        self.keys = list(self.versions)

    def vector(self, key):
        chance = random.Random(f"{key} {self.versions[key]}")
        return [chance.randrange(1_000) for _ in range(self.DIMENSIONS)]

    def document(self, key):
        return {"version": self.versions[key], "v": self.vector(key)}

    def fill(self, client):
        client.load([self.INDEX.split()])
        for batch in batches(self.keys, FILL_WRITES):
            client.load([("JSON.SET", key, "$", json.dumps(self.document(key))) for key in batch])

    def near(self, client, key, query):
        """The version of each document that a query finds around the vector of a key."""
        vector = struct.pack(f"<{self.DIMENSIONS}f", *self.vector(key))
        options = ("RETURN", 1, "version", "PARAMS", 2, "q", vector, "DIALECT", 2)
        _, *rows = client.read(("FT.SEARCH", "points", query, *options))
        return {found: int(row[1]) for found, row in fields(rows).items()}

    def search(self, client, key):
        exact = self.near(client, key, "@v:[VECTOR_RANGE 0.5 $q]")
        expect(exact, {key: self.versions[key]}, f"the range around {key}")
        # A graph may miss a neighbour, but must show no old version.
        nearest = self.near(client, key, "*=>[KNN 5 @v $q]")
        expect(len(nearest), 5, f"the number of neighbours of {key}")
        expect(nearest, {it: self.versions[it] for it in nearest}, f"the neighbours of {key}")

    def step(self, client):
        key = random.choice(self.keys)
        self.versions[key] += 1
        changes = [
            ("JSON.NUMINCRBY", key, "$.version", 1),
            ("JSON.SET", key, "$.v", json.dumps(self.vector(key))),
        ]
        client.write(("MULTI",), *changes, ("EXEC",))
        self.search(client, random.choice([key, random.choice(self.keys)]))

    def check(self, client):
        for key in random.sample(self.keys, 100):
            self.search(client, key)
        for batch in batches(self.keys, FILL_WRITES):
            for key, text in zip(batch, client.read(("JSON.MGET", *batch, "$"))):
                expect(text and json.loads(text), [self.document(key)], key)
        return len(self.keys)
