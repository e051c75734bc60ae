"""Restores of a continuous backup equal a plain model, although a node and the backup were killed.

Each writer owns its keys, and records their state after every write. A restore to a time must show
one of those states: none from after that time, and none that was replaced before the backup began
to read the restore point. How long ago that was depends on the machine, so it is only reported.
"""

import contextlib
import itertools
import json
import random
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from harness import PEERAGE, ErrorReply, report, request_id, wait_for
from harness.case import Case

#: Runs the commands of step ARGV[1], unless an earlier attempt has.
TRANSACTION = """
if tonumber(redis.call('GET', KEYS[1]) or 0) >= tonumber(ARGV[1]) then return 0 end
for _, command in ipairs(cjson.decode(ARGV[2])) do redis.call(unpack(command)) end
return 1"""
EXPIRY_MS = 2**42
#: Enough for a hash that is stored in pages and copied in parts.
LARGE_HASH = {f"field{number}": "x" * 1000 for number in range(1200)}


def now_ms():
    return time.time_ns() // 1_000_000


def retry(node, database, work):
    """Repeats `work` on a new connection until it gets no error."""

    def attempt():
        try:
            with node.connect(database) as redis:
                return [work(redis)]
        except ErrorReply as error:
            raise ConnectionError(error) from error

    return wait_for("a reply", attempt)[0]


def read_all(redis):
    """Each key with its value and expiry time."""
    readers = {
        "string": lambda key: redis.call("GET", key),
        "list": lambda key: redis.call("LRANGE", key, 0, -1),
        "set": lambda key: set(redis.call("SMEMBERS", key)),
        "hash": lambda key: dict(zip((flat := redis.call("HGETALL", key))[::2], flat[1::2])),
    }
    return {
        key: (readers[redis.call("TYPE", key)](key), redis.call("PEXPIRETIME", key))
        for key in redis.call("KEYS", "*")
    }


def apply(state, name, key, *words):
    """The model of a command."""
    old = state.pop(key, [None])[0]
    match name:
        case "SET":
            new = words[0]
        case "INCRBY":
            new = str(int(old or 0) + int(words[0]))
        case "RPUSH":
            new = [*(old or []), *words]
        case "SADD":
            new = {*(old or []), *words}
        case "HSET":
            new = (old or {}) | dict(zip(words[::2], words[1::2]))
        case "HDEL":
            new = {field: value for field, value in (old or {}).items() if field not in words}
        case "DEL":
            new = None
    if new:
        state[key] = (new, int(words[-1]) if "PXAT" in words else -1)


class Writer:
    """Writes the keys with one prefix, by transactions or else by plain commands."""

    def __init__(self, node, database, prefix, is_atomic=True):
        self.node, self.database, self.prefix, self.is_atomic = node, database, prefix, is_atomic
        self.random, self.stop = random.Random(prefix), threading.Event()
        #: When each write was first sent and when it was acknowledged, and the state after it.
        self.history = [(0, 0, {})]

    def commands(self, step):
        pick = self.random.randrange
        item = f"item{pick(12)}"
        plain = [("SET", item, step), ("SET", item, step, "PXAT", EXPIRY_MS + step), ("DEL", item)]
        if not self.is_atomic:
            return [self.random.choice(plain)]
        return [
            ("SET", "step", step),
            ("INCRBY", f"account{pick(4)}", -step),
            ("INCRBY", f"account{pick(4)}", step),
            ("RPUSH", "log", step),
            ("SADD", "set", step) if pick(8) else ("DEL", "set"),
            ("HSET", "hash", f"field{pick(1300)}", step),
            ("HDEL", "hash", f"field{pick(1300)}"),
            self.random.choice(plain),
        ]

    def write(self, commands, step=None):
        """Sends one command, or all as the transaction of a step."""
        commands = [(name, self.prefix + key, *map(str, rest)) for name, key, *rest in commands]
        keys, name = [command[1] for command in commands], request_id()

        def send(redis):
            if step:
                redis.call("EVAL", TRANSACTION, len(keys), *keys, step, json.dumps(commands))
            else:
                # Without FIRST, every attempt counts as a retry.
                redis.pipeline([("KV.ID", name), *commands])

        sent_ms, state = now_ms(), dict(self.history[-1][2])
        retry(self.node, self.database, send)
        for command in commands:
            apply(state, *command)
        self.history.append((sent_ms, now_ms(), state))

    def run(self):
        for step in range(1, 20_000):
            self.write(self.commands(step), step if self.is_atomic else None)
            if self.stop.wait(0.02):
                return

    def states(self, from_ms, to_ms):
        """The states that its keys may have had between two times."""
        first = max(index for index, it in enumerate(self.history) if it[1] < from_ms)
        return [state for sent_ms, _, state in self.history[first:] if sent_ms <= to_ms]


class RestoreToTime(Case):
    def follow(self):
        addresses = ",".join(node.addr for node in self.nodes)
        command = [PEERAGE, "backup", "follow", self.folder / "backup", "--addr", addresses]
        with open(self.folder / "points", "ab") as out:
            flags = ("--interval", "1s", "-o", "jsonl")
            self.backup = subprocess.Popen([*command, *flags], stdout=out)

    def kill_backup(self):
        self.backup.kill()
        self.backup.wait()

    def points(self):
        return [json.loads(it) for it in (self.folder / "points").read_text().split("\n")[:-1]]

    def next_time(self, writers):
        """A time whose restore point has something new from every writer."""

        def newest_ms():
            return max((it["started_ms"] for it in self.points()), default=0)

        former_ms = newest_ms()

        def is_covered():
            self.assertIsNone(self.backup.poll(), "the backup has ended")
            point_ms = newest_ms()
            return all(any(former_ms < it[1] < point_ms for it in w.history[2:]) for w in writers)

        wait_for("a restore point", is_covered, 120)
        return now_ms()

    def check_restore(self, writers, at_ms, database):
        flags = ["--at", at_ms, "--bucket", "db1", "--delete-extra", "--yes"]
        flags += [] if database == 1 else ["--into", f"db{database}"]
        self.nodes[1].cli("backup", "restore", self.folder / "backup", *flags)
        restored = retry(self.nodes[2], database, read_all)
        from_ms = max(it["started_ms"] for it in self.points() if it["time_ms"] <= at_ms)
        for writer in writers:
            states = writer.states(from_ms, at_ms)
            found = {it: restored.pop(it) for it in list(restored) if it.startswith(writer.prefix)}
            if writer.is_atomic:
                step = writer.prefix + "step"
                self.assertIn(found[step], [it[step] for it in states])
                states = [it for it in states if it[step] == found[step]]
            keys = set(found).union(*states)
            wrong = [key for key in keys if all(it.get(key) != found.get(key) for it in states)]
            self.assertEqual(wrong, [], f"at {at_ms}, among {self.points()}")
        self.assertEqual(restored, {})
        return at_ms - from_ms

    def test_ten_times_match_the_model_and_another_bucket_keeps_its_later_writes(self):
        self.nodes = nodes = self.cluster(5, "--partitions", 16, "--shards", 1)
        writers = [
            Writer(nodes[1], 1, "spread:"),
            Writer(nodes[2], 1, "{tag}:"),
            Writer(nodes[3], 1, "plain:", is_atomic=False),
        ]
        bystander = Writer(nodes[4], 2, "{tag}:")
        writers[0].write([("HSET", "hash", *itertools.chain(*LARGE_HASH.items()))])
        with ThreadPoolExecutor(4) as pool, contextlib.ExitStack() as stack:
            runs = {writer: pool.submit(writer.run) for writer in (*writers, bystander)}

            def stop(writer):
                writer.stop.set()
                runs[writer].result()

            for writer in runs:
                stack.callback(stop, writer)
            self.follow()
            stack.callback(self.kill_backup)
            times = [self.next_time(writers) for _ in range(3)]
            # The backup is connected to this node.
            nodes[0].kill()
            times += [self.next_time(writers) for _ in range(4)]
            self.kill_backup()
            self.follow()
            times += [self.next_time(writers) for _ in range(3)]
            for writer in writers:
                stop(writer)
            self.kill_backup()
            random.Random(1).shuffle(times)
            targets = zip(times, itertools.cycle((1, 1, 3)))
            lags = [self.check_restore(writers, at_ms, database) for at_ms, database in targets]
        self.assertEqual(retry(nodes[1], 2, read_all), bystander.history[-1][2])
        self.assertEqual(len({at_ms - lag for at_ms, lag in zip(times, lags)}), 10)
        # A point that claimed too early a start would make the model accept older states.
        for former, point in itertools.pairwise(self.points()):
            self.assertGreaterEqual(point["started_ms"] + 1, former["time_ms"])
        kinds = [it["kind"] for it in self.points()]
        self.assertIn("increment", kinds)
        writes = sum(len(it.history) for it in writers)
        report(f"{writes} writes, {kinds.count('full')} full backups, lags of {sorted(lags)} ms")
