"""What clients make a node remember stays within its memory budget.

A request that could never fit is refused before it takes the memory, and without advising a retry.
"""

import json
import signal
import socket
import unittest
from contextlib import ExitStack

from harness import ErrorReply, encode, form, request_id, temporary_nodes, wait_for

MIB = 1 << 20
BUDGET = 64 * MIB
CLIENT_BYTES = BUDGET // 4
FLAGS = ("--memory-bytes", BUDGET, "--shards", 1, "--durability", "os")
NEVER_FITS = "nothing was applied; split it, or raise memory_bytes"


def outcome(client):
    """The next reply, or the text of its error."""
    try:
        return client.receive()
    except ErrorReply as error:
        return str(error)


def outcomes(client, commands):
    """The same for each of these commands."""
    replies = []
    for first in range(0, len(commands), 500):
        part = commands[first : first + 500]
        client.socket.sendall(b"".join(encode(*words) for words in part))
        replies += [outcome(client) for _ in part]
    return replies


def memory(node):
    return node.ask("INFO")["memory"]


def with_ids(client, ids, commands, *attempt):
    pairs = zip(ids, commands, strict=True)
    named = [words for one, command in pairs for words in (("KV.ID", one, *attempt), command)]
    return outcomes(client, named)[1::2]


class MemoryCase(unittest.TestCase):
    def nodes(self, count, *flags):
        nodes = self.enterContext(temporary_nodes(count, *FLAGS, *flags, is_plain=True))
        form(nodes)
        return nodes

    def assert_within_budget(self, node):
        self.assertLess(node.memory_bytes("RssAnon"), BUDGET * 5 // 4)


class Consumers(MemoryCase):
    def test_a_crowd_of_new_consumers_is_partly_refused_and_each_succeeds_later(self):
        node, request = self.nodes(3)[0], b'{"cmd":"CHANGES","snapshot":true}\n'
        node.ask("CHANGES")
        address = ("127.0.0.1", node.port)
        crowd = [self.enterContext(socket.create_connection(address)) for _ in range(300)]
        readers = [self.enterContext(it.makefile()) for it in crowd]
        node.process.send_signal(signal.SIGSTOP)
        for consumer in crowd:
            consumer.sendall(request)
        node.process.send_signal(signal.SIGCONT)
        replies = [json.loads(reader.readline()) for reader in readers]
        self.assertEqual({it.get("code") for it in replies}, {None, "overloaded"})
        self.assertLess(node.memory_bytes("VmHWM") - node.memory_bytes("RssFile"), BUDGET)
        for consumer, reader in zip(crowd[-20:], readers[-20:], strict=True):
            consumer.sendall(request)
            self.assertTrue(json.loads(reader.readline())["ok"])


class Results(MemoryCase):
    def test_large_results_of_many_partitions_share_one_limit_and_their_ids_stay(self):
        (node,) = self.nodes(1)
        client, value, ids = node.connect(), "x" * 400_000, []
        keys = [f"job{number}" for number in range(300)]
        for key in keys:
            client.call("SET", key, value)
            ids.append(request_id())
            self.assertTrue(with_ids(client, ids[-1:], [("GETDEL", key)], "FIRST") == [value])
        for key in keys:
            client.call("INCR", key)
        self.assert_within_budget(node)
        retries = [with_ids(client, [ids[it]], [("GETDEL", keys[it])])[0] for it in (299, 0)]
        self.assertTrue(retries[0] == value, retries[0][:200])
        self.assertRegex(retries[1][:100], "^UNKNOWN")
        self.assertEqual(node.ask("OUTCOME", request_id=ids[0], key=keys[0])["outcome"], "applied")
        self.assertEqual(client.call("MGET", keys[0], keys[299]), ["1", "1"])

    def test_no_retry_is_applied_after_its_id_was_dropped_for_memory(self):
        (node,) = self.nodes(1)
        client, ids = node.connect(), []
        commands = [("INCR", f"counter{number}") for number in range(40_000)]
        for first in range(0, len(commands), 250):
            ids += [request_id() for _ in range(250)]
            replies = with_ids(client, ids[first:], commands[first : first + 250], "FIRST")
            self.assertEqual(set(replies), {1})
        for _ in range(2):
            client, retried = node.connect(), range(0, len(ids), 40)
            replies = [with_ids(client, [ids[it]], [commands[it]])[0] for it in retried]
            self.assertEqual({str(reply).split()[0] for reply in replies}, {"1", "UNKNOWN"})
            counters = client.call("MGET", *(commands[it][1] for it in retried))
            self.assertEqual(set(counters), {"1"})
            node.stop()
            node.start()
            node.wait_ready()


class Outage(MemoryCase):
    def test_long_keys_that_a_peer_has_missed_take_little_memory(self):
        *survivors, victim = self.nodes(3, "--partitions", 64)
        victim.kill()
        writes = [("SET", f"{number % 500:u<3000}", "v") for number in range(30_000)]
        self.assertGreater(outcomes(survivors[0].connect(), writes).count("OK"), 25_000)
        for node in survivors:
            self.assert_within_budget(node)


class Connections(MemoryCase):
    def check_state(self, command, names, replies):
        """Fills the memory for the state of connections, and empties it again."""
        (node,) = self.nodes(1)

        def client_bytes():
            return memory(node)["client_bytes"]

        with ExitStack() as stack:
            for number in range(20):
                client = stack.enter_context(node.connect())
                client.send(command, *(f"{{user}}:{number}:{it}:*" for it in range(names)))
                if str(refusal := outcome(client)).startswith("OVERLOADED"):
                    break
                [client.receive() for _ in range(replies - 1)]
            self.assertIn("held by subscriptions, watched keys", refusal)
            wait_for("the charge", lambda: CLIENT_BYTES / 4 < client_bytes() < CLIENT_BYTES / 2)
            small = [("WATCH", "a"), ("MULTI",), ("SET", "a", 1), ("EXEC",)]
            self.assertEqual(node.connect().pipeline(small)[-1], ["OK"])
        wait_for("the release", lambda: client_bytes() < MIB)

    def test_subscriptions_count_as_client_memory(self):
        self.check_state("PSUBSCRIBE", 400, replies=400)

    def test_watched_keys_count_as_client_memory(self):
        self.check_state("WATCH", 5_000, replies=1)

    def test_a_blocking_command_is_charged_for_its_keys_until_it_ends(self):
        (node,) = self.nodes(1)
        client, keys = node.connect(), [f"{{queue}}{number}" for number in range(20_000)]
        self.assertIn(NEVER_FITS, outcomes(client, [("BLPOP", *keys, 0)])[0])
        client.send("BLPOP", *keys[:5_000], 0)
        wait_for("the charge", lambda: memory(node)["parts"]["connection_state_bytes"] > MIB)
        node.connect().call("LPUSH", keys[0], "job")
        self.assertEqual(client.receive(), [keys[0], "job"])
        wait_for("the release", lambda: memory(node)["parts"]["connection_state_bytes"] == 0)


class Report(MemoryCase):
    def test_the_status_and_the_metrics_show_the_parts_and_what_is_unaccounted(self):
        node = self.enterContext(temporary_nodes(1, *FLAGS))[0]
        form([node])
        writes = [("SET", number, "v") for number in range(10_000)]
        client = self.enterContext(node.connect())
        with_ids(client, [request_id() for _ in writes], writes, "FIRST")
        wait_for("the ids", lambda: memory(node)["parts"]["request_ids_bytes"] > MIB)
        wait_for("the connections", lambda: memory(node)["parts"]["connections_bytes"] > 0)
        status, metrics = node.ask("STATUS")["memory"], node.metrics()
        for name in ("index", "values", "request_ids", "connections"):
            self.assertGreater(status["parts"][f"{name}_bytes"], 0)
            self.assertGreater(metrics[f'peerage_memory_part_bytes{{part="{name}"}}'], 0)
        line = r"memory: .* of 64.0 MiB \(.*request ids .*\), and .* unaccounted"
        self.assertRegex(node.cli("status", "-o", "table"), line)
        self.assertGreater(metrics["peerage_memory_unaccounted_bytes"], 0)

        def adds_up():
            now = memory(node)
            total = sum(now["parts"].values()) + now["unaccounted_bytes"]
            return abs(total - node.memory_bytes("RssAnon")) < MIB

        wait_for("the sum to be the anonymous memory", adds_up)


class NeverFits(MemoryCase):
    def test_a_command_with_too_many_names_is_refused_before_it_is_planned(self):
        (node,) = self.nodes(1)
        client = node.connect()
        for command in ("MGET", "DEL", "EXISTS", "MSET", "SUBSCRIBE", "UNSUBSCRIBE", "WATCH"):
            for count in (300_000, 1_000_000):
                self.assertIn(NEVER_FITS, outcomes(client, [(command, *range(count))])[0])
        refusal = node.connect_json().ask("MGET", keys=[1] * 400_000)
        self.assertIn(NEVER_FITS, refusal["error"])
        self.assertLess(node.memory_bytes("VmHWM") - node.memory_bytes("RssFile"), BUDGET)

    def test_a_transaction_does_not_run_after_its_watch_was_refused(self):
        (node,) = self.nodes(1)
        for count in (100_000, 1_000_000):
            commands = [("WATCH", *range(count)), ("MULTI",), ("SET", "a", 1), ("EXEC",)]
            self.assertIn("WATCH before this", outcomes(node.connect(), commands)[-1])

    def test_a_transaction_that_outgrows_the_memory_is_refused_whole(self):
        (node,) = self.nodes(1)
        client, sets = node.connect(), [("SET", number, "v") for number in range(100_000)]
        replies = outcomes(client, [("MULTI",), *sets, ("EXEC",)])
        self.assertIn(NEVER_FITS, next(it for it in replies[1:] if it != "QUEUED"))
        self.assertRegex(replies[-1], "^EXECABORT")
        self.assertEqual(client.call("DBSIZE"), 0)

    def test_replies_that_outgrow_the_memory_together_are_refused_for_good(self):
        (node,) = self.nodes(1)
        client = node.connect()
        for size in (2 * MIB, 20_000):
            client.call("SET", "large", "x" * size)
            (reply,) = outcomes(client, [("MGET", *["large"] * (2 * CLIENT_BYTES // size))])
            self.assertIn(NEVER_FITS, str(reply)[:300])
            wait_for("room", lambda: outcomes(client, [("GET", "large")])[0].startswith("x"))
