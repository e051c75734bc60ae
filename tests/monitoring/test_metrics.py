"""Metrics against a known load, the alert rules and the dashboard, and the health checks."""

import ctypes
import json
import os
import re
import socket
from pathlib import Path

import redis
import yaml
from harness import ROOT, cli, run, wait_for, wait_healthy
from harness.case import LITTLE_MEMORY, Case, add_tagged_keys, tls_flags

MONITORING = ROOT / "dist" / "monitoring"
METRIC = r"\b(?:peerage|process)_[a-z_]+"
PTRACE_DETACH, PTRACE_SEIZE, PTRACE_INTERRUPT = 17, 0x4206, 0x4207


def requests(metrics):
    pattern = r'peerage_requests_total\{command="(.*)",outcome="(.*)"\}'
    found = ((re.fullmatch(pattern, name), count) for name, count in metrics.items() if count)
    return {match.groups(): count for match, count in found if match}


class Metrics(Case):
    def test_the_counters_match_a_known_load(self):
        (node,) = self.cluster(1, "--shards", 2)
        before = node.metrics()
        for _ in range(2):
            with redis.Redis(port=node.port, protocol=2) as client:
                pipeline = client.pipeline(transaction=False)
                for number in range(100):
                    pipeline.set(f"secret-key-{number}", "v").get(f"secret-key-{2 * number}")
                pipeline.mget("a", "b", "c").execute_command("secret-command")
                pipeline.execute(raise_on_error=False)
                self.assertRaises(redis.ResponseError, client.incr, "secret-key-1")
        with socket.create_connection(("127.0.0.1", node.port)) as line, line.makefile() as replies:
            line.sendall(b'{"cmd":"GET","key":"none"}\n{"cmd":"SET"}\n{"cmd":"COUNT"}\n')
            self.assertEqual([json.loads(replies.readline())["ok"] for _ in "123"], [0, 0, 1])
        for value in "ab":
            node.put("secret-key", value, "context=")
        node.get("/v1/kv/default/secret-key")

        after = node.metrics()
        counted = {key: n - requests(before).get(key, 0) for key, n in requests(after).items()}
        # The client library introduces itself with CLIENT.
        counted = {key: n for key, n in counted.items() if n and key[0] != "client"}
        expected = {("set", "ok"): 202, ("set", "refused"): 1, ("get", "ok"): 202}
        expected |= {("mget", "ok"): 2, ("count", "ok"): 1, ("other", "refused"): 2}
        (increment,) = {name for name, _ in counted} & {"incr", "incrby"}
        self.assertEqual(counted, expected | {(increment, "refused"): 2})
        self.assertEqual(after['peerage_request_duration_seconds_count{command="set"}'], 203)
        self.assertGreater(after['peerage_request_duration_seconds_sum{command="set"}'], 0)
        self.assertEqual(after['peerage_faults_total{code="not_a_number"}'], 2)
        self.assertEqual(after["peerage_connections_accepted_total"], 3)
        self.assertEqual(after["peerage_sibling_writes_total"], 1)
        self.assertEqual(after["peerage_sibling_reads_total"], 1)
        fsyncs = "peerage_fsync_duration_seconds_count"
        self.assertGreaterEqual(after[fsyncs], before[fsyncs] + 4)
        self.assertNotIn("secret", node.get("/metrics").body.decode().replace("the secret", ""))

    def test_promtool_accepts_the_metrics_and_all_that_refers_to_them(self):
        certs = self.folder / "certs"
        cli("certs", "create", "n1", "--dir", certs)
        first, second = self.node('n"1\\', *tls_flags(certs, "n1")), self.node("n2")
        first.seed(second)
        second.seed(first)
        first.start("--tls-mode", "optional")
        second.start()
        wait_healthy(first)
        text = first.get("/metrics").body.decode()
        self.assertEqual(run("promtool", "check", "metrics", input=text), "")

        families = set(re.findall(r"^# TYPE (\S+)", text, re.MULTILINE))
        manual = (ROOT / "docs" / "metrics.md").read_text()
        self.assertEqual(set(re.findall(METRIC, manual)), families)
        rules = yaml.safe_load((MONITORING / "alerts.yml").read_text())["groups"][0]["rules"]
        panels = json.loads((MONITORING / "dashboard.json").read_text())["panels"]
        queries = [target["expr"] for panel in panels for target in panel.get("targets", [])]
        for query in queries + [rule["expr"] for rule in rules]:
            used = {name.removesuffix("_bucket") for name in re.findall(METRIC, query)}
            self.assertLessEqual(used, families)
        run("promtool", "check", "rules", MONITORING / "alerts.yml")
        records = [
            {"record": f"panel_{index}", "expr": query.replace("$__rate_interval", "1m")}
            for index, query in enumerate(queries)
        ]
        as_rules = self.folder / "dashboard.yml"
        as_rules.write_text(yaml.safe_dump({"groups": [{"name": "panels", "rules": records}]}))
        run("promtool", "check", "rules", as_rules)

    def test_alerts_fire_for_a_sick_node_and_not_for_a_well_one(self):
        run("promtool", "test", "rules", ROOT / "tests" / "monitoring" / "alerts_test.yml")

    def test_corruption_that_is_found_at_startup_is_counted(self):
        (node,) = self.cluster(1)
        for number in range(5):
            node.put(f"key{number}", f"value-{number}")
        self.assertEqual(node.stop(), 0)
        with open(min((node.folder / "data" / "log").glob("*.seg")), "r+b") as segment:
            segment.seek(segment.read().index(b"value-2"))
            segment.write(b"rotten")
        node.start()
        node.wait_log("corruption in the log")
        wait_for("the metrics", lambda: node.get("/metrics").status == 200)
        counter = "peerage_storage_corrupt_regions_total"
        wait_for("the counter", lambda: node.metrics().get(counter))

    def test_the_memory_alert_holds_before_a_write_is_refused(self):
        (node,) = self.cluster(1, *LITTLE_MEMORY)
        rules = yaml.safe_load((MONITORING / "alerts.yml").read_text())["groups"][0]["rules"]
        (rule,) = (rule for rule in rules if rule["alert"] == "PeerageMemoryFilling")
        metric, threshold = rule["expr"].split(" > ")
        for first in range(0, 100_000, 500):
            self.assertTrue(add_tagged_keys(node, first, 500))
            if node.metrics()[metric] > float(threshold):
                break
        self.assertEqual(node.metrics()["peerage_memory_full"], 0)
        all(add_tagged_keys(node, more, 500) for more in range(first, 100_000, 500))
        wait_for("the metric", lambda: node.metrics()["peerage_memory_full"] == 1)


class Health(Case):
    def expect(self, node, is_ready, sentence):
        wait_for(sentence, lambda: sentence in node.get("/v1/cluster").json.get("summary", ""))
        self.assertEqual(node.get("/health/live").status, 200)
        self.assertEqual(node.get("/health/ready").status, 200 if is_ready else 503)
        self.assertEqual(node.metrics()["peerage_ready"], is_ready)
        said = cli("status", "--check", "--addr", node.addr, code=0 if is_ready else 1)
        self.assertIn(sentence, said)
        write = node.request("PUT", "/v1/kv/default/k?level=quorum", "v")
        self.assertEqual(write.status, 204 if is_ready else 503, write.body)

    def test_a_node_is_ready_exactly_while_quorum_requests_work(self):
        first, second, third = self.cluster(3)
        self.expect(first, True, "All 3 nodes are up")
        third.kill()
        self.expect(first, True, "Node n3 is unreachable, but")
        metrics = first.metrics()
        self.assertEqual(metrics['peerage_peer_reachable{peer="n3"}'], 0)
        self.assertEqual((metrics["peerage_ring_copies"], metrics["peerage_ring_replicas"]), (2, 3))
        second.kill()
        self.expect(first, False, "Nodes n2 and n3 are unreachable, and 32 of 32 partitions")
        cli("status", "--addr", first.addr)
        cli("status", "--check", "--addr", second.addr, code=1)
        second.start()
        self.expect(first, True, "Node n3 is unreachable, but")

    def test_a_node_without_a_cluster_is_live_but_not_ready(self):
        node = self.node("n1")
        node.seed(self.node("absent"))
        node.start()
        self.expect(node, False, "not a member of a cluster")

    def test_a_node_that_is_still_reading_its_files_is_live(self):
        node = self.node("n1")
        (node.folder / "data").mkdir()
        # Reading a pipe blocks, like a very long replay of the log.
        os.mkfifo(node.folder / "data" / "identity")
        node.start()
        wait_for("the port", lambda: node.get("/health/live").status == 200)
        self.assertIn("still replaying", node.get("/health/ready").json["detail"])

    def test_a_stuck_shard_fails_the_liveness_check_until_it_runs_again(self):
        node, other = self.cluster(2, "--shards", 2)
        threads = Path(f"/proc/{node.process.pid}/task").iterdir()
        (shard,) = (int(it.name) for it in threads if (it / "comm").read_text() == "shard-1\n")
        # A debugger's request stops one thread, where a signal would stop them all.
        ptrace = ctypes.CDLL(None).ptrace
        if ptrace(PTRACE_SEIZE, shard, None, None) != 0:
            self.skipTest("this process may not trace its children")
        try:
            ptrace(PTRACE_INTERRUPT, shard, None, None)
            wait_for("the check to fail", lambda: node.get("/health/live").status == 503)
            node.wait_log("a shard is stuck on this node")
            self.assertEqual(node.get("/health/ready").status, 503)
            self.assertEqual(node.metrics()["peerage_shard_stuck"], 1)
            summary = "a shard is stuck on node n1"
            wait_for(summary, lambda: summary in other.get("/v1/cluster").json["summary"])
        finally:
            ptrace(PTRACE_DETACH, shard, None, None)
        wait_healthy(node)
        self.assertEqual(node.get("/health/live").status, 200)

    def test_elections_and_ring_changes_are_counted(self):
        nodes = self.cluster(3, "--mode", "primary-secondary")
        primary = wait_for("a leader", lambda: [n for n in nodes if n.metrics()["peerage_primary"]])
        other = next(node for node in nodes if node not in primary)
        before = other.metrics()
        primary[0].kill()
        wait_for("a new term", lambda: other.metrics()["peerage_term"] > before["peerage_term"])
        elections = "peerage_elections_total"
        wait_for("an election", lambda: other.metrics()[elections] > before[elections])

        (first,) = self.cluster(1)
        second = self.node("n2")
        second.seed(first)
        second.start()
        wait_for("a ring change", lambda: first.metrics()["peerage_ring_changes_total"] == 1)
