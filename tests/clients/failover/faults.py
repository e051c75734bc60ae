"""Runs the writers of this folder, all at once, while their master fails; see ../failover.sh.

A writer's arguments are orders of the Sentinel ports, such as 6380,6379,6381. For each it has a
client that pushes numbers to the list LIBRARY:ORDER. It prints the list, the number and the time
in seconds of each acknowledged push.
"""

import contextlib
import itertools
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import redis
from harness import IS_FULL, IS_TIMED, PATIENCE, PEERAGE, wait_for
from peerage.testing import DevCluster

HERE = Path(__file__).parent
LIBRARIES = ("redis-py", "node-redis", "ioredis", "ruby", "predis")
PAUSE_SECONDS_MAX = 5


class Writers:
    def __init__(self, stack, folder, ports):
        # The rotations put the master in every position.
        rotations = [ports[first:] + ports[:first] for first in range(len(ports))]
        orders = [",".join(it) for it in (itertools.permutations(ports) if IS_FULL else rotations)]
        self.keys = [f"{library}:{order}" for library in LIBRARIES for order in orders]
        self.output, self.errors = folder / "output", folder / "errors"
        with self.output.open("a") as output, self.errors.open("a") as errors:
            for command in [
                [sys.executable, HERE / "writer.py", *orders],
                ["node", HERE / "writer.cjs", "ioredis", *orders],
                # Connecting takes node-redis so much CPU time that its neighbours would time out.
                *(["node", HERE / "writer.cjs", "node-redis", order] for order in orders),
                ["ruby", HERE / "writer.rb", *orders],
                *(["php", HERE / "writer.php", order] for order in orders),
            ]:
                process = subprocess.Popen(command, stdout=output, stderr=errors)
                stack.callback(stack.enter_context(process).kill)

    def acknowledged(self):
        """For each list, the time of each number."""
        pushes = {key: {} for key in self.keys}
        for line in self.output.read_text().split("\n")[:-1]:
            key, number, seconds = line.split()
            pushes[key][int(number)] = float(seconds)
        return pushes

    def await_writes(self, count):
        began = time.time()

        def idle():
            pushes = self.acknowledged().items()
            return [key for key, it in pushes if sum(at > began for at in it.values()) < count]

        try:
            wait_for("every client to write", lambda: not idle(), 3 * PATIENCE, pause=0.3)
        except BaseException:
            print(self.errors.read_text()[-3000:], "These do not write:", *idle(), sep="\n")
            raise


def run(folder, mode, fault):
    """Returns the longest pause of each library."""
    settings = {"mode": mode} if "primary" in mode else {"redis_mode": mode, "partitions": 16}
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(DevCluster(binary=PEERAGE, settings=settings))
        names = {node.port: node.name for node in cluster.nodes}
        writers = Writers(stack, folder, list(map(str, names)))
        writers.await_writes(5)
        sentinels = redis.Sentinel([("127.0.0.1", port) for port in names])
        master = names.pop(sentinels.discover_master("mymaster")[1])
        began = time.time()
        if fault == "cut off":
            cluster.partition(master, list(names.values()))
        else:
            (cluster.kill if fault == "killed" else cluster.pause)(master)
        writers.await_writes(15)
        pauses, survivor = dict.fromkeys(LIBRARIES, 0), redis.Redis("127.0.0.1", min(names))
        for key, pushes in writers.acknowledged().items():
            lost = set(pushes) - set(map(int, survivor.lrange(key, 0, -1)))
            assert not lost, f"{key} has lost {lost}"
            gaps = [end - at for at, end in itertools.pairwise(pushes.values()) if end > began]
            library = key.split(":")[0]
            pauses[library] = max(pauses[library], *gaps)
        return pauses


work, *modes = sys.argv[1:]
for mode, fault in itertools.product(modes, ("killed", "frozen", "cut off")):
    pauses = run(Path(tempfile.mkdtemp(dir=work)), mode, fault)
    shown = ", ".join(f"{library} {seconds:.1f} s" for library, seconds in pauses.items())
    print(f"{mode}, master {fault}, longest pause: {shown}", flush=True)
    assert not IS_TIMED or max(pauses.values()) <= PAUSE_SECONDS_MAX
