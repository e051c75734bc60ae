"""Every health check fails when requests do, and says why. The slow log says what they wait for."""

import signal
import struct
import subprocess
import time

from harness import ROOT, ErrorReply, cli, run, wait_for, wait_healthy
from harness.case import LITTLE_MEMORY, Case, add_tagged_keys

CLOCK = ("harness/shifted_clock.c", "CLOCK_SHIFT_FILE")
DISK = ("harness/slow_fsync.c", "FSYNC_DELAY_FILE")
FOREVER_MS = 10**9
# Longer than a shard may be silent.
PAUSE_SECONDS = 11


def succeeds(node, *words, database=0):
    with node.connect(database) as client:
        try:
            client.call(*words)
        except ErrorReply:
            return False
    return True


def set_fault(node, amount):
    with open(node.folder / "fault", "r+b") as file:
        file.write(struct.pack("q", amount))


def waits_of(client, *words):
    """The waits of the newest entry of a command, the longest first."""
    entry = next(it for it in client.call("SLOWLOG", "WAITS", -1) if it[3] == list(words))
    waits = dict(zip(entry[6][::2], entry[6][1::2], strict=True))
    assert sum(waits.values()) == entry[2], entry
    return waits


class Health(Case):
    def start(self, count, *flags, fault=None):
        """A cluster for one test. `fault` is a library that `set_fault` controls on each node."""
        nodes = [self.node(f"n{number + 1}", "--partitions", 4, *flags) for number in range(count)]
        if fault:
            library = nodes[0].folder / "fault.so"
            run("cc", "-shared", "-fPIC", ROOT / "tests" / fault[0], "-ldl", "-o", library)
            for node in nodes:
                (node.folder / "fault").write_bytes(bytes(8))
                node.prefix = ["env", f"LD_PRELOAD={library}", f"{fault[1]}={node.folder}/fault"]
        for node in nodes:
            self.addCleanup(node.kill)
        return self.form(nodes)

    def expect(self, node, sentence, *, is_ready, is_failing=True):
        def agrees():
            cluster, metrics = node.get("/v1/cluster").json, node.metrics()
            probes = [node.get(f"/health/ready{it}").status for it in ("", "?strict=true")]
            verdicts = {
                (cluster["ready"], cluster["failure"] is not None),
                (metrics["peerage_ready"] == 1, metrics["peerage_failing"] == 1),
                (probes[0] == 200, probes[1] == 503),
            }
            return sentence in cluster["summary"] and verdicts == {(is_ready, is_failing)}

        wait_for(sentence, agrees)
        cli("status", "--check", "--addr", node.addr, code=int(is_failing))
        cli("status", "--check", "--ready", "--addr", node.addr, code=int(not is_ready))
        self.assertEqual(node.get("/health/live").status, 200)

    def test_a_conversion_that_waits_for_a_node_fails_only_the_strict_checks(self):
        first, _, third = self.start(3, fault=DISK)
        wait_for("a write", lambda: succeeds(first, "SET", "k", "v", database=1))
        # The third node is reachable, but cannot store the layout that begins the conversion.
        set_fault(third, FOREVER_MS)
        with first.connect_json() as operator:
            line = b'{"cmd":"BUCKET_CONVERT","bucket":"db1","single_partition":true}\n'
            operator.socket.sendall(line)
            wait_for("the pause", lambda: "is paused" in str(first.ask("STATUS")["notes"]))
        third.kill()
        self.expect(first, "waits for a node, so requests for bucket db1 fail", is_ready=True)
        wait_for("a write to another bucket", lambda: succeeds(first, "SET", "k", "v"))
        self.assertFalse(succeeds(first, "GET", "k", database=1))
        self.assertNotIn(b"db1", first.get("/health/ready?strict=true").body)
        set_fault(third, 0)
        third.start()
        wait_healthy(first)
        wait_for("a read", lambda: succeeds(first, "GET", "k", database=1))

    def test_a_clock_far_ahead_hides_no_key_and_only_a_majority_makes_its_node_unready(self):
        for count, sentence in ((3, "the clock is wrong on node n3"), (2, "s ahead of the median")):
            right, *_, wrong = self.start(count, fault=CLOCK)
            self.assertTrue(succeeds(right, "SET", "k", "v", "EX", 3600))
            set_fault(wrong, 7200)
            self.expect(wrong, sentence, is_ready=count == 2, is_failing=count == 3)
            with wrong.connect() as client:
                self.assertEqual(client.call("EXISTS", "k"), 1)
            self.expect(right, "the clock", is_ready=True, is_failing=False)
            set_fault(wrong, 0)
            wait_healthy(wrong)

    def test_a_clock_that_is_behind_only_warns(self):
        node, *_ = self.start(3, fault=CLOCK)
        check = ("status", "--check", "--addr", node.addr)
        cli(*check, "--fail-on-warning")
        set_fault(node, -20)
        self.expect(node, "s behind the median", is_ready=True, is_failing=False)
        self.assertIn("s behind the median", cli(*check, "--fail-on-warning", code=1))

    def test_hung_disks_and_the_log_that_they_stall_are_named_until_they_recover(self):
        first, second, third = self.start(3, fault=DISK)
        set_fault(third, FOREVER_MS)
        wait_for("a write", lambda: succeeds(first, "SET", "k", "v"))
        self.expect(first, "the disk does not respond on node n3", is_ready=True, is_failing=False)
        set_fault(second, FOREVER_MS)
        self.assertFalse(succeeds(first, "INCR", "n"))
        self.expect(first, "the disk does not respond on nodes n2 and n3", is_ready=False)
        wait_for("the stalled log", lambda: first.metrics()["peerage_log_stalled"])
        for node in (second, third):
            set_fault(node, 0)
        wait_healthy(first)
        wait_for("an increment", lambda: succeeds(first, "INCR", "n"))

    def test_a_backup_adds_restore_points_beside_a_hung_disk(self):
        first, _, third = self.start(3, fault=DISK)
        backup = first.folder / "backup"
        wait_for("a write", lambda: succeeds(third, "SET", "k", "old"))
        third.cli("backup", "follow", backup, "--once")
        set_fault(third, FOREVER_MS)
        with third.connect_json() as client:
            # The third node leads this write, and can neither store it nor send it.
            client.socket.sendall(b'{"cmd":"SET","key":"stuck","value":"v"}\n')
            for node in (first, third):
                wait_for("a write", lambda node=node: succeeds(first, "SET", node.name, "new"))
                node.cli("backup", "follow", backup, "--once")
        set_fault(third, 0)
        first.cli("backup", "restore", backup, "--bucket", "default", "--into", "db1", "--yes")
        with first.connect(1) as client:
            self.assertEqual(client.call("MGET", "k", "n1", "n3"), ["old", "new", "new"])

    def test_a_slow_disk_is_named_by_the_checks_and_by_the_slow_log(self):
        slow, other = self.start(2, fault=DISK)
        set_fault(slow, 300)
        with slow.connect() as near, other.connect() as far:
            wait_for("it", lambda: near.call("SET", "k", 1) and slow.metrics()["peerage_disk_slow"])
            self.expect(other, "the disk is slow on node n1", is_ready=True, is_failing=False)
            self.assertGreaterEqual(waits_of(near, "SET", "k", "1")["disk"], 300_000)
            far.pipeline([["SET", "k", 2], ["GET", "k"], ["ECHO", "last"]])
            self.assertIn("replicas", waits_of(far, "SET", "k", "2"))
            self.assertGreaterEqual(waits_of(far, "GET", "k")["pipeline"], 300_000)
            self.assertEqual(list(waits_of(far, "ECHO", "last")), ["output"])
            set_fault(slow, 0)
            near.call("SET", "k", 3)
        wait_healthy(other)

    def test_the_slow_log_names_a_wait_for_other_threads(self):
        (node,) = self.start(1)
        with node.connect() as client:
            client.call("CONFIG", "SET", "slowlog-log-slower-than", 0)
            node.ask("STATUS")
            entries = client.call("SLOWLOG", "WAITS", -1)
        waits = next(it[6] for it in entries if "status" in str(it[3]).lower())
        self.assertEqual(waits[::2], ["control"])

    def test_a_file_system_that_does_not_report_its_space_stops_no_status(self):
        (node,) = self.start(1)
        hang = ["strace", "-f", "-e", "trace=statfs", "-e", "inject=statfs:delay_enter=1000s"]
        trace = node.folder / "trace"
        with subprocess.Popen([*hang, "-qo", trace, "-p", str(node.process.pid)]) as tracer:
            try:
                wait_for("a call to hang", lambda: trace.exists() and "statfs" in trace.read_text())
                self.assertTrue(node.ask("STATUS")["ok"])
            finally:
                tracer.kill()

    def test_a_hung_disk_takes_no_node_past_its_memory_budget(self):
        nodes = self.start(3, "--memory-bytes", "128MiB", "--shards", 2, fault=DISK)
        for delay_ms in (0, FOREVER_MS):
            set_fault(nodes[2], delay_ms)
            self.write_large_values(nodes[0])
        self.assert_within(nodes, 128 << 20)

    def test_hung_peers_take_no_node_past_its_memory_budget(self):
        nodes = self.start(5, "--memory-bytes", "128MiB", "--shards", 4, "--replicas", 5)
        for node in nodes[3:]:
            node.process.send_signal(signal.SIGSTOP)
        self.write_large_values(nodes[0])
        self.assert_within(nodes, 128 << 20)

    def write_large_values(self, node):
        with node.connect_json() as client:
            for number in range(120):
                client.call("SET", key=str(number % 40), value="v" * 10**6, timeout_ms=60_000)

    def assert_within(self, nodes, budget):
        peaks = [it.memory_bytes("VmHWM") - it.memory_bytes("RssFile") for it in nodes]
        self.assertLess(max(peaks), budget, peaks)

    def test_a_full_node_fails_the_check_and_stays_ready_for_deletes(self):
        (node,) = self.start(1, *LITTLE_MEMORY)
        self.assertFalse(all(add_tagged_keys(node, it, 500) for it in range(0, 200_000, 500)))
        self.expect(node, "with room; the memory budget is used up on node n1", is_ready=True)

    def test_a_bucket_whose_level_cannot_be_met_fails_the_check(self):
        first, _, third = self.start(3)
        first.cli("bucket", "set", "db1", "--level", "all")
        third.kill()
        self.expect(first, "requests for bucket db1 fail", is_ready=True)
        self.assertFalse(succeeds(first, "GET", "k", database=1))

    def test_three_nodes_of_five_stay_ready_but_stop_a_rollout(self):
        nodes = self.cluster(5)
        wait_for("the rollout check", lambda: nodes[0].get("/health/rollout").status == 200)
        nodes[4].kill()
        wait_for("its failure", lambda: nodes[0].get("/health/rollout").status == 503)
        nodes[3].kill()
        for node in nodes[:3]:
            self.expect(node, "partitions have no quorum, so", is_ready=True)
            self.assertEqual(node.get("/health/ready?stable=true").status, 200)

    def test_status_names_a_slow_node_and_compares_all_nodes(self):
        first, _, third = self.start(3)

        def is_named():
            third.process.send_signal(signal.SIGSTOP)
            time.sleep(0.3)
            third.process.send_signal(signal.SIGCONT)
            time.sleep(0.01)
            return "answers are slow on node n3" in first.ask("STATUS")["summary"]

        wait_for("the slow node", is_named)
        self.assertEqual(first.metrics()['peerage_peer_slow{peer="n3"}'], 1)
        wait_healthy(first)
        self.assertTrue(succeeds(first, "SET", "k", "v"))
        table = first.cli("status", "-o", "table").split("\n\n")[2].splitlines()
        self.assertEqual([line.split()[0] for line in table], ["NAME", "n1", "n2", "n3"])
        self.assertRegex(table[2], r"n2 +\d\S+ +\d+ +<?\d+ ms +\d+\.\d ms .*iB of ")

    def test_a_paused_process_reports_no_stuck_shard_when_it_continues(self):
        (node,) = self.start(1, "--shards", 4)
        node.process.send_signal(signal.SIGSTOP)
        time.sleep(PAUSE_SECONDS)
        node.process.send_signal(signal.SIGCONT)
        self.expect(node, "The only node is up, and", is_ready=True, is_failing=False)
        self.assertNotIn("stuck", node.log())
