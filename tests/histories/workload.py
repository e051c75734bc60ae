"""Clients that send random commands to any node, and record what they saw and when."""

import itertools
import random
import threading
import time

from harness import Connection, ErrorReply, wait_for

KEYS = 3
#: A search for an order takes exponential time in the number of unknown outcomes. So clients move
#: on to the keys of a new history once one has so many calls, or so many unknown outcomes.
CALLS_MAX, UNKNOWN_MAX = 400, 2
#: A client leaves a silent node after this time. The outcome of its call is then unknown.
TIMEOUT_SECONDS = 6


class History:
    """The calls on a few keys, in the form that the checker reads."""

    def __init__(self, number):
        self.keys = [f"history{number}:{index}" for index in range(KEYS)]
        self.calls, self.unknown, self.refused = [], 0, 0

    def is_full(self):
        return len(self.calls) >= CALLS_MAX or self.unknown >= UNKNOWN_MAX

    def call(self, connection, commands):
        """Sends commands that must be atomic. An error is raised once it is recorded."""
        call = {"began_ns": time.monotonic_ns(), "ended_ns": None, "replies": []}
        call["commands"] = [{name: rest if rest[1:] else rest[0]} for name, *rest in commands]
        try:
            replies = self.send(connection, commands)
        except (ErrorReply, OSError) as error:
            if isinstance(error, ErrorReply) and not str(error).startswith("UNKNOWN"):
                self.refused += 1
            elif any(name != "GET" for name, *_ in commands):
                self.unknown += 1
                self.calls.append(call)
            raise
        replies = [None if reply in (None, "OK") else int(reply) for reply in replies]
        self.calls.append(call | {"ended_ns": time.monotonic_ns(), "replies": replies})

    def send(self, connection, commands):
        named = [(name, self.keys[key], *rest) for name, key, *rest in commands]
        names, arguments = {it[0] for it in named}, [word for it in named for word in it[1:]]
        if len(named) == 1:
            return [connection.call(*named[0])]
        if names == {"GET"}:
            return connection.call("MGET", *arguments)
        if names == {"SET"}:
            return [connection.call("MSET", *arguments)] * len(named)
        connection.call("MULTI")
        connection.pipeline(named)
        return connection.call("EXEC")


class Clients:
    def __init__(self, nodes, level):
        self.nodes, self.level = nodes, level
        self.histories, self.lock = [History(0)], threading.Lock()
        # Far enough apart that no INCR turns one into another.
        self.values = itertools.count(10_000, 10_000)
        self.is_over = threading.Event()

    def connect(self, level):
        node = random.choice(self.nodes)
        connection = Connection(node.port, host=node.host, timeout=TIMEOUT_SECONDS)
        if level:
            connection.call("KV.CONSISTENCY", "LEVEL", level)
        return connection

    def draw_commands(self):
        def command(name, key):
            return (name, key, next(self.values)) if name.startswith("SET") else (name, key)

        def any_name():
            return random.choices(["GET", "SET", "SETNX", "INCR", "DEL"], [6, 4, 1, 2, 1])[0]

        keys = random.sample(range(KEYS), random.choices([1, 2, KEYS], [6, 1, 1])[0])
        shared = random.choice(["GET", "SET", None]) if len(keys) > 1 else None
        return [command(shared or any_name(), key) for key in keys]

    def draw_call(self):
        """Mostly a call in the newest history. Reads of older ones notice writes that are lost."""
        with self.lock:
            if self.histories[-1].is_full():
                self.histories.append(History(len(self.histories)))
            if random.random() < 0.05:
                return random.choice(self.histories), [("GET", random.randrange(KEYS))]
            return self.histories[-1], self.draw_commands()

    def run(self):
        while not self.is_over.is_set():
            try:
                with self.connect(self.level) as connection:
                    for _ in range(50):
                        history, commands = self.draw_call()
                        history.call(connection, commands)
            except (ErrorReply, OSError):
                time.sleep(0.05)

    def read_all(self):
        """Ends every history with a read of its keys at the default level."""

        def has_read(history):
            try:
                with self.connect(None) as connection:
                    history.call(connection, [("GET", key) for key in range(KEYS)])
            except (ErrorReply, OSError):
                return False
            return True

        for history in self.histories:
            wait_for(f"a last read of {history.keys}", lambda it=history: has_read(it))
