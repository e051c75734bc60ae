"""The replies of the JSON commands: those of fakeredis, and those that Redis documents.

fakeredis departs from Redis for paths that select nothing or the wrong type, for indexes out of
range, for a negative stop, for arrays directly within arrays, and for a GET of one `$` path. So
only the fixed examples have those.
"""

import json
import random
import shlex

import fakeredis
import redis
from harness.case import Case

NAMES = ["a", "b", "c"]
SCALARS = [None, True, False, 7, -3, 2.5, "", "x", 'q"\\,]']
#: The commands that return JSON text, into which fakeredis puts blanks.
WITH_TEXT = {"GET", "ARRPOP", "NUMINCRBY", "NUMMULTBY"}

#: Each line has a command, without `JSON.`, and its reply as JSON or a part of its error. A reply
#: in single quotes is a string. A second reply is that of RESP3.
EXAMPLES = r"""
SET k $ '{"a":2, "b": 3, "nested": {"a": 4, "b": null}}' -> "OK"
GET k $..b -> '[3,null]'
GET k ..a $..b -> '{"..a":[2,4],"$..b":[3,null]}'
GET k a .nested.b a -> '{"a":2,".nested.b":null}'
GET k INDENT _ NEWLINE / SPACE + NOESCAPE $.nested -> '[/_{/__"a":+4,/__"b":+null/_}/]'
GET k .nothing -> ERR Path '.nothing' does not exist
GET k $.nothing -> '[]'
GET absent $ -> null
MGET k absent $..a -> ["[2,4]", null]
MGET k k .nothing -> [null, null]
TYPE k $..b -> ["integer", "null"] -> [["integer", "null"]]
TYPE k -> "object" -> ["object"]
TYPE absent -> null -> [null]
SET k $..a 3 -> "OK"
SET k $.c '[]' XX -> null
SET k $.c '[]' NX -> "OK"
SET k $.c 1 NX -> null
SET k $.x.y 1 -> null
SET k $.c[0] 1 -> ERR array index out of range
SET k $..x 1 -> ERR wrong static path
SET k $ '{' -> ERR EOF while parsing
SET k $ 1 FPHA FP16 -> ERR JSON.SET with FPHA is not supported
SET absent $.a 1 -> ERR new objects must be created at the root
SET absent $ 1 XX -> null
MSET k $.a 0 absent $.a 0 -> ERR new objects must be created at the root
GET k -> '{"a":3,"b":3,"nested":{"a":3,"b":null},"c":[]}'
MSET k $ '{"f":1}' k $.g 2 other . '"x"' -> "OK"
MGET k other . -> ["{\"f\":1,\"g\":2}", "\"x\""]

SET k $ '{"a":"b","b":[{"a":2}, {"a":5}, {"a":"c"}]}' -> "OK"
NUMINCRBY k $.a 2 -> '[null]' -> [null]
NUMINCRBY k $..a 2 -> '[null,4,7,null]' -> [null, 4, 7, null]
NUMMULTBY k .b[1].a 0.5 -> '3.5' -> [3.5]
NUMMULTBY k .b[1].a 2 -> '7.0' -> [7.0]
NUMINCRBY k .a 1 -> WRONGTYPE wrong type of path value - expected number but found string
NUMINCRBY k $..a 9223372036854775804 -> ERR result is not a number
NUMINCRBY k .b[0].a 9223372036854775803 -> '9223372036854775807' -> [9223372036854775807]
NUMMULTBY k .b[1].a 1e308 -> ERR result is not a number
NUMINCRBY absent $ 1 -> ERR could not perform this operation on a key that doesn't exist

SET k $ '{"a":"foo", "nested": {"a": "hello"}, "nested2": {"a": 31}, "on": true}' -> "OK"
STRAPPEND k $..a '"baz"' -> [6, 8, null]
STRLEN k $..a -> [6, 8, null]
STRAPPEND k a '"\u00e9\n"' -> 9
STRAPPEND k a 1 -> WRONGTYPE
STRLEN absent -> null
TOGGLE k $.* -> [null, null, null, 0]
TOGGLE k on -> "true"
OBJKEYS k $.* -> [null, ["a"], ["a"], null]
OBJLEN k -> 4
OBJLEN k .nothing -> null
DEBUG MEMORY k $.nested2 -> [8]
DEL k $..a -> 3
GET k $ -> '[{"nested":{},"nested2":{},"on":true}]'
SET k $.nested '{"nested":{"nested":1}}' -> "OK"
MERGE k $..nested '{}' -> ERR JSON.MERGE of a value together with one inside it
FORGET k $..nested -> 1
DEL k -> 1
DEL k -> 0

SET k $ '{"obj":{"a":1}, "arr":[1], "str":"foo", "bool":true, "int":42, "float":3.14}' -> "OK"
CLEAR k $.* -> 4
CLEAR k $.* -> 0
GET k -> '{"obj":{},"arr":[],"str":"foo","bool":true,"int":0,"float":0}'
RESP k $.obj -> [["{"]]
SET k $ '{"a":[true,null,2.5,"x"]}' -> "OK"
RESP k -> ["{", "a", ["[", "true", null, "2.5", "x"]] -> ["{", "a", ["[", "true", null, 2.5, "x"]]

SET k $ '{"a":2}' -> "OK"
MERGE k $.b 8 -> "OK"
MERGE k $.a '[10,12]' -> "OK"
GET k -> '{"a":[10,12],"b":8}'
MERGE k $ '{"a":null}' -> "OK"
GET k $ -> '[{"b":8}]'
SET k $ '{"f1": {"a":1}, "f2":{"a":2}}' -> "OK"
MERGE k $ '{"f1": null, "f2":{"a":3, "b":4}, "f3":[2,4,6]}' -> "OK"
GET k -> '{"f2":{"a":3,"b":4},"f3":[2,4,6]}'

SET k $ '{"a":[[1],[]],"b":0}' -> "OK"
ARRAPPEND k $..* 2 '{}' -> [4, null, 3, 2, null]
ARRINSERT k a[0] -1 '"x"' 2.0 -> 5
GET k a -> '[[1,2,"x",2.0,{}],[2,{}],2,{}]'
ARRINSERT k $.a[*] 3 0 -> ERR index out of bounds
ARRINDEX k $.a[*] '{}' -> [4, 1, null, null]
ARRINDEX k a[0] 2.0 -> 3
ARRINDEX k a[0] 2 2 -> -1
ARRINDEX k a[0] '{}' 0 -1 -> -1
ARRLEN k $.a[:2] -> [5, 2]
ARRLEN k b -> WRONGTYPE wrong type of path value - expected array but found integer
ARRPOP k $.a[*] 99 -> ["{}", "{}", null, null]
ARRTRIM k $.a[0,1] 1 99 -> [3, 0]
ARRPOP k a[1] -> null
ARRPOP k a[0] -99 -> '2'
ARRTRIM k a 0 -2 -> 3
GET k a -> '[["x",2.0],[],2]'

SET k $ '[{"n":"x","p":8.95,"i":1},{"n":"y","p":12},{"n":"z","p":8,"i":2}]' -> "OK"
GET k '$[?(@.p<10)].n' -> '["x","z"]'
GET k '$..[?(@.i && @.n != "x" || @.p >= 12.0)].n' -> '["y","z"]'
GET k '$[?(@.n =~ "x")]' -> the operator =~ is not supported
DEL k '$[?(@.p>8)]' -> 2
GET k -> '[{"n":"z","p":8,"i":2}]'
"""


def draw_value(chance, levels, kinds=("scalar", "array", "object")):
    kind = chance.choice(kinds) if levels else "scalar"
    count = chance.randint(1, 3)
    if kind == "array":
        return [draw_value(chance, levels - 1, ("scalar", "object")) for _ in range(count + 1)]
    if kind == "object":
        return {name: draw_value(chance, levels - 1) for name in chance.sample(NAMES, count)}
    return chance.choice(SCALARS)


def descendants(value, path=""):
    """Each value in a document, after its path without the `$`."""
    yield path, value
    if isinstance(value, dict):
        for name, child in value.items():
            yield from descendants(child, f"{path}.{name}")
    elif isinstance(value, list):
        for index, child in enumerate(value):
            yield from descendants(child, f"{path}[{index}]")


def draw_command(chance, document):
    """A command that suits some value of a document: its name, and the words after its key."""
    steps, value = chance.choice(list(descendants(document)))
    path, name = chance.choice([f"${steps}", steps or "."]), chance.choice(NAMES)
    text = json.dumps(draw_value(chance, 2, ("scalar", "object") if steps else ("object",)))
    scalar, condition = json.dumps(chance.choice(SCALARS)), chance.choice(["NX", "XX"])
    commands = [("GET", steps or "."), ("GET", f"${steps}", f"$..{name}")]
    commands += [("TYPE", path), ("DEL", path)]
    commands += [("SET", path, text), ("SET", path, text, condition), ("MSET", path, text)]
    if isinstance(value, dict):
        commands += [("OBJKEYS", path), ("OBJLEN", path), ("CLEAR", path), ("FORGET", f"$..{name}")]
        commands += [("SET", f"${steps}.{name}", text, condition)]
        commands += [("MERGE", path, json.dumps({chance.choice(list(value)): None, "d": {"e": 1}}))]
    elif isinstance(value, list):
        index, other = (chance.randrange(-len(value), len(value)) for _ in range(2))
        commands += 2 * [
            ("ARRLEN", path),
            ("ARRAPPEND", path, text, scalar),
            ("ARRINSERT", path, index, text, scalar),
            ("ARRINDEX", path, scalar, index, other),
            ("ARRPOP", path, index),
            ("ARRTRIM", path, index, other % len(value)),
        ]
    elif isinstance(value, str):
        commands += 2 * [("STRLEN", path), ("STRAPPEND", path, '"y\\n"')]
    elif isinstance(value, bool):
        commands += 4 * [("TOGGLE", f"${steps}")]
    elif value is not None:
        number = chance.choice([2, -1, 0.5])
        commands += 2 * [("NUMINCRBY", path, number), ("NUMMULTBY", path, number)]
    return chance.choice(commands)


def parsed(reply):
    """A reply with its JSON text parsed. Objects become tuples, so that their order counts."""
    if isinstance(reply, list):
        return [parsed(it) for it in reply]
    return json.loads(reply, object_pairs_hook=tuple) if isinstance(reply, str) else reply


def outcome(client, document, name, *words):
    """The reply to a command on a document, and the document afterwards."""
    client.execute_command("JSON.SET", "k", "$", json.dumps(document))
    reply = client.execute_command(f"JSON.{name}", "k", *words)
    after = client.execute_command("JSON.GET", "k", "$")
    return parsed(reply) if name in WITH_TEXT else reply, parsed(after)


class Replies(Case):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        [cls.server] = cls.cluster(1, "--durability", "os")

    def client(self, protocol):
        options = {"protocol": protocol, "decode_responses": True}
        client = self.enterContext(redis.Redis("127.0.0.1", self.server.port, **options))
        client.flushall()
        return client

    def test_random_commands_do_what_they_do_in_fakeredis(self):
        for protocol in (2, 3):
            ours, chance = self.client(protocol), random.Random(protocol)
            other = fakeredis.FakeRedis(protocol=protocol, decode_responses=True)
            for _ in range(400):
                document = draw_value(chance, 3, ("object",))
                command = draw_command(chance, document)
                found, expected = (outcome(it, document, *command) for it in (ours, other))
                self.assertEqual(found, expected, (protocol, document, command))

    def test_examples(self):
        for protocol in (2, 3):
            client = self.client(protocol)
            for line in filter(None, EXAMPLES.splitlines()):
                command, *replies = line.split(" -> ")
                expected = replies[0 if protocol == 2 else -1]
                with self.subTest(line, protocol=protocol):
                    self.check(client, shlex.split(f"JSON.{command}"), expected)

    def check(self, client, words, expected):
        try:
            reply = client.execute_command(*words)
        except redis.ResponseError as error:
            self.assertIn(expected, f"ERR {error}")
        else:
            wanted = expected[1:-1] if expected.startswith("'") else json.loads(expected)
            self.assertEqual(repr(reply), repr(wanted))

    def test_libraries_find_the_module(self):
        client = self.client(2)
        self.assertEqual([it["name"] for it in client.module_list()], ["ReJSON", "search"])
        self.assertIn("json.set", client.execute_command("COMMAND", "INFO", "json.set"))
