//! Seeded fuzzing of the commands, of stored collections and of glob patterns.

use bytes::Bytes;
use rand::RngExt;
use rand::seq::IndexedRandom;

use super::{Effect, Environment, Keyspace, Stored, run};
use crate::api::collection::paged::tests::Pages;
use crate::api::collection::paged::{Miss, Paged};
use crate::api::collection::{self, Kind};
use crate::api::transaction::Statement;
use crate::causality::{Dot, Entry};
use crate::fuzz::{self, mutate};
use crate::hash::BucketId;
use crate::limits::TRANSACTION_STEPS_MAX;
use crate::redis::transaction::Builder;
use crate::redis::{Arguments, Glob, commands};
use crate::time::Hlc;

const WORDS: &str = "string hash set list zset stream ReJSON-RL none \
    0 1 2 -1 -2 7 2147483648 9223372036854775807 \
    -9223372036854775807 -9223372036854775808 9223372036854775 18446744073709551615 0.5 1e4932 \
    -1e-4951 inf nan NX XX GT LT GET EX PX EXAT PXAT KEEPTTL PERSIST MATCH COUNT LIMIT NOVALUES \
    WITHVALUES LEFT RIGHT BEFORE AFTER RANK MAXLEN \
    BIT BYTE AND NOT SET INCRBY OVERFLOW SAT i64 u63 #1 REPLACE DB USAGE ENCODING \
    STREAMS MINID ~ - + $ > * 1-* (1 FORCE FULL \
    WITHSCORES BYSCORE BYLEX REV WEIGHTS AGGREGATE MIN MAX INCR CH [a -inf 0x1p-1074 \
    a b *[a- $..* $.a[-1] .a $..[?(@.a>1)] $..[::-2] [1,{}] {\"a\":null} \"a\" INDENT";
const PAYLOADS: &[&[u8]] = &[
    b"\x03\x00\x01a\x00\x01b\x00\x01a",
    b"\x01a\x0212\x01b\x00",
    b"\x00\x01a\x02bc",
    b"10",
    br#"{"a":[1,2.5,{"a":"x\"y","b":true}],"b":{},"c":null}"#,
    b"\x01\x01a\x08\xbf\xf0\0\0\0\0\0\0\x01\x09\xbf\xf0\0\0\0\0\0\0a\0",
];

fn entry(kind: Kind, payload: Vec<u8>) -> Entry {
    Entry { tag: kind.tag(), ..Entry::register(Dot::default(), Hlc(0), payload.into()) }
}

#[test]
fn every_command_survives_hostile_arguments_damaged_values_and_missing_pages() {
    let words: Vec<&str> = WORDS.split_whitespace().collect();
    let key_names = &words[..=words.iter().position(|&word| word == "none").unwrap()];
    let served: Vec<_> = commands::TABLE.iter().filter(|command| command.has_handler()).collect();
    let (mut random, rounds) = fuzz::start(3_000, 500_000);
    for _ in 0..rounds {
        let mut builder = Builder::new(BucketId::default());
        for command in served.sample(&mut random, 6) {
            let mut line: Vec<Vec<u8>> = vec![command.name.into()];
            if command.keys.2 == 0 && random.random() {
                line.push("1".into());
            }
            line.push(key_names.choose(&mut random).unwrap().as_bytes().into());
            for _ in 0..random.random_range(0..5) {
                let word = words.choose(&mut random).unwrap().as_bytes().to_vec();
                line.push(if random.random_ratio(1, 8) {
                    mutate(&mut random, &words)
                } else {
                    word
                });
            }
            let statement = Statement::new(line.iter());
            if command.takes(line.len()) {
                builder.push(command, Arguments::of(&statement, BucketId::default())).unwrap();
            }
        }
        let transaction = builder.into_block([].into(), 10_000);
        let (mut pages, has_pages) = (Pages::default(), random.random());
        let stored = Kind::ALL.map(|kind| {
            let payload = mutate(&mut random, PAYLOADS);
            let paged = Paged::open(kind, payload.clone().into(), 1).into_new();
            let is_paged = has_pages && kind.has_elements() && !paged.is_empty();
            entry(kind, if is_paged { pages.store(paged).into() } else { payload })
        });
        let source = &mut |id| match random.random_range(0..20) {
            0 => Err(Miss::Cold),
            1 => Ok(None),
            _ => pages.source()(id),
        };
        let keys = transaction.keys.iter().map(|key| {
            let entry = stored.iter().find(|entry| key.bytes == Kind::of(entry).name());
            (key, Stored::of(entry.as_slice(), None))
        });
        let page_bytes = has_pages.then_some(1);
        let environment = Environment { page_bytes, ..Environment::new(&transaction, 1_000, 1) };
        let mut keyspace = Keyspace::new(environment, keys).with_pages(source);
        keyspace.meter().spend(TRANSACTION_STEPS_MAX - 200_000).unwrap();
        if run(&mut keyspace, &transaction).is_ok() {
            for (_, effect) in keyspace.into_effects() {
                let Effect::Store { payload, .. } = effect else { continue };
                assert!(payload.len() <= 10_000, "{transaction:?}");
            }
        }
    }
}

#[test]
fn a_damaged_collection_is_read_as_some_collection() {
    let (mut random, rounds) = fuzz::start(2_000, 300_000);
    for _ in 0..rounds {
        for kind in [Kind::Hash, Kind::Set] {
            let entry = entry(kind, mutate(&mut random, PAYLOADS));
            let encode = |it| Paged::open(kind, it, 8).inline(&mut |_| Err(Miss::Cold)).unwrap();
            let encoded = encode(entry.payload.clone());
            assert!(entry.payload.starts_with(&encoded));
            assert_eq!(encode(encoded.clone()), encoded);
            // A hash becomes JSON, in which a byte may take six.
            assert!(collection::searchable(&entry).len() <= 6 * entry.payload.len() + 2);
            let shown = collection::shown(&entry);
            if let Ok(text) = str::from_utf8(&shown) {
                assert!(serde_json::from_str::<serde_json::Value>(text).is_ok(), "{text}");
            }
        }
    }
}

#[test]
fn a_damaged_list_or_sorted_set_is_still_shown_as_json() {
    let (mut random, rounds) = fuzz::start(2_000, 300_000);
    for _ in 0..rounds {
        for kind in [Kind::List, Kind::SortedSet] {
            let entry = entry(kind, mutate(&mut random, PAYLOADS));
            assert!(collection::length(&entry) <= Some(entry.payload.len()));
            assert!(collection::searchable(&entry).len() <= entry.payload.len());
            let text = String::from_utf8_lossy(&collection::shown(&entry)).into_owned();
            assert!(serde_json::from_str::<serde_json::Value>(&text).is_ok(), "{text}");
        }
    }
}

#[test]
fn any_bytes_are_a_glob_and_match_themselves_when_escaped() {
    let samples = ["h?llo*", "[^a-c\\]]*[z-a]", "\\*[", "user:*:name"];
    let (mut random, rounds) = fuzz::start(500, 50_000);
    for _ in 0..rounds {
        let (pattern, text) = (mutate(&mut random, &samples), mutate(&mut random, &samples));
        if Glob::new(&pattern).matches(&text) {
            assert!(Glob::new(&[b"*", &pattern[..]].concat()).matches(&text), "{pattern:?}");
        }
        let escaped: Bytes = text.iter().flat_map(|&byte| [b'\\', byte]).collect();
        assert!(Glob::new(&escaped).matches(&text), "{text:?}");
    }
}
