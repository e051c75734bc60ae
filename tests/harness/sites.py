"""Sites of real nodes, each site in a network namespace of its own.

The script first moves into a new namespace, so it can reach nothing but what it creates. A site has
two interfaces: `wan` leads to a bridge that joins the sites, and `lan` to the script. So a cut or
a delay between sites does not touch the clients, and `wan` counts only the traffic between sites.
The namespaces have no names and end with their processes.
"""

import contextlib
import json
import os
import subprocess
import sys
import tempfile

from .node import Node, running
from .process import PEERAGE, run, wait_for

UNSHARE = ["unshare", "--net", *([] if os.geteuid() == 0 else ["--map-root-user"])]
#: The script's address. Like those of the sites, it is reserved for documentation.
CLIENT = "198.51.100.1"


def enter_namespace():
    """Starts the script again in a new namespace. Returns None there, or why that is impossible."""
    if os.environ.get("PEERAGE_NAMESPACE_PID") == str(os.getpid()):
        ip("link set lo up")
        return None
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    probe = "ip link add name one type veth peer name two && ip link add name three type bridge"
    try:
        run(*UNSHARE, "sh", "-c", f"{probe} && nsenter --version")
    except (AssertionError, OSError) as error:
        return str(error).strip().splitlines()[-1]
    os.environ["PEERAGE_NAMESPACE_PID"] = str(os.getpid())
    sys.stdout.flush()
    return os.execvp(UNSHARE[0], [*UNSHARE, sys.executable, *sys.argv])


def ip(words, enter=()):
    return run(*enter, "ip", *words.split())


class Machine:
    """An address that can be cut off. `enter` is the command that runs a program there."""

    def __init__(self, network):
        self.host, self.enter = "127.0.0.1", []
        self.wan = f"wan{next(network.numbers)}"
        if network.has_namespaces:
            self.isolate(network.cleanup)

    def isolate(self, cleanup):
        # This process holds the namespace until its stdin is closed.
        holder = ["unshare", "--net", "sh", "-c", "echo; read _"]
        holder = subprocess.Popen(holder, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        cleanup.enter_context(holder).stdout.readline()
        number = self.wan.removeprefix("wan")
        self.host, self.enter = f"192.0.2.{number}", ["nsenter", f"--net=/proc/{holder.pid}/ns/net"]
        for name in ("wan", "lan"):
            ip(f"link add name {name}{number} up type veth peer name {name} netns {holder.pid}")
            ip(f"link set {name} up", self.enter)
        ip("link set lo up", self.enter)
        ip(f"address add {self.host}/24 dev wan", self.enter)
        ip(f"route add {CLIENT} dev lan", self.enter)
        ip(f"address add {CLIENT} peer {self.host} dev lan{number}")
        self.heal()

    def cut(self):
        """Drops every packet to and from the other sites, without telling the sender."""
        ip(f"link set {self.wan} nomaster")

    def heal(self):
        ip(f"link set {self.wan} master sites")

    def delay(self, ms):
        """Delays the packets from other sites. Returns False if the kernel has no netem."""
        command = f"tc qdisc add dev {self.wan} root netem delay {ms}ms limit 100000"
        return subprocess.run(command.split(), capture_output=True, check=False).returncode == 0

    def traffic(self):
        """The bytes and the packets exchanged with other sites so far."""
        counts = json.loads(ip(f"-json -statistics link show {self.wan}"))[0]["stats64"]
        return [counts["rx"][unit] + counts["tx"][unit] for unit in ("bytes", "packets")]


class Site(Machine):
    """Three nodes that are not started yet."""

    def __init__(self, network, name):
        super().__init__(network)
        self.name = name
        flags = ["--site", name, "--insecure-i-know"]
        self.nodes = [
            Node(network.folder, f"{name}{number}", flags, host=self.host, prefix=self.enter)
            for number in (1, 2, 3)
        ]
        network.cleanup.enter_context(running(self.nodes))

    def kill(self):
        for node in self.nodes:
            node.process.kill()
        for node in self.nodes:
            node.process.wait()


class Network:
    """The sites of one cluster. Without namespaces they are all on loopback, and cannot be cut."""

    numbers = iter(range(1, 255))

    def __init__(self, has_namespaces):
        self.has_namespaces, self.nodes, self.cleanup = has_namespaces, [], contextlib.ExitStack()
        folder = tempfile.TemporaryDirectory(prefix="peerage-sites-")
        self.folder = self.cleanup.enter_context(folder)

    def __enter__(self):
        if self.has_namespaces:
            ip("link add name sites up type bridge")
            self.cleanup.callback(ip, "link delete sites")
        return self

    def __exit__(self, *error):
        self.cleanup.__exit__(*error)

    def site(self, name):
        site = Site(self, name)
        self.nodes += site.nodes
        return site

    def bootstrap(self, *names):
        """Starts a new cluster, and returns its sites once every node has settled."""
        sites = [self.site(name) for name in names]
        for node, following in zip(self.nodes, self.nodes[1:] + self.nodes[:1]):
            node.seed(following)
            node.start()
        for node in self.nodes:
            node.wait_log("ready: member")
        for node in self.nodes:
            node.cli("cluster", "wait", "--nodes", len(self.nodes), "--timeout", 100)
            wait_for(f"{node.name} to reach all", lambda n=node: succeeds(n, "scan --level all"))
        return sites


def succeeds(node, words):
    """Whether a command of the command line exits with 0."""
    command = [PEERAGE, *words.split(), "--addr", node.addr]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode != 2, f"{words}: {done.stderr}"
    return done.returncode == 0
