//! The encodings of an acceptor's record.
//!
//! The first entry of the record holds the [`State`]. If its dot is [`StoredVote::DOT`], it has the
//! encoding of this file. Under any other dot it is in postcard encoding, which is only read. Both
//! have the same fields in the same order, and this encoding has four differences:
//!
//! - Tokens, actors, timestamps and request fingerprints are u64, because varints of that size are
//!   slow.
//! - Each ballot after the promise is optional, and absent if it equals the promise.
//! - A last byte is present only if the replica has had guards.
//! - Each payload is optional. A large one is absent, and is the next entry of the record instead,
//!   with its key's token in place of a request id. The store can then share it with the record
//!   that applies the vote (`store/table/values.rs`).

use std::sync::Arc;

use bytes::Bytes;
use serde::de::DeserializeOwned;

use crate::causality::{Actor, Dot, Entry, Object};
use crate::hash::{Key, Token};
use crate::limits::COLLECTION_PAGE_BYTES;
use crate::shard::protocol::consensus::{Ballot, EntryId, Head, LogEntry, Vote, Window};
use crate::shard::protocol::packer::pack;
use crate::shard::protocol::{ReplicaItem, encode};
use crate::shard::replica::StoredVote;
use crate::time::Hlc;

/// No shorter payload is shared, even if pages are tiny.
const VALUE_BYTES_LEAST: usize = 8;
/// Room for the state with one small write, in bytes.
const STATE_BYTES_LIKELY: usize = 640;

/// What an acceptor must remember across a restart.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct State {
    pub(crate) promised: Ballot,
    pub(crate) vote: Option<Vote>,
    pub(crate) is_lost: bool,
    /// Whether the replica has ever locked keys for a round (`leader/guard.rs`).
    pub(crate) has_guards: bool,
}

struct Writer {
    bytes: Vec<u8>,
    values: Vec<Entry>,
    value_bytes_min: usize,
    promised: Ballot,
}

struct Reader<'a> {
    bytes: &'a [u8],
    values: &'a [Entry],
    promised: Ballot,
}

impl State {
    /// Decodes the object of a record in either encoding.
    pub(crate) fn decode(object: &Object) -> Option<Self> {
        let (first, values) = object.entries.split_first()?;
        if first.dot != StoredVote::DOT {
            let (promised, vote, is_lost) = postcard::from_bytes(&first.payload).ok()?;
            return Some(Self { promised, vote, is_lost, has_guards: false });
        }
        let (promised, bytes) = postcard::take_from_bytes(&first.payload).ok()?;
        let mut reader = Reader { bytes, values, promised };
        let has_vote = reader.take()?;
        let vote =
            if has_vote { Some((reader.ballot()?, Arc::new(reader.log_entry()?))) } else { None };
        Some(Self { promised, vote, is_lost: reader.take()?, has_guards: !reader.bytes.is_empty() })
    }

    /// The encoded state, and the further entries for payloads of at least `value_bytes_min`.
    pub(super) fn encode(&self, value_bytes_min: usize) -> (Vec<u8>, Vec<Entry>) {
        let (bytes, values) = (Vec::with_capacity(STATE_BYTES_LIKELY), Vec::new());
        let mut writer = Writer { bytes, values, value_bytes_min, promised: self.promised };
        writer.whole_ballot(&self.promised);
        writer.flag(self.vote.is_some());
        if let Some((ballot, entry)) = &self.vote {
            writer.ballot(ballot);
            writer.log_entry(entry);
        }
        writer.flag(self.is_lost);
        if self.has_guards {
            writer.flag(true);
        }
        (writer.bytes, writer.values)
    }
}

/// The length from which the store shares payloads: that of a page.
pub(crate) fn value_bytes_min(page_bytes: Option<usize>) -> usize {
    page_bytes.unwrap_or(COLLECTION_PAGE_BYTES).max(VALUE_BYTES_LEAST)
}

impl Writer {
    fn log_entry(&mut self, LogEntry { head, items, adds }: &LogEntry) {
        let Head { id, parent, before, last, window } = head;
        self.ballot(&id.ballot);
        pack::<16>(&mut self.bytes, |out| {
            out.varint(id.index).byte(parent.is_some());
        });
        if let Some(parent) = parent {
            self.ballot(&parent.ballot);
        }
        pack::<96>(&mut self.bytes, |out| {
            if let Some(parent) = parent {
                out.varint(parent.index);
            }
            out.u64(before.actor.0).varint(before.seq).u64(last.actor.0).varint(last.seq);
            out.varint(window.oldest).varint(window.next);
            out.u64(window.forgotten_ms).u64(window.newest_ms).varint(items.len() as u64);
        });
        for item in items {
            self.item(item);
        }
        self.flag(*adds);
    }

    fn item(&mut self, ReplicaItem { key, object, dots, stamp }: &ReplicaItem) {
        pack::<32>(&mut self.bytes, |out| {
            out.u64(key.token.0).varint(key.bucket.0.into()).varint(key.bytes.len() as u64);
        });
        self.slice(&key.bytes);
        self.count(object.entries.len());
        for entry in &object.entries {
            // An item without dots is never applied, so no record could share its payloads. Passing
            // no token keeps them inline.
            self.sibling(entry, (!dots.is_empty()).then_some(key.token));
        }
        self.dots(object.ctx.iter().map(|(actor, seq)| Dot { actor, seq }));
        self.dots(dots.iter().copied());
        self.flag(stamp.is_some());
        if let Some(stamp) = stamp {
            self.slice(&encode(stamp));
        }
    }

    fn sibling(&mut self, entry: &Entry, token: Option<Token>) {
        let Entry { dot, hlc, expiry_ms, rid, tag, path, payload } = entry;
        pack::<64>(&mut self.bytes, |out| {
            out.u64(dot.actor.0).varint(dot.seq).u64(hlc.0).varint(*expiry_ms);
            out.u64(*rid).byte(*tag).varint(path.len() as u64);
        });
        self.slice(path);
        let shared = token.filter(|_| payload.len() >= self.value_bytes_min && !entry.is_part());
        self.flag(shared.is_none());
        let Some(token) = shared else {
            self.count(payload.len());
            return self.slice(payload);
        };
        let seq = StoredVote::DOT.seq + 1 + self.values.len() as u64;
        let value = Entry::register(Dot { seq, ..StoredVote::DOT }, *hlc, payload.clone());
        self.values.push(Entry { rid: token.0, ..value });
    }

    #[inline]
    fn ballot(&mut self, ballot: &Ballot) {
        let differs = *ballot != self.promised;
        self.flag(differs);
        if differs {
            self.whole_ballot(ballot);
        }
    }

    fn whole_ballot(&mut self, Ballot { epoch, round, node, incarnation }: &Ballot) {
        pack::<48>(&mut self.bytes, |out| {
            out.varint(*epoch).varint(*round).prefix(node.0, 16).varint((*incarnation).into());
        });
    }

    fn dots(&mut self, dots: impl ExactSizeIterator<Item = Dot>) {
        self.count(dots.len());
        for dot in dots {
            self.bytes.extend_from_slice(&dot.actor.0.to_le_bytes());
            self.varint(dot.seq);
        }
    }

    #[inline]
    fn slice(&mut self, bytes: &[u8]) {
        if !bytes.is_empty() {
            self.bytes.extend_from_slice(bytes);
        }
    }

    #[inline]
    fn count(&mut self, count: usize) {
        self.varint(count as u64);
    }

    #[inline]
    fn varint(&mut self, number: u64) {
        match u8::try_from(number) {
            Ok(byte @ ..0x80) => self.bytes.push(byte),
            Ok(_) | Err(_) => crate::encoding::put_varint(&mut self.bytes, number),
        }
    }

    #[inline]
    fn flag(&mut self, is_set: bool) {
        self.bytes.push(is_set.into());
    }
}

impl Reader<'_> {
    fn log_entry(&mut self) -> Option<LogEntry> {
        let id = self.id()?;
        let parent = if self.take()? { Some(self.id()?) } else { None };
        let (before, last) = (self.dot()?, self.dot()?);
        let (oldest, next) = self.take()?;
        let window = Window { oldest, next, forgotten_ms: self.u64()?, newest_ms: self.u64()? };
        let head = Head { id, parent, before, last, window };
        Some(LogEntry { head, items: self.list(Self::item)?, adds: self.take()? })
    }

    fn item(&mut self) -> Option<ReplicaItem> {
        let key = Key::at(Token(self.u64()?), self.take()?, self.take()?);
        let entries = self.list(Self::sibling)?;
        let object = Object { entries, ctx: self.list(Self::dot)?.into_iter().collect() };
        Some(ReplicaItem { key, object, dots: self.list(Self::dot)?, stamp: self.take()? })
    }

    fn sibling(&mut self) -> Option<Entry> {
        let (dot, hlc, expiry_ms, rid) = (self.dot()?, Hlc(self.u64()?), self.take()?, self.u64()?);
        let (tag, path, payload): (u8, Bytes, Option<Bytes>) = self.take()?;
        let payload = payload.or_else(|| Some(self.values.split_off_first()?.payload.clone()))?;
        Some(Entry { dot, hlc, expiry_ms, rid, tag, path, payload })
    }

    fn id(&mut self) -> Option<EntryId> {
        Some(EntryId { ballot: self.ballot()?, index: self.take()? })
    }

    fn ballot(&mut self) -> Option<Ballot> {
        Some(self.take::<Option<Ballot>>()?.unwrap_or(self.promised))
    }

    fn dot(&mut self) -> Option<Dot> {
        Some(Dot { actor: Actor(self.u64()?), seq: self.take()? })
    }

    fn list<T>(&mut self, read: fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        (0..self.take::<u64>()?).map(|_| read(self)).collect()
    }

    fn u64(&mut self) -> Option<u64> {
        self.take().map(u64::from_le_bytes)
    }

    fn take<T: DeserializeOwned>(&mut self) -> Option<T> {
        let (value, rest) = postcard::take_from_bytes(self.bytes).ok()?;
        self.bytes = rest;
        Some(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::RequestId;
    use crate::causality::NodeId;
    use crate::shard::protocol::Stamp;

    fn state_with_a_vote() -> State {
        let ballot =
            |round| Ballot { epoch: 300, round, node: NodeId([200; 16]), incarnation: 999 };
        let dot = |seq| Dot { actor: Actor::of_log(77), seq };
        let sibling = |seq, payload: &'static str| Entry {
            expiry_ms: 1 << 40,
            rid: u64::MAX - seq,
            tag: 3,
            path: "path".into(),
            ..Entry::register(dot(seq), Hlc(seq << 50), payload.into())
        };
        let entries = vec![sibling(127, "a long one"), sibling(128, ""), sibling(129, "another")];
        let object = Object { entries, ctx: [dot(129)].into_iter().collect() };
        let (id, existed, in_logged_batch) = (RequestId(5), true, false);
        let stamp =
            Some(Stamp { id, at_ms: 6, dot: dot(129), fingerprint: 7, existed, in_logged_batch });
        let item = ReplicaItem { key: Key::plain("key"), object, dots: vec![dot(129)], stamp };
        let head = Head {
            id: EntryId { ballot: ballot(9), index: 500 },
            parent: Some(EntryId { ballot: ballot(8), index: 499 }),
            before: dot(128),
            last: dot(129),
            window: Window { oldest: 1, next: 200, forgotten_ms: 3, newest_ms: 4 },
        };
        let items = vec![item.clone(), ReplicaItem { dots: Vec::new(), stamp: None, ..item }];
        let vote = Some((ballot(9), Arc::new(LogEntry { head, items, adds: true })));
        State { promised: ballot(9), vote, is_lost: true, has_guards: false }
    }

    /// The checksum fails if a type within a vote changes, after which the reader needs a copy of
    /// the type as it was stored.
    #[test]
    fn a_state_in_postcard_encoding_is_read() {
        let state = state_with_a_vote();
        let payload = encode(&(state.promised, &state.vote, state.is_lost));
        assert_eq!(crc32c::crc32c(&payload), 87_753_935);
        let entries = vec![Entry::register(Dot { actor: Actor(0), seq: 1 }, Hlc(0), payload)];
        assert_eq!(State::decode(&Object { entries, ..Object::default() }), Some(state));
    }

    #[test]
    fn a_state_survives_its_encoding_and_no_part_of_it_passes_for_a_state() {
        let decode = |bytes: &[u8], values: &[Entry]| {
            let first = Entry::register(StoredVote::DOT, Hlc(0), bytes.to_vec().into());
            State::decode(&Object { entries: [&[first], values].concat(), ..Object::default() })
        };
        for (state, bytes_min, separated) in
            [(State::default(), 1, 0), (state_with_a_vote(), 99, 0), (state_with_a_vote(), 5, 2)]
        {
            let (bytes, values) = state.encode(bytes_min);
            assert_eq!(values.len(), separated);
            assert_eq!(decode(&bytes, &values), Some(state));
            assert!((0..bytes.len()).all(|end| decode(&bytes[..end], &values).is_none()));
            assert!((0..separated).all(|end| decode(&bytes, &values[..end]).is_none()));
        }
    }
}
