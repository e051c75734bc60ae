"""The HTTP API: every response is checked against the node's own OpenAPI document."""

import base64
import json
import re
import socket
import uuid
from urllib.parse import parse_qsl, quote, urlsplit

import jsonschema
import openapi_spec_validator
import redis
from harness import PATIENCE, cli, wait_for
from harness.case import ROLES, Case
from peerage import KVBytesClient, KVClient, RefusedError

BATCH = json.dumps({"items": [{"key": "k", "value": "v"}]})
#: A request for each operation, and the least role that it needs.
OPERATIONS = {
    "getKey": ("GET", "/v1/kv/default/present", None, "read"),
    "putKey": ("PUT", "/v1/kv/default/k", "v", "write"),
    "editKey": ("PATCH", "/v1/kv/default/k", '{"command": "PERSIST"}', "write"),
    "deleteKey": ("DELETE", "/v1/kv/default/k", None, "write"),
    "getPart": ("GET", "/v1/part/default/present", None, "read"),
    "explainKey": ("GET", "/v1/explain/default/present", None, "read"),
    "batch": ("POST", "/v1/batch", BATCH, "write"),
    "scan": ("GET", "/v1/scan", None, "read"),
    "changes": ("GET", "/v1/changes?snapshot=true", None, "read"),
    "postChanges": ("POST", "/v1/changes", '{"snapshot": true}', "read"),
    "search": ("GET", "/v1/search?query=here", None, "read"),
    "conflicts": ("GET", "/v1/conflicts", None, "read"),
    "buckets": ("GET", "/v1/buckets", None, "read"),
    "databases": ("GET", "/v1/databases", None, "read"),
    "changeBucket": ("PATCH", "/v1/buckets/db9", '{"single_partition": true}', "admin"),
    "cluster": ("GET", "/v1/cluster", None, "read"),
    "ring": ("GET", "/v1/ring", None, "read"),
    "metrics": ("GET", "/metrics", None, "read"),
    "access": ("GET", "/v1/access", None, None),
    "live": ("GET", "/health/live", None, None),
    "ready": ("GET", "/health/ready", None, None),
    "rollout": ("GET", "/health/rollout", None, None),
    "openapi": ("GET", "/openapi.json", None, None),
}


class Api(Case):
    """A node, and calls that are checked against its document."""

    token = None

    @classmethod
    def start(cls, count, *flags):
        cls.nodes = cls.cluster(count, *flags)
        cls.document = cls.nodes[0].get("/openapi.json").json
        cls.operations = [
            (re.sub(r"\{\w+\}", "[^/]*", path.replace("{key}", ".*")), method.upper(), operation)
            for path, item in cls.document["paths"].items()
            for method, operation in item.items()
        ]

    def call(self, status, method, target, body=None, headers=None, node=0, **options):
        options.setdefault("token", self.token)
        response = self.nodes[node].request(method, target, body, headers, **options)
        self.assertEqual(response.status, status, f"{method} {target[:80]}: {response.body[:300]}")
        url = urlsplit(target)
        (operation,) = (
            operation
            for pattern, known, operation in self.operations
            if known == method and re.fullmatch(pattern, url.path)
        )
        responses = operation["responses"]
        documented = responses.get(str(status)) or responses[f"{status // 100}XX"]
        if status < 400:
            names = {parameter["name"] for parameter in operation.get("parameters", [])}
            self.assertLessEqual({name for name, _ in parse_qsl(url.query)}, names)
            if method == "POST":
                self.validate(json.loads(body), operation["requestBody"], "application/json")
            own = {name.lower() for name in response.headers if name.lower().startswith("peerage-")}
            self.assertLessEqual(own, {name.lower() for name in documented.get("headers", {})})
        if "content" not in documented:
            self.assertEqual(response.body, b"")
            return response
        media_type = response.headers.get_content_type()
        self.assertIn(media_type, documented["content"])
        if media_type.endswith("json"):
            self.validate(response.json, documented, media_type)
        return response

    def validate(self, value, described, media_type):
        schema = described["content"][media_type]["schema"]
        validator = jsonschema.Draft202012Validator
        validator({**schema, "components": self.document["components"]}).validate(value)

    def refused(self, status, code, *request, **options):
        problem = self.call(status, *request, **options).json
        self.assertEqual((problem["status"], problem["code"]), (status, code), problem)
        return problem


class Operations(Api):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.start(3, "--shards", 2)
        for node in cls.nodes:
            cli("bucket", "set", "default", "--search", "text", "--addr", node.addr)
        cls.redis = redis.Redis(port=cls.nodes[0].port)
        cls.addClassCleanup(cls.redis.close)

    def test_the_document_is_valid(self):
        openapi_spec_validator.validate(self.document)

    def test_any_bytes_are_the_same_key_and_value_as_in_resp(self):
        value = bytes(range(256)) * 300
        for key in [b"", b"a/b", b"a+b c?#%", b"\r\nSet-Cookie: x", b"\xff\x00", b"k" * 4096]:
            target = f"/v1/kv/default/{quote(key, safe='')}"
            self.call(204, "PUT", target, value)
            self.assertEqual(self.call(200, "GET", target, node=1).body, value)
            self.assertEqual(self.redis.get(key), value)
            encoded = base64.urlsafe_b64encode(key).decode()
            self.call(200, "GET", f"/v1/kv/default/{encoded}?encoding=base64")
            self.assertEqual(self.call(204, "DELETE", target).headers["Peerage-Deleted"], "true")
            self.refused(404, "not_found", "GET", target, node=2)
        self.call(204, "PUT", "/v1/kv/default/x/y", b"")
        self.assertEqual(self.redis.get("x/y"), b"")

    def test_level_and_ttl_are_parameters(self):
        self.call(204, "PUT", "/v1/kv/default/brief?ttl=900.5&level=all", "v")
        self.assertTrue(700_000 < self.redis.pttl("brief") <= 900_500)
        found = self.call(200, "GET", "/v1/kv/default/brief?level=one", node=2)
        self.assertEqual(int(found.headers["Peerage-Expires-Ms"]), self.redis.pexpiretime("brief"))
        self.refused(400, "bad_level", "GET", "/v1/kv/default/brief?r=4")

    def test_entity_tags_make_requests_conditional(self):
        key = "/v1/kv/default/tagged"
        self.refused(412, "condition_failed", "PUT", key, "0", {"If-Match": "*"})
        self.refused(412, "condition_failed", "PUT", key, "0", {"If-Match": '""'})
        first = self.call(204, "PUT", key, "1", {"If-None-Match": "*"}).headers["ETag"]
        self.refused(412, "condition_failed", "PUT", key, "2", {"If-None-Match": "*"})
        for node in range(3):
            self.assertEqual(self.call(200, "GET", key, node=node).headers["ETag"], first)
            self.call(304, "GET", key, None, {"If-None-Match": f'"x", W/{first}'}, node=node)
        second = self.call(204, "PUT", key, "2", {"If-Match": first}, node=1).headers["ETag"]
        for stale in [first, '"nonsense"', f"W/{second}"]:
            for method, body in [("PUT", "3"), ("DELETE", None), ("GET", None)]:
                self.refused(412, "condition_failed", method, key, body, {"If-Match": stale})
        self.assertEqual(self.call(200, "GET", key, None, {"If-None-Match": first}).body, b"2")
        self.refused(400, "not_supported", "PUT", key, "3", {"If-None-Match": first})
        self.call(204, "DELETE", key, None, {"If-Match": second})
        self.refused(404, "not_found", "GET", key)

    def test_siblings_are_json_on_request_and_a_context_resolves_them(self):
        key = "/v1/kv/default/cart"
        self.assertEqual(self.call(200, "GET", f"{key}?siblings=true").json["values"], [])
        self.call(204, "PUT", f"{key}?context=&level=all", "milk")
        written = self.call(204, "PUT", f"{key}?context=&level=all", "tea", node=1)
        self.assertEqual(written.headers["Peerage-Siblings"], "2")
        self.assertEqual(self.call(200, "GET", key).headers["Peerage-Siblings"], "2")
        seen = self.call(200, "GET", f"{key}?siblings=true").json
        self.assertEqual(sorted(seen["values"]), ["milk", "tea"])
        conflicts = self.call(200, "GET", "/v1/conflicts").json["conflicts"]
        self.assertIn("cart", [conflict["key"] for conflict in conflicts])
        replicas = self.call(200, "GET", "/v1/explain/default/cart").json["replicas"]
        self.assertEqual([len(replica["versions"]) for replica in replicas], [2, 2, 2])
        self.call(204, "PUT", f"{key}?context=&level=all", b"\xff")
        self.call(204, "PUT", f"{key}?context={seen['context']}&level=all", "milk,tea")
        left = self.call(200, "GET", f"{key}?siblings=true").json
        self.assertEqual(left["encoding"], "base64")
        self.assertEqual({base64.b64decode(it) for it in left["values"]}, {b"\xff", b"milk,tea"})

    def test_the_etag_of_the_winner_never_replaces_its_siblings(self):
        self.call(204, "PATCH", "/v1/buckets/db11", '{"allow_mult": true}')
        key = "/v1/kv/db11/cart?level=all"
        every = f"{key}&siblings=true"
        for value in ["milk", "tea"]:
            self.call(204, "PUT", key, value)
        stale = self.call(200, "GET", key).headers["ETag"]
        self.call(304, "GET", key, None, {"If-None-Match": stale})
        self.call(200, "GET", every, None, {"If-Match": stale, "If-None-Match": stale})
        own = self.call(204, "PUT", f"{key}&context={stale[1:-1]}", "jam").headers["ETag"]
        self.assertEqual(self.call(200, "GET", every).json["values"], ["jam", "milk"])
        for tag in [stale, own]:
            self.refused(412, "condition_failed", "PUT", key, "lost", {"If-Match": tag})
        tag = self.call(200, "GET", key).headers["ETag"]
        for node, value in enumerate(["eggs", "rice"]):
            tag = self.call(204, "PUT", key, value, {"If-Match": tag}, node=node).headers["ETag"]
            self.assertEqual(self.call(200, "GET", every).json["values"], [value, "milk"])
        self.call(204, "DELETE", key, None, {"If-Match": tag})
        self.refused(412, "condition_failed", "DELETE", key, None, {"If-Match": tag})
        self.assertEqual(self.call(200, "GET", every).json["values"], ["milk"])
        self.call(204, "DELETE", key)

    def test_a_request_id_makes_a_retry_safe(self):
        target = f"/v1/kv/default/once?request_id={uuid.uuid4()}"
        for node in range(2):
            self.call(204, "PUT", target, "1", {"If-None-Match": "*"}, node=node)

    def test_a_batch_is_found_by_scan_and_search(self):
        items = [{"key": f"fruit:{n}", "value": f"ripe plum {n}"} for n in range(25)]
        body = json.dumps({"items": items, "level": "all"})
        self.assertEqual(self.call(200, "POST", "/v1/batch", body).json["count"], 25)
        found, cursor = [], "0"
        while not found or cursor != "0":
            target = f"/v1/scan?prefix=fruit:&values=true&limit=10&cursor={cursor}"
            page = self.call(200, "GET", target, node=1).json
            found, cursor = found + page["items"], page["cursor"]
        self.assertCountEqual(found, items)
        wait_for("the index", lambda: self.nodes[2].get("/v1/search?q=plum").status == 200)
        hits = self.call(200, "GET", "/v1/search?query=plum+17&fresh=true", node=2).json["hits"]
        self.assertEqual([hit["key"] for hit in hits], ["fruit:17"])

    def test_a_batch_keeps_json_values_as_written(self):
        body = '{"items": [\n{"key": "big", "value": {"n":\n12345678901234567890123}, "ttl": 900}]}'
        self.call(200, "POST", "/v1/batch", body)
        self.assertEqual(self.redis.get("big"), b'{"n":12345678901234567890123}')
        self.assertGreater(self.redis.ttl("big"), 0)

    def test_a_hash_is_read_as_json(self):
        self.redis.hset("user", "name", "Ada")
        found = self.call(200, "GET", "/v1/kv/default/user")
        self.assertEqual((found.headers["Peerage-Type"], found.json), ("hash", {"name": "Ada"}))

    def test_a_collection_is_put_with_its_type_and_an_absolute_expiry(self):
        key, at_ms = "/v1/kv/default/queue", 4_000_000_000_123
        self.call(204, "PUT", f"{key}?type=list&expires_at_ms={at_ms}", '["b","a"]')
        self.refused(400, "bad_request", "PUT", f"{key}?type=lsit", '["c"]')
        self.refused(400, "bad_request", "PUT", f"{key}?type=hash", '["c"]')
        self.refused(400, "bad_request", "DELETE", f"{key}?type=list")
        self.assertEqual(self.redis.lrange("queue", 0, -1), [b"b", b"a"])
        self.assertEqual(self.redis.pexpiretime("queue"), at_ms)

    def test_a_patch_changes_one_element_if_it_has_the_expected_value(self):
        def patch(command, *arguments, **more):
            body = json.dumps({"command": command, "arguments": arguments, **more})
            return "PATCH", "/v1/kv/default/jobs", body

        model = [f"job {number % 7}" for number in range(2000)]
        self.assertEqual(self.call(200, *patch("RPUSH", *model)).json, {"result": 2000})
        for index in [0, 1500, 9, -1, -30]:
            self.refused(412, "condition_failed", *patch("LDEL", str(index), if_value="other"))
            self.call(200, *patch("LDEL", str(index), if_value=model.pop(index)), node=1)
        self.call(200, *patch("LSET", "3", "new", if_value=model[3]))
        self.refused(412, "condition_failed", *patch("LSET", "3", "newer", if_value=model[3]))
        model[3] = "new"
        self.refused(409, "wrong_type", *patch("HSET", "f", "v"))
        self.refused(409, "wrong_type", *patch("HSET", "f", "v", if_value="old"))
        bad = [patch("FLUSHALL"), patch("LDEL", "0"), patch("LSET", "0"), patch("PEXPIRE", "soon")]
        for request in [*bad, patch("RPUSH", "x", if_value="y"), patch("LDEL", "x", if_value="")]:
            self.refused(400, "bad_request", *request)
        self.refused(404, "no_bucket", "PATCH", "/v1/kv/nowhere/k", '{"command": "PERSIST"}')
        self.assertEqual([it.decode() for it in self.redis.lrange("jobs", 0, -1)], model)

    def test_a_patch_depends_on_a_score_a_member_the_expiry_or_the_existence_of_the_key(self):
        def patch(key, command, *arguments, headers=None, **more):
            body = json.dumps({"command": command, "arguments": arguments, **more})
            return "PATCH", f"/v1/kv/default/{key}", body, headers

        present, absent = {"If-Match": "*"}, {"If-None-Match": "*"}
        self.refused(412, "condition_failed", *patch("ranks", "ZADD", "1", "a", headers=present))
        self.call(200, *patch("ranks", "ZADD", "1", "a", headers=absent))
        self.refused(412, "condition_failed", *patch("ranks", "ZADD", "2", "a", headers=absent))
        self.refused(400, "not_supported", *patch("ranks", "ZREM", "a", headers={"If-Match": "x"}))
        for score in ["0.1", "1e21", "5e-324", "inf", "-inf", "1e17", "-0", "7"]:
            shown = self.call(200, "GET", "/v1/kv/default/ranks").json["a"]
            self.refused(412, "condition_failed", *patch("ranks", "ZREM", "a", if_value=score))
            self.call(200, *patch("ranks", "ZADD", score, "a", if_value=shown))
        self.call(200, *patch("ranks", "PEXPIRE", "3600000", if_value="-1"))
        self.refused(412, "condition_failed", *patch("ranks", "PERSIST", if_value="-1"))
        self.call(200, *patch("ranks", "PERSIST", if_value=str(self.redis.pexpiretime("ranks"))))
        self.assertEqual((self.redis.zscore("ranks", "a"), self.redis.ttl("ranks")), (7, -1))
        self.redis.sadd("tags", "a", "b")
        self.assertEqual(self.call(200, *patch("tags", "SRENAME", "a", "b")).json, {"result": 0})
        self.assertEqual(self.call(200, *patch("tags", "SRENAME", "a", "c")).json, {"result": 1})
        self.refused(412, "condition_failed", *patch("tags", "SRENAME", "a", "d"))
        self.assertEqual(self.redis.smembers("tags"), {b"b", b"c"})

    def test_a_write_with_a_context_or_a_condition_keeps_the_expiry(self):
        key, at_ms = "/v1/kv/default/basket", 4_000_000_000_123
        tag = self.call(204, "PUT", f"{key}?expires_at_ms={at_ms}", "tea").headers["ETag"]
        self.call(204, "PUT", f"{key}?keep_ttl=true&context={tag[1:-1]}", "milk", node=1)
        context, values = self.redis.execute_command("KV.GET", "basket")
        self.assertEqual((values, self.redis.pexpiretime("basket")), ([b"milk"], at_ms))
        self.redis.execute_command("KV.PUT", "basket", "jam", "CONTEXT", context, "KEEPTTL")
        self.call(204, "PUT", f"{key}?keep_ttl=true", "oats", {"If-Match": "*"}, node=2)
        # The first list is large enough to be stored in pages.
        for elements in (["x" * 100] * 200, ["rice"]):
            self.call(204, "PUT", f"{key}?keep_ttl=true&type=list", json.dumps(elements))
        self.refused(400, "bad_request", "PUT", f"{key}?keep_ttl=true&ttl=5", "v")
        self.assertEqual(self.redis.lrange("basket", 0, -1), [b"rice"])
        self.assertEqual(self.redis.pexpiretime("basket"), at_ms)

    def test_a_python_update_keeps_the_expiry_and_every_byte(self):
        awkward = bytes(range(256)) + rb"\udc80" + "\U0001f480".encode() + b"\xed\xb2\x80"
        self.redis.hset("up:hash", awkward, awkward)
        self.redis.sadd("up:set", awkward)
        self.redis.rpush("up:list", awkward)
        self.redis.zadd("up:zset", {awkward: 0.1})
        self.redis.xadd("up:stream", {awkward: awkward})
        node = ("127.0.0.1", self.nodes[0].port, PATIENCE)
        client, raw = (it(*node, patience=PATIENCE) for it in (KVClient, KVBytesClient))
        with client, raw:
            for key in client.keys(prefix="up:"):
                self.redis.expire(key, 3600)
                before = (raw.get_typed(key), self.redis.pexpiretime(key))
                client.update(key, lambda values: json.loads(values[0]))
                client.update(key, lambda values: json.dumps(json.loads(values[0])))
                with self.assertRaisesRegex(RefusedError, "lone surrogate"):
                    raw.update(key, lambda it: json.loads(it[0].decode(errors="surrogateescape")))
                self.assertEqual((raw.get_typed(key), self.redis.pexpiretime(key)), before)

            client.set("up:cart", "tea", ttl=3600)
            client.update("up:cart", lambda values: values[0] + ",milk")
            self.assertGreater(self.redis.ttl("up:cart"), 0)

    def test_a_python_update_is_atomic_unless_siblings_were_chosen(self):
        def update_during(client, key, concurrent):
            pending = [concurrent]

            def change(values):
                while pending:
                    pending.pop()()
                return "".join(values) + "+"

            self.redis.set(key, "old", ex=100)
            client.update(key, change)
            return sorted(client.siblings(key).values)

        redis, key = self.redis, "atomic"
        with KVClient("127.0.0.1", self.nodes[0].port, PATIENCE, patience=PATIENCE) as client:
            self.assertEqual(update_during(client, key, lambda: redis.set(key, "new")), ["new+"])
            self.assertEqual(update_during(client, key, lambda: redis.delete(key)), ["+"])
            self.assertEqual(update_during(client, key, lambda: redis.expire(key, 9000)), ["old+"])
            self.assertGreater(redis.ttl(key), 100)
            available = client.using(level="available")
            found = update_during(available, key, lambda: redis.set(key, "new"))
            self.assertEqual(found, ["new", "old+"])
            client.update(key, lambda values: ",".join(sorted(values)))
            self.assertEqual(client.siblings(key).values, ("new,old+",))

    def test_a_python_update_loses_no_write_where_no_siblings_are_kept(self):
        self.call(204, "PATCH", "/v1/buckets/db8", '{"linearizable": true}')
        for node in self.nodes:
            wait_for("the policy", lambda it=node: '"db8"' in it.get("/v1/buckets").body.decode())
        port = self.nodes[0].port
        with KVClient("127.0.0.1", port, PATIENCE, patience=PATIENCE, bucket="db8") as client:
            concurrent = ["tea", "jam"]

            def add_milk(values):
                if concurrent:
                    client.append("cart", concurrent.pop())
                return "".join(values) + "milk"

            client.update("cart", add_milk)
            self.assertEqual(client.get("cart"), "jamteamilk")

    def test_databases_and_the_usage_of_every_member_are_listed(self):
        def usage():
            members = self.call(200, "GET", "/v1/cluster?usage=true").json["members"]
            return {member["name"]: member.get("usage") for member in members}

        before = wait_for("every member", lambda: all((now := usage()).values()) and now)
        for number in range(5):
            self.call(204, "PUT", f"/v1/kv/db7/k{number}?level=all&timeout_ms=30000", "v", node=2)
        databases = self.call(200, "GET", "/v1/databases").json["databases"]
        self.assertEqual(databases[7], {"name": "db7", "number": 7, "keys": 5})
        keys = sum(database["keys"] for database in databases)
        wait_for("the keys", lambda: all(it and it["keys"] == keys for it in usage().values()))
        after = wait_for("the third member", lambda: usage()["n3"])
        self.assertEqual(after["requests"] - before["n3"]["requests"], 5)
        self.assertTrue(0 < after["memory_bytes"] < after["memory_budget_bytes"])
        self.assertGreater(after["disk_bytes"], 0)

    def test_the_python_client_keeps_types(self):
        self.redis.hset("py:hash", b"\xff", "Ada")
        self.redis.sadd("py:set", "a")
        self.redis.rpush("py:list", "b", "a")
        self.redis.zadd("py:zset", {"a": 0.1})
        self.redis.xadd("py:stream", {"f": "v"})
        self.redis.set("py:string", '{"a":"1"}')
        with KVClient("127.0.0.1", self.nodes[0].port, PATIENCE, patience=PATIENCE) as client:
            found = dict(client.scan_typed(prefix="py:"))
            self.assertEqual(len(found), 6)
            for key, typed in found.items():
                client.update(key, lambda values: values[0])
                client.set("copied", typed.value, type=typed.type)
                for name in (key, "copied"):
                    self.assertEqual(b"py:" + self.redis.type(name), key.encode())
                    self.assertEqual(client.get_typed(name), typed)

            def add_c(values):
                self.redis.sadd("py:set", "b")
                return [*json.loads(values[0]), "c"]

            client.update("py:set", add_c)
            self.assertEqual(self.redis.smembers("py:set"), {b"a", b"b", b"c"})
            with self.assertRaises(RefusedError):
                client.update("py:hash", lambda values: "no hash")
            with self.assertRaises(ValueError):
                client.set("py:hash", "{}", type="hsah")
            self.assertEqual(self.redis.hgetall("py:hash"), {b"\xff": b"Ada"})

    def test_the_cluster_and_its_ring_are_described(self):
        cluster = self.call(200, "GET", "/v1/cluster", node=1).json
        self.assertEqual((cluster["node"], len(cluster["members"])), ("n2", 3))
        self.assertEqual(cluster["summary"], "All 3 nodes are up, and every key has 3 copies.")
        arcs = self.call(200, "GET", "/v1/ring").json["arcs"]
        self.assertEqual(sum(arc["partitions"][1] - arc["partitions"][0] + 1 for arc in arcs), 32)

    def test_bad_requests_are_problems_and_apply_nothing(self):
        key = "/v1/kv/default/untouched"
        for query in ["ttl=0", "ttl=NaN", "ttl=soon", "level=most", "tll=5", "w=1&w=2", "ttl=%FF"]:
            problem = self.refused(400, "bad_request", "PUT", f"{key}?{query}", "v")
            self.assertEqual(problem["outcome"], "refused")
        self.refused(400, "bad_context", "PUT", f"{key}?context=AAAA", "v")
        self.refused(400, "bad_request", "PUT", "/v1/kv/default/100%", "v")
        self.refused(400, "key_too_large", "PUT", f"/v1/kv/default/{'k' * 4097}", "v")
        self.refused(404, "no_bucket", "PUT", "/v1/kv/missing/k", "v")
        self.refused(400, "bad_cursor", "GET", "/v1/scan?cursor=x")
        self.refused(400, "bad_request", "GET", "/v1/search")
        item = {"key": "untouched", "value": "v"}
        for items in [[], [item, {"key": "k"}], [{**item, "if_absent": True}]]:
            self.refused(400, "bad_request", "POST", "/v1/batch", json.dumps({"items": items}))
        for body in ["{", "[" * 100_000, json.dumps({"items": [item], "cmd": "BUCKET_SET"})]:
            self.refused(400, "bad_request", "POST", "/v1/batch", body)
        self.refused(404, "not_found", "GET", key)
        for method, target, status in [("GET", "/v2", 404), ("POST", key, 405)]:
            response = self.nodes[0].request(method, target)
            self.assertEqual(response.headers.get_content_type(), "application/problem+json")
            self.assertEqual(response.json["status"], status)

    def test_a_value_is_never_served_as_html(self):
        html = {"Content-Type": "text/html", "Accept": "text/html"}
        self.call(204, "PUT", "/v1/kv/default/page.html", "<script>alert(1)</script>", html)
        headers = self.call(200, "GET", "/v1/kv/default/page.html", None, html).headers
        self.assertEqual(headers["Content-Type"], "application/octet-stream")
        self.assertEqual(headers["X-Content-Type-Options"], "nosniff")
        self.assertIn("sandbox", headers["Content-Security-Policy"])


class Access(Api):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        flags, cls.by_role = cls.tokens()
        cls.token = cls.by_role["admin"]
        cls.start(1, *flags, "--http-hosts", "db.example")
        node = cls.nodes[0]
        search = ("bucket", "set", "default", "--search", "text", "--addr", node.addr)
        cli(*search, env={"PEERAGE_TOKEN": cls.token})
        node.put("present", "here", token=cls.token)
        wait_for("the index", lambda: node.get("/v1/search?q=x", token=cls.token).status == 200)

    def test_every_role_against_every_operation(self):
        documented = {operation["operationId"]: operation for *_, operation in self.operations}
        self.assertEqual(documented.keys(), OPERATIONS.keys())
        for name, (method, target, body, needed) in OPERATIONS.items():
            security = documented[name].get("security", [{}])[0]
            self.assertEqual(security.get("token"), needed and [needed], name)
            success = int(min(documented[name]["responses"]))
            for role in (None, *ROLES):
                with self.subTest(operation=name, role=role):
                    request, token = (method, target, body), self.by_role.get(role)
                    if needed and not role:
                        self.refused(401, "not_authenticated", *request, token=None)
                    elif needed and ROLES.index(role) < ROLES.index(needed):
                        self.refused(403, "not_permitted", *request, token=token)
                    else:
                        self.call(success, *request, token=token)
        for role in (None, *ROLES):
            access = self.call(200, "GET", "/v1/access", token=self.by_role.get(role)).json
            self.assertEqual(access, {"tokens": True, "role": role})

    def test_other_sites_are_refused_on_every_operation(self):
        own = f"127.0.0.1:{self.nodes[0].http_port}"
        foreign = [{"Origin": it} for it in ("http://other.example", "null", "http://127.0.0.1:1")]
        foreign += [{"Sec-Fetch-Site": site} for site in ("cross-site", "same-site")]
        rebound = {"Host": "other.example", "Origin": "http://other.example"}
        for method, target, body, _ in OPERATIONS.values():
            for headers in foreign:
                self.refused(403, "cross_origin", method, target, body, headers)
            if not target.startswith("/health"):
                self.refused(403, "unknown_host", method, target, body, rebound)
        for host in (own, "localhost:1", "DB.example", "[::1]:80"):
            self.call(200, "GET", "/v1/ring", None, {"Host": host, "Origin": f"https://{host}"})
        for host in ("localhost.other.example", "127.0.0.1.other.example", "a b"):
            self.refused(403, "unknown_host", "GET", "/v1/ring", None, {"Host": host})
        linked = self.nodes[0].get("/", headers={"Sec-Fetch-Site": "cross-site"})
        self.assertEqual(linked.status, 200)

    def test_wrong_tokens_lock_the_address_out_of_every_protocol(self):
        (node,) = self.cluster(1, "--tokens-file", self.folder / "tokens")
        codes = [node.get("/v1/ring", token=f"wrong{guess}").json["code"] for guess in range(6)]
        self.assertEqual(codes, ["wrong_token"] * 5 + ["too_many_failures"])
        with redis.Redis(port=node.port, password=self.token, retry=None) as client:
            self.assertRaisesRegex(redis.RedisError, "too many failed", client.ping)


class Limits(Case):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        (cls.server,) = cls.cluster(1, "--request-ms", "3s", "--value-bytes-max", "64KiB")

    def connect(self, server=None):
        address = ("127.0.0.1", (server or self.server).http_port)
        connection = socket.create_connection(address, PATIENCE)
        self.addCleanup(connection.close)
        return connection

    def answer(self, request):
        connection = self.connect()
        connection.sendall(request)
        return connection.recv(4096).decode()

    def test_bodies_and_headers_are_bounded(self):
        put = b"PUT /v1/kv/default/k HTTP/1.1\r\nHost: localhost\r\n"
        self.server.put("fits", b"v" * 65536)
        self.assertIn("value_too_large", self.answer(put + b"Content-Length: 999999999999\r\n\r\n"))
        chunks = (b"8000\r\n" + b"v" * 0x8000 + b"\r\n") * 2 + b"1\r\nv\r\n"
        self.assertIn(" 413 ", self.answer(put + b"Transfer-Encoding: chunked\r\n\r\n" + chunks))
        batch = b"POST /v1/batch HTTP/1.1\r\nHost: localhost\r\nContent-Length: 600000\r\n\r\n"
        self.assertIn("batch_too_large", self.answer(batch))
        self.assertIn(" 431 ", self.answer(put + b"X: " + b"x" * 66000 + b"\r\n\r\n"))
        self.assertIn(" 400 ", self.answer(b"*1\r\n$4\r\nPING\r\n"))
        self.assertEqual(self.server.get("/v1/kv/default/k").status, 404)

    def test_a_client_that_sends_a_long_request_before_it_reads_gets_the_refusal(self):
        long = bytes(16 << 20)
        for status, *request in [
            (413, "PUT", "/v1/kv/default/k", long),
            (413, "PUT", "/v1/kv/default/k", iter([long])),
            (413, "POST", "/v1/batch", long),
            (400, "PUT", "/v1/kv/default/k?ttl=soon", long),
            (431, "PUT", "/v1/kv/default/k", long, {"X": "x" * 66000}),
        ]:
            self.assertEqual(self.server.request(*request).status, status)

    def test_a_part_of_a_value_is_refused(self):
        self.server.put("whole", "0123456789")
        part = {"Content-Range": "bytes 8-9/10"}
        self.assertEqual(self.server.request("PUT", "/v1/kv/default/whole", "89", part).status, 400)
        self.assertEqual(self.server.get("/v1/kv/default/whole").body, b"0123456789")

    def test_slow_requests_are_closed_and_apply_nothing(self):
        put = b"PUT /v1/kv/default/slow HTTP/1.1\r\nHost: localhost\r\n"
        silent, in_head, in_body = self.connect(), self.connect(), self.connect()
        in_head.sendall(put)
        in_body.sendall(put + b"Content-Length: 10\r\n\r\nhalf")
        self.assertEqual(self.server.get("/health/ready").status, 200)
        self.assertIn(b" 408 ", in_body.recv(4096))
        self.assertEqual((silent.recv(4096), in_head.recv(4096)), (b"", b""))
        self.assertEqual(self.server.get("/v1/kv/default/slow").status, 404)

    def test_connections_are_bounded_and_leave_the_client_port_alone(self):
        (server,) = self.cluster(1)
        held = [self.connect(server) for _ in range(256 + 16)]
        self.assertIn(b"too many HTTP connections", self.connect(server).recv(4096))

        def stream():
            source = self.connect(server)
            source.sendall(b"GET /v1/changes HTTP/1.1\r\nAccept: text/event-stream\r\n\r\n")
            response = source.recv(4096)
            return response.startswith(b"HTTP/1.1 200") and b'"overloaded"' in response

        wait_for("an answer after which an EventSource reconnects", stream)
        cli("status", "--check", "--addr", server.addr)
        held[0].close()
        server.wait_ready()

    def test_unread_responses_hold_bounded_memory(self):
        (server,) = self.cluster(1, "--value-bytes-max", "4MiB", "--unread-ms", "10min")
        server.put("large", b"v" * (4 << 20))
        held, statuses = [], []
        for _ in range(33):
            held.append(self.connect(server))
            held[-1].sendall(b"GET /v1/kv/default/large HTTP/1.1\r\nHost: localhost\r\n\r\n")
            statuses.append(held[-1].recv(12))
        self.assertEqual(statuses, [b"HTTP/1.1 200"] * 32 + [b"HTTP/1.1 503"])
        held[0].close()
        wait_for("memory", lambda: server.get("/v1/kv/default/large").status == 200)

    def test_a_request_in_flight_is_answered_at_shutdown(self):
        (server,) = self.cluster(1)
        connection = self.connect(server)
        head = b"PUT /v1/kv/default/k HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n"
        connection.sendall(head + b"Expect: 100-continue\r\n\r\n")
        self.assertIn(b" 100 ", connection.recv(4096))
        server.process.terminate()
        wait_for("shutdown", lambda: server.get("/health/ready").status == 503)
        self.assertEqual(server.get("/health/live").status, 200)
        connection.sendall(b"v")
        self.assertIn(b"shutting_down", connection.recv(4096))
        self.assertEqual(server.process.wait(PATIENCE), 0)
