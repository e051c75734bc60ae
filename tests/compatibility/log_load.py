"""Runs INCR, HSET, DEL and a script through a changing cluster until SIGTERM.

    log_load.py PORT...

Each command is retried under its request id, through any node, until it has a result. So every
result can be compared with a model. The exit status is 0 if all of them were right.
"""

import random
import signal
import socket
import sys
import threading
import time

from harness import encode, request_id

KEYS = 20
SCRIPT = "redis.call('HSET', KEYS[2], 'scripted', ARGV[1]) return redis.call('INCRBY', KEYS[1], 2)"
RETRIED = ("-UNKNOWN", "-UNAVAILABLE", "-OVERLOADED", "-TRYAGAIN")


def call(ports: list[int], *words: str) -> str:
    """The first line of the command's result."""
    identity = request_id()
    deadline, reply = time.monotonic() + 60, ""
    while time.monotonic() < deadline:
        try:
            address = ("127.0.0.1", random.choice(ports))
            with socket.create_connection(address, 15) as link, link.makefile() as lines:
                link.sendall(encode("KV.ID", identity) + encode(*words))
                lines.readline()
                reply = lines.readline().strip()
        except OSError:
            reply = ""
        if reply and not reply.startswith(RETRIED) and "timed out" not in reply:
            return reply
        time.sleep(0.005)
    sys.exit(f"{words} got no result: {reply}")


def main(ports: list[int]) -> None:
    stop = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stop.set())
    counts = [0] * KEYS
    hashes: list[set[str]] = [set() for _ in range(KEYS)]
    turns = 0

    def expect(number: int, *words: str) -> None:
        if (reply := call(ports, *words)) != f":{number}":
            sys.exit(f"{words} must return {number}: {reply}")

    while not stop.wait(0.002):
        turns += 1
        index, kind = random.randrange(KEYS), random.randrange(10)
        counter, table, fields = f"{{{index}}}count", f"{{{index}}}hash", hashes[index]
        if kind < 3:
            counts[index] += 1
            expect(counts[index], "INCR", counter)
        elif kind < 6:
            field = f"f{random.randrange(8)}"
            expect(int(field not in fields), "HSET", table, field, str(turns))
            fields.add(field)
        elif kind < 9:
            counts[index] += 2
            fields.add("scripted")
            expect(counts[index], "EVAL", SCRIPT, "2", counter, table, str(turns))
        else:
            # In masterless mode, the reply to a retried DEL does not say what the first one found.
            if not (reply := call(ports, "DEL", table)).startswith(":"):
                sys.exit(f"DEL {table} failed: {reply}")
            fields.clear()
    for index in range(KEYS):
        expect(counts[index], "INCRBY", f"{{{index}}}count", "0")
        expect(len(hashes[index]), "HLEN", f"{{{index}}}hash")
    print(f"{turns} commands through the log had the right result")
    sys.exit(0 if turns > 0 else "no command ran")


if __name__ == "__main__":
    main([int(port) for port in sys.argv[1:]])
