//! A large convergent set or hash is split by the hashes of its members into *chunks*.
//!
//! Each chunk is a record of an internal bucket that merges on its own, and an empty one is not
//! stored. The key's own record is the *head*. It keeps the members that it had before the split,
//! because a member that moved would escape a concurrent removal. It also says which entries of the
//! chunks count (`spans.rs`). Source: Brown and Lakhani, "Big(ger) Sets", 2016.
//!
//! The number of chunks is fixed, because replicas that cannot reach each other cannot agree on a
//! split. A read treats the head like that of a paged collection, but gets the members from a
//! quorum instead of a leader.
//!
//! A member's chunk is its CRC16 modulo 16,384. The chunk's name is that number (u16), the bucket
//! (u32), both big-endian, and the key. Its token is the key's, with the number in bits 16 to 29,
//! and below them the number XOR bits 2 to 9 of the key's fingerprint. A span holds the first and
//! last dot of a node's entries in chunks, and a cut those of a span that was deleted. A tally
//! holds a number of members and of bytes. A share in a chunk may be followed by a map from actors
//! to their last totals, each with the number of its dot. All of these are postcard.
//!
//! A large collection that was stored without chunks is one record, and stays so until it is
//! exported and imported.
//!
//! A large collection differs from a small one in these ways:
//!
//! * If concurrent removals take its last members, the empty key exists for some seconds more. The
//!   same can happen while a replica that has written to it is unreachable. During that time, a
//!   `MULTI` that would give the key another type is refused.
//! * The `length` in a summary or in `explain` is an estimate after concurrent writes of one
//!   member.
//! * `SET_PART` replaces the key with its first part and adds the others, so an import or restore
//!   that fails leaves some of the members, without the TTL. It cannot be cancelled.
//! * Repair sends the key's record before its chunks, but a chunk may have gained a member in
//!   between. If a read shows that member before its write arrives, a `DEL` still counts as
//!   concurrent with it.
//! * A `DEL` or `SET` resets a field exactly if a replica has that write together with the share
//!   that it saw, or with one at most 32 increments later. Otherwise some deleted increments count
//!   again.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::entries::{is_merged, merged, pairs, shown_kind};
use super::spans::{Size, Spans};
use crate::api::collection::paged::Head;
use crate::api::collection::{Kind, Pair, encode_members};
use crate::causality::{Dot, Entry, Object};
use crate::hash::{BucketId, Key, Token, crc16};
use crate::limits::{CONVERGENT_CHUNKS, HIT_COLLECTION_BYTES_MAX};
use crate::time::Hlc;

/// The bucket of all chunks. It is replicated, and no client can name it.
pub const CHUNK_BUCKET: BucketId = BucketId(u32::MAX - 21);

/// Where a token has the number of its chunk. Each chunk has a block of tokens to itself, so the
/// page of a scan can end between any two.
const NUMBER_SHIFT: u32 = 16;
/// The low bits in which the token of a chunk differs from that of its key.
const TOKEN_MASK: u64 = ((CONVERGENT_CHUNKS as u64) << NUMBER_SHIFT) - 1;
/// The bits of a key's fingerprint that tell apart the collections within one range of tokens.
const OWNER_MASK: u64 = 0x3fc;

/// A read of some members of a convergent set or hash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRead {
    pub(crate) key: Key,
    pub(crate) wanted: Wanted,
}

/// What a reader needs of a collection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Wanted {
    Names(Vec<Bytes>),
    /// The reply has a head with the exact length.
    Length,
    /// About so many members from this chunk on. The `context` of the reply is the next cursor.
    Page {
        from: u16,
        count: usize,
    },
    All,
}

/// The chunk of a member.
pub fn chunk_of(name: &[u8]) -> u16 {
    crc16(name) % CONVERGENT_CHUNKS
}

/// The token of a chunk. It has the number twice, so that the index alone shows which records are
/// likely to be chunks.
pub(crate) fn chunk_token(owner: &Key, number: u16) -> Token {
    let low = u64::from(number) << NUMBER_SHIFT | u64::from(number) ^ owner.mark & OWNER_MASK;
    Token(owner.token.0 & !TOKEN_MASK | low)
}

pub(crate) fn number_at(token: Token) -> u16 {
    u16::try_from((token.0 & TOKEN_MASK) >> NUMBER_SHIFT).expect("the mask leaves 14 bits")
}

/// If a chunk can have this token, the token of the first chunk of its collection.
pub(crate) fn first_token(token: Token) -> Option<Token> {
    let number = u64::from(number_at(token));
    let first = token.0 ^ (number << NUMBER_SHIFT | number);
    (first & TOKEN_MASK & !OWNER_MASK == 0).then_some(Token(first))
}

pub(crate) fn chunk_key(owner: &Key, number: u16) -> Key {
    let name = [&number.to_be_bytes()[..], &owner.bucket.0.to_be_bytes(), &owner.bytes].concat();
    Key::at(chunk_token(owner, number), CHUNK_BUCKET, name.into())
}

/// The key of the collection that a chunk belongs to; `None` for any other key.
pub fn chunk_owner(key: &Key) -> Option<Key> {
    let rest = key.bytes.get(size_of::<u16>()..).filter(|_| key.bucket == CHUNK_BUCKET)?;
    let (bucket, name) = rest.split_first_chunk()?;
    Some(Key::new(BucketId(u32::from_be_bytes(*bucket)), Bytes::copy_from_slice(name)))
}

/// Whether a reader's entry stands for a collection in chunks.
pub(crate) fn is_chunked(entry: &Entry) -> bool {
    is_merged(entry) && Head::of(entry).is_some()
}

/// The members that hash to the chunks for which `is_read` holds, given those of them that exist.
/// The context of the head must be filled.
pub(crate) fn members_in(
    head: &Object,
    chunks: impl Iterator<Item = Object>,
    is_read: impl Fn(u16) -> bool,
) -> Vec<Pair> {
    let Some(kind) = shown_kind(head) else { return Vec::new() };
    let (spans, mut stored) = (Spans::of(head), Vec::new());
    for mut chunk in chunks {
        spans.sweep(&mut chunk.entries, (Hlc(0), 0), Dot::default);
        stored.append(&mut chunk.entries);
    }
    let own = head.entries.iter().filter(|entry| is_read(chunk_of(&entry.path)));
    pairs(own.chain(&stored), kind)
}

/// The entry that shows a collection with just these members.
pub(crate) fn with_members(head: &Object, members: Vec<Pair>) -> Option<Entry> {
    let entry = merged(head)?;
    let payload = encode_members(Kind::of(&entry), &BTreeMap::from_iter(members));
    Some(Entry { payload, ..entry })
}

/// The entry that search sees. `members` are all of them, or those of the first chunks if these
/// already fill a hit.
pub(crate) fn searchable(head: &Object, mut members: Vec<Pair>) -> Option<Entry> {
    if !Size::of(&members).exceeds(HIT_COLLECTION_BYTES_MAX) {
        return with_members(head, members);
    }
    members.sort_by_cached_key(|(name, _)| chunk_of(name));
    let mut size = Size::default();
    members.retain(|member| {
        let fits = !size.exceeds(HIT_COLLECTION_BYTES_MAX);
        size = size.plus(Size::of(std::slice::from_ref(member)));
        fits
    });
    let (summary, entry) = (Head::of(&merged(head)?)?, with_members(head, members)?);
    Some(Entry { payload: summary.with_text_of(Kind::of(&entry), &entry.payload), ..entry })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_lie_in_order_in_the_slot_of_their_key_and_name_it() {
        let owner = Key::new(BucketId(7), "online".into());
        let keys: Vec<Key> = (0..CONVERGENT_CHUNKS).map(|it| chunk_key(&owner, it)).collect();
        assert!(keys.is_sorted_by(|one, other| one.token.block() < other.token.block()));
        for (number, key) in (0..).zip(&keys) {
            assert_eq!((key.token.slot(), number_at(key.token)), (owner.token.slot(), number));
            assert_eq!(first_token(key.token), Some(keys[0].token));
            assert_eq!(chunk_owner(key).as_ref(), Some(&owner));
        }
        assert_eq!(keys[258].bytes, &b"\x01\x02\0\0\0\x07online"[..]);
        assert_eq!(chunk_of(b"123456789"), 0x31c3);
    }
}
