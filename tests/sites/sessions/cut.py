"""Runs the applications in two sites of `peerage dev`, and cuts the sites apart."""

import contextlib
import itertools
import os
import re
import subprocess
import time

import redis
from apps import TTL, Browser, add_to_cart, count_request, express_server, flask_server
from harness import PATIENCE, PEERAGE, cli, report, wait_for

CUT_SECONDS = int(os.environ.get("CUT_SECONDS", "60"))
CONVERGENT = 2
SITES = ("eu", "us")


class Cluster:
    """Two sites of three nodes, which stop when the prompt's input is closed."""

    def __init__(self, cleanup: contextlib.ExitStack) -> None:
        command = [PEERAGE, "dev", "--sites", "eu:3,us:3", "--latency", "20ms", "--port", "0"]
        self.process = cleanup.enter_context(
            subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        )
        self.addresses = re.findall(r"clients (\S+)", self.prompt("wait"))
        local = ["--level", "local", "--addr", self.addresses[0]]
        cli("bucket", "set", "default", *local)
        cli("bucket", "set", f"db{CONVERGENT}", "--convergent", *local)
        # A node that knows the second change knows the first too.
        wait_for("the policy on every node", lambda: all(map(is_convergent, self.addresses)))

    def prompt(self, line: str) -> str:
        """Returns once the command has finished, which the echo of the next one shows."""
        assert self.process.stdout
        print(line, "wait 0", sep="\n", file=self.process.stdin, flush=True)
        output = ""
        while (text := self.process.stdout.readline()) != "dev> wait 0\n":
            assert text, f"the cluster stopped: {output}"
            output += text
        return output

    def url(self, site: str, node: int, database: int) -> str:
        return f"redis://{self.addresses[3 * SITES.index(site) + node]}/{database}"

    def wait_converged(self) -> None:
        command = [PEERAGE, "verify", "--clocks", "--addr", self.addresses[0]]
        wait_for(
            "equal replicas",
            lambda: subprocess.run(command, capture_output=True, check=False).returncode == 0,
            seconds=3 * PATIENCE,
            pause=1,
        )


def is_convergent(address: str) -> bool:
    with redis.Redis.from_url(f"redis://{address}/{CONVERGENT}") as client:
        try:
            client.lpop("absent")
        except redis.ResponseError as error:
            return "convergent" in str(error)
    return False


class Users:
    """For each application and site, one user who stays and one who logs out during the cut."""

    def __init__(self, cluster: Cluster, cleanup: contextlib.ExitStack) -> None:
        self.rounds = 0
        self.staying: list[Browser] = []
        self.leaving: list[Browser] = []
        for start, database in itertools.product((flask_server, express_server), (0, CONVERGENT)):
            name = f"{start.__name__} on database {database}"
            servers = {
                site: cleanup.enter_context(start(cluster.url(site, 0, database))) for site in SITES
            }
            self.staying += [Browser(name, servers, site) for site in SITES]
            self.leaving += [Browser(name, servers, site) for site in SITES]
        self.clients = [
            (site, redis.Redis.from_url(cluster.url(site, node, CONVERGENT), decode_responses=True))
            for site, node in itertools.product(SITES, range(3))
        ]

    def work(self, seconds: float) -> None:
        """Runs at least one round, in which every node counts once."""
        end = time.monotonic() + seconds
        while True:
            self.rounds += 1
            for browser in self.staying:
                browser.expect(browser.home, "/visit", self.rounds)
            for site, client in self.clients:
                count_request(client)
                add_to_cart(client, "shared")
                add_to_cart(client, site)
            if time.monotonic() >= end:
                return
            time.sleep(0.5)

    def check_counts(self) -> None:
        for browser, site in itertools.product(self.staying, SITES):
            browser.expect(site, "/look", self.rounds)
        each, both = str(3 * self.rounds), str(6 * self.rounds)
        for site, client in self.clients:
            found = client.get("rate"), client.hgetall("cart")
            assert found == (both, {"shared": both, "eu": each, "us": each}), (site, both, found)
            for key in ("rate", "cart"):
                assert client.ttl(key) in range(1, TTL + 1), f"{key} has lost its TTL in {site}"


def main(cleanup: contextlib.ExitStack) -> None:
    cluster = Cluster(cleanup)
    users = Users(cluster, cleanup)
    for browser in users.leaving:
        browser.expect(browser.home, "/visit", 1)
    users.work(3)
    cluster.wait_converged()
    users.check_counts()

    report(f"cutting the sites apart after {users.rounds} rounds")
    cluster.prompt("partition eu | us")
    for browser in users.leaving:
        browser.expect(browser.home, "/leave", 0)
    users.work(CUT_SECONDS)
    # The touch is later than the delete. That it finds the session also shows that the cut holds.
    for browser in users.leaving:
        browser.expect(browser.home, "/look", 0)
        browser.expect(browser.away, "/look", 1)

    report(f"healing after {users.rounds} rounds")
    cluster.prompt("heal")
    for _ in range(2):  # during the repair, and after it
        users.work(3)
        cluster.wait_converged()
        users.check_counts()
        for browser, site in itertools.product(users.leaving, SITES):
            browser.expect(site, "/look", 0)
    report(f"the counts are exact after {users.rounds} rounds, and the deleted sessions are gone")


if __name__ == "__main__":
    with contextlib.ExitStack() as stack:
        main(stack)
