"""Free loopback ports. As a program, `ports.py COUNT` prints that many."""

import fcntl
import os
import socket
import sys

#: Above the ports of the Rust tests, and below those that Linux gives to outgoing connections.
PORTS = range(30_000, 32_768)


def free_port() -> int:
    """The next port that nothing is bound to.

    All scripts of a user share one counter. So scripts that run at once never get the same port,
    even if its node has not started yet or is down for a while.
    """
    path, flags = f"/tmp/peerage-ports-{os.getuid()}", os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW
    with open(os.open(path, flags, 0o600), "r+b") as counter:
        fcntl.flock(counter, fcntl.LOCK_EX)
        first = int.from_bytes(counter.read(8), "little")
        for number in range(first, first + len(PORTS)):
            if is_free(port := PORTS[number % len(PORTS)]):
                os.pwrite(counter.fileno(), (number + 1).to_bytes(8, "little"), 0)
                return port
    raise AssertionError(f"no port is free in {PORTS}")


def is_free(port: int) -> bool:
    with socket.socket() as probe:
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


if __name__ == "__main__":
    for _ in range(int(sys.argv[1])):
        print(free_port())
