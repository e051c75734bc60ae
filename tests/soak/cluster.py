"""The nodes of a soak, each on a machine of its own, and the faults that strike them."""

import contextlib
import itertools
import math
import random
import shutil
import signal
import ssl
import time

from harness import PEERAGE, Node, cli, free_port
from harness.sites import Machine

MEMBERS = 5
BUDGET_MIB = 512
FLAGS = ("--shards", 2, "--memory-bytes", f"{BUDGET_MIB}MiB", "--insecure-i-know")
#: The shortest and the longest fault. Each doubling between them is equally likely.
FAULT_SECONDS = (2, 120)
#: The time within which a ring change or a rebuild must end.
SETTLE_SECONDS = 900


class Cluster:
    """Five members, and a spare machine. The first member is never restarted, so leaks show."""

    def __init__(self, network, folder):
        self.folder, self.names = folder, (f"n{number}" for number in itertools.count(1))
        self.machines = [Machine(network) for _ in range(MEMBERS + 1)]
        self.port, self.cluster_port = free_port(), free_port()
        hosts = [f"{machine.wan}={machine.host}" for machine in self.machines]
        cli("certs", "create", *hosts, "--dir", folder / "certs")
        cli("secret", folder / "secret")
        self.ca = folder / "certs/ca.crt"
        self.tls = ssl.create_default_context(cafile=self.ca)
        #: Every node that ever ran, and those that clients talk to.
        self.nodes, self.members = [], []

    def create_node(self, machine, name=None):
        files = self.folder / "certs" / machine.wan
        flags = [*FLAGS, "--cluster-secret-file", self.folder / "secret", "--tls-ca-file", self.ca]
        flags += ["--tls-cert-file", f"{files}.crt", "--tls-key-file", f"{files}.key"]
        options = {"host": machine.host, "prefix": machine.enter, "is_plain": True}
        node = Node(self.folder, name or next(self.names), flags, **options)
        node.machine, node.port, node.cluster_port = machine, self.port, self.cluster_port
        self.nodes.append(node)
        return node

    def form(self):
        self.members = [self.create_node(machine) for machine in self.machines[:MEMBERS]]
        for node, following in zip(self.members, self.members[1:] + self.members[:1]):
            node.seed(following)
            node.start()
        self.settle()

    def command(self, *words, machines=None):
        """A command line. It goes to the first member, unless `machines` are given."""
        addrs = ",".join(f"{machine.host}:{self.port}" for machine in machines or self.machines[:1])
        return [PEERAGE, *map(str, words), "--addr", addrs, "--tls-ca-file", str(self.ca)]

    def cli(self, *words):
        return cli(*self.command(*words)[1:], timeout=2 * SETTLE_SECONDS)

    def settle(self):
        self.check_running()
        self.cli("cluster", "wait", "--nodes", len(self.members), "--timeout", SETTLE_SECONDS)

    def check_running(self):
        for node in self.members:
            assert node.process.poll() is None, f"{node.name} has exited"

    def mortal(self, count=1):
        return random.sample(self.members[1:], count)


class Faults:
    """Each method is a fault that ends by itself. `tally` keeps their periods."""

    def __init__(self, cluster, tally):
        self.cluster, self.tally = cluster, tally

    def forever(self):
        """Every kind comes once before any comes again."""
        kinds = [self.kill, self.pause, self.cut] * 2 + [self.kill_two, self.rotate, self.replace]
        while True:
            yield from random.sample(kinds, len(kinds))

    @contextlib.contextmanager
    def outage(self, kind, nodes):
        seconds = math.exp(random.uniform(*map(math.log, FAULT_SECONDS)))
        with self.tally.fault(kind, nodes):
            time.sleep(seconds)
            yield

    def kill(self, nodes=None):
        nodes = nodes or self.cluster.mortal()
        self.cluster.check_running()
        for node in nodes:
            node.kill()
        with self.outage("kill", nodes):
            for node in nodes:
                node.start()

    def kill_two(self):
        self.kill(self.cluster.mortal(2))

    def pause(self):
        node = random.choice(self.cluster.members)
        node.process.send_signal(signal.SIGSTOP)
        with self.outage("pause", [node]):
            node.process.send_signal(signal.SIGCONT)

    def cut(self):
        """Clients still reach the node."""
        node = random.choice(self.cluster.members)
        node.machine.cut()
        with self.outage("cut", [node]):
            node.machine.heal()

    def disturb(self):
        """Strikes half of the ring changes with a second fault."""
        if random.random() < 0.5:
            time.sleep(random.uniform(1, 10))
            random.choice([self.kill, self.pause, self.cut])()

    def rotate(self):
        """Adds a node, and removes an older one."""
        cluster, [old] = self.cluster, self.cluster.mortal()
        used = [node.machine for node in cluster.members]
        new = cluster.create_node(next(it for it in cluster.machines if it not in used))
        with self.tally.fault("add", [new]):
            self.start(new)
            self.disturb()
            cluster.settle()
        with self.tally.fault("remove", [old]):
            cluster.cli("cluster", "remove", old.name, "--yes")
            cluster.members = [node for node in cluster.members if node is not old]
            self.disturb()
            assert old.process.wait(SETTLE_SECONDS) == 0, f"{old.name} failed as it left"
            cluster.settle()
        shutil.rmtree(old.data_dir)

    def replace(self):
        """Destroys a node with its disk, and starts another under its name."""
        cluster, [old] = self.cluster, self.cluster.mortal()
        with self.tally.fault("replace", [old]):
            cluster.members = [node for node in cluster.members if node is not old]
            old.kill()
            shutil.rmtree(old.data_dir)
            self.start(cluster.create_node(old.machine, old.name), "--replace")
            cluster.settle()

    def start(self, node, *flags):
        node.flags += flags
        node.seed(self.cluster.members[0])
        node.start()
        self.cluster.members = [*self.cluster.members, node]
