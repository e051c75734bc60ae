//! The layout of a stream in six [`Trees`].
//!
//! Numbers take eight bytes, big-endian, so ids sort as their keys do and an update keeps the size
//! of a pair. A name that is followed by more of a key has a varint length, so the pairs of one
//! group or consumer are adjacent. A damaged pair is read as some value, never as a panic.
//!
//! An id is two numbers, times are milliseconds since the Unix epoch, and empty trees at the end
//! are left out.
//!
//! | tree | key | value |
//! | --- | --- | --- |
//! | entries | id | each field and its value, with varint lengths |
//! | metadata, first pair | empty | last id, highest deleted id, entries ever added |
//! | metadata, other pairs | see `idempotence.rs` | the messages of idempotent producers |
//! | groups | group | last delivered id, entries read (all ones = unknown) |
//! | consumers | group, consumer | time last seen |
//! | pending entries | group, id | time of delivery, number of deliveries, consumer |
//! | the same, by consumer | group, consumer, id | empty |

mod document;
pub(crate) mod idempotence;

use std::fmt;

use bytes::{Buf, Bytes};

pub(crate) use document::{Document, shown, with_prefix};

use super::{Kind, Pair, Tree, Trees, members, put_part, take_part};

/// Id: the fields and their values, each with a varint length.
pub(crate) const ENTRIES: Tree = Tree(0);
/// The empty key: the [`Metadata`]. This pair keeps a stream without entries alive.
pub(crate) const METADATA: Tree = Tree(1);
/// Name: the rest of a [`Group`].
pub(crate) const GROUPS: Tree = Tree(2);
/// Group and name: when the [`Consumer`] was last seen.
pub(crate) const CONSUMERS: Tree = Tree(3);
/// Group and id: the rest of a [`Pending`] entry.
pub(crate) const PENDING: Tree = Tree(4);
/// Group, consumer and id: nothing. It has one pair for each in [`PENDING`].
pub(crate) const PENDING_BY_CONSUMER: Tree = Tree(5);

/// Stands for an unknown `entries_read`.
const UNKNOWN: u64 = u64::MAX;

/// The id of an entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Id {
    pub ms: u64,
    pub sequence: u64,
}

/// What a stream remembers of entries that it may no longer have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Metadata {
    pub(crate) last_id: Id,
    /// The highest id that `XDEL` has deleted. Trimming does not count.
    pub(crate) max_deleted_id: Id,
    pub(crate) entries_added: u64,
}

/// A consumer group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Group {
    pub(crate) name: Bytes,
    pub(crate) last_delivered_id: Id,
    /// How many of the entries ever added lie at or before that id, if this is known.
    pub(crate) entries_read: Option<u64>,
}

/// A member of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Consumer {
    pub(crate) name: Bytes,
    pub(crate) seen_ms: u64,
}

/// An entry that was delivered to a consumer and has not been acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Pending {
    pub(crate) id: Id,
    pub(crate) consumer: Bytes,
    pub(crate) delivered_ms: u64,
    pub(crate) deliveries: u64,
}

impl Id {
    pub(crate) const MIN: Self = Self { ms: 0, sequence: 0 };
    pub(crate) const MAX: Self = Self { ms: u64::MAX, sequence: u64::MAX };

    pub(crate) fn next(self) -> Option<Self> {
        match self.sequence.checked_add(1) {
            Some(sequence) => Some(Self { sequence, ..self }),
            None => Some(Self { ms: self.ms.checked_add(1)?, sequence: 0 }),
        }
    }

    pub(crate) fn previous(self) -> Option<Self> {
        match self.sequence.checked_sub(1) {
            Some(sequence) => Some(Self { sequence, ..self }),
            None => Some(Self { ms: self.ms.checked_sub(1)?, sequence: u64::MAX }),
        }
    }

    /// The key of this id among those that start with `prefix`.
    pub(crate) fn key(self, prefix: &[u8]) -> Bytes {
        [prefix, &self.ms.to_be_bytes(), &self.sequence.to_be_bytes()].concat().into()
    }

    /// The id at the end of a key.
    pub(crate) fn of_key(key: &[u8]) -> Self {
        Self::take(&mut &key[key.len().saturating_sub(size_of::<u128>())..])
    }

    fn take(rest: &mut &[u8]) -> Self {
        Self { ms: take_number(rest), sequence: take_number(rest) }
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.ms, self.sequence)
    }
}

impl Metadata {
    pub(crate) fn decode(mut value: &[u8]) -> Self {
        let (last_id, max_deleted_id) = (Id::take(&mut value), Id::take(&mut value));
        Self { last_id, max_deleted_id, entries_added: take_number(&mut value) }
    }

    pub(crate) fn encode(self) -> Pair {
        let Self { last_id: last, max_deleted_id: deleted, entries_added } = self;
        let numbers = [last.ms, last.sequence, deleted.ms, deleted.sequence, entries_added];
        (Bytes::new(), encode_numbers(&numbers).into())
    }
}

impl Group {
    pub(crate) fn decode((name, value): Pair) -> Self {
        let rest = &mut &value[..];
        let last_delivered_id = Id::take(rest);
        let entries_read = Some(take_number(rest)).filter(|&count| count != UNKNOWN);
        Self { name, last_delivered_id, entries_read }
    }

    pub(crate) fn encode(&self) -> Pair {
        let Id { ms, sequence } = self.last_delivered_id;
        let numbers = [ms, sequence, self.entries_read.unwrap_or(UNKNOWN)];
        (self.name.clone(), encode_numbers(&numbers).into())
    }

    /// The start of its keys in [`CONSUMERS`] and [`PENDING`]. With a consumer, the start of that
    /// one's keys in [`PENDING_BY_CONSUMER`].
    pub(crate) fn prefix(&self, consumer: Option<&[u8]>) -> Vec<u8> {
        let mut prefix = Vec::new();
        put_part(&mut prefix, &self.name);
        if let Some(consumer) = consumer {
            put_part(&mut prefix, consumer);
        }
        prefix
    }

    pub(crate) fn consumer_key(&self, name: &[u8]) -> Bytes {
        [&self.prefix(None), name].concat().into()
    }
}

impl Consumer {
    pub(crate) fn decode((key, value): &Pair) -> Self {
        let mut name = &key[..];
        take_part(&mut name);
        Self { name: key.slice_ref(name), seen_ms: take_number(&mut &value[..]) }
    }

    pub(crate) fn encode(&self, group: &Group) -> Pair {
        (group.consumer_key(&self.name), encode_numbers(&[self.seen_ms]).into())
    }
}

impl Pending {
    pub(crate) fn decode((key, value): &Pair) -> Self {
        let mut rest = &value[..];
        let (delivered_ms, deliveries) = (take_number(&mut rest), take_number(&mut rest));
        Self { id: Id::of_key(key), consumer: value.slice_ref(rest), delivered_ms, deliveries }
    }

    pub(crate) fn encode(&self, group: &Group) -> Pair {
        let mut value = encode_numbers(&[self.delivered_ms, self.deliveries]);
        value.extend_from_slice(&self.consumer);
        (self.id.key(&group.prefix(None)), value.into())
    }

    /// Its key in [`PENDING_BY_CONSUMER`].
    pub(crate) fn consumer_key(&self, group: &Group) -> Bytes {
        self.id.key(&group.prefix(Some(&self.consumer)))
    }
}

/// The value of an entry, from its fields and values in turn.
pub(crate) fn encode_fields(parts: impl Iterator<Item = Bytes>) -> Bytes {
    let mut value = Vec::new();
    parts.for_each(|part| put_part(&mut value, &part));
    value.into()
}

/// The fields of an entry with their values. They share its memory.
pub(crate) fn fields(value: &Bytes) -> impl Iterator<Item = Pair> {
    members(Kind::Hash, value).map(|(name, part)| (value.slice_ref(name), value.slice_ref(part)))
}

/// The values of the fields of all entries.
pub(super) fn values(trees: &Trees) -> impl Iterator<Item = &[u8]> {
    let entries = trees.range(ENTRIES, 0..usize::MAX);
    entries.flat_map(|(_, value)| members(Kind::Hash, value)).map(|(_, value)| value)
}

fn encode_numbers(numbers: &[u64]) -> Vec<u8> {
    numbers.iter().flat_map(|number| number.to_be_bytes()).collect()
}

fn take_number(rest: &mut &[u8]) -> u64 {
    rest.try_get_u64().unwrap_or(0)
}
