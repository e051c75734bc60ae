//! Fills a server, and compares two through ordinary Redis commands.

use std::collections::{BTreeMap, BTreeSet};

use crate::harness::resp::encode;
use crate::harness::{Resp, Value};

/// Every type in its small and large encodings, in the databases 0, 2 and 15.
const COMMANDS: &str = include_str!("../fixtures/rdb/commands.txt");
pub(super) const DATABASES: [u8; 3] = [0, 2, 15];
/// How far a copied expiry may lie from the original on a slow machine, in milliseconds.
const EXPIRY_TOLERANCE_MS: u64 = 20_000;

/// Sends lines of plain words in one pipeline. None may fail.
pub(super) fn send(server: &mut Resp, lines: impl IntoIterator<Item = impl AsRef<str>>) {
    let lines: Vec<_> = lines.into_iter().collect();
    for line in &lines {
        server.send(&encode(&line.as_ref().split(' ').map(str::as_bytes).collect::<Vec<_>>()));
    }
    for line in &lines {
        let reply = server.reply();
        assert!(!matches!(reply, Value::Error(_)), "{}: {reply:?}", line.as_ref());
    }
}

/// Runs the commands from which the RDB files among the fixtures were made.
pub(super) fn fill_as_fixtures(server: &mut Resp) {
    send(server, COMMANDS.lines());
}

/// Adds many keys, bytes that are not text, and collections that must go in parts.
pub(super) fn fill(server: &mut Resp) {
    fill_as_fixtures(server);
    send(server, (0..1_100).map(|key| format!("SET key:{key} {key} EX {}", 3_600 + 60 * key)));
    let long = "x".repeat(1_000);
    for n in 0..300 {
        send(
            server,
            [
                format!("RPUSH large:list {long}{n}"),
                format!("HSET large:hash f{n} {long}"),
                format!("ZADD large:zset {n}.25 {long}{n}"),
                format!("XADD large:stream 1-{n} f {long}"),
            ],
        );
    }
    send(server, ["XGROUP CREATE large:stream g 0", "EXPIRE large:list 9000", "PFADD seen a b"]);
    server.say("XREADGROUP GROUP g ann COUNT 5 STREAMS large:stream >");
    let bytes: &[u8] = b"\xff\r\n\0\"\\";
    server.call(&[b"SET", b"", bytes]);
    server.call(&[b"HSET", bytes, bytes, bytes, b"", b""]);
    server.call(&[b"XADD", b"binary", b"1-1", bytes, bytes]);
}

/// Asserts that the copy has the keys of the sources and no others, with their values and TTLs.
#[track_caller]
pub(super) fn assert_same(copy: &mut Resp, sources: &mut [Resp], databases: &[u8]) {
    for database in databases {
        let mut expected = BTreeMap::new();
        for source in &mut *sources {
            expected.extend(contents(source, *database));
        }
        let found = contents(copy, *database);
        let [ours, theirs] = [&found, &expected].map(|it| it.keys().collect::<BTreeSet<_>>());
        let odd: Vec<_> = ours.symmetric_difference(&theirs).collect();
        assert!(odd.is_empty(), "only one side has {odd:?} in database {database}");
        for ((key, (value, expiry_ms)), (original, original_ms)) in
            found.iter().zip(expected.values())
        {
            assert_eq!(value, original, "{key} in database {database}");
            let is_close = expiry_ms.abs_diff(*original_ms) < EXPIRY_TOLERANCE_MS;
            assert!(is_close, "{key} expires at {expiry_ms}, not {original_ms}");
        }
    }
}

/// The value and the expiry of each key.
fn contents(server: &mut Resp, database: u8) -> BTreeMap<String, (Vec<String>, i64)> {
    send(server, [format!("SELECT {database}")]);
    let keys = server.say("KEYS *");
    let mut ask = |command: &str| -> Vec<Value> {
        keys.array()
            .iter()
            .for_each(|key| server.send(&encode(&[command.as_bytes(), key.bytes()])));
        keys.array().iter().map(|_| server.reply()).collect()
    };
    let (kinds, expiries, strings) = (ask("TYPE"), ask("PEXPIRETIME"), ask("GET"));
    let mut found = BTreeMap::new();
    for (index, key) in keys.array().iter().enumerate() {
        let mut value = match kinds[index].bytes() {
            b"string" => vec![text(&strings[index])],
            kind => collection(server, kind, key.bytes()),
        };
        value.push(text(&kinds[index]));
        found.insert(text(key), (value, expiries[index].int()));
    }
    found
}

fn collection(server: &mut Resp, kind: &[u8], key: &[u8]) -> Vec<String> {
    let mut ask = |before: &str, after: &str| {
        let before = before.split(' ').map(str::as_bytes);
        let after = after.split_terminator(' ').map(str::as_bytes);
        server.call(&before.chain([key]).chain(after).collect::<Vec<_>>()).array().to_vec()
    };
    let sorted = |items: Vec<Value>, width| {
        let items = items.chunks(width).map(|item| text(&Value::Array(item.to_vec())));
        items.collect::<BTreeSet<_>>().into_iter().collect()
    };
    match kind {
        b"list" => ask("LRANGE", "0 -1").iter().map(text).collect(),
        b"set" => sorted(ask("SMEMBERS", ""), 1),
        b"hash" => sorted(ask("HGETALL", ""), 2),
        b"zset" => {
            let number = |score| text(score).parse::<f64>().unwrap();
            let members = ask("ZRANGE", "0 -1 WITHSCORES");
            members.chunks(2).map(|it| format!("{} {:e}", text(&it[0]), number(&it[1]))).collect()
        }
        _ => {
            let mut found: Vec<String> = ask("XRANGE", "- +").iter().map(text).collect();
            found.push(field(&ask("XINFO STREAM", ""), "last-generated-id"));
            for group in ask("XINFO GROUPS", "") {
                let name = field(group.array(), "name");
                found.extend([field(group.array(), "last-delivered-id"), name.clone()]);
                found.extend(
                    ask("XINFO CONSUMERS", &name).iter().map(|it| field(it.array(), "name")),
                );
                // The id, the consumer and the number of deliveries; not the idle time.
                for pending in ask("XPENDING", &format!("{name} - + 10000")) {
                    found.extend([0, 1, 3].map(|at| text(&pending.array()[at])));
                }
            }
            found
        }
    }
}

fn field(pairs: &[Value], name: &str) -> String {
    text(&pairs.chunks(2).find(|pair| pair[0].bytes() == name.as_bytes()).unwrap()[1])
}

pub(super) fn text(value: &Value) -> String {
    if let Value::Array(items) = value {
        format!("{:?}", items.iter().map(text).collect::<Vec<_>>())
    } else if let Value::Int(number) = value {
        number.to_string()
    } else {
        value.bytes().escape_ascii().to_string()
    }
}
