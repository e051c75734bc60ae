"""Limited users, on every command and route that the node itself lists.

Everything outside the scope has the word "secret" in its name or value. No reply may contain it,
except for a name that an error repeats, and after each test those keys must be unchanged.
"""

import json
import re
import signal
import subprocess
import uuid
from urllib.parse import quote

from harness import PEERAGE, ROOT, cli, wait_for
from harness.case import Case
from harness.raw_client import Client, Error

OWN, FOREIGN = "{t}shop:", "{t}secret:"
USERS = {
    "root": ["--role", "admin"],
    "shop": [
        *("--role", "admin", "--bucket", "default", "--bucket", "db2"),
        *("--prefix", OWN, "--prefix", "cart:", "--channel", "shop.*", "--channel", "news"),
    ],
    "seeker": ["--bucket", "db3", "--prefix", OWN, "--prefix", "cart:"],
    "author": ["--bucket", "articles"],
    "moving": ["--prefix", "cart:", "--channel", "before"],
}
#: How a key of each group of commands is filled.
TYPES = {
    "string": "SET {} {}",
    "hash": "HSET {} 1 {}",
    "list": "RPUSH {} 1 {}",
    "set": "SADD {} 1 {}",
    "sorted-set": "ZADD {} 1 1 2 {}",
    "stream": "XADD {} 1 1 {}",
    "json": 'JSON.SET {} $ "{}"',
}
KEY_WORDS = {"key", "newkey", "source", "destination", "key ..."}
#: Arguments by their names. Any other is 1.
ARGUMENTS = {
    "cursor": "0",
    "db": "2",
    "path": "$",
    "timeout": "0.01",
    "pattern": "*",
    "channel": "secret",
    "shardchannel": "secret",
    "name": "secrets",
    "script": "return 1",
    "type": "TAG",
    "version": "3",
}
#: The commands without keys that a limited user may send. All others must be refused.
HARMLESS = re.compile(
    r"asking|auth|dbsize|discard|echo|exec|flushdb|hello|info|keys|multi|ping|p?unsubscribe|quit"
    r"|randomkey|readonly|readwrite|reset|scan|select|time|unwatch|wait"
    r"|sunsubscribe|waitaof|pubsub shardnumsub|role|sentinel .*|ft\.(_list|aggregate|info|search)"
    r"|kv\.(conflicts|consistency|id|search|session)|command( (count|docs|getkeys|help|info|list))?"
    r"|client (getname|getredir|help|id|info|kill|list|no-evict|no-touch|reply|setinfo|setname"
    r"|caching|tracking|trackinginfo|unblock)"
    r"|config (get|help)|pubsub (help|numsub)|script (exists|help|load)"
    r"|cluster (countkeysinslot|getkeysinslot|help|info|keyslot|myid|nodes|shards|slots)"
    r"|(acl|json\.debug|memory|module|object|xgroup|xinfo) help|acl whoami|module list"
)
#: The same for newline-JSON and HTTP.
HARMLESS_JSON = {"BUCKETS", "CONFLICTS", "CONSISTENCY", "COUNT", "INFO", "KEYS", "PING", "RING"}
HARMLESS_JSON |= {"SCAN", "SEARCH", "SEARCH_PHRASE", "SEARCH_PREFIX", "TERM_FREQUENCY", "TERMS"}
HARMLESS_JSON |= {"CHANGES"}
PROBES = {"live", "ready", "rollout"}
HARMLESS_ROUTES = {"access", "buckets", "conflicts", "databases", "openapi", *PROBES}
HARMLESS_ROUTES |= {"changes", "postChanges", "ring", "scan", "search"}
RELAY = "return redis.pcall(unpack(ARGV))"


def is_refused(reply):
    return isinstance(reply, Error) and reply.startswith("NOPERM ")


def usages(client):
    """The name, group and argument names of every command and subcommand that is served."""
    client.say("HELLO 3")
    for name, page in client.say("COMMAND DOCS").items():
        for full_name, usage in page.get("subcommands", {name: page}).items():
            named = usage.get("arguments", [])
            words = [it["name"] for it in named if "flags" not in it or it["name"] == "key ..."]
            yield full_name.replace("|", " "), page["group"], words


def fill(name, words, keys):
    """A command with these keys, and plausible other arguments."""
    count, keys, line = len(keys) - (words[:2] == ["destination", "numkeys"]), iter(keys), []
    for word in words:
        if word in KEY_WORDS:
            line.append(next(keys))
        elif word == "numkeys":
            line.append(count)
        elif word[0].isupper():
            line.append(word.split("|")[0])
        elif "lex" in name and word in ("min", "max"):
            line.append("-")
        else:
            line.append(ARGUMENTS.get(word, "1"))
    return [*name.split(), *line, *(["1"] if "STREAMS" in words else [])]


class Access(Case):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.file, cls.token = cls.folder / "tokens", {}
        for name, flags in USERS.items():
            command = [PEERAGE, "token", "create", name, *flags, "--tokens-file", cls.file]
            printed = subprocess.check_output(command, stderr=subprocess.DEVNULL, text=True)
            cls.token[name] = printed.strip()
        flags = ["--durability", "os", "--shards", 1, "--notify-keyspace-events", "E$"]
        cls.nodes = cls.cluster(3, "--tokens-file", cls.file, *cls.secret(), *flags)

    def setUp(self):
        self.root = self.json("root")
        if not self.root.json("GET", key="secret")["ok"]:
            self.create_buckets()
            self.create_keys()
        self.before = self.foreign_keys()
        self.assertGreater(len(self.before), 20)

    def tearDown(self):
        self.assertEqual(self.foreign_keys(), self.before)

    def create_buckets(self):
        for cmd, bucket, policy in [
            ("BUCKET_SET", "default", {"search": "text", "merge": "max", "prefix": "secret#"}),
            ("BUCKET_SET", "db2", {"single_partition": True}),
            ("BUCKET_SET", "db3", {"search": "text"}),
            ("BUCKET_CREATE", "alone", {"search": "text"}),
            ("BUCKET_CREATE", "secrets", {"search": "text"}),
            ("BUCKET_CREATE", "articles", {"search": "text"}),
        ]:
            reply = self.root.json(cmd, bucket=bucket, **policy)
            self.assertTrue(reply["ok"], reply)
        for node in self.nodes:
            client = self.json("root", node)
            wait_for("the buckets", lambda it=client: it.json("BUCKETS")["epoch"] >= reply["epoch"])

    def create_keys(self):
        client = self.redis("root")
        for bucket, prefix in [("default", FOREIGN), ("db2", FOREIGN), ("db1", OWN)]:
            client.call("KV.BUCKET", bucket)
            for kind, line in TYPES.items():
                self.assertNotIsInstance(client.say(line.format(prefix + kind, "secret")), Error)
        for bucket, key in [("db2", ""), ("secrets", OWN), ("default", "secret")]:
            for value in ("a secret", "another secret"):
                reply = self.root.json("SET", bucket=bucket, key=key, value=value)
                self.assertTrue(reply["ok"], reply)
        for value in ("a secret", "another secret"):
            self.root.json("SET", key="secret siblings", value=value, context="")
        wait_for("the index", lambda: self.root.json("SEARCH", query="secret", fresh=True)["ok"])

    def foreign_keys(self):
        found = {}
        for bucket in ("default", "db1", "db2", "secrets"):
            page = self.root.json("SCAN", bucket=bucket, values=True, level="quorum")
            self.assertEqual(page["cursor"], "0")
            for item in page["items"]:
                if bucket in ("db1", "secrets") or not item["key"].startswith((OWN, "cart:")):
                    found[bucket, item["key"]] = item
        return found

    def connect(self, node):
        client = Client(node or self.nodes[0])
        self.addCleanup(client.close)
        return client

    def redis(self, user, node=None):
        client = self.connect(node)
        self.assertEqual(client.call("AUTH", user, self.token[user]), "OK")
        return client

    def json(self, user, node=None):
        client = self.connect(node)
        self.assertTrue(client.json("AUTH", user=user, token=self.token[user])["ok"])
        return client

    def refused(self, reply):
        self.assertTrue(is_refused(reply), reply)

    def test_every_redis_command_with_keys(self):
        clients = [self.redis("shop", node) for node in self.nodes]
        elsewhere = self.redis("shop")
        elsewhere.say("SELECT 1")
        commands = [it for it in usages(self.redis("root")) if KEY_WORDS & set(it[2])]
        commands = [it for it in commands if it[0] != "cluster keyslot"]
        self.assertGreater(len(commands), 150)
        for number, (name, group, words) in enumerate(commands):
            client, kind = clients[number % 3], group if group in TYPES else "string"
            own = [OWN + kind for word in words if word in KEY_WORDS]
            with self.subTest(command=name):
                if len(own) > 1:
                    client.say(TYPES[kind].format(OWN + kind, "own"))
                for index in range(len(own)):
                    keys = [*own[:index], FOREIGN + kind, *own[index + 1 :]]
                    self.check_foreign_key(client, fill(name, words, keys), len(own))
                self.refused(elsewhere.call(*fill(name, words, own)))
                reply = client.call(*fill(name, words, own))
                self.assertFalse(is_refused(reply), reply)
                client.say("UNWATCH")

    def check_foreign_key(self, client, command, keys):
        self.refused(client.call(*command))
        client.say("MULTI")
        self.refused(client.call(*command))
        self.assertRegex(client.say("EXEC"), "^EXECABORT")
        reply = client.call("EVAL", RELAY, 1, OWN, *command)
        if not is_refused(reply):
            self.assertNotIn("secret", str(reply))
            # A command of several keys may end before it comes to this one.
            if keys == 1:
                self.assertRegex(reply, "not (supported in a|allowed from) script")

    def test_every_redis_command_without_keys(self):
        other = self.redis("root")
        other.say("CLIENT SETNAME secret")
        other.say("SUBSCRIBE secret")
        commands = [it for it in usages(self.redis("root")) if not KEY_WORDS & set(it[2])]
        self.assertGreater(len(commands), 70)
        self.assertLess({"slowlog get", "slowlog reset", "config set"}, {it[0] for it in commands})
        for name, _, words in commands:
            with self.subTest(command=name):
                client = self.redis("shop")
                reply = client.call(*fill(name, words, []))
                client.close()
                if HARMLESS.fullmatch(name):
                    self.assertFalse(is_refused(reply), reply)
                    self.assertNotIn("secret", str(reply))
                else:
                    self.refused(reply)
        client = self.redis("shop")
        self.assertEqual(client.say("CLIENT KILL USER root"), 0)
        self.assertEqual(client.say("INFO keyspace commandstats"), "")
        self.assertIn("loading:0", client.say("INFO"))
        self.refused(client.say("PUBSUB NUMSUB news secret"))
        client.say("SELECT 1")
        for line in ("KEYS *", "SCAN 0", "DBSIZE", "RANDOMKEY", "FLUSHDB", "KV.CONFLICTS"):
            self.refused(client.say(line))

    def test_every_json_command(self):
        # This protocol has no table, so the node says which words of its source are commands.
        search = [it for it in (ROOT / "src/core/api").rglob("*.rs") if "search" in str(it)]
        files = [*(ROOT / "src/core/wire/json").rglob("*.rs"), *search]
        words = {it for file in files for it in re.findall(r'"([A-Z_]+)"', file.read_text())}
        probe = self.json("root")

        def is_command(word):
            return "Unknown command" not in str(probe.json(word, dry_run=True, bucket="probe"))

        commands = [word for word in sorted(words - {"AUTH", "SUBSCRIBE"}) if is_command(word)]
        self.assertGreater(len(commands), 40)
        self.assertLess({"TOP", "KEY_SIZES", "BUCKET_REMOVE", "SEARCH_PHRASE"}, set(commands))
        client = self.json("shop")

        def send(cmd, key, **more):
            fields = {"key": key, "keys": [OWN, key], "value": "1", "by": 1}
            fields["items"] = [{"key": it, "value": "1"} for it in (OWN, key)]
            fields |= dict.fromkeys(("query", "phrase", "term"), "secret")
            fields |= {
                "CHANGES": {"snapshot": True},
                "EXPIRE": {"ttl": 1000},
                "OUTCOME": {"request_id": uuid.uuid4().hex},
                "SEARCH_PREFIX": {"prefix": "sec"},
                "SET_PART": {"type": "set", "value": ["1"], "upload": "u", "part": 1, "last": True},
            }.get(cmd, {})
            return client.json(cmd, **fields, **more)

        allowed = set()
        for cmd in commands:
            with self.subTest(command=cmd):
                for bucket in ("db1", "secrets", "nowhere"):
                    self.assertEqual(send(cmd, OWN, bucket=bucket).get("code"), "not_permitted")
                reply = send(cmd, FOREIGN + "string")
                if cmd in HARMLESS_JSON:
                    self.assertTrue(reply["ok"], reply)
                    self.assertNotIn("secret", str(reply))
                elif cmd == "SEARCH_SEMANTIC":
                    self.assertEqual(reply["code"], "not_supported", reply)
                else:
                    self.assertEqual(reply.get("code"), "not_permitted", reply)
                    if send(cmd, OWN + "json").get("code") != "not_permitted":
                        allowed.add(cmd)
        keyed = "APPEND BULK_SET DELETE EXPIRE EXPLAIN GET GET_PART INCR INCRBYFLOAT MGET OUTCOME"
        keyed += " EMBEDDING FIND_SIMILAR SNAPSHOT_CLOSE SNAPSHOT_KEY SNAPSHOT_PART"
        self.assertEqual(allowed, {*keyed.split(), "PERSIST", "SET", "SET_PART", "TTL"})
        for fields in ({"if_value": "secret"}, {"type": "set"}):
            reply = client.json("SET", key=FOREIGN + "string", value=["1"], **fields)
            self.assertEqual(reply["code"], "not_permitted")

    def test_every_http_route(self):
        node = self.nodes[0]
        paths = node.get("/openapi.json").json["paths"]
        routes = [(path, *it) for path, item in paths.items() for it in item.items()]
        self.assertGreater(len(routes), 19)

        def send(path, method, operation, bucket, key):
            known = {it["name"] for it in operation.get("parameters", []) if it["in"] == "query"}
            given = {"bucket": bucket, "query": "secret", "values": "true", "snapshot": "true"}
            query = "&".join(f"{name}={given[name]}" for name in known & given.keys())
            body = {
                "putKey": "1",
                "editKey": '{"command": "PEXPIRE", "arguments": ["900000"]}',
                "batch": json.dumps({"bucket": bucket, "items": [{"key": key, "value": "1"}]}),
                "changeBucket": '{"level": "one"}',
                "postChanges": json.dumps({"bucket": bucket, "snapshot": True}),
            }.get(operation["operationId"])
            target = path.format(bucket=bucket, key=quote(key))
            token = self.token["shop"]
            return node.request(method.upper(), f"{target}?{query}", body, token=token)

        for route in routes:
            path, name = route[0], route[2]["operationId"]
            with self.subTest(route=name):
                response = send(*route, "default", FOREIGN + "string")
                if name in HARMLESS_ROUTES:
                    self.assertEqual(response.status, 200, response.body)
                    self.assertNotIn(b"secret", response.body)
                    self.assertNotIn(b'"db1"', response.body)
                else:
                    self.assertEqual(response.status, 403, response.body)
                    self.assertEqual(response.json["code"], "not_permitted")
                if name not in HARMLESS_ROUTES - {"scan", "search", "conflicts"}:
                    self.assertEqual(send(*route, "secrets", OWN).status, 403)
                if "{key}" in path or name == "batch":
                    self.assertIn(send(*route, "default", OWN + "http").status, (200, 204, 404))

    def test_lists_and_counts_have_exactly_the_keys_of_the_user(self):
        client, own = self.redis("shop"), ["cart:1", "cart:2", OWN + "1"]
        for database in (0, 2):
            client.call("SELECT", database)
            self.assertEqual(client.say("FLUSHDB"), "OK")
            self.assertIsNone(client.say("RANDOMKEY"))
            for key in own:
                client.call("SET", key, 1)
            found, cursor = [], None
            while cursor != "0":
                cursor, page = client.call("SCAN", cursor or 0, "COUNT", 2)
                found += page
            self.assertEqual(sorted(found), own)
            self.assertEqual(sorted(client.say("KEYS *")), own)
            self.assertEqual(client.say("DBSIZE"), 3)
            self.assertIn(client.say("RANDOMKEY"), own)
        # Only a single-partition bucket lists its keys in scripts and transactions.
        self.assertEqual(sorted(client.call("EVAL", RELAY, 0, "KEYS", "*")), own)
        self.assertEqual([client.say(it) for it in ("MULTI", "DBSIZE", "EXEC")][-1], [3])
        self.refused(client.call("EVAL", RELAY, 0, "GET", ""))
        self.assertEqual(self.json("shop").json("COUNT")["count"], 3)
        self.assertEqual(sorted(self.json("moving").json("KEYS")["keys"]), own[:2])

    def test_keys_move_only_to_the_databases_of_the_user(self):
        client = self.redis("shop")
        client.say("SET cart:moved 1")
        for command in ("MOVE cart:moved 1", "COPY cart:moved cart:copy DB 1"):
            self.refused(client.say(command))
            self.refused(client.call("EVAL", RELAY, 0, *command.split()))
        self.refused(client.call("EVAL", RELAY, 0, "COPY", "cart:moved", "secret", "DB", 2))
        self.assertEqual(client.say("MOVE cart:moved 2"), 1)

    def test_a_script_that_leaves_the_scope_applies_nothing(self):
        script = f"redis.call('SET', '{OWN}mark', 1) pcall(redis.call, unpack(ARGV)) return 1"
        for node in self.nodes:
            client = self.redis("shop", node)
            client.call("DEL", OWN + "mark")
            digest = client.call("SCRIPT", "LOAD", script)
            for command in (["GET", FOREIGN + "string"], ["PUBLISH", "secret", "1"]):
                self.refused(client.call("EVALSHA", digest, 0, *command))
                client.say("MULTI")
                client.call("EVAL", script, 0, *command)
                self.refused(client.say("EXEC"))
            self.assertIsNone(client.call("GET", OWN + "mark"))
            self.assertEqual(client.call("EVAL", script, 0, "PUBLISH", "news", "1"), 1)
            self.assertEqual(client.call("GET", OWN + "mark"), "1")
            client.say("SELECT 1")
            self.refused(client.call("EVAL", "return 'new'", 0))
            self.assertEqual(client.say("PING"), "PONG")

    def test_a_transaction_does_not_run_without_its_watch(self):
        block = ("MULTI", "SET cart:watched 1", "EXEC")
        client = self.redis("shop")
        self.refused(client.say("WATCH secret"))
        self.assertEqual([client.say(it) for it in block[:2]], ["OK", "QUEUED"])
        self.assertIn("the WATCH before this transaction failed", str(client.say("EXEC")))
        client = self.redis("root")
        client.say("WATCH secret")
        client.call("HELLO", 2, "AUTH", "shop", self.token["shop"])
        self.refused([client.say(it) for it in block][-1])

    def test_a_user_of_a_whole_bucket_searches_it(self):
        client = self.json("author")
        client.json("SET", bucket="articles", key="a", value="no secret")

        def search():
            reply = client.json("SEARCH", bucket="articles", query="secret", fresh=True)
            return reply["ok"] and reply

        found = wait_for("the index", search)
        self.assertEqual(([hit["key"] for hit in found["hits"]], found["total"]), (["a"], 1))
        self.assertEqual(client.json("SEARCH", query="secret")["code"], "not_permitted")
        self.assertEqual(client.json("INDEX_REBUILD", bucket="articles")["code"], "not_permitted")

    def test_a_document_index_shows_a_user_only_the_keys_of_its_scope(self):
        root, client = self.redis("root"), self.redis("shop")
        self.assertEqual(root.say("FT.CREATE things SCHEMA 1 TAG"), "OK")
        self.addCleanup(root.say, "FT.DROPINDEX things")
        client.say("HSET cart:thing 1 own")
        self.addCleanup(root.say, "DEL cart:thing")
        query = "FT.SEARCH things @1:{own|secret} NOCONTENT"
        wait_for("the index", lambda: {"cart:thing", FOREIGN + "hash"} <= set(root.say(query)))
        self.assertIn("cart:thing", client.say(query))
        for line in (query, "FT.SEARCH things *", "FT.AGGREGATE things * LOAD 2 @__key @1"):
            reply = client.say(line)
            self.assertIn("cart:thing", str(reply))
            self.assertNotIn("secret", str(reply))
        self.assertEqual(client.say("FLUSHDB"), "OK")
        self.assertEqual(client.say("FT._LIST"), ["things"])
        client.say("SELECT 1")
        for line in ("FT._LIST", "FT.INFO things", query):
            self.refused(client.say(line))

    def test_a_user_with_prefixes_searches_as_if_there_were_no_other_keys(self):
        own = {f"cart:{it}": "red " * it + f"apple pie{it}" for it in range(1, 9)}
        own[OWN + "pear"] = "green pear"
        foreign = {f"car{it}": "red apple pies, secret" for it in ("", "s", "t", "t;", "u")}
        own["cart:box"] = '{"size":1,"color":"red"}'
        foreign["carbox"] = '{"size":2,"color":"gold","pin":7}'
        for bucket, values in [("db3", own | foreign), ("alone", own)]:
            for key, value in values.items():
                self.assertTrue(self.root.json("SET", bucket=bucket, key=key, value=value)["ok"])
        self.root.json("SET", bucket="db3", key="Yg==", value="/w==", encoding="base64")

        def search(client, bucket, cmd, fields):
            def attempt():
                reply = client.json(cmd, bucket=bucket, fresh=True, **fields)
                # A cursor belongs to its bucket.
                return reply["ok"] and reply | {"cursor": "cursor" in reply}

            return wait_for("the index", attempt)

        for number, (cmd, fields) in enumerate([
            ("SEARCH", {"query": "red apple", "limit": 3}),
            ("SEARCH", {"query": "pear OR secret"}),
            ("SEARCH", {"query": "size:>0", "sort": "-size", "count_by": ["color", "pin"]}),
            ("SEARCH", {"query": "pin:*"}),
            ("SEARCH_PHRASE", {"phrase": "red apple"}),
            ("SEARCH_PREFIX", {"prefix": "pie"}),
            ("TERM_FREQUENCY", {"term": "apple"}),
            ("TERMS", {}),
        ]):
            with self.subTest(command=cmd):
                client = self.json("seeker", self.nodes[number % 3])
                expected = search(self.root, "alone", cmd, fields)
                self.assertNotEqual(search(self.root, "db3", cmd, fields), expected)
                self.assertEqual(search(client, "db3", cmd, fields), expected)

    def test_subscribers_get_only_their_channels(self):
        subscriber, publisher = self.redis("shop"), self.redis("shop", self.nodes[1])
        for line in ("SUBSCRIBE news secret", "PSUBSCRIBE shop*", "PSUBSCRIBE news*"):
            self.refused(subscriber.say(line))
        self.assertEqual(subscriber.say("PSUBSCRIBE shop.*"), ["psubscribe", "shop.*", 1])
        self.assertEqual(publisher.say("PUBLISH shop.paid 7"), 1)
        self.assertEqual(subscriber.read(), ["pmessage", "shop.*", "shop.paid", "7"])
        publisher.say("MULTI")
        self.refused(publisher.say("PUBLISH newsletter 1"))

    def test_keyspace_notifications_name_only_the_keys_of_the_user(self):
        subscriber, writer = self.redis("shop"), self.redis("root", self.nodes[1])
        self.assertEqual(subscriber.say("PSUBSCRIBE __key*"), ["psubscribe", "__key*", 1])
        for database, key in [(0, FOREIGN + "heard"), (1, OWN + "heard")]:
            for line in (f"SELECT {database}", f"SET {key} 1", f"DEL {key}"):
                self.assertNotIsInstance(writer.say(line), Error)
        for line in ("PUBLISH __keyevent@0__:set secret", "SELECT 0", f"SET {OWN}heard 1"):
            self.assertNotIsInstance(writer.say(line), Error)
        self.assertEqual(subscriber.read()[2:], ["__keyevent@0__:set", OWN + "heard"])
        writer.say(f"DEL {OWN}heard")

    def test_open_connections_get_a_changed_scope(self):
        node = self.nodes[2]
        subscriber, queued = self.redis("moving", node), self.redis("moving", node)
        subscriber.say("HELLO 3")
        subscriber.say("SUBSCRIBE before")
        self.assertEqual([queued.say(it) for it in ("MULTI", "PUBLISH before 1")][-1], "QUEUED")
        self.file.write_text(self.file.read_text().replace("channel=before", "channel=after"))
        node.process.send_signal(signal.SIGHUP)
        node.wait_log("tokens reloaded")
        self.refused(queued.say("EXEC"))
        self.assertEqual(subscriber.say("SUBSCRIBE after"), ["subscribe", "after", 2])
        publisher = self.redis("root", node)
        publisher.say("PUBLISH before 1")
        publisher.say("PUBLISH after 2")
        self.assertEqual(subscriber.read(), ["message", "after", "2"])

    def test_the_command_line_shows_scopes_and_works_within_them(self):
        file = ("--tokens-file", self.file)
        listed = cli("token", "list", *file)
        self.assertIn("admin root\n", listed)
        self.assertIn("write author bucket=articles\n", listed)
        for prefix in ("", "shop:*"):
            cli("token", "create", "wrong", "--prefix", prefix, *file, code=2)
        self.assertEqual(cli("token", "list", *file), listed)
        flags = ("--addr", self.nodes[0].addr, "--type", "set")
        environment = {"PEERAGE_TOKEN": self.token["shop"]}
        cli("set", "cart:set", '["a"]', *flags, env=environment)
        self.assertEqual(self.redis("shop").say("SMEMBERS cart:set"), ["a"])
        exported = cli("export", *flags[:2], "--bucket", "default", env=environment).splitlines()
        keys = [json.loads(line)["key"] for line in exported if line.startswith("{")]
        self.assertIn("cart:set", keys)
        self.assertCountEqual(keys, self.redis("shop").say("KEYS *"))
