"""The FT commands on three nodes: against a plain model, and with the other features."""

import contextlib
import json
import math
import random
import struct
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import redis
from harness import PEERAGE, ErrorReply, cli, wait_for, wait_healthy
from harness.case import Case

WORDS = ["ant", "bee", "cat", "dog", "elk"]
DIMENSIONS = 8
METRICS = {
    "L2": lambda a, b: math.dist(a, b) ** 2,
    "IP": lambda a, b: 1 - dot(a, b),
    "COSINE": lambda a, b: 1 - dot(a, b) / (math.hypot(*a) * math.hypot(*b)),
}


def words(command):
    return command.split()


def dot(left, right):
    return sum(a * b for a, b in zip(left, right, strict=True))


def blob(vector):
    return struct.pack(f"<{len(vector)}f", *vector)


def draw_vector(chance):
    numbers = [chance.gauss(0, 1) for _ in range(DIMENSIONS)]
    return list(struct.unpack(f"<{DIMENSIONS}f", blob(numbers)))


def draw_document(chance):
    """Its padding makes some hashes large enough to be paged."""
    fields = {
        "text": " ".join(chance.sample(WORDS, 2)),
        "tags": ",".join(chance.sample(WORDS, 2)),
        "size": chance.randrange(-40, 40) / 4,
        "v": draw_vector(chance),
    }
    kept = {name: value for name, value in fields.items() if chance.random() < 0.9}
    return kept | {"padding": "x" * chance.choice([1, 1, 1, 6_000])}


def draw_filter(chance, levels):
    """A query, and a function that says which documents it matches."""
    word, (low, high) = chance.choice(WORDS), sorted(chance.sample(range(-10, 10), 2))
    kind = chance.randrange(6 if levels else 3)
    if kind == 0:
        return f"@text:{word}", lambda it: word in it.get("text", "").split()
    if kind == 1:
        return f"@tags:{{{word.upper()}}}", lambda it: word in it.get("tags", "").split(",")
    if kind == 2:
        return f"@size:[({low} {high}]", lambda it: low < it.get("size", low) <= high
    (left, first), (right, second) = (draw_filter(chance, levels - 1) for _ in range(2))
    if kind == 3:
        return f"-({left})", lambda it: not first(it)
    if kind == 4:
        return f"({left}) ({right})", lambda it: first(it) and second(it)
    return f"({left}) | ({right})", lambda it: first(it) or second(it)


class Documents(Case):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.nodes = cls.cluster(3, "--shards", 2, "--partitions", 16)

    def client(self, number=0, database=0, protocol=2):
        client = redis.Redis(port=self.nodes[number].port, db=database, protocol=protocol)
        return self.enterContext(client).execute_command

    def connect(self, number=0, database=0):
        return self.enterContext(self.nodes[number].connect(database))

    def fails(self, line, text, command):
        self.assertRaisesRegex(ErrorReply, text, line.call, *command.split())

    def create(self, name, kind, metric):
        path = "$." if kind == "JSON" else ""
        self.connect().call(
            *words(
                f"FT.CREATE {name} ON {kind} PREFIX 1 {name}: SCHEMA {path}text AS text TEXT"
                f" {path}tags AS tags TAG SEPARATOR , {path}size AS size NUMERIC {path}v AS v"
                f" VECTOR HNSW 6 TYPE FLOAT32 DIM {DIMENSIONS} DISTANCE_METRIC {metric}"
            )
        )

    def change(self, call, chance, kind, key, model):
        call("DEL", key)
        model.pop(key.encode(), None)
        if chance.random() < 0.1:
            call("SET", key, "a string is not indexed")
            return
        model[key.encode()] = document = draw_document(chance)
        if kind == "JSON":
            call("JSON.SET", key, "$", json.dumps(document))
            return
        stored = {name: blob(it) if name == "v" else it for name, it in document.items()}
        call("HSET", key, *(word for pair in stored.items() for word in pair))

    def check(self, call, chance, name, distance, model):
        query, matches = draw_filter(chance, 2)
        found = {key: it for key, it in model.items() if matches(it)}
        start, vector = chance.randrange(4), draw_vector(chance)
        options = ["LIMIT", start, 7, "PARAMS", 2, "q", blob(vector), "DIALECT", 2]

        total, *rows = call("FT.SEARCH", name, query, "SORTBY", "size", "DESC", *options)
        sizes = sorted((it.get("size", -math.inf) for it in found.values()), reverse=True)
        shown = [found[key].get("size", -math.inf) for key in rows[::2]]
        self.assertEqual((total, shown), (len(found), sizes[start : start + 7]), query)

        near = sorted((distance(it["v"], vector), key) for key, it in found.items() if "v" in it)
        radius = near[len(near) // 2][0] + 1e-4 if near else 1
        for text, expected in [
            (f"({query})=>[KNN 5 @v $q AS d]", near[:5]),
            (
                f"@v:[VECTOR_RANGE {radius} $q]=>{{$YIELD_DISTANCE_AS: d}} ({query})",
                [it for it in near if it[0] <= radius],
            ),
        ]:
            total, *rows = call("FT.SEARCH", name, text, "RETURN", 1, "d", "SORTBY", "d", *options)
            page = expected[start : start + 7]
            self.assertEqual((total, rows[::2]), (len(expected), [key for _, key in page]), text)
            for (_, shown), (exact, _) in zip(rows[1::2], page, strict=True):
                self.assertAlmostEqual(float(shown), exact, places=4)

    def test_random_queries_find_what_a_model_does_at_once_and_after_a_crash(self):
        chance, indexes = random.Random(1), []
        calls = [self.client(number) for number in range(3)]
        for kind, metric in [("HASH", "L2"), ("JSON", "COSINE"), ("HASH", "IP")]:
            name, model = f"{kind}{metric}", {}
            for number in range(60):
                self.change(calls[0], chance, kind, f"{name}:{number}", model)
            self.create(name, kind, metric)
            self.wait_indexed(name)
            for _ in range(15):
                key = f"{name}:{chance.randrange(80)}"
                self.change(chance.choice(calls), chance, kind, key, model)
                self.check(chance.choice(calls), chance, name, METRICS[metric], model)
            indexes.append((name, METRICS[metric], model))
        for node in self.nodes:
            node.kill()
        for node in self.nodes:
            node.start()
        for node in self.nodes:
            wait_healthy(node)
        for name, distance, model in indexes:
            self.wait_indexed(name)
            self.check(self.client(1), chance, name, distance, model)

    def wait_indexed(self, name, database=0):
        def is_indexed():
            info = line.call("FT.INFO", name)
            return info[info.index("indexing") + 1] == 0

        line = self.connect(database=database)
        wait_for("the index", is_indexed)

    def test_the_replies_have_the_shapes_of_redis(self):
        line = self.connect(database=1)
        commands = [
            "FT.CREATE books SCHEMA title TEXT WEIGHT 5 body TEXT year NUMERIC SORTABLE",
            "HSET b:1 title sea body war year 1951",
            "HSET b:2 title war body sea year 1869",
            "HSET b:3 title war year unknown",
            "FT.SEARCH books war NOCONTENT",
            "FT.SEARCH books @year:[1900,inf] RETURN 4 title AS name year",
            "FT.SEARCH books @title:war",
            "FT.SEARCH books * LIMIT 0 0",
            "DEL b:2",
            "FT._LIST",
        ]
        expected = [
            [2, "b:2", "b:1"],
            [1, "b:1", ["name", "sea", "year", "1951"]],
            [1, "b:2", ["body", "sea", "title", "war", "year", "1869"]],
            [2],
            1,
            ["books"],
        ]
        self.assertEqual(line.pipeline([it.split() for it in commands])[4:], expected)
        info = line.call("FT.INFO", "books")
        info = dict(zip(info[::2], info[1::2], strict=True))
        self.assertEqual((info["num_docs"], info["hash_indexing_failures"]), (1, 1))
        year = ["identifier", "year", "attribute", "year", "type", "NUMERIC", "SORTABLE"]
        self.assertEqual(info["attributes"][2], year)
        reply = self.client(2, 1, protocol=3)("FT.SEARCH", "books", "sea", "RETURN", 1, "year")
        row = {b"id": b"b:1", b"extra_attributes": {b"year": b"1951"}, b"values": []}
        self.assertEqual((reply[b"total_results"], reply[b"results"]), (1, [row]))

    def test_a_document_that_keeps_changing_is_ranked_by_the_value_that_is_shown(self):
        write, read, done = self.client(0, 6), self.client(1, 6), threading.Event()
        definition = "VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"
        write(*words(f"FT.CREATE moving SCHEMA n NUMERIC v {definition}"))
        for key, number in [("b", 5), ("c", 6), ("d", 7), ("e", 8)]:
            write("HSET", key, "n", number, "v", blob([number]))

        def move():
            while not done.is_set():
                for number in (0, 100):
                    write("HSET", "a", "n", number, "v", blob([number]))

        queries = [["*", "SORTBY", "n"], ["*=>[KNN 1 @v $q]", "PARAMS", 2, "q", blob([0])]]
        with ThreadPoolExecutor() as pool, contextlib.ExitStack() as stack:
            stack.callback(pool.submit(move).result)
            stack.callback(done.set)
            for query in queries * 15:
                _, *first = read("FT.SEARCH", "moving", *query, "LIMIT", 0, 1, "RETURN", 1, "n")
                self.assertIn(first, ([b"a", [b"n", b"0"]], [b"b", [b"n", b"5"]]))

    def test_an_aggregation_groups_filters_and_sorts(self):
        line, chance = self.connect(database=5), random.Random(2)
        line.call(*words("FT.CREATE sales SCHEMA shop TAG price NUMERIC"))
        sales = [(chance.choice(WORDS), chance.randrange(100)) for _ in range(200)]
        line.pipeline([("HSET", n, "shop", it[0], "price", it[1]) for n, it in enumerate(sales)])
        steps = (
            "APPLY (@price+1)*2 AS doubled FILTER @doubled>20&&@shop!='cat' GROUPBY 1 @shop"
            " REDUCE COUNT 0 AS n REDUCE SUM 1 @price AS sum SORTBY 2 @sum DESC MAX 3"
        )
        kept = {
            word: [p for s, p in sales if s == word and p > 9] for word in WORDS if word != "cat"
        }
        best = sorted(kept.items(), key=lambda it: -sum(it[1]))[:3]
        rows = [["shop", shop, "n", str(len(it)), "sum", str(sum(it))] for shop, it in best]
        self.assertEqual(line.call("FT.AGGREGATE", "sales", "*", *steps.split()), [4, *rows])
        self.fails(line, "`size` not loaded", "FT.AGGREGATE sales * SORTBY 1 @size")
        self.fails(line, "function upper", "FT.AGGREGATE sales * APPLY upper(@shop) AS big")
        self.fails(line, "not a number", "FT.AGGREGATE sales * APPLY @shop*2 AS twice")

    def test_an_index_is_changed_and_dropped_through_any_node(self):
        one, other = self.connect(0, 2), self.connect(1, 2)
        one.pipeline([("HSET", f"k:{n}", "a", n, "b", n % 2) for n in range(1_200)])
        one.call("SET", "k:string", "stays")
        one.call(*words("FT.CREATE i PREFIX 1 k: SCHEMA a NUMERIC"))
        self.fails(other, "Index already exists", "FT.CREATE i PREFIX 1 k: SCHEMA a NUMERIC")
        self.fails(other, "Index already exists", "FT.CREATE i SCHEMA c TAG")
        self.fails(other, "Unknown field", "FT.SEARCH i @b:{1}")
        self.fails(other, "GEO", "FT.ALTER i SCHEMA ADD c GEO")
        self.fails(self.connect(0, 3), "no such index", "FT.SEARCH i *")
        other.call(*words("FT.ALTER i SCHEMA ADD b TAG"))
        self.fails(one, "Duplicate field", "FT.ALTER i SCHEMA ADD b TAG")
        other.call(*words("FT.ALIASADD live i"))
        self.fails(one, "Alias already exists", "FT.ALIASADD live i")
        self.wait_indexed("i", 2)
        self.assertEqual(one.call(*words("FT.SEARCH live @b:{1} LIMIT 0 0")), [600])
        one.call(*words("FT.CREATE j PREFIX 1 k:11 SCHEMA a NUMERIC"))
        one.call(*words("FT.ALIASUPDATE live j"))
        self.wait_indexed("j", 2)
        self.assertEqual(other.call(*words("FT.SEARCH live * LIMIT 0 0")), [111])
        other.call("FT.DROPINDEX", "live")
        self.fails(one, "Alias does not exist", "FT.ALIASDEL live")
        self.fails(one, "Unknown index name", "FT.DROPINDEX j DD")
        replies = other.pipeline([["FT.DROPINDEX", "i", "DD"], ["KEYS", "*"], ["FT._LIST"]])
        self.assertEqual(replies, ["OK", ["k:string"], []])

    def test_a_backup_restores_an_index_with_its_aliases(self):
        line, folder = self.connect(database=4), self.folder / "backup"
        line.call(*words("FT.CREATE saved ON JSON SCHEMA $.a AS a TAG"))
        line.call(*words("FT.ALIASADD kept saved"))
        line.call("JSON.SET", "d", "$", '{"a":"x"}')
        self.nodes[0].cli("backup", "create", folder)
        [target] = self.form([self.node("target")])
        cli("backup", "restore", folder, "--addr", f"127.0.0.1:{target.port}")
        target.cli("index", "wait")
        found = self.enterContext(target.connect(4)).call("FT.SEARCH", "kept", "@a:{x}")
        self.assertEqual(found, [1, "d", ["$", '{"a":"x"}']])


class Flushes(Case):
    def test_a_flush_drops_the_indexes_of_its_databases(self):
        nodes = self.cluster(3, "--shards", 2, "--partitions", 16)
        one, other, beside = (
            self.enterContext(nodes[number].connect(database))
            for number, database in [(0, 1), (1, 1), (2, 2)]
        )
        beside.call(*words("FT.CREATE kept SCHEMA a TAG"))
        for keys in (["k"], []):
            for command in ("CREATE i SCHEMA a TAG", "CREATE j SCHEMA b TEXT", "ALIASADD live i"):
                one.call(*words(f"FT.{command}"))
            for key in keys:
                one.call("HSET", key, "a", "x")
            replies = other.pipeline([["FLUSHDB"], ["FT._LIST"], ["DBSIZE"]])
            self.assertEqual(replies, ["OK", [], 0])
            self.assertRaisesRegex(ErrorReply, "no such index", one.call, "FT.SEARCH", "live", "*")
        self.assertEqual(beside.call("FT._LIST"), ["kept"])
        one.call("FLUSHALL")
        self.assertEqual(beside.call("FT._LIST"), [])


class Graphs(Case):
    def test_a_graph_finds_most_neighbours_also_with_a_filter_and_after_a_restart(self):
        [node], chance = self.cluster(1, "--durability", "os"), random.Random(3)
        line, vectors = (
            self.enterContext(node.connect()),
            [draw_vector(chance) for _ in range(20_000)],
        )
        for start in range(0, len(vectors), 1_000):
            numbers = range(start, start + 1_000)
            client = redis.Redis(port=node.port).pipeline(transaction=False)
            for n in numbers:
                client.hset(n, mapping={"n": n % 2, "v": blob(vectors[n])})
            client.execute()
        definition = f"VECTOR HNSW 6 TYPE FLOAT32 DIM {DIMENSIONS} DISTANCE_METRIC L2"
        line.call(*words(f"FT.CREATE i SCHEMA n NUMERIC v {definition}"))
        node.cli("index", "wait")
        wait_for("a graph", lambda: list(self.folder.glob("**/index/text/graphs/*")))
        self.assertRaisesRegex(ErrorReply, "20000 matches", line.call, "FT.AGGREGATE", "i", "*")
        for _ in range(2):
            call, found = (
                self.enterContext(redis.Redis(port=node.port, protocol=2)).execute_command,
                0,
            )
            for query, step in [("*", 1), ("@n:[0 0]", 2)] * 10:
                vector, allowed = draw_vector(chance), range(0, len(vectors), step)
                best = sorted(allowed, key=lambda n, to=vector: math.dist(vectors[n], to))[:10]
                asked = [f"{query}=>[KNN 10 @v $q]", "NOCONTENT", "PARAMS", 2, "q", blob(vector)]
                _, *keys = call("FT.SEARCH", "i", *asked)
                self.assertTrue(all(int(key) in allowed for key in keys), keys)
                found += len({int(key) for key in keys} & set(best))
            self.assertGreaterEqual(found, 190)
            node.stop()
            node.start()
            wait_healthy(node)
            node.cli("index", "wait")
        self.assertNotIn("graph failed", node.log())


class Scopes(Case):
    def test_a_limited_token_finds_only_its_keys_and_changes_no_index(self):
        flags, tokens = self.tokens()
        command = [PEERAGE, "token", "create", "own", "--role", "write", "--prefix", "own:", *flags]
        limited = subprocess.check_output(command, stderr=subprocess.DEVNULL, text=True)
        [node] = self.cluster(1, *flags, *self.secret())
        admin, own = (
            self.enterContext(redis.Redis(port=node.port, password=it.strip(), protocol=2))
            for it in (tokens["admin"], limited)
        )
        (self.folder / "admin").write_text(tokens["admin"])
        node.cli("cluster", "wait", "--token-file", self.folder / "admin")
        admin.execute_command(*words("FT.CREATE i SCHEMA a TAG"))
        for key in ("own:1", "other:1"):
            admin.hset(key, "a", "x")
        self.assertEqual(own.execute_command(*words("FT.SEARCH i * NOCONTENT")), [1, b"own:1"])
        for command in ("FT.DROPINDEX i", "FT.DROPINDEX i DD", "FT.CREATE j SCHEMA a TAG"):
            with self.assertRaises(redis.exceptions.NoPermissionError):
                own.execute_command(*command.split())
        self.assertEqual(admin.dbsize(), 2)
