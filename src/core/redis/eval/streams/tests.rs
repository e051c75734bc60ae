//! What the differential test against Redis cannot show: the clock, writes, the stored and shown
//! forms, and damaged streams.

use bytes::Bytes;
use rand::RngExt;
use rand::seq::IndexedRandom;

use super::reads::{ReadRequest, SEEN_LAG_MS, last_id};
use crate::api::collection::stream::Document;
use crate::api::collection::{self, Kind};
use crate::api::transaction::{Statement, Transaction};
use crate::causality::{Dot, Entry};
use crate::fuzz::{self, mutate};
use crate::hash::BucketId;
use crate::redis::eval::{Effect, Environment, Keyspace, Stored, run};
use crate::redis::transaction::Builder;
use crate::redis::{Arguments, Value, commands};
use crate::time::Hlc;

const VALUE_BYTES_MAX: usize = 1 << 20;

/// Commands that use every tree. A `?` stands for a byte that is not UTF-8.
const COMMANDS: [&str; 21] = [
    "XGROUP CREATE s g? 0 MKSTREAM",
    "XGROUP CREATE s g $ ENTRIESREAD 3",
    "XADD s * a ?\"\\ a \n",
    "XADD s MAXLEN 5 * ? two",
    "XREADGROUP GROUP g? c? COUNT 1 STREAMS s >",
    "XREADGROUP GROUP g? c STREAMS s >",
    "XREADGROUP GROUP g c STREAMS s >",
    "XREADGROUP GROUP g? c STREAMS s 0",
    "XCLAIM s g c? 0 1000-1 1000-2 FORCE LASTID 2000",
    "XAUTOCLAIM s g? d 0 - COUNT 2",
    "XPENDING s g?",
    "XPENDING s g? - + 10 c",
    "XINFO STREAM s FULL",
    "XREVRANGE s + - COUNT 2",
    "XACK s g? 1000-0 1000-3",
    "XDEL s 1000-1 1000-4",
    "XSETID s 1000-2",
    "XGROUP SETID s g? 0",
    "XGROUP DELCONSUMER s g? c",
    "XGROUP DESTROY s g",
    "XTRIM s MAXLEN 1",
];

/// The key `s`, with a clock and a count of its writes.
struct Store {
    entry: Option<Entry>,
    now_ms: u64,
    writes: usize,
}

impl Store {
    fn after(lines: &[&str]) -> Self {
        let mut store = Self { entry: None, now_ms: 1_000, writes: 0 };
        for line in lines {
            assert!(!matches!(store.run(line), Value::Error(_)), "{line}");
        }
        store
    }

    fn keyspace(&self, transaction: &Transaction) -> Keyspace<'static> {
        let stored = || Stored::of(self.entry.as_slice(), None);
        let keys = transaction.keys.iter().map(|key| (key, stored()));
        Keyspace::new(Environment::new(transaction, self.now_ms, 1), keys)
    }

    fn run(&mut self, line: &str) -> Value {
        let transaction = single(line);
        let mut keyspace = self.keyspace(&transaction);
        let result = run(&mut keyspace, &transaction).unwrap();
        for (_, effect) in keyspace.into_effects() {
            self.writes += 1;
            self.entry = match effect {
                Effect::Store { payload, .. } => Some(entry(payload)),
                Effect::Delete { .. } | Effect::StoreInPages { .. } => None,
            };
        }
        result
    }

    fn shown(&self) -> Bytes {
        collection::shown(self.entry.as_ref().unwrap())
    }
}

fn statement(line: &str) -> Statement {
    let bytes: Vec<u8> = line.bytes().map(|byte| if byte == b'?' { 0xff } else { byte }).collect();
    Statement::new(bytes.split(|&byte| byte == b' ').collect::<Vec<_>>().iter())
}

fn single(line: &str) -> Transaction {
    let (statement, mut builder) = (statement(line), Builder::new(BucketId::default()));
    let arguments = Arguments::of(&statement, BucketId::default());
    builder.push(commands::find(arguments.at(0)).unwrap(), arguments).unwrap();
    builder.into_single(VALUE_BYTES_MAX)
}

fn entry(payload: Bytes) -> Entry {
    Entry { tag: Kind::Stream.tag(), ..Entry::register(Dot::default(), Hlc(0), payload) }
}

fn restore(text: &[u8], bytes_max: usize) -> Result<Bytes, String> {
    let document: Document = serde_json::from_slice(text).map_err(|error| error.to_string())?;
    Ok(document.into_trees(bytes_max)?.encode())
}

#[test]
fn automatic_ids_follow_the_clock_but_never_go_back() {
    let mut store = Store::after(&[]);
    for (now_ms, id) in [(7, "7-0"), (7, "7-1"), (3, "7-2"), (9, "9-0")] {
        store.now_ms = now_ms;
        assert_eq!(store.run("XADD s * a b"), Value::Bulk(id.into()));
    }
    store.run("XSETID s 10-18446744073709551615");
    assert_eq!(store.run("XADD s * a b"), Value::Bulk("11-0".into()));
}

#[test]
fn an_idle_consumer_does_not_write_on_every_poll() {
    let mut store = Store::after(&[
        "XGROUP CREATE s g 0 MKSTREAM",
        "XREADGROUP GROUP g c STREAMS s 0",
        "XREADGROUP GROUP g c BLOCK 0 STREAMS s >",
    ]);
    store.now_ms += SEEN_LAG_MS - 1;
    let idle = [
        "XREADGROUP GROUP g c STREAMS s >",
        "XREADGROUP GROUP g c STREAMS s 0",
        "XAUTOCLAIM s g c 0 0",
        "XCLAIM s g c 0 1",
        "XGROUP CREATECONSUMER s g c",
        "XACK s g 1",
        "XDEL s 1",
        "XTRIM s MAXLEN 0",
    ];
    for line in idle {
        store.run(line);
        assert_eq!(store.writes, 2, "{line}");
    }
    store.now_ms += 1;
    store.run("XREADGROUP GROUP g c STREAMS s 0");
    assert_eq!(store.writes, 3);
}

#[test]
fn an_entry_is_claimed_only_once_it_is_idle() {
    let mut store =
        Store::after(&["XADD s 1 a b", "XGROUP CREATE s g 0", "XREADGROUP GROUP g c STREAMS s >"]);
    let id = || Value::Bulk("1-0".into());
    store.now_ms += 50;
    assert_eq!(store.run("XCLAIM s g d 51 1 JUSTID"), Value::Array(vec![]));
    assert_eq!(store.run("XCLAIM s g d 50 1 JUSTID IDLE 20"), Value::Array(vec![id()]));
    let pending = vec![id(), Value::Bulk("d".into()), Value::Integer(20), Value::Integer(1)];
    assert_eq!(store.run("XPENDING s g IDLE 20 - + 5"), Value::Array(vec![Value::Array(pending)]));
}

#[test]
fn approximate_trimming_removes_whole_steps() {
    let lines: Vec<String> =
        (1..=450).map(|id| format!(r#"{{"id":"{id}-0","fields":[["",""]]}}"#)).collect();
    let payload = restore(format!(r#"{{"entries":[{}]}}"#, lines.join(",")).as_bytes(), 0).unwrap();
    for (options, removed) in [
        ("MAXLEN ~ 351", 0),
        ("MAXLEN ~ 350", 100),
        ("MAXLEN ~ 1", 400),
        ("MAXLEN ~ 0", 450),
        ("MAXLEN ~ 0 LIMIT 299", 200),
        ("MINID ~ 200", 100),
        ("MINID ~ 201 LIMIT 0", 200),
    ] {
        let mut store = Store { entry: Some(entry(payload.clone())), ..Store::after(&[]) };
        assert_eq!(store.run(&format!("XTRIM s {options}")), Value::count(removed), "{options}");
    }
}

#[test]
fn a_read_names_its_timeout_its_keys_and_what_a_dollar_means() {
    let line = "XREADGROUP GROUP streams block BLOCK 25 STREAMS a streams > >";
    let request = ReadRequest::parse(Arguments::of(&statement(line), BucketId::default())).unwrap();
    assert_eq!((request.block_ms, request.keys, request.ids), (Some(25), 7..9, 9..11));
    assert_eq!(single(line).keys.len(), 2);
    assert_eq!(single("XREAD STREAMS a b 0").keys, []);
    assert_eq!(single("XGROUP HELP").keys, []);

    let transaction = single("XINFO STREAM s");
    for (lines, id) in [(&[][..], "0-0"), (&["XADD s MAXLEN 0 4-2 a b"], "4-2")] {
        let mut keyspace = Store::after(lines).keyspace(&transaction);
        assert_eq!(last_id(&mut keyspace, &transaction.keys[0]).unwrap(), id);
    }
}

#[test]
fn the_stored_and_the_shown_form_are_fixed() {
    let mut store = Store::after(&[
        "XADD s 5-6 a x b y",
        "XGROUP CREATE s g 0",
        "XREADGROUP GROUP g c STREAMS s >",
    ]);
    let numbers = |all: &[u64]| all.iter().flat_map(|it| it.to_be_bytes()).collect::<Vec<_>>();
    let id = numbers(&[5, 6]);
    let trees: [&[&[u8]]; 6] = [
        &[b"\x01\x10", &id, b"\x08\x01a\x01x\x01b\x01y"],
        &[b"\x01\x00\x28", &numbers(&[5, 6, 0, 0, 1])],
        &[b"\x01\x01g\x18", &numbers(&[5, 6, 1])],
        &[b"\x01\x03\x01gc\x08", &numbers(&[1_000])],
        &[b"\x01\x12\x01g", &id, b"\x11", &numbers(&[1_000, 1]), b"c"],
        &[b"\x01\x14\x01g\x01c", &id, b"\x00"],
    ];
    let stored = store.entry.clone().unwrap();
    assert_eq!(stored.payload, trees.concat().concat());
    assert_eq!(
        (collection::length(&stored), collection::searchable(&stored)),
        (Some(1), "x\ny".into())
    );
    let shown = concat!(
        r#"{"entries":[{"id":"5-6","fields":[["a","x"],["b","y"]]}],"last_id":"5-6","#,
        r#""max_deleted_id":"0-0","entries_added":1,"groups":[{"name":"g","#,
        r#""last_delivered_id":"5-6","entries_read":1,"consumers":[{"name":"c","seen_ms":1000,"#,
        r#""pending":[{"id":"5-6","delivered_ms":1000,"deliveries":1}]}]}]}"#,
    );
    assert_eq!(store.shown(), shown);
    store.run("XGROUP DESTROY s g");
    store.run("XDEL s 5-6");
    let empty =
        r#"{"entries":[],"last_id":"5-6","max_deleted_id":"5-6","entries_added":1,"groups":[]}"#;
    assert_eq!(store.shown(), empty);
}

/// Restoring rebuilds the second tree of pending entries, so this checks that tree too.
#[test]
fn every_stream_is_restored_from_its_shown_form() {
    let (mut random, rounds) = fuzz::start(40, 5_000);
    for _ in 0..rounds {
        let mut store = Store::after(&COMMANDS[..1]);
        for _ in 0..40 {
            let line =
                COMMANDS[..random.random_range(4..=COMMANDS.len())].choose(&mut random).unwrap();
            store.run(line);
            let restored = restore(&store.shown(), VALUE_BYTES_MAX);
            assert_eq!(restored.as_ref(), Ok(&store.entry.as_ref().unwrap().payload), "{line}");
        }
    }
}

#[test]
fn a_document_that_no_stream_can_have_is_refused() {
    let store = Store::after(&COMMANDS[..7]);
    let shown = String::from_utf8_lossy(&store.shown()).into_owned();
    assert!(restore(shown.as_bytes(), VALUE_BYTES_MAX).is_ok());
    assert!(restore(shown.as_bytes(), 10).unwrap_err().contains("value_bytes_max"));
    for (old, new, reason) in [
        (r#""id":"1000-0""#, r#""id":"1000-1""#, "ascend"),
        (r#""id":"1000-0""#, r#""id":"0-0""#, "ascend"),
        (r#""id":"1000-0""#, r#""id":"1000""#, "two numbers"),
        (r#""last_id":"1000-1""#, r#""last_id":"1000-0""#, "last_id"),
        (r#""entries_added":2"#, r#""entries_added":1"#, "entries_added"),
        ("[[\"\u{fffd}\",\"two\"]]", "[]", "no field"),
        ("\"g\u{fffd}\"", "\"g\"", "twice"),
        ("\"c\u{fffd}\"", "\"c\"", "twice"),
        (r#""1000-0","delivered_ms""#, r#""1000-1","delivered_ms""#, "twice"),
        ("groups", "group", "unknown field"),
    ] {
        let error =
            restore(shown.replacen(old, new, 1).as_bytes(), VALUE_BYTES_MAX).expect_err(new);
        assert!(error.contains(reason), "{new}: {error}");
    }
}

#[test]
fn every_command_survives_a_damaged_stream() {
    let payload = Store::after(&COMMANDS[..9]).entry.unwrap().payload;
    let (mut random, rounds) = fuzz::start(200, 50_000);
    for _ in 0..rounds {
        let damaged = entry(mutate(&mut random, &[&payload]).into());
        let shown = collection::shown(&damaged);
        let text = String::from_utf8_lossy(&shown);
        assert!(serde_json::from_str::<serde_json::Value>(&text).is_ok(), "{text}");
        let mut store = Store { entry: Some(damaged), ..Store::after(&[]) };
        for line in COMMANDS.sample(&mut random, 8) {
            store.run(line);
        }
    }
}
