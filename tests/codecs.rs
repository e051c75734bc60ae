//! Fuzzes every codec with random and mutated bytes. None may panic, hang, or allocate more than
//! the input's size plus a constant, as measured by a counting allocator.
//!
//! `PEERAGE_FULL=1` gives each codec 5,000,000 inputs (minutes in a release build) instead of a
//! few. `PEERAGE_TEST_SEED` selects other inputs. This is a single test, because the allocator
//! counts for the whole process.

#[path = "harness/rust/counting.rs"]
mod counting;
#[path = "harness/rust/mod.rs"]
mod harness;

use std::collections::BTreeSet;
use std::hint::black_box;
use std::sync::Mutex;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, RecvTimeoutError};

use bytes::{Bytes, BytesMut};
use counting::{Counting, MOST, TAKEN};
use peerage_core::api::Cause;
use peerage_core::causality::{
    Actor, Dot, Entry, Object, VersionVector, decode_context, encode_context,
};
use peerage_core::hash::{Key, PartitionId};
use peerage_core::limits::VALUE_BYTES_MAX_DEFAULT;
use peerage_core::shard::Record;
use peerage_core::store::inspect::{decode_unverified, encode_record};
use peerage_core::time::{Hlc, Mono};
use peerage_core::wire::{Connection, peer};
use rand::RngExt;
use rand::rngs::Xoshiro256PlusPlus;

/// Memory that decoding may allocate beyond the input's size.
const REST_BYTES: usize = 64 * 1024;
/// Longest input, in bytes.
const INPUT_BYTES_MAX: usize = 2_000;

/// The number of inputs so far, and the latest one with the name of its codec.
static LATEST: Mutex<(usize, &str, Vec<u8>)> = Mutex::new((0, "", Vec::new()));

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// A codec, its corpus of valid inputs, and a function that fixes up an input's framing.
struct Codec {
    name: &'static str,
    corpus: Vec<Vec<u8>>,
    seal: fn(&mut Vec<u8>),
    decode: fn(&[u8]),
}

#[test]
fn no_input_makes_a_codec_panic_hang_or_overallocate() {
    let (running, ended) = mpsc::channel::<()>();
    let fuzzer = std::thread::spawn(move || {
        fuzz();
        drop(running);
    });
    let mut checked = 0;
    while ended.recv_timeout(harness::TIMEOUT) == Err(RecvTimeoutError::Timeout) {
        let (count, name, input) = &*LATEST.lock().unwrap();
        assert!(*count > checked, "{name} hangs on {}", input.escape_ascii());
        checked = *count;
    }
    fuzzer.join().unwrap();
}

fn fuzz() {
    let mut generator = harness::generator();
    let inputs = harness::rounds(2_000, 20_000, 5_000_000);
    let bred = bred_frames(&mut generator);
    for codec in [json(), resp(), commands(), frames(), bred, entries(), records(), contexts()] {
        let mut most = 0;
        for _ in 0..inputs {
            let input = input(&codec, &mut generator);
            most = most.max(run(&codec, &input));
        }
        eprintln!("{}: {inputs} inputs, at most {most} bytes beyond the input", codec.name);
    }
}

/// Decodes one input and returns the peak allocation beyond the input's length.
fn run(codec: &Codec, input: &[u8]) -> usize {
    let mut latest = LATEST.lock().expect("no input has hung");
    *latest = (latest.0 + 1, codec.name, input.to_vec());
    drop(latest);
    let before = TAKEN.load(Ordering::Relaxed);
    MOST.store(before, Ordering::Relaxed);
    (codec.decode)(input);
    let taken = MOST.load(Ordering::Relaxed).saturating_sub(before);
    let shown = || format!("{}: {}", codec.name, input.escape_ascii());
    assert!(taken <= input.len() + REST_BYTES, "{taken} bytes were taken by {}", shown());
    taken.saturating_sub(input.len())
}

fn input(codec: &Codec, generator: &mut Xoshiro256PlusPlus) -> Vec<u8> {
    let mut bytes = if generator.random_range(0..8) == 0 {
        let length = generator.random_range(0..200);
        (0..length).map(|_| generator.random()).collect()
    } else {
        codec.corpus[generator.random_range(0..codec.corpus.len())].clone()
    };
    for _ in 0..generator.random_range(0..6) {
        mutate(&mut bytes, codec, generator);
    }
    bytes.truncate(INPUT_BYTES_MAX);
    if generator.random_range(0..4) > 0 {
        (codec.seal)(&mut bytes);
    }
    bytes
}

fn mutate(bytes: &mut Vec<u8>, codec: &Codec, generator: &mut Xoshiro256PlusPlus) {
    /// Bytes that mean something in at least one codec: lengths, signs, brackets, line ends.
    const SPECIAL_BYTES: [&[u8]; 16] = [
        b"\xff\xff\xff\xff",
        b"\x00\x00\x00\x00",
        b"\x80\x80\x80\x80\x01",
        b"\x7f",
        b"\r\n",
        b"$536870912\r\n",
        b"*20001\r\n",
        b"$-1\r\n",
        b"99999999999999999999",
        b"{",
        b"[",
        b"\"",
        b"\\u0000",
        b"\xc3\x28",
        b",",
        b"*1048576\r\n$",
    ];
    let at = generator.random_range(0..=bytes.len());
    match generator.random_range(0..8) {
        0 => bytes.truncate(at),
        1 => bytes.insert(at, generator.random()),
        2 => {
            let telling = SPECIAL_BYTES[generator.random_range(0..SPECIAL_BYTES.len())];
            bytes.splice(at..at, telling.iter().copied());
        }
        3 => {
            let telling = SPECIAL_BYTES[generator.random_range(0..SPECIAL_BYTES.len())];
            let end = bytes.len().min(at + telling.len());
            bytes.splice(at..end, telling.iter().copied());
        }
        4 => {
            let other = &codec.corpus[generator.random_range(0..codec.corpus.len())];
            let from = generator.random_range(0..=other.len());
            bytes.truncate(at);
            bytes.extend_from_slice(&other[from..]);
        }
        5 => {
            let end = generator.random_range(at..=bytes.len());
            let part = bytes[at..end].to_vec();
            bytes.splice(at..at, part);
        }
        _ if at < bytes.len() => bytes[at] ^= 1 << generator.random_range(0..8),
        _ => bytes.push(generator.random()),
    }
}

fn unsealed(_: &mut Vec<u8>) {}

/// Decodes every call and request in these bytes, as a client connection would.
fn decode_connection(bytes: &[u8]) {
    let mut connection = Connection::new(VALUE_BYTES_MAX_DEFAULT);
    let mut buffer = BytesMut::from(bytes);
    while let Some(mut call) = connection.decode(Mono(0), &mut buffer) {
        black_box(call.next_request());
        if call.closes() {
            break;
        }
    }
}

fn json() -> Codec {
    let lines = [
        r#"{"cmd":"SET","key":"a","value":{"n":[1, 2.50,"x"]},"context":"AAEC","w":2}"#,
        r#"{"cmd":"GET","key":"\u00e9","siblings":true,"level":"quorum","timeout_ms":50}"#,
        r#"{"cmd":"BULK_SET","items":[{"key":"a","value":1},{"key":"b","value":null}]}"#,
        r#"{"cmd":"MGET","keys":["a",2,[3]],"encoding":"base64","debug":true}"#,
        r#"{"cmd":"SCAN","cursor":"18446744073709551615","limit":5,"pattern":"a*[b-c]?"}"#,
        r#"{"cmd":"SET","key":"AA==","value":"/w==","encoding":"base64","ttl":5}"#,
        r#"{"cmd":"AUTH","token":"t","user":"u"}"#,
        r#"{"cmd":"COUNT","prefix":"a"}"#,
    ];
    let mut corpus: Vec<Vec<u8>> = lines.map(|line| format!("{line}\n").into_bytes()).to_vec();
    corpus.push(lines.join("\n").into_bytes());
    let seal = |bytes: &mut Vec<u8>| {
        // The first byte selects the protocol, and the last one ends the line.
        bytes.insert(0, b'{');
        bytes.push(b'\n');
        if bytes.get(1) == Some(&b'{') {
            bytes.remove(0);
        }
    };
    Codec { name: "newline-JSON", corpus, seal, decode: decode_connection }
}

fn resp() -> Codec {
    let commands: [&[&str]; 9] = [
        &["SET", "k", "value"],
        &["HELLO", "3", "AUTH", "default", "token", "SETNAME", "me"],
        &["MSET", "a", "1", "b", "2"],
        &["SCAN", "0", "MATCH", "a*", "COUNT", "10", "TYPE", "string"],
        &["SET", "k", "v", "PX", "9223372036854775807", "GET"],
        &["CLIENT", "SETINFO", "LIB-NAME", "x"],
        &["CLUSTER", "KEYSLOT", "{a}b"],
        &["COMMAND", "GETKEYS", "MSET", "a", "1", "b", "2"],
        &["KV.PUT", "k", "v", "CONTEXT", "AAEC"],
    ];
    let array = |words: &&[&str]| {
        let bulks = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len()));
        format!("*{}\r\n{}", words.len(), bulks.collect::<String>()).into_bytes()
    };
    let mut corpus: Vec<Vec<u8>> = commands.iter().map(array).collect();
    corpus.push(corpus.concat());
    corpus.push(b"set key \"a \\x00 b\"\r\nget key\r\nPING 'x'\r\n".to_vec());
    Codec { name: "RESP", corpus, seal: unsealed, decode: decode_connection }
}

/// Every command of the table, alone and in a transaction, as inline commands.
fn commands() -> Codec {
    let tails = [
        "",
        "k",
        "k 1",
        "k f 1",
        "k 0 MATCH a*[b-c] COUNT 5 NOVALUES",
        "2 {t}a {t}b LIMIT 1",
        "k v NX GET EX 9",
        "return(1) 1 k v",
        "default \"a -b (c OR d*)\" LIMIT 0 10 NOCONTENT WITHSCORES",
    ];
    let names = peerage_core::wire::commands::TABLE.iter().map(|command| command.name);
    let lines = names.flat_map(|name| tails.map(|tail| format!("{name} {tail}\r\n")));
    let corpus = lines.flat_map(|line| [format!("MULTI\r\n{line}EXEC\r\n"), line]);
    let corpus = corpus.map(String::into_bytes).collect();
    Codec { name: "Redis commands", corpus, seal: unsealed, decode: decode_connection }
}

/// Frames that are bred from the golden ones: a frame that decodes to a type or variant that was
/// not seen before joins the corpus.
fn bred_frames(generator: &mut Xoshiro256PlusPlus) -> Codec {
    const HEADER_BYTES: usize = 28;
    let (mut corpus, mut seen) = (frames().corpus, BTreeSet::new());
    for _ in 0..harness::rounds(2_000, 10_000, 300_000) {
        let mut frame = corpus[generator.random_range(0..corpus.len())].clone();
        // The tag of a variant is a small number, and zeros and ones are valid for most fields.
        let kept = generator.random_range(HEADER_BYTES..=frame.len());
        frame.truncate(kept.min(generator.random_range(HEADER_BYTES..=frame.len())));
        frame.push(generator.random_range(0..48));
        for _ in 0..64 {
            seal_frame(&mut frame);
            if let Ok(Some(decoded)) = peer::decode(&mut BytesMut::from(&frame[..])) {
                let (shown, before) = (format!("{decoded:?}"), seen.len());
                let words = shown.split(|it: char| !it.is_ascii_alphabetic());
                seen.extend(
                    words.filter(|it| it.starts_with(char::is_uppercase)).map(String::from),
                );
                corpus.extend((seen.len() > before).then_some(frame));
                break;
            }
            frame.push(generator.random_ratio(1, 8).into());
        }
    }
    for family in ["Consensus", "Search", "Ring"] {
        assert!(seen.contains(family), "no frame of {family} was bred");
    }
    Codec { name: "bred frames", corpus, ..frames() }
}

/// Peer frames, with the golden file as the corpus.
fn frames() -> Codec {
    let golden = include_str!("../src/core/wire/peer/tests/golden.txt");
    let hex = golden.lines().filter_map(|line| line.split_once(' ')).map(|(_, hex)| hex);
    let corpus = hex.map(|it| hex::decode(it).expect("it is hexadecimal")).collect();
    let decode = |bytes: &[u8]| {
        let mut buffer = BytesMut::from(bytes);
        while let Ok(Some(frame)) = peer::decode(&mut buffer) {
            black_box(frame);
        }
    };
    Codec { name: "frames between nodes", corpus, seal: |bytes| seal_frame(bytes), decode }
}

fn entries() -> Codec {
    let mut corpus = frames().corpus;
    for (kind, length) in [(4, 32), (5, 65)] {
        let mut frame = vec![0; 28 + length];
        frame[8] = kind;
        seal_frame(&mut frame);
        corpus.push(frame);
    }
    let decode = |bytes: &[u8]| {
        let mut buffer = BytesMut::from(bytes);
        while let Ok(Some(entry)) = peer::decode_entry(&mut buffer) {
            black_box(entry);
        }
    };
    Codec { name: "unauthenticated frames", corpus, seal: |bytes| seal_frame(bytes), decode }
}

/// Recomputes the length and checksum, so that the decoder reaches the body.
fn seal_frame(bytes: &mut [u8]) {
    if bytes.len() >= 8 {
        let length = u32::try_from(bytes.len() - 8).expect("inputs are short");
        let checksum = crc32c::crc32c(&bytes[8..]);
        bytes[..4].copy_from_slice(&length.to_le_bytes());
        bytes[4..8].copy_from_slice(&checksum.to_le_bytes());
    }
}

fn records() -> Codec {
    let dot = |seq| Dot { actor: Actor(7), seq };
    let entry = |seq| Entry::register(dot(seq), Hlc(seq), Bytes::from(vec![b'v'; 40]));
    let record = |entries: Vec<Entry>, seen| Record {
        key: Key::plain("key"),
        partition: PartitionId(3),
        object: Object { entries, ctx: [(Actor(7), seen)].into_iter().collect() },
        dots: [dot(seen)].into(),
        removed: [dot(1)].into(),
        stamp: None,
        cause: Cause::Led,
    };
    let records =
        [record(vec![entry(5)], 5), record(vec![entry(4), entry(6)], 6), record(vec![], 9)];
    let corpus = records.iter().map(encode_record).collect();
    let decode = |bytes: &[u8]| {
        black_box(decode_unverified(bytes));
    };
    let seal = |bytes: &mut Vec<u8>| {
        // The length of the record, which is a multiple of 8.
        bytes.resize(bytes.len().next_multiple_of(8), 0);
        if bytes.len() >= 8 {
            let length = u32::try_from(bytes.len()).expect("inputs are short");
            bytes[4..8].copy_from_slice(&length.to_le_bytes());
        }
    };
    Codec { name: "records of the log", corpus, seal, decode }
}

fn contexts() -> Codec {
    let clock = |actors: u64| -> VersionVector {
        (1..=actors).map(|actor| (Actor(actor << 40), actor * 1_000)).collect()
    };
    let corpus = [0, 1, 3, 40].map(|actors| encode_context(PartitionId(3), &clock(actors)));
    let decode = |bytes: &[u8]| {
        black_box(decode_context(PartitionId(3), bytes).is_ok());
    };
    Codec { name: "context tokens", corpus: corpus.to_vec(), seal: unsealed, decode }
}
