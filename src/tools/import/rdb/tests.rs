//! Damaged and rare RDB files. Others are compared with Redis in `tests/migration`.

use std::io::{self, BufReader, Cursor, Read};

use super::samples::{ARRIVING, RECORDS, file_of};
use super::{Rdb, Value};
use crate::fuzz::{self, mutate};
use crate::tools::import::databases::Databases;
use crate::tools::import::source::Source;
use crate::tools::tests::test_host;

const FILES: [&[u8]; 3] = [
    include_bytes!("../../../../tests/fixtures/rdb/redis-6.2.rdb"),
    include_bytes!("../../../../tests/fixtures/rdb/redis-8.8.rdb"),
    include_bytes!("../../../../tests/fixtures/rdb/valkey-9.1.rdb"),
];

fn check(bytes: &[u8]) -> Result<(), String> {
    Rdb::check(&test_host(), Box::new(Cursor::new(bytes.to_vec())))
}

/// Each key as `KEY=VALUE`, or why it is left out.
fn read(bytes: impl Read + 'static) -> Result<Vec<String>, String> {
    let mut file = Rdb::new(&test_host(), Box::new(BufReader::new(bytes)), Databases::default());
    let mut found = Vec::new();
    while let Some(entry) = file.next()? {
        let line = entry.line.map(|it| [it.record.key, it.record.value].join(&b'='));
        found.push(line.map_or_else(|why| why, |it| String::from_utf8_lossy(&it).into_owned()));
    }
    Ok(found)
}

#[test]
fn a_truncated_or_changed_file_is_refused_or_reads_the_same() {
    let (mut random, rounds) = fuzz::start(400, 100_000);
    for file in FILES {
        assert_eq!(check(file), Ok(()));
        for length in (9..file.len()).rev().step_by(41) {
            assert!(check(&file[..length]).unwrap_err().contains("truncated"), "{length}");
        }
    }
    let whole = FILES.map(read);
    for _ in 0..rounds {
        let bytes = mutate(&mut random, &FILES);
        let found = read(Cursor::new(bytes.clone()));
        assert_eq!(found.is_ok(), check(&bytes).is_ok(), "{}", bytes.escape_ascii());
        // A header of version 4 or less announces no checksum.
        let is_checked = bytes.get(..9) >= Some(&b"REDIS0005"[..]);
        assert!(
            found.is_err() || whole.contains(&found) || !is_checked,
            "{}",
            bytes.escape_ascii()
        );
    }
}

#[test]
fn no_claimed_length_is_allocated() {
    let huge: &[u8] = b"\x81\x7f\xff\xff\xff\xff\xff\xff\xff";
    let starts: [&[u8]; 6] =
        [b"\0", b"\0\x01k", b"\0\x01k\xc3\x01", b"\x01\x01k", b"\x04\x01k", b"\x10\x01k"];
    for start in starts {
        let why = check(&[b"REDIS0011", start, huge, b"\0"].concat()).unwrap_err();
        assert!(why.contains("truncated"), "{}: {why}", start.escape_ascii());
    }
    // A stream that claims countless nodes is refused at the first one.
    let why = check(&[b"REDIS0011\x13\x01k", huge, b"\0"].concat()).unwrap_err();
    assert!(why.contains("an id is invalid"), "{why}");
}

#[test]
fn reading_goes_on_after_keys_that_cannot_be_copied() {
    let module = b"\x07\x01m\x81\x45\xe2\x52\x38\xdf\x91\x2c\x00\x02\x05\x05\x02{}\x00";
    let other = b"\x07\x01b\x81\x30\x16\xe5\xa2\x89\xbe\xf8\x04\x02\x05\x00";
    let document = b"\x07\x01j\x81\x45\xe2\x52\x38\xdf\x91\x2c\x03\x05\x02{}\x00";
    let older = b"\x07\x01o\x81\x45\xe2\x52\x38\xdf\x91\x2c\x02\x05\xc0\x07\x02\x00\x00";
    let expired = b"\xfc\x01\0\0\0\0\0\0\0\0\x01e\x01v";
    let modules = [&module[..], other, document, older].concat();
    let start = [&b"REDIS0009"[..], &modules, expired, b"\0\x01s\x80\x01\0\0\x01"].concat();
    let old_scores: &[u8] = b"\x03\x01z\x02\x01a\x031.5\x01b\xff\xff\0\0\0\0\0\0\0\0";
    let long = io::repeat(0).take((1 << 24) + 1);
    assert_eq!(
        read(Cursor::new(start).chain(long).chain(old_scores)).unwrap(),
        [
            "m: version 0 of the type ReJSON-RL is not supported",
            "b: its type MBbloom-- belongs to a Redis module",
            "j={}",
            "o=7",
            "s: it has a string of more than 16777216 bytes",
            r#"z={"a":"1.5","b":"-inf"}"#
        ]
    );
}

#[test]
fn a_collection_above_the_limit_is_left_out() {
    let bytes: &[u8] = b"REDIS0004\x01\x01a\x02\x01x\x01y\x01\x01b\x01\x01x\xff";
    let mut file =
        Rdb { bytes_max: 8, ..Rdb::new(&test_host(), Box::new(bytes), Databases::default()) };
    let mut next = || file.next().unwrap().unwrap().line.map(|line| line.record.value);
    assert_eq!(next(), Err(String::from("a: the collection takes more than 8 bytes")));
    assert_eq!(next(), Ok(br#"["x"]"#.to_vec()));
}

#[test]
fn the_records_of_the_oldest_and_the_newest_servers_are_read() {
    for (record, expected) in RECORDS {
        assert_eq!(read(Cursor::new(file_of(record))).unwrap().join("|"), expected);
    }
    let found = read(ARRIVING).unwrap();
    assert!(found[0].contains("were moving") && found[1..] == ["a=v"], "{found:?}");
    assert!(check(&file_of(b"\x20\x01h\x05\x01x")).unwrap_err().contains("template"));
    let dump = [&b"\xf3\x01name\0\x1f\x01\x01\x01a\x01x\x0f\0"[..], &[0; 8]].concat();
    let value = Value::of_dump(&dump[..], 0).unwrap();
    assert!(value.bytes == br#"{"a":"x"}"# && value.loss.is_some(), "{value:?}");
}

#[test]
fn corrupt_records_without_a_checksum_yield_keys_or_an_error() {
    let (mut random, rounds) = fuzz::start(2_000, 100_000);
    let mut samples = RECORDS.map(|(record, _)| file_of(record)).to_vec();
    samples.push(ARRIVING.to_vec());
    for _ in 0..rounds {
        let bytes = mutate(&mut random, &samples);
        let found = read(Cursor::new(bytes.clone()));
        assert_eq!(found.is_ok(), check(&bytes).is_ok(), "{}", bytes.escape_ascii());
        // Without the header and the key, most samples are replies to DUMP.
        if let Some([encoding, _, _, value @ ..]) = bytes.get(9..) {
            drop(Value::of_dump([*encoding].chain(value), 0));
        }
    }
}
