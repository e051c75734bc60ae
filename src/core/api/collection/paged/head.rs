//! The head of a paged collection, which is the value of its key, and the names of its pages.
//!
//! The payload of a collection is a head if it starts with the bytes `80 00`. Varints follow: the
//! two numbers of the generation, the version, the bytes of all pairs, the number of pairs in each
//! of six trees, and four counters of changes for scans (added, removed, moved at the front in
//! zigzag form, changed in the middle). The trees are the sequences of the inline form; a hash or
//! set has one, with empty values in a set. A summary of the TTLs of fields may come before the
//! head (`collection/hash.rs`).
//!
//! The key of a page is its generation and its number, as three big-endian u64. Its token is that
//! of an ordinary key, reduced to the range of its partition without the first token.
//!
//! * Page 0, the anchor, holds the next page number as a varint. The six roots follow, each as a
//!   varint length and a page, or as the length 0.
//! * Any other page holds its level (u8, 0 for a leaf), the version of the head that last changed
//!   it (u32), and its pairs.
//! * Page 2^64 - 1 of generation 0 is the directory: a collection of two trees, inline or as a
//!   head.
//!
//! In an inner page the key of a pair is a separator, and the value describes a child: its number
//! (6 bytes), its version (4), and the pairs (6) and bytes (6) below it. The directory's first tree
//! maps the key of each anchor to the key that owns it (varints for the token, the bucket and the
//! length, then the bytes). The second lists pages that are to be deleted with everything below
//! them.
//!
//! There are three more forms:
//!
//! * A page may have a *patch*, whose number is the page's plus 2^62. It holds the CRC32C of the
//!   stored page, then splices that apply in order: three varints (offset, bytes removed, bytes
//!   inserted) and the inserted bytes.
//! * A sorted set may have *stale names*, which its second tree lacks and which do not count. Its
//!   third tree then holds the next name that the collector checks.
//! * While a replica rolls trees back, the page with generation 0 and number 2^64 - 2 holds its
//!   node id.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::api::collection::hash::Summary;
use crate::api::collection::trees::TREES_MAX;
use crate::api::collection::{Kind, take_varint};
use crate::causality::{Dot, Entry};

/// Starts the payload of a head. No inline payload starts so, because varints are the shortest.
const MARKER: [u8; 2] = [0x80, 0x00];

/// Names the pages of one collection for its whole life, also across RENAME.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Generation(u64, u64);

/// Names a page within its partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PageId {
    pub(crate) generation: Generation,
    pub(crate) number: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    pub generation: Generation,
    /// Counts the writes. A page has the version of the last write that changed it.
    pub(crate) version: u32,
    /// The bytes of all pairs.
    pub(super) bytes: usize,
    /// The number of pairs in each tree.
    pub(crate) lengths: [usize; TREES_MAX],
    pub(crate) changes: Changes,
    /// It is encoded before the rest, and only for a hash with TTLs.
    #[serde(skip)]
    pub(super) summary: Summary,
}

/// How the ranks in the first tree have moved, so that a reader can resume by rank.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Changes {
    pub(crate) added: u64,
    pub(crate) removed: u64,
    /// The pairs removed at the front, less those added there.
    pub(crate) front: i64,
    /// The pairs that were added or removed at neither end.
    pub(crate) in_middle: u64,
}

impl Generation {
    /// For a user's collection that gets its first pages with this write.
    pub(crate) fn of_key(dot: Dot) -> Self {
        Self(dot.actor.0, dot.seq << 1)
    }

    /// The same for the directory of a partition.
    pub(crate) fn of_directory(dot: Dot) -> Self {
        Self(dot.actor.0, dot.seq << 1 | 1)
    }

    /// For a collection that gets its first pages before its write has a dot. The numbers are
    /// random, and no log counts as far as the second one.
    pub(crate) fn of_random([first, second]: [u64; 2]) -> Self {
        Self(first, second << 1 | 1 << 63)
    }

    /// The page that holds the roots.
    pub fn anchor(self) -> PageId {
        PageId { generation: self, number: 0 }
    }
}

impl PageId {
    /// The lowest id.
    pub(crate) const FIRST: Self = Self { generation: Generation(0, 0), number: 0 };
    /// The value of a partition's directory. No collection has this generation.
    pub const DIRECTORY: Self = Self { generation: Generation(0, 0), number: u64::MAX };
    /// Names the replica that rolls the partition's trees back, while it does so.
    pub(crate) const ROLLBACK: Self = Self { number: u64::MAX - 1, ..Self::DIRECTORY };

    /// Bytes that are ordered as the ids are.
    pub(crate) fn encode(self) -> Bytes {
        let Self { generation: Generation(actor, seq), number } = self;
        Box::<[u8]>::from([actor, seq, number].map(u64::to_be_bytes).as_flattened()).into()
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (&[actor, seq, number], []) = bytes.as_chunks() else { return None };
        let [actor, seq, number] = [actor, seq, number].map(u64::from_be_bytes);
        Some(Self { generation: Generation(actor, seq), number })
    }
}

impl Head {
    /// A head that only tells the size of a set or hash, and names no pages.
    pub(crate) fn of_size([members, bytes]: [usize; 2]) -> Self {
        let lengths = std::array::from_fn(|tree| if tree == 0 { members } else { 0 });
        Self { bytes, lengths, ..Self::default() }
    }

    /// The head that a version of a key holds, if that is a paged collection.
    pub fn of(entry: &Entry) -> Option<Self> {
        Self::decode(Kind::of(entry), &entry.payload)
    }

    pub fn decode(kind: Kind, payload: &[u8]) -> Option<Self> {
        let (summary, rest) =
            Summary::split(kind, payload).unwrap_or((Summary::default(), payload));
        let rest = rest.strip_prefix(&MARKER).filter(|_| kind.has_elements())?;
        Self::decode_fields(rest, summary)
    }

    /// A request decodes its head several times, and this is much faster than postcard.
    fn decode_fields(mut rest: &[u8], summary: Summary) -> Option<Self> {
        let mut numbers = [0; 8 + TREES_MAX];
        for number in &mut numbers {
            *number = take_varint(&mut rest)?;
        }
        let [actor, seq, version, bytes, counts @ .., added, removed, zigzag, in_middle] = numbers;
        let mut lengths = [0; TREES_MAX];
        for (length, count) in lengths.iter_mut().zip(counts) {
            *length = usize::try_from(count).ok()?;
        }
        let front = (zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed();
        Some(Self {
            generation: Generation(actor, seq),
            version: u32::try_from(version).ok()?,
            bytes: usize::try_from(bytes).ok()?,
            lengths,
            changes: Changes { added, removed, front, in_middle },
            summary,
        })
    }

    /// About the length of the inline form, in which a set leaves out its empty values.
    pub(crate) fn inline_bytes(&self, kind: Kind) -> usize {
        if self.generation != Generation::default() && self.has_stale_names(kind) {
            return self.live_bytes();
        }
        self.bytes.saturating_sub(if kind == Kind::Set { self.lengths[0] } else { 0 })
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut stored = Vec::with_capacity(48);
        self.summary.put(&mut stored);
        stored.extend(MARKER);
        postcard::to_extend(self, stored).expect("it is encoded into memory").into()
    }
}

impl Changes {
    pub(super) fn on_insert(&mut self, is_first: bool, is_last: bool) {
        self.added += 1;
        self.front -= i64::from(is_first && !is_last);
        self.in_middle += u64::from(!is_first && !is_last);
    }

    pub(super) fn on_removal(&mut self, count: usize, is_first: bool, is_last: bool) {
        self.removed += count as u64;
        self.front = self.front.saturating_add_unsigned(if is_first { count as u64 } else { 0 });
        self.in_middle += if is_first || is_last { 0 } else { count as u64 };
    }
}
