"""Writes a few keys through every node until SIGTERM, and prints the longest pause of any key.

    pause_probe.py PORT...

A key pauses while no node acknowledges a write of it. The output is in milliseconds.
"""

import signal
import socket
import sys
import threading
import time
from itertools import pairwise

from harness import encode

COMMANDS = [("SET", f"probe{n}", "v") for n in range(3)] + [("INCR", f"sum{n}") for n in range(3)]


def is_acknowledged(port: int, words: tuple[str, ...]) -> bool:
    try:
        with socket.create_connection(("127.0.0.1", port), 5) as link:
            link.sendall(encode(*words))
            return link.recv(256)[:1] in (b"+", b":")
    except OSError:
        return False


def main(ports: list[int]) -> None:
    stop = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stop.set())
    times = {words: [time.monotonic()] for words in COMMANDS}

    def probe(port: int, words: tuple[str, ...]) -> None:
        while not stop.wait(0.05):
            if is_acknowledged(port, words):
                times[words].append(time.monotonic())

    for port in ports:
        for words in COMMANDS:
            threading.Thread(target=probe, args=(port, words), daemon=True).start()
    stop.wait()
    series = [sorted([*acknowledged, time.monotonic()]) for acknowledged in times.values()]
    print(round(1000 * max(b - a for one in series for a, b in pairwise(one))))


if __name__ == "__main__":
    main([int(port) for port in sys.argv[1:]])
