"""JSON documents work with the other features, and survive every kind of copy.

`clients/test_json_commands.py` checks the replies of their commands.
"""

import json
from concurrent.futures import ThreadPoolExecutor

from harness import ErrorReply
from harness.case import Case

TYPE = "ReJSON-RL"
LATER_MS = 4_000_000_000_123
#: Texts that could be mistaken for an empty collection, a string, a missing value or a paged one.
DOCUMENTS = {
    "product": '{"z":9007199254740993,"a":[],"text":"caf\u00e9 \\"x\\"\\n","pi":3.141592653589793}',
    "object": "{}",
    "array": "[]",
    "string": '"text"',
    "number": "12",
    "null": "null",
    "deep": "[" * 128 + "]" * 128,
    "large": json.dumps([{"n": it, "text": "x" * 400} for it in range(3_000)], separators=",:"),
}
#: Its payload need not be text.
COPY_BY_DUMP = "return redis.call('restore', KEYS[2], 0, redis.call('dump', KEYS[1]))"


def fill(client):
    for key, text in DOCUMENTS.items():
        client.call("JSON.SET", key, "$", text)


def contents(client):
    return {key: client.call("JSON.GET", key) for key in client.call("KEYS", "*")}


def refusal(client, *words):
    try:
        return f"accepted: {client.call(*words)}"
    except ErrorReply as error:
        return str(error)


class OneNode(Case):
    NODES = 1

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.nodes = cls.cluster(cls.NODES, "--partitions", 8, "--notify-keyspace-events", "Kgd")

    def setUp(self):
        self.client = self.enterContext(self.nodes[0].connect())
        self.other = self.enterContext(self.nodes[-1].connect())
        self.client.call("FLUSHALL")

    def test_a_document_is_a_type_of_its_own(self):
        self.client.pipeline([("JSON.SET", "doc", "$", "1"), ("SET", "text", "1")])
        self.assertEqual(self.other.call("TYPE", "doc"), TYPE)
        for line in ["GET doc", "INCR doc", "APPEND doc x", "STRLEN doc", "HLEN doc", "SORT doc"]:
            self.assertRegex(refusal(self.other, *line.split()), "^WRONGTYPE")
        for line in ["JSON.GET text", "JSON.SET text $ 1", "JSON.DEL text"]:
            self.assertRegex(refusal(self.other, *line.split()), "^WRONGTYPE")
        self.assertEqual(self.other.call("MGET", "doc", "text"), [None, "1"])
        self.assertEqual(self.other.call("JSON.MGET", "doc", "text", "."), ["1", None])
        cursor, found = None, []
        while cursor != "0":
            cursor, keys = self.other.call("SCAN", cursor or 0, "TYPE", TYPE)
            found += keys
        self.assertEqual(found, ["doc"])
        self.client.call("SET", "doc", "plain")
        self.assertEqual(self.other.call("GET", "doc"), "plain")

    def test_writes_keep_the_ttl_until_the_document_expires(self):
        self.client.call("JSON.SET", "doc", "$", "[]")
        self.client.call("PEXPIREAT", "doc", LATER_MS)
        self.client.pipeline([("JSON.SET", "doc", "$", "[1]"), ("JSON.ARRAPPEND", "doc", "$", 2)])
        self.assertEqual(self.other.call("PEXPIRETIME", "doc"), LATER_MS)
        self.client.call("PERSIST", "doc")
        self.assertEqual(self.other.call("JSON.GET", "doc"), "[1,2]")
        self.client.call("PEXPIREAT", "doc", 1)
        self.assertIsNone(self.other.call("JSON.GET", "doc"))

    def test_concurrent_changes_of_one_document_all_count(self):
        def work(number):
            with self.nodes[number % self.NODES].connect() as client:
                for _ in range(10):
                    client.call("JSON.NUMINCRBY", "doc", "$.count", 1)
                    client.call("JSON.ARRAPPEND", "doc", "$.log", number)

        self.client.call("JSON.SET", "doc", "$", '{"count":0,"log":[]}')
        with ThreadPoolExecutor(3) as pool:
            list(pool.map(work, range(3)))
        document = json.loads(self.other.call("JSON.GET", "doc"))
        self.assertEqual((document["count"], sorted(document["log"])), (30, sorted([0, 1, 2] * 10)))

    def test_transactions_scripts_and_watch(self):
        keys = [f"doc:{number}" for number in range(6)]
        self.client.call("JSON.MSET", *(word for key in keys for word in (key, "$", "[1]")))
        block = [("JSON.NUMINCRBY", keys[0], "$[0]", 1), ("JSON.MGET", *keys, "[0]")]
        replies = self.other.pipeline([("MULTI",), *block, ("EXEC",)])
        self.assertEqual(replies[-1], ["[2]", ["2", "1", "1", "1", "1", "1"]])
        script = "redis.setresp(ARGV[1] + 0) return redis.call('json.numincrby', KEYS[1], '$.*', 1)"
        self.client.call("WATCH", keys[1])
        self.assertEqual(self.other.call("EVAL", script, 1, keys[1], 2), "[2]")
        self.assertEqual(self.other.call("EVAL", script, 1, keys[1], 3), [3])
        self.assertIsNone(self.client.pipeline([("MULTI",), *block, ("EXEC",)])[-1])

    def test_keys_are_copied_renamed_moved_and_dumped(self):
        fill(self.client)
        for key, text in DOCUMENTS.items():
            self.other.call("COPY", key, "copied", "REPLACE")
            self.other.call("RENAME", "copied", "renamed")
            self.other.call("EVAL", COPY_BY_DUMP, 2, "renamed", f"restored:{key}")
            self.other.call("MOVE", f"restored:{key}", 1)
            with self.nodes[0].connect(1) as client:
                self.assertTrue(client.call("JSON.GET", f"restored:{key}") == text, key)

    def test_changes_are_announced(self):
        cursor = self.nodes[-1].ask("CHANGES")["cursor"]
        self.other.call("PSUBSCRIBE", "__keyspace@0__:*")
        for line in ["SET k $ [1]", "SET k $ 0 NX", "DEL k $.absent", "ARRPOP k"]:
            self.client.call(*f"JSON.{line}".split())
        events = []
        while not events or events[-1].get("value") != "[]":
            reply = self.nodes[-1].ask("CHANGES", cursor=cursor, wait_ms=1_000)
            cursor, events = reply["cursor"], [it for it in reply["events"] if it["key"] == "k"]
        self.assertEqual(events[-1]["type"], TYPE)
        self.client.call("JSON.FORGET", "k")
        names = [self.other.receive()[-1] for _ in range(4)]
        self.assertEqual(names, ["json.set", "json.arrpop", "json.del", "del"])

    def test_other_protocols_read_and_write_whole_documents(self):
        node = self.nodes[-1]
        self.assertTrue(node.ask("SET", key="a", collection=TYPE, value={"z": [], "a": 1.0})["ok"])
        node.request("PUT", f"/v1/kv/default/b?type={TYPE}", b'{"z": [ ], "a": 1e0}')
        node.cli("set", "c", '{"z": [], "a": 1.00}', "--type", TYPE)
        text = '{"z":[],"a":1.0}'
        self.assertEqual(contents(self.client), dict.fromkeys("abc", text))
        for command in ["GET", "GET_PART"]:
            self.assertEqual(node.ask(command, key="a"), {"ok": True, "value": text, "type": TYPE})
        self.assertEqual(node.get("/v1/kv/default/a").body.decode(), text)
        self.assertIn("no document", node.ask("SET", key="a", collection=TYPE, value="{")["error"])
        part = node.ask("SET_PART", key="a", collection=TYPE, value="1", upload="u", part=1)
        self.assertIn("a JSON document in parts", part["error"])

    def test_backups_and_exports_keep_every_document(self):
        node = self.nodes[-1]
        fill(self.client)
        for name, write, read in [
            ("backup", ["backup", "create"], ["backup", "restore", "--yes"]),
            ("points", ["backup", "follow", "--once"], ["backup", "restore", "--yes"]),
            ("export.jsonl", ["export"], ["import"]),
            ("export.csv", ["export"], ["import"]),
            ("export.rdb", ["export", "--rdb"], ["import"]),
        ]:
            node.cli(*write, self.folder / name)
            self.client.call("FLUSHALL")
            node.cli(*read, self.folder / name)
            self.assertTrue(contents(self.client) == DOCUMENTS, name)

    def test_documents_survive_a_restart(self):
        fill(self.client)
        for node in self.nodes:
            node.kill()
            node.start()
        for node in self.nodes:
            node.wait_ready()
        with self.nodes[-1].connect() as client:
            self.assertTrue(contents(client) == DOCUMENTS)


class ThreeNodes(OneNode):
    NODES = 3


class Limits(Case):
    def test_a_write_past_a_limit_changes_nothing(self):
        [node] = self.cluster(1, "--value-bytes-max", "32KiB")
        text, deep = json.dumps("x" * 20_000), DOCUMENTS["deep"]
        with node.connect() as client:
            client.pipeline([("JSON.SET", "k", "$", "[1,2]"), ("JSON.SET", "deep", "$", deep)])
            for words, reason in [
                (("JSON.SET", "k", "$.*", text), "32768"),
                (("JSON.ARRAPPEND", "k", "$", text, text), "32768"),
                (("JSON.SET", "k", "$", f"[{deep}]"), "128 levels"),
                (("JSON.SET", "k", "$[0]", deep), "128 levels"),
                (("JSON.ARRAPPEND", "k", "$", 1, deep), "128 levels"),
                (("JSON.RESP", "deep"), "64 levels"),
                (("JSON.DEL", "deep", "$" + "[0,0,0,0]" * 100), "instructions"),
            ]:
                self.assertIn(reason, refusal(client, *words), words[:3])
            self.assertEqual(contents(client), {"k": "[1,2]", "deep": deep})

    def test_a_convergent_bucket_refuses_documents_by_name(self):
        [node] = self.cluster(1)
        node.cli("bucket", "set", "db1", "--convergent")
        with node.connect(1) as client:
            self.assertIn("JSON.SET in a convergent", refusal(client, "JSON.SET", "k", "$", 1))
        reply = node.ask("SET", bucket="db1", key="k", collection=TYPE, value=1)
        self.assertIn(TYPE, reply["error"])

    def test_search_finds_words_and_fields(self):
        [node] = self.cluster(1)
        node.cli("bucket", "set", "default", "--search", "text")
        with node.connect() as client:
            client.call("JSON.SET", "teapot", "$", '{"about":{"text":"red china"},"price":30}')
            client.call("JSON.NUMINCRBY", "teapot", "$.price", -20)
            for query, is_found in [("china", True), ("price:10", True), ("price:30", False)]:
                self.assertEqual("teapot" in str(client.call("KV.SEARCH", query)), is_found, query)
