//! Seeded inputs for the tests that fuzz private parsers. tests/codecs.rs fuzzes the public ones.

use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

/// Bytes that mean something in at least one format.
const SPECIAL_BYTES: [&[u8]; 20] = [
    b"\xff\xff\xff\xff",
    b"\0",
    b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01",
    b"\x7f",
    b"\r\n",
    b"\n",
    b"-",
    b"2147483648",
    b"9223372036854775807",
    b"99999999999999999999",
    b"1e999",
    b"{",
    b"[",
    b"(",
    b"\"",
    b"\\",
    b"%",
    b"*",
    b"\xc3\xa9",
    b"\xc3\x28",
];

/// Whether tests run their long form.
pub(crate) fn is_full() -> bool {
    std::env::var_os("PEERAGE_FULL").is_some_and(|value| value == "1")
}

/// `small` by default, and `larger` with `PEERAGE_MEDIUM=1` or `PEERAGE_FULL=1`.
pub(crate) fn scaled<T>(small: T, larger: T) -> T {
    let is_medium = std::env::var_os("PEERAGE_MEDIUM").is_some_and(|value| value == "1");
    if is_medium || is_full() { larger } else { small }
}

/// A generator seeded by `PEERAGE_TEST_SEED`, and the number of rounds for the present size. The
/// small size has a quarter of `medium`.
pub(crate) fn start(medium: usize, full: usize) -> (Xoshiro256PlusPlus, usize) {
    let seed = std::env::var("PEERAGE_TEST_SEED").ok().and_then(|it| it.parse().ok()).unwrap_or(1);
    eprintln!("seed {seed}; set PEERAGE_TEST_SEED for another");
    (
        Xoshiro256PlusPlus::seed_from_u64(seed),
        if is_full() { full } else { scaled(medium.div_ceil(4), medium) },
    )
}

/// One of the samples with up to four changes.
pub(crate) fn mutate(random: &mut Xoshiro256PlusPlus, samples: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let sample = |random: &mut Xoshiro256PlusPlus| samples.choose(random).unwrap().as_ref();
    let mut bytes = sample(random).to_vec();
    for _ in 0..random.random_range(0..5) {
        let start = random.random_range(0..=bytes.len());
        let end = bytes.len().min(start + random.random_range(0..4));
        let (range, new) = match random.random_range(0..8) {
            0 => (start..bytes.len(), Vec::new()),
            1 => (start..end, Vec::new()),
            2 => (start..end, bytes[start..end].repeat(random.random_range(2..300))),
            3 => {
                let other = sample(random);
                let from = random.random_range(0..=other.len());
                (start..end, other[from..other.len().min(from + 16)].to_vec())
            }
            4 | 5 => (start..end, SPECIAL_BYTES.choose(random).unwrap().to_vec()),
            _ => (start..end, (start..end).map(|_| random.random()).collect()),
        };
        bytes.splice(range, new);
    }
    bytes
}
