//! RESTORE and FUNCTION RESTORE on hostile payloads. `tests/redis/dumps.rs` compares with Redis.

use bytes::Bytes;

use super::{Environment, Keyspace, run_command};
use crate::api::Fault;
use crate::api::transaction::Statement;
use crate::fuzz::{self, mutate};
use crate::hash::{BucketId, Key};
use crate::redis::rdb::dump::{of_libraries, seal};
use crate::redis::transaction::Builder;
use crate::redis::{Arguments, Value, commands};

/// Commands that make a value of each type, and that a restored value must survive.
const USES: [&str; 6] = [
    "APPEND k 12",
    "RPUSH k a 70000 b|LPOP k",
    "SADD k a b -1",
    "HSET k a 1 b x",
    "ZADD k 1.5 a -inf b",
    "XADD k * a 1|XADD k * b 2 c 3|XGROUP CREATE k g 0|XREADGROUP GROUP g c STREAMS k >|\
     XAUTOCLAIM k g d 0 0 COUNT 1|XINFO STREAM k FULL",
];
/// Encodings that only Redis writes: an intset, a listpack, a quicklist and LZF.
const PACKED: [&[u8]; 4] = [
    b"\x0b\x0c\x02\0\0\0\x02\0\0\0\x01\0\x02\0",
    b"\x11\x0c\x0c\0\0\0\x02\0\x81x\x02\x06\x01\xff",
    b"\x12\x01\x02\x0c\x0c\0\0\0\x02\0\x81x\x02\x06\x01\xff",
    b"\0\xc3\x05\x14\0a\xe0\x0a\0",
];

fn keyspace() -> Keyspace<'static> {
    let transaction = Builder::new(BucketId::default()).into_single(1 << 20);
    let environment = Environment::new(&transaction, 1_000, 1);
    let keys = [Key::plain("k"), Key::plain("libraries")];
    let environment = Environment { page_bytes: Some(64), ..environment };
    Keyspace::new(environment, keys.iter().map(|key| (key, None)))
}

/// Runs a line in which `$` stands for the payload.
fn say(keyspace: &mut Keyspace<'_>, line: &str, payload: &[u8]) -> Result<Value, Fault> {
    let words = line.split(' ').map(|word| if word == "$" { payload } else { word.as_bytes() });
    let statement = Statement::new(words);
    let arguments = Arguments::of(&statement, BucketId::default());
    run_command(keyspace, commands::find(arguments.at(0)).unwrap(), arguments)
}

fn dumped(keyspace: &mut Keyspace<'_>, line: &str) -> Option<Bytes> {
    if let Value::Bulk(payload) = say(keyspace, line, b"").unwrap() { Some(payload) } else { None }
}

fn records(payload: &[u8]) -> Vec<u8> {
    payload[..payload.len() - 10].to_vec()
}

#[test]
fn a_changed_payload_stores_nothing_or_a_sound_value() {
    let mut samples = PACKED.map(<[u8]>::to_vec).to_vec();
    for lines in USES {
        let keys = &mut keyspace();
        lines.split('|').for_each(|line| drop(say(keys, line, b"")));
        samples.push(records(&dumped(keys, "DUMP k").unwrap()));
    }
    let (mut random, rounds) = fuzz::start(5_000, 500_000);
    for _ in 0..rounds {
        let (bytes, keys) = (mutate(&mut random, &samples), &mut keyspace());
        if say(keys, "RESTORE k 0 $", &seal(bytes.clone())) != Ok(Value::ok()) {
            assert!(keys.existing() == 0 && !samples.contains(&bytes), "{}", bytes.escape_ascii());
            continue;
        }
        let again = dumped(keys, "DUMP k").unwrap();
        assert_eq!(say(keys, "RESTORE k 0 $ REPLACE", &again), Ok(Value::ok()));
        assert_eq!(dumped(keys, "DUMP k"), Some(again), "{}", bytes.escape_ascii());
        for line in USES.iter().flat_map(|lines| lines.split('|')) {
            say(keys, line, b"").unwrap();
        }
    }
}

#[test]
fn a_small_payload_cannot_claim_much_memory() {
    // A string of 1 + 264 * 1,000 zeros.
    let zeros = [b"\xc3\x4b\xba\x80\0\x04\x07\x41\0\0", &b"\xe0\xff\0".repeat(1_000)[..]].concat();
    for bytes in [
        [b"\x01\x43\xe8", &zeros.repeat(1_000)[..]].concat(),
        [b"\x01\x80\0\x10\0\0", &vec![0; 1 << 20][..]].concat(),
        b"\0\x81\x7f\xff\xff\xff\xff\xff\xff\xff".to_vec(),
    ] {
        let fault = say(&mut keyspace(), "RESTORE k 0 $", &seal(bytes)).unwrap_err();
        assert!(fault.to_string().contains("too large once it is unpacked"), "{fault}");
    }
}

#[test]
fn changed_libraries_are_restored_completely_or_not_at_all() {
    let sources: [&[u8]; 2] = [
        b"#!lua name=a\nredis.register_function('f', function() return 1 end)",
        b"#!lua name=b\nredis.register_function{function_name='g',callback=type,flags={}}",
    ];
    let sample = records(&of_libraries(sources.into_iter()));
    let (mut random, rounds) = fuzz::start(1_000, 50_000);
    for _ in 0..rounds {
        let (bytes, keys) = (mutate(&mut random, &[&sample]), &mut keyspace());
        let is_ok = say(keys, "FUNCTION RESTORE $", &seal(bytes.clone())) == Ok(Value::ok());
        assert_eq!(keys.existing() == 1, is_ok && !bytes.is_empty(), "{}", bytes.escape_ascii());
        if bytes == sample {
            assert_eq!(records(&dumped(keys, "FUNCTION DUMP").unwrap()), sample);
        }
    }
}
