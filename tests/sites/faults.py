#!/usr/bin/env python3
"""Sites of real processes lose nothing when they are cut apart, added or destroyed.

    PEERAGE=PATH [CUT_SECONDS=60] tests/sites/faults.py [cut] [add] [loss]

cut   two sites take writes at `local` while they are apart, and merge them exactly afterwards
add   a site is added under load, and then the first one is destroyed
loss  INCR and SET NX go on when one site of three is lost

Copying data between sites can take all the CPU of a busy machine, and RESP cannot lengthen the
timeout of a request. So during a copy, clients retry a request that timed out under its id. With
PEERAGE_TIMED=1 they do not. Before and during a cut, every error fails the check.
"""

import collections
import itertools
import os
import random
import shutil
import sys
import threading
import time
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[1]))

from harness import IS_FULL, IS_TIMED, PATIENCE, ErrorReply, report, request_id, wait_for
from harness.sites import Network, enter_namespace, succeeds

CUT_SECONDS = int(os.environ.get("CUT_SECONDS", "60"))
CONVERGENT = 2
#: Counters and sets of each kind; enough to fall into partitions with different leaders.
KEYS = 8
#: The time after the loss of a site in which INCR and SET NX may fail, on an idle machine.
FAILOVER_SECONDS = 10
#: The errors for replicas that answer too late.
TIMEOUTS = ("UNKNOWN", "UNAVAILABLE", "ERR the request timed out")


class Client:
    """A connection that retries timeouts while the event `copying` is set."""

    def __init__(self, connection, copying):
        self.connection, self.copying, self.was_retried = connection, copying, False

    def call(self, *words):
        self.was_retried = False
        if IS_TIMED or not self.copying.is_set():
            return self.connection.call(*words)
        identity, deadline = request_id(), time.monotonic() + PATIENCE
        while True:
            try:
                self.connection.call("KV.ID", identity, *([] if self.was_retried else ["FIRST"]))
                return self.connection.call(*words)
            except ErrorReply as error:
                if not str(error).startswith(TIMEOUTS) or time.monotonic() > deadline:
                    raise
                if not self.was_retried:
                    report(f"WARNING sites: retrying {words[0]}: {error}")
                self.was_retried = True
                time.sleep(0.1)


class Load:
    """A thread for each client, which calls its `step` and then pauses. An exception ends it."""

    def __init__(self, clients, pause):
        self.steps, self.errors, self.stopping = [0] * len(clients), [], threading.Event()
        self.threads = [
            threading.Thread(target=self.drive, args=(index, client, pause), daemon=True)
            for index, client in enumerate(clients)
        ]

    def drive(self, index, client, pause):
        try:
            while not self.stopping.wait(pause):
                client.step(self.steps[index])
                self.steps[index] += 1
        except (AssertionError, ErrorReply, OSError) as error:
            report(f"a client of {client.node.name} failed: {error!r}")
            self.errors.append(error)

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, kind, _error, _traceback):
        self.stopping.set()
        for thread in self.threads:
            thread.join()
        if self.errors and not kind:
            raise self.errors[0]

    def work(self, steps, seconds=0):
        """Waits for `seconds`, and until every client has done more steps."""
        targets, end = [done + steps for done in self.steps], time.monotonic() + seconds
        # Each request has a timeout, so a client that makes no progress ends with an error.
        while not self.errors and (
            time.monotonic() < end or any(done < it for done, it in zip(self.steps, targets))
        ):
            time.sleep(0.1)
        if self.errors:
            raise self.errors[0]


def read_all(connection, keys):
    keys, values = list(keys), {}
    for first in range(0, len(keys), 200):
        part = keys[first : first + 200]
        values.update(zip(part, connection.call("MGET", *part)))
    return values


def assert_stored(connection, expected, where):
    found = read_all(connection, expected)
    wrong = [(key, found[key], value) for key, value in expected.items() if found[key] != value]
    assert not wrong, f"{len(wrong)} of {len(expected)} keys are wrong {where}: {wrong[:5]}"


def make_convergent(nodes):
    nodes[0].cli("bucket", "set", f"db{CONVERGENT}", "--convergent")
    # A change is answered once the node knows it, so this waits until all have the policy.
    for node in nodes[1:]:
        node.cli("bucket", "set", f"db{CONVERGENT}", "--convergent")


class LocalClient:
    """Works through one node, and reads its writes through another of that site.

    Every request must succeed, so no outcome is unknown and the sums must be exact.
    """

    def __init__(self, node, neighbour, level, copying):
        self.node, self.random = node, random.Random(node.name)
        self.plain = Client(node.connect(0, level), copying)
        self.neighbour = Client(neighbour.connect(0, level), copying)
        self.convergent = Client(node.connect(CONVERGENT, level), copying)
        self.values, self.sums, self.fields = {}, collections.Counter(), {}
        self.added, self.removed = set(), set()

    def step(self, number):
        name = f"{self.node.name}:{number}"
        key = f"{self.node.name}:key:{self.random.randrange(200)}"
        if number % 4 == 3:
            deleted = self.plain.call("DEL", key)
            # The reply to a retried DEL does not say what the first attempt found.
            assert self.plain.was_retried or deleted == (self.values.get(key) is not None), key
            self.values[key] = None
        else:
            self.plain.call("SET", key, name, *(("EX", 3600) if number % 4 == 2 else ()))
            self.values[key] = name
        assert self.neighbour.call("GET", key) == self.values[key], f"{key} is stale in its site"

        index, amount = self.random.randrange(KEYS), self.random.randrange(-3, 10)
        self.convergent.call("INCRBY", f"counter:{index}", amount)
        self.sums[f"counter:{index}"] += amount
        self.convergent.call("SADD", f"set:{index}", name)
        self.added.add((index, name))
        if number % 2 and (seen := self.convergent.call("SMEMBERS", f"set:{index}")):
            member = self.random.choice(seen)
            self.convergent.call("SREM", f"set:{index}", member)
            self.removed.add((index, member))
        field = f"{self.node.name}:{index}"
        self.convergent.call("HSET", "hash", field, name)
        self.fields[field] = name


def check_merged(node, clients):
    values, fields, sums = {}, {}, collections.Counter()
    for client in clients:
        values.update(client.values)
        fields.update(client.fields)
        sums.update(client.sums)
    plain, convergent = node.connect(0, "local"), node.connect(CONVERGENT, "local")
    where = f"through {node.name}"
    assert_stored(plain, values, where)
    assert sorted(plain.call("KV.GET", "both")[1]) == ["eu", "us"], f"a sibling is lost {where}"
    assert_stored(convergent, {key: str(total) for key, total in sums.items()}, where)
    added = set().union(*(client.added for client in clients))
    removed = set().union(*(client.removed for client in clients))
    members = {(i, name) for i in range(KEYS) for name in convergent.call("SMEMBERS", f"set:{i}")}
    assert not added - removed - members, f"missing {where}: {added - removed - members}"
    assert not members & removed, f"back {where}: {members & removed}"
    assert members <= added, f"never added {where}: {members - added}"
    pairs = convergent.call("HGETALL", "hash")
    assert dict(zip(pairs[::2], pairs[1::2])) == fields, f"the hash is wrong {where}"
    return f"{len(added)} increments and adds, and {len(removed)} removals"


def check_copies_admit_the_cut(node):
    for command in (["export", "--bucket", "default"], ["backup", "create"]):
        words = [*command, node.folder / command[0]]
        assert "site us is unreachable" in node.cli(*words, code=1)
        assert "may be missing" in node.cli(*words, "--level", "local")


def cut(network):
    eu, us = network.bootstrap("eu", "us")
    for bucket in ("default", f"db{CONVERGENT}"):
        eu.nodes[0].cli("bucket", "set", bucket, "--level", "local")
    make_convergent(network.nodes)
    copying = threading.Event()
    # The first client of each site names no level, and so gets that of the bucket.
    clients = [
        LocalClient(node, site.nodes[index - 1], "local" if index else None, copying)
        for site in (eu, us)
        for index, node in enumerate(site.nodes)
    ]
    with Load(clients, pause=0.05 if IS_FULL else 0.2) as load:
        load.work(30)
        eu.cut()
        healing = time.monotonic() + CUT_SECONDS
        report("the sites are cut apart")
        for site in (eu, us):
            site.nodes[0].connect().call("SET", "both", site.name)
            assert not succeeds(site.nodes[0], "get both --level each"), "the cut is not real"
        load.work(50, seconds=healing - time.monotonic())
        check_copies_admit_the_cut(eu.nodes[0])
        copying.set()
        load.work(1)
        eu.heal()
        report("the sites are joined again")
        load.work(50)
    wait_for("verify to pass", lambda: succeeds(eu.nodes[0], "verify"))
    us.nodes[0].cli("verify")
    for node in network.nodes:
        merged = check_merged(node, clients)
    return f"every request succeeded; every node has exactly {merged}"


class Writer:
    """Writes new keys and set members until its node is destroyed."""

    def __init__(self, node, acknowledged, destroyed, copying):
        self.node, self.acknowledged, self.destroyed = node, acknowledged, destroyed
        self.plain = Client(node.connect(0, "local"), copying)
        self.convergent = Client(node.connect(CONVERGENT, "local"), copying)

    def step(self, number):
        name = f"{self.node.name}:{number}"
        try:
            # SET NX goes through the log, and SET does not.
            assert self.plain.call("SET", name, name, *["NX"] * (number % 4 == 0)) == "OK", name
            self.convergent.call("SADD", f"set:{number % KEYS}", name)
            self.acknowledged.append(name)
        except (ErrorReply, OSError):
            if not self.destroyed.is_set():
                raise


def check_written(node, names):
    assert_stored(node.connect(0, "local"), dict(zip(names, names)), f"through {node.name}")
    convergent = node.connect(CONVERGENT, "local")
    members = {name for i in range(KEYS) for name in convergent.call("SMEMBERS", f"set:{i}")}
    assert not set(names) - members, f"missing through {node.name}: {set(names) - members}"


def add(network):
    (eu,) = network.bootstrap("eu")
    make_convergent(eu.nodes)
    acknowledged, destroyed, copying = [], threading.Event(), threading.Event()
    writers = [Writer(node, acknowledged, destroyed, copying) for node in eu.nodes]
    with Load(writers, pause=0.005) as load:
        load.work(300)
        copying.set()
        before, us = len(acknowledged), network.site("us")
        for node in us.nodes:
            node.seed(eu.nodes[0])
            node.start()
        for node in us.nodes:
            node.wait_log("ready: member")
        eu.nodes[0].cli("cluster", "set-replicas", 3, "--site", "us", "--yes")
        eu.nodes[0].cli("cluster", "wait", "--nodes", 6, "--timeout", 100)
        promised = list(acknowledged)
        destroyed.set()
        eu.kill()
    assert len(promised) > before, "nothing was written while the site was added"
    for node in eu.nodes:
        shutil.rmtree(node.data_dir)
    report("us was added and eu destroyed")
    for node in us.nodes:
        check_written(node, promised)

    # It is refused until the survivors have noticed that eu is down.
    wait_for("eu's removal", lambda: succeeds(us.nodes[0], "cluster remove-site eu --force --yes"))
    for node in us.nodes:
        node.cli("cluster", "wait", "--nodes", 3, "--timeout", 100)
        check_written(node, promised)
    wait_for("INCR to work without eu", lambda: succeeds(us.nodes[0], "incr afterwards"))
    return f"us has all {len(promised)} keys and members, {len(promised) - before} from its join"


class Contender:
    """Increments shared counters, and races the others for shared locks."""

    def __init__(self, node, tolerant):
        self.node, self.tolerant, self.connection = node, tolerant, node.connect()
        self.counts, self.unknown = collections.defaultdict(list), collections.Counter()
        self.won, self.lost = {}, set()
        self.steps_since_error = 0

    def step(self, number):
        counter, lock = f"counter:{number % KEYS}", f"lock:{number}"
        is_tolerant = self.tolerant.is_set()
        try:
            self.unknown[counter] += 1
            self.counts[counter].append(self.connection.call("INCR", counter))
            self.unknown[counter] -= 1
            if self.connection.call("SET", lock, self.node.name, "NX"):
                self.won[lock] = self.node.name
            else:
                self.lost.add(lock)
            self.steps_since_error += 1
        except ErrorReply:
            self.steps_since_error = 0
            if not (is_tolerant or self.tolerant.is_set()):
                raise


def check_contenders(node, clients):
    connection = node.connect(0, "quorum")
    for counter in clients[0].counts:
        counts = [count for client in clients for count in client.counts[counter]]
        assert len(set(counts)) == len(counts), f"{counter} gave a number twice"
        total = int(connection.call("GET", counter))
        unknown = sum(client.unknown[counter] for client in clients)
        assert len(counts) <= total <= len(counts) + unknown, (counter, total, len(counts), unknown)
    for one, other in itertools.combinations(clients, 2):
        assert not one.won.keys() & other.won.keys(), "a lock has two holders"
    for client in clients:
        assert_stored(connection, client.won, f"among the locks of {client.node.name}")
        assert all(read_all(connection, client.lost).values()), "a free lock was refused"


def loss(network):
    eu, us, ap = network.bootstrap("eu", "us", "ap")
    tolerant = threading.Event()
    # Only the site that will be lost is in use at first, so the leaders are likely to be there.
    first = Contender(eu.nodes[0], tolerant)
    with Load([first], pause=0.005) as load:
        load.work(5 * KEYS)
    clients = [Contender(node, tolerant) for node in (*us.nodes[:2], *ap.nodes[:2])]
    with Load(clients, pause=0.01) as load:
        load.work(KEYS)
        # Requests may fail only while the others find out, and choose new leaders.
        tolerant.set()
        if network.has_namespaces:
            eu.cut()
        eu.kill()
        report("eu is lost")
        load.work(KEYS, seconds=FAILOVER_SECONDS)
        if not IS_TIMED:
            wait_for("new leaders", lambda: all(it.steps_since_error > 5 * KEYS for it in clients))
        tolerant.clear()
        load.work(10 * KEYS)
    check_contenders(us.nodes[2], [first, *clients])
    failed = sum(client.unknown.total() for client in clients)
    return f"{sum(load.steps)} rounds of INCR and SET NX; {failed} INCRs failed during the failover"


def main():
    checks = {check.__name__: check for check in (cut, add, loss)}
    if not checks.keys() >= set(sys.argv[1:]):
        sys.exit(__doc__)
    obstacle = enter_namespace()
    if obstacle:
        print(f"WARNING sites: cannot create network namespaces, so all use loopback: {obstacle}")
    for name in sys.argv[1:] or checks:
        if obstacle and name == "cut":
            print("SKIP sites, cut: NOT CHECKED, because it needs network namespaces")
            continue
        with Network(has_namespaces=not obstacle) as network:
            result = checks[name](network)
        report(f"PASS sites, {name}: {result}")


if __name__ == "__main__":
    main()
