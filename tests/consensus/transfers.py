#!/usr/bin/env python3
"""Fifty clients on five nodes transfer among five accounts, with no error and an exact total.

    PEERAGE=PATH [TRANSFERS=10] tests/consensus/transfers.py

Half of the clients use MULTI, and the others a script that declares only the paying account.
"""

import os
import random
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[1]))

from harness import form, temporary_nodes, wait_healthy

ACCOUNTS = ["ada", "bob", "cy", "dee", "eve"]
CLIENTS = 50
TRANSFERS = int(os.environ.get("TRANSFERS", "10"))
SCRIPT = "redis.call('DECRBY', KEYS[1], ARGV[2]) return redis.call('INCRBY', ARGV[1], ARGV[2])"


def multi(connection, commands):
    return connection.pipeline([["MULTI"], *commands, ["EXEC"]])[-1]


def balances(connection):
    return [int(it or 0) for it in multi(connection, [["GET", key] for key in ACCOUNTS])]


def transfer(node, number):
    """Returns what this client has added to each account."""
    draw, added = random.Random(number), Counter()
    with node.connect() as connection:
        for _ in range(TRANSFERS):
            (payer, payee), amount = draw.sample(ACCOUNTS, 2), draw.randint(1, 100)
            if number % 2:
                connection.call("EVAL", SCRIPT, 1, payer, payee, amount)
            else:
                multi(connection, [["DECRBY", payer, amount], ["INCRBY", payee, amount]])
            added.update({payer: -amount, payee: amount})
    return added


def main():
    with temporary_nodes(5) as nodes, ThreadPoolExecutor(CLIENTS) as pool:
        form(nodes)
        for node in nodes:
            wait_healthy(node)
        clients = [pool.submit(transfer, nodes[it % len(nodes)], it) for it in range(CLIENTS)]
        with nodes[0].connect() as auditor:
            while not all(client.done() for client in clients):
                assert sum(seen := balances(auditor)) == 0, seen
            expected = [sum(client.result()[key] for client in clients) for key in ACCOUNTS]
            assert (seen := balances(auditor)) == expected, (seen, expected)
    print(f"PASS transfers: {CLIENTS * TRANSFERS} transfers left every balance exact")


if __name__ == "__main__":
    main()
