"""Conditional writes and redirects, against fake nodes."""

import unittest

from peerage import KVBytesClient, KVClient, RefusedError

from .fake_node import CLOSE, FakeNode

WRITTEN = {"ok": True, "seq": 1, "context": "c", "acks": {"home": 2, "fallback": 0}}
REFUSED = {"ok": False, "outcome": "refused"}
FAILED = {**REFUSED, "error": "Condition not met", "code": "condition_failed"}


def redirect(primary):
    named = {"primary": "node1", "primary_addr": primary.address}
    return {**REFUSED, "error": "Not primary", "code": "not_primary", **named}


class WithNodes(unittest.TestCase):
    def node(self, *answers, **options):
        node = FakeNode(*answers, **options)
        self.addCleanup(node.die)
        return node

    def client(self, *nodes, kind=KVClient, **options):
        client = kind(addresses=[node.address for node in nodes], **options)
        self.addCleanup(client.close)
        return client


class Conditions(WithNodes):
    def test_a_failed_condition_is_a_result_and_not_an_error(self):
        node = self.node(WRITTEN, otherwise=FAILED)
        client = self.client(node)
        self.assertEqual(client.set_if_absent("lock", "me", ttl=30).context, "c")
        self.assertIsNone(client.set_if_present("k", "v"))
        self.assertIsNone(client.set_if_match("k", "v", "c"))
        self.assertFalse(client.delete_if_match("k", "c"))
        self.assertFalse(client.delete_if_value("lock", "me"))
        sent = [{k: v for k, v in one.items() if k.startswith("if_")} for one in node.asked]
        versions = [{"if_match": token} for token in "*cc"]
        self.assertEqual(sent, [{"if_absent": True}, *versions, {"if_value": "me"}])

    def test_a_missing_context_is_not_an_unconditional_write(self):
        node = self.node()
        with self.assertRaises(TypeError):
            self.client(node).set_if_match("k", "v", None)
        self.assertEqual(node.asked, [])

    def test_results_are_decoded(self):
        binary = {**WRITTEN, "encoding": "base64"}
        node = self.node(
            {**WRITTEN, "value": -(2**63)},
            {**binary, "value": "MS41"},
            {**WRITTEN, "length": 3},
            {**binary, "previous": "/w=="},
            {**WRITTEN, "previous": None},
        )
        client = self.client(node, kind=KVBytesClient)
        results = [client.incr("n"), client.incr_float(b"\xff", 1.5), client.append("k", "abc")]
        results += [client.get_set("k", "v"), client.get_delete("k")]
        self.assertEqual(results, [-(2**63), 1.5, 3, b"\xff", None])

    def test_a_lost_increment_is_retried_under_its_id(self):
        first, second = self.node(CLOSE), self.node({**WRITTEN, "value": 7})
        self.assertEqual(self.client(first, second).incr("n"), 7)
        self.assertEqual(first.asked[0]["request_id"], second.asked[0]["request_id"])

    def test_a_failed_condition_settles_an_attempt_whose_reply_was_lost(self):
        client = self.client(self.node(CLOSE), self.node(FAILED))
        self.assertIsNone(client.set_if_absent("lock", "me"))


class Redirects(WithNodes):
    def test_a_write_follows_a_redirect_and_the_client_stays_at_the_primary(self):
        primary = self.node(otherwise=WRITTEN)
        secondary = self.node(otherwise=redirect(primary))
        client = self.client(secondary, rounds=1)
        self.assertTrue(client.set("a", "1") and client.set("b", "2"))
        self.assertEqual((len(secondary.asked), len(primary.asked)), (1, 2))

    def test_nodes_that_name_each_other_end_in_a_refusal(self):
        first = self.node(otherwise=lambda _: redirect(second))
        second = self.node(otherwise=redirect(first))
        with self.assertRaises(RefusedError) as raised:
            self.client(first).set("k", "v")
        self.assertEqual(raised.exception.code, "not_primary")
