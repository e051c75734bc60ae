#!/usr/bin/env python3
"""The simulator predicts which of 13 everyday commands succeed on each side of a cut.

    PEERAGE=PATH tests/sites/prediction.py

The sites have three and two replicas, so only one of them has a majority. The buckets are at the
level `local`. `sim init` describes the real cluster. Then the simulator and the real processes get
the same commands during a cut.
"""

import json
import shlex
import sys
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[1]))

from harness import ErrorReply, cli, report, wait_for
from harness.sites import Network, enter_namespace

#: A database and a request, in which `@` stands for the site. Database 1 is convergent.
REQUESTS = [
    (0, ["SET @:session ann"]),
    (0, ["GET @:session"]),
    (0, ["EXPIRE @:session 600"]),
    (0, ["MSET @:a 1 @:b 2"]),
    (0, ["DEL @:a"]),
    (0, ["INCR @:hits"]),
    (0, ["SET @:lock ann NX"]),
    (0, ["HSET @:cart milk 1"]),
    (0, ["LPUSH @:jobs one"]),
    (0, ["ZADD @:scores 1 ann"]),
    (0, ["MULTI", "INCR {@}:orders", "RPUSH {@}:log paid", "EXEC"]),
    (0, ["EVAL \"return redis.call('INCR', KEYS[1])\" 1 @:limit"]),
    (1, ["SADD @:visitors ann"]),
]


def predict(scenario, file):
    """For each site, the replies to the requests; None for one that fails."""
    steps = [{"at": "1s", "do": "partition", "groups": [["eu"], ["us"]]}]
    for site in ("eu", "us"):
        for database, lines in REQUESTS:
            request = {"database": database, "command": [it.replace("@", site) for it in lines]}
            steps.append({"at": "10s", "client": site, "via": site, **request})
    for step in steps:
        scenario += "\n[[step]]\n" + "".join(f"{k} = {json.dumps(v)}\n" for k, v in step.items())
    file.write_text(scenario)
    replies = {"eu": [], "us": []}
    for it in json.loads(cli("sim", "run", file, "-o", "json"))["clients"]["requests"]:
        assert it["outcome"] != "error", it
        replies[it["site"]].append(json.loads(it["reply"]) if it["outcome"] == "ok" else None)
    return replies


def send(node, prefix, database, lines):
    with node.connect(database) as connection:
        try:
            return connection.pipeline([shlex.split(it.replace("@", prefix)) for it in lines])[-1]
        except ErrorReply:
            return None


def compare(site, predicted):
    node = site.nodes[0]
    wait_for("the cut", lambda: sum(it["reachable"] for it in node.ask("STATUS")["members"]) == 3)
    # On a busy machine a request may time out, so a difference is tried again with new keys.
    for attempt in range(3):
        real = [send(node, f"{site.name}{attempt}", *request) for request in REQUESTS]
        if real == predicted:
            return sum(reply is not None for reply in real)
        report(f"WARNING sites: {site.name} answers {real}, not {predicted}")
    raise AssertionError(f"the prediction for {site.name} is wrong")


def main():
    if obstacle := enter_namespace():
        print(f"SKIP sites, prediction: NOT CHECKED, because it needs namespaces: {obstacle}")
        return
    with Network(has_namespaces=True) as network:
        eu, us = network.bootstrap("eu", "us")
        first = eu.nodes[0]
        first.cli("bucket", "set", "default", "--level", "local")
        first.cli("bucket", "set", "db1", "--convergent", "--level", "local")
        first.cli("cluster", "set-replicas", 2, "--site", "us", "--yes")
        for node in network.nodes:
            node.cli("cluster", "wait", "--timeout", 100)
        file = Path(network.folder) / "cluster.toml"
        first.cli("sim", "init", file)
        predicted = predict(file.read_text(), file)
        us.cut()
        served = [compare(site, predicted[site.name]) for site in (eu, us)]
    assert served == [13, 6], served
    report("PASS sites, prediction: eu serves all 13 commands and us 6, with the predicted replies")


if __name__ == "__main__":
    main()
