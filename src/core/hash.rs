//! Key placement on the ring (hash slot, token, partition), and small hash helpers.
//!
//! The slot is exactly that of Redis Cluster (CRC16/XMODEM of the hash tag or the key, modulo
//! 16,384), so cluster-aware clients can route requests themselves. A token starts with its slot,
//! so a partition is a range of adjacent slots, and ring order is token order.
//!
//! The other 50 bits of a token come from SHA-256. Keys with the same `{tag}` share a slot, and so
//! a partition. Scans return keys in ring order.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sha2::block_api::compress256;
use sha2::{Digest, Sha256};

/// Number of hash slots, as in Redis Cluster.
pub const SLOTS: u16 = 16_384;

/// The block size of SHA-256, in bytes.
const SHA256_BLOCK: usize = 64;
/// The initial hash value of SHA-256 (FIPS 180-4, 5.3.3).
const SHA256_START: [u32; 8] = [
    0x6a09_e667,
    0xbb67_ae85,
    0x3c6e_f372,
    0xa54f_f53a,
    0x510e_527f,
    0x9b05_688c,
    0x1f83_d9ab,
    0x5be0_cd19,
];
/// The longest key that fits in one block with its bucket id, the padding byte and the length.
const KEY_IN_BLOCK_MAX: usize = SHA256_BLOCK - 4 - 1 - 8;

/// The name of the bucket that always exists.
pub const DEFAULT_BUCKET: &str = "default";

/// A named set of keys with one policy; 0 is `default`.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct BucketId(pub u32);

impl BucketId {
    /// The first id reserved for internal buckets; no name maps to one.
    const OWN: u32 = 1 << 31;

    /// The id of the bucket with this name.
    ///
    /// `default` is 0. Any other id is 31 bits of the SHA-256 of the name, so a request's keys can
    /// be placed without a lookup table. A cluster never has two buckets with the same id.
    pub fn named(name: &str) -> Self {
        if name == DEFAULT_BUCKET {
            return Self(0);
        }
        let [a, b, c, d, ..] = digest(name.as_bytes());
        Self((u32::from_be_bytes([a, b, c, d]) % Self::OWN).max(1))
    }

    /// The id under which a node's search index keeps a document index. No record has it.
    pub(crate) fn of_document_index(number: u16) -> Self {
        Self(Self::OWN + u32::from(number))
    }

    /// Whether this is an internal bucket, which nodes use for their own records.
    pub fn is_internal(self) -> bool {
        self.0 >= Self::OWN
    }
}

/// A point on the ring: 14 bits of slot, then 50 bits of hash.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Token(pub u64);

/// One of the Q arcs of the ring, numbered in token order.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct PartitionId(pub u16);

/// A 64-bit fingerprint: the first 8 bytes of SHA-256 over a sequence of length-prefixed parts.
#[derive(Clone, Debug, Default)]
pub struct Fingerprint(Sha256);

impl Fingerprint {
    /// Adds a part.
    pub fn add(&mut self, part: &[u8]) {
        self.0.update(u64::try_from(part.len()).unwrap_or(u64::MAX).to_le_bytes());
        self.0.update(part);
    }

    /// The fingerprint of all parts, in order.
    pub fn finish(self) -> u64 {
        let whole = self.0.finalize();
        u64::from_le_bytes(*whole.first_chunk().expect("a SHA-256 digest has 32 bytes"))
    }
}

/// Folds two words into one, so that pairs of small counters do not collide. Returns `low` if
/// `high` is 0. Source: Knuth's multiplicative hashing.
pub fn fold(high: u64, low: u64) -> u64 {
    high.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ low
}

/// The low token bits that a scan cursor omits. The remaining 53 are exact even in clients that
/// store every number as a float.
const CURSOR_OMITTED_BITS: u32 = 11;
/// The bits above those, which hold the cluster tag.
const CURSOR_TAG_BITS: u32 = 5;
/// The number of possible cluster tags in a cursor, including 0 for none.
pub const CURSOR_MARKS: u64 = 1 << CURSOR_TAG_BITS;

impl Token {
    /// The largest token.
    pub const MAX: Self = Self(u64::MAX);

    /// The partition that holds this token, where the ring has `partitions` of them.
    ///
    /// # Panics
    /// When `partitions` is not a power of two, which no layout holds.
    pub fn partition(self, partitions: u16) -> PartitionId {
        assert!(partitions.is_power_of_two(), "a ring has a power of two of partitions");
        let bits = partitions.trailing_zeros();
        let index = if bits == 0 { 0 } else { self.0 >> (64 - bits) };
        PartitionId(u16::try_from(index).expect("a partition number has at most 14 bits"))
    }

    /// First and last token of a hash slot.
    ///
    /// # Panics
    /// When there is no such slot.
    pub fn of_slot(slot: u16) -> (Self, Self) {
        assert!(slot < SLOTS, "a slot is one of the ring");
        let first = u64::from(slot) << 50;
        (Self(first), Self(first | (u64::MAX >> 14)))
    }

    /// The first token of this token's block of 65,536. Scan pages end at block boundaries, which
    /// leaves a cursor's low bits free for the cluster tag.
    #[must_use]
    pub fn block(self) -> Self {
        const BITS: u32 = CURSOR_OMITTED_BITS + CURSOR_TAG_BITS;
        Self(self.0 >> BITS << BITS)
    }

    /// The scan position at the start of this token's block, with the cluster tag `mark`.
    #[must_use]
    pub fn with_cluster_tag(self, mark: u64) -> Self {
        Self(self.block().0 | mark << CURSOR_OMITTED_BITS)
    }

    #[must_use]
    /// The cluster tag of a scan position; 0 = none.
    pub fn cluster_tag(self) -> u64 {
        self.cursor() % CURSOR_MARKS
    }

    /// The cursor that clients see for this scan position.
    pub fn cursor(self) -> u64 {
        self.0 >> CURSOR_OMITTED_BITS
    }

    /// The scan position for a client's cursor, if the cursor is in range.
    pub fn at_cursor(cursor: u64) -> Option<Self> {
        let place = Self(cursor << CURSOR_OMITTED_BITS);
        (place.cursor() == cursor).then_some(place)
    }

    /// The hash slot: the token's top 14 bits.
    pub fn slot(self) -> u16 {
        u16::try_from(self.0 >> 50).expect("the first 14 bits of a token are its slot")
    }
}

impl PartitionId {
    /// First and last token of this partition, where the ring has `partitions` of them.
    pub fn tokens(self, partitions: u16) -> (Token, Token) {
        let bits = partitions.trailing_zeros();
        if bits == 0 {
            return (Token(0), Token::MAX);
        }
        let first = u64::from(self.0) << (64 - bits);
        (Token(first), Token(first | (u64::MAX >> bits)))
    }
}

/// A key with its position on the ring.
///
/// Keys are ordered by token first, so sorted collections of keys follow the ring.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(from = "(Token, BucketId, Bytes)")]
pub struct Key {
    /// The key's position on the ring.
    pub token: Token,
    /// The bucket that it belongs to.
    pub bucket: BucketId,
    /// The key as the client gave it; may be empty.
    pub bytes: Bytes,
    /// The fingerprint that distinguishes keys with the same token: 62 further bits of the token's
    /// digest. The two lowest bits are zero.
    pub mark: u64,
}

impl Key {
    /// The key `bytes` of `bucket`, placed on the ring.
    pub fn new(bucket: BucketId, bytes: Bytes) -> Self {
        let [head, mark] = digest_of(bucket, &bytes);
        Self { token: token_of(head, &bytes), bucket, bytes, mark }
    }

    /// The key `bytes` of `bucket` at a given token, either already known or shared with another
    /// key.
    pub fn at(token: Token, bucket: BucketId, bytes: Bytes) -> Self {
        let [_, mark] = digest_of(bucket, &bytes);
        Self { token, bucket, bytes, mark }
    }

    /// A copy with its own allocation. A key is usually a slice of a request, a message or a whole
    /// segment, which a clone would keep in memory.
    #[must_use]
    pub(crate) fn detached(&self) -> Self {
        Self { bytes: Bytes::copy_from_slice(&self.bytes), ..*self }
    }

    /// The same name at the same token in another bucket.
    pub(crate) fn moved_to(&self, bucket: BucketId) -> Self {
        if bucket == self.bucket {
            self.clone()
        } else {
            Self::at(self.token, bucket, self.bytes.clone())
        }
    }

    /// A key of the default bucket.
    pub fn plain(bytes: impl Into<Bytes>) -> Self {
        Self::new(BucketId::default(), bytes.into())
    }
}

impl From<(Token, BucketId, Bytes)> for Key {
    fn from((token, bucket, bytes): (Token, BucketId, Bytes)) -> Self {
        Self::at(token, bucket, bytes)
    }
}

impl Serialize for Key {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (self.token, self.bucket, &self.bytes).serialize(serializer)
    }
}

impl From<Key> for (Token, BucketId, Bytes) {
    fn from(key: Key) -> Self {
        (key.token, key.bucket, key.bytes)
    }
}

/// The hash slot of a key: CRC16/XMODEM of the part in the first `{...}`, if that is not empty,
/// else of the whole key (Redis Cluster specification, "Hash tags").
pub fn slot(key: &[u8]) -> u16 {
    crc16(hash_tag(key).unwrap_or(key)) % SLOTS
}

/// The token of a key: slot (14 bits), then the first 50 bits of SHA-256(bucket as LE u32, key).
fn token_of(head: u64, key: &[u8]) -> Token {
    Token(u64::from(slot(key)) << 50 | head >> 14)
}

/// Encodes a key with its fingerprint, for a peer that only looks it up and need not hash it.
#[derive(Serialize, Deserialize)]
#[serde(remote = "Key")]
pub(crate) struct HashedKey {
    token: Token,
    bucket: BucketId,
    bytes: Bytes,
    mark: u64,
}

/// The first 64 bits of SHA-256(bucket as LE u32, key), and the key's fingerprint.
fn digest_of(bucket: BucketId, key: &[u8]) -> [u64; 2] {
    let bucket = bucket.0.to_le_bytes();
    let [a, b, c, d] = if key.len() <= KEY_IN_BLOCK_MAX {
        digest_of_short(bucket, key)
    } else {
        let digest = Sha256::new().chain_update(bucket).chain_update(key).finalize();
        let (words, _) = digest.as_chunks::<4>();
        [words[0], words[1], words[2], words[3]].map(u32::from_be_bytes)
    };
    let mark = u64::from(d.swap_bytes()) << 32 | u64::from(c.swap_bytes());
    [u64::from(a) << 32 | u64::from(b), mark & !3]
}

/// The first words of the SHA-256 of a bucket and key that fit in one block. Most keys do, and the
/// general streaming interface would double the cost.
fn digest_of_short(bucket: [u8; 4], key: &[u8]) -> [u32; 4] {
    let mut block = [0; SHA256_BLOCK];
    block[..4].copy_from_slice(&bucket);
    let end = 4 + key.len();
    block[4..end].copy_from_slice(key);
    block[end] = 0x80;
    let bits = u64::try_from(8 * end).expect("a block is short");
    block[SHA256_BLOCK - 8..].copy_from_slice(&bits.to_be_bytes());
    let mut state = SHA256_START;
    compress256(&mut state, &[block]);
    let [a, b, c, d, ..] = state;
    [a, b, c, d]
}

/// CRC16/XMODEM: polynomial 0x1021, initial value 0, nothing reflected.
///
/// Processes four bytes per step, using one table for each byte position, so only the first two
/// lookups depend on the previous step. Source: Kounavis and Berry, "Slicing-by-N" (2005).
pub fn crc16(bytes: &[u8]) -> u16 {
    let [last, third, second, first] = &CRC16_TABLES;
    let (steps, rest) = bytes.as_chunks::<4>();
    let crc = steps.iter().fold(0_u16, |crc, &[a, b, c, d]| {
        let [high, low] = crc.to_be_bytes();
        first[usize::from(a ^ high)]
            ^ second[usize::from(b ^ low)]
            ^ third[usize::from(c)]
            ^ last[usize::from(d)]
    });
    rest.iter().fold(crc, |crc, &byte| {
        let [high, _] = crc.to_be_bytes();
        (crc << 8) ^ last[usize::from(byte ^ high)]
    })
}

/// SHA-256.
pub fn digest(bytes: &[u8]) -> [u8; 32] {
    Sha256::digest(bytes).into()
}

/// Constant-time comparison: the running time does not reveal where the byte strings differ.
pub fn constant_time_eq(left: &[u8], right: &[u8]) -> bool {
    let differing = left.iter().zip(right).fold(0, |bits, (left, right)| bits | (left ^ right));
    // Hidden from the optimiser, which could otherwise leave the loop at the first difference.
    left.len() == right.len() && std::hint::black_box(differing) == 0
}

fn hash_tag(key: &[u8]) -> Option<&[u8]> {
    // Few keys have a tag, and a search without an early exit is vectorised.
    if key.iter().fold(0, |found, &byte| found | u8::from(byte == b'{')) == 0 {
        return None;
    }
    let open = key.iter().position(|&byte| byte == b'{')?;
    let rest = &key[open + 1..];
    let length = rest.iter().position(|&byte| byte == b'}')?;
    (length > 0).then(|| &rest[..length])
}

/// The CRC16 of each byte followed by zero to three zero bytes.
const CRC16_TABLES: [[u16; 256]; 4] = {
    let mut tables = [[0; 256]; 4];
    let mut byte: u16 = 0;
    while byte < 256 {
        let mut crc = byte << 8;
        let mut zeros = 0;
        while zeros < 4 {
            let mut bit = 0;
            while bit < 8 {
                crc = if crc & 0x8000 == 0 { crc << 1 } else { (crc << 1) ^ 0x1021 };
                bit += 1;
            }
            tables[zeros][byte as usize] = crc;
            zeros += 1;
        }
        byte += 1;
    }
    tables
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_is_exact_as_a_float() {
        for token in [0, 1 << 16, 5 << 50, u64::MAX] {
            let place = Token(token).with_cluster_tag(CURSOR_MARKS - 1);
            assert!(place.cursor() < 1 << 53);
            assert_eq!(Token::at_cursor(place.cursor()), Some(place));
            assert_eq!(
                (place.block(), place.cluster_tag()),
                (Token(token).block(), CURSOR_MARKS - 1)
            );
        }
        assert_eq!(Token::at_cursor(1 << 53), None);
    }

    #[test]
    fn no_bucket_name_maps_to_an_internal_bucket() {
        assert_eq!(BucketId::named(DEFAULT_BUCKET), BucketId::default());
        for index in 0..10_000 {
            let id = BucketId::named(&index.to_string());
            assert!(!id.is_internal() && id != BucketId::default(), "{index}");
        }
        assert!(BucketId(u32::MAX).is_internal());
    }

    #[test]
    fn slots_are_those_of_redis_cluster() {
        let cases: [(&[u8], u16); 6] = [
            (b"", 0),
            (b"123456789", 12739),
            (b"foo", 12182),
            (b"{user1000}.following", slot(b"user1000")),
            (b"foo{}{bar}", crc16(b"foo{}{bar}") % SLOTS),
            (b"foo{{bar}}zap", slot(b"{bar")),
        ];
        for (key, expected) in cases {
            assert_eq!(slot(key), expected, "{}", String::from_utf8_lossy(key));
        }
    }

    #[test]
    fn crc16_matches_the_bitwise_definition_at_every_length() {
        let bytes: Vec<u8> = (0..40).map(|at: u8| at.wrapping_mul(151) ^ 0x5a).collect();
        let bit = |crc: u16, _| if crc & 0x8000 == 0 { crc << 1 } else { (crc << 1) ^ 0x1021 };
        let step = |crc: u16, &byte: &u8| (0..8).fold(crc ^ u16::from(byte) << 8, bit);
        for length in 0..=bytes.len() {
            let bytes = &bytes[..length];
            assert_eq!(crc16(bytes), bytes.iter().fold(0, step), "{length}");
        }
    }

    #[test]
    fn the_key_digest_matches_sha256_at_every_length() {
        let bytes: Vec<u8> = (0..130).map(|at: u8| at.wrapping_mul(151) ^ 0x5a).collect();
        for length in 0..=bytes.len() {
            let (bucket, key) = (BucketId(0x0403_0201), &bytes[..length]);
            let whole = digest(&[&[1, 2, 3, 4], key].concat());
            let (words, _) = whole.as_chunks::<8>();
            let expected = [u64::from_be_bytes(words[0]), u64::from_le_bytes(words[1]) & !3];
            assert_eq!(digest_of(bucket, key), expected, "{length}");
        }
    }

    #[test]
    fn a_token_begins_with_its_slot_and_partitions_tile_the_ring() {
        for name in ["a", "b", "user:1", ""] {
            let token = Key::plain(name).token;
            assert_eq!(token.slot(), slot(name.as_bytes()));
            let (first, last) = Token::of_slot(token.slot());
            assert!(first <= token && token <= last);
            for partitions in [1, 2, 16, 1024, 16384] {
                let (first, last) = token.partition(partitions).tokens(partitions);
                assert!(first <= token);
                assert!(token <= last);
            }
        }
        assert_eq!(PartitionId(0).tokens(1), (Token(0), Token::MAX));
        assert_eq!(PartitionId(15).tokens(16).1, Token::MAX);
    }

    #[test]
    fn fingerprints_distinguish_keys_with_one_token() {
        let key = Key::plain("a");
        let twins = [
            Key::at(key.token, key.bucket, "b".into()),
            Key::at(key.token, BucketId(1), "a".into()),
        ];
        assert!(twins.iter().all(|twin| twin.mark != key.mark && twin.mark.trailing_zeros() >= 2));
        for key in twins.into_iter().chain([key]) {
            let parts = <(Token, BucketId, Bytes)>::from(key.clone());
            assert_eq!(Key::from(parts), key);
        }
    }

    #[test]
    fn byte_strings_are_equal_when_every_byte_is() {
        assert!(constant_time_eq(b"", b""));
        assert!(constant_time_eq(b"ab", b"ab"));
        assert!(!constant_time_eq(b"ab", b"aB"));
        assert!(!constant_time_eq(b"ab", b"a"));
        assert!(!constant_time_eq(b"", b"a"));
    }
}
