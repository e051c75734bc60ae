"""Tokens that nodes refuse, against fake nodes."""

import pickle
import traceback

from peerage import KVClient, RefusedError, UnreachableError

from .fake_node import CLOSE, nobody, refusal
from .test_conditional import WithNodes

GRANTED = {"ok": True, "role": "write"}
VALUE = {"ok": True, "value": "1"}


class Secrecy(WithNodes):
    def test_no_error_shows_the_token(self):
        token = "hunter2"
        quoting = [lambda request: request, f"-ERR unknown command '{token}'\r\n".encode()]
        attempts = [{"addresses": [self.node(it).address], "token": token} for it in quoting]
        url = f"redis://default:{token}@127.0.0.1:6379"
        attempts += [{"host": url}, {"addresses": url}, {"addresses": [f"{url}/0"]}]
        for options in attempts:
            try:
                KVClient(**options)
            except (UnreachableError, ValueError) as error:
                self.assertNotIn(token, repr(error) + traceback.format_exc())
            else:
                self.fail("the client has connected")

    def test_no_token_is_sent_in_plaintext_to_a_node_that_requires_tls(self):
        node = self.node()
        node.greeting = refusal("tls_required")
        with self.assertRaisesRegex(UnreachableError, "tls_required"):
            self.client(node, token="hunter2")
        self.assertEqual(node.asked, [])

    def test_no_repr_shows_the_token(self):
        client = self.client(self.node(GRANTED), token="hunter2")
        self.assertNotIn("hunter2", repr([client, vars(client), client.changes()]))


class WrongTokens(WithNodes):
    def test_it_is_a_refusal_that_no_loop_takes_for_a_lost_connection(self):
        for code in ("wrong_token", "too_many_failures"):
            with self.assertRaises(RefusedError) as caught:
                self.client(self.node(refusal(code)), token="typo")
            for error in (caught.exception, pickle.loads(pickle.dumps(caught.exception))):
                self.assertEqual((error.code, error.applied, error.may_retry), (code, "no", False))
                self.assertNotIsInstance(error, ConnectionError)

    def test_it_says_more_than_a_node_that_is_down(self):
        node = self.node(refusal("wrong_token"))
        with self.assertRaises(RefusedError) as caught:
            KVClient(addresses=[node.address, nobody()], token="typo")
        self.assertEqual(caught.exception.address, node.address)

    def test_another_node_may_accept_the_token(self):
        outdated, current = self.node(refusal("wrong_token")), self.node(GRANTED, VALUE)
        self.assertEqual(self.client(outdated, current, token="new").get("k"), "1")

    def test_a_revoked_token_is_shown_to_each_node_once_per_call(self):
        first = self.node(GRANTED, CLOSE, otherwise=refusal("wrong_token"))
        second = self.node(otherwise=refusal("wrong_token"))
        with self.assertRaises(RefusedError) as caught:
            self.client(first, second, token="revoked", rounds=5).get("k")
        self.assertEqual(caught.exception.code, "wrong_token")
        self.assertEqual([it["cmd"] for it in first.asked], ["AUTH", "GET", "AUTH"])
        self.assertEqual([it["cmd"] for it in second.asked], ["AUTH"])
