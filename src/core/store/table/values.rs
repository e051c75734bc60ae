//! Large values, which are written once and shared by the records that refer to them.
//!
//! A vote, the record that applies it and each later change of expiry all have the same payload.
//! The first of them stores it as a Value record (`format/value.rs`), and each becomes a *holder*
//! of that. The shard never sees a reference. Source: the separation of keys and values in Lu et
//! al., "`WiscKey`", FAST 2016.
//!
//! Invariants:
//!
//! - A Value is live exactly while the newest record of some key refers to it. Recovery counts the
//!   references again, so a Value needs no tombstone.
//! - A record refers to an existing Value only if the bytes were compared in memory.
//! - The holders of a corrupt or missing Value are corrupt themselves, and it gets no new holder.
//!
//! A small value is repeated in each record instead, because a reference would cost memory and a
//! second disk read.

use std::collections::BTreeMap;

use bytes::Bytes;
use smallvec::SmallVec;

use super::index::{Entry, PositionHint};
use super::{Pending, Reading, Store, Written};
use crate::causality::{Entry as Sibling, Object};
use crate::hash::{PartitionId, Token};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::{ACCEPTOR_BUCKET, IndexEntry, Lookup, Record, Seq};
use crate::store::format::codec::to_usize;
use crate::store::format::commit::Tally;
use crate::store::format::location::Location;
use crate::store::format::record::{Header, encode_write};
use crate::store::format::value::{Reference, Value, ValueId};

/// A payload that no vote holds is separated at this multiple of [`Values::bytes_min`]. It may
/// never be shared, so the second disk read and the memory must be small beside it.
const UNVOTED_FACTOR: usize = 8;
/// The memory that a Value or a holder takes, in bytes.
const ITEM_BYTES: usize = 64;

/// The Values that a record refers to.
pub(in crate::store) type References = SmallVec<[ValueId; 1]>;

/// The live Values of one shard.
#[derive(Debug, Default)]
pub(in crate::store) struct Values {
    pub(super) stored: BTreeMap<ValueId, Stored>,
    /// By the token and fingerprint of the holder's key.
    pub(super) holders: BTreeMap<(Token, u64), References>,
    pub(in crate::store) last_serial: u64,
    /// The length from which payloads are shared; `None` until the first turn.
    pub(super) bytes_min: Option<usize>,
    /// The parts of each holder that is being read, so that none is evicted before the last comes.
    gathered: BTreeMap<Token, BTreeMap<Location, Bytes>>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Stored {
    pub(super) place: Location,
    pub(super) references: u32,
    pub(super) is_corrupt: bool,
}

impl Values {
    /// Adds a holder that recovery has found. Returns whether all of its Values have `places`.
    pub(in crate::store) fn recover(
        &mut self,
        holder: Entry,
        references: References,
        places: &BTreeMap<ValueId, Location>,
    ) -> bool {
        let mut is_whole = true;
        for id in &references {
            let place = places.get(id).copied().unwrap_or_else(Location::lost);
            let new = Stored { place, references: 0, is_corrupt: place == Location::lost() };
            self.stored.entry(*id).or_insert(new).references += 1;
            is_whole &= !new.is_corrupt;
        }
        self.add_holder(holder, references);
        is_whole
    }

    pub(in crate::store) fn places(&self) -> impl Iterator<Item = Location> {
        self.stored.values().map(|stored| stored.place)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.holders.is_empty()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        (self.stored.len() + self.holders.len()) * ITEM_BYTES
    }

    #[inline]
    pub(super) fn has_large_payload(&self, object: &Object) -> bool {
        self.bytes_min.is_some_and(|min| object.entries.iter().any(|it| it.payload.len() >= min))
    }

    pub(super) fn add_holder(&mut self, holder: Entry, references: References) {
        if !references.is_empty() {
            self.holders.insert((holder.token, holder.fingerprint()), references);
        }
    }

    /// The live Value of a token that is at `place`.
    pub(super) fn at(&self, token: Token, place: Location) -> Option<ValueId> {
        self.of(token).find(|(_, stored)| stored.place == place).map(|(id, _)| id)
    }

    /// Gives a Value a new location. Returns whether it is still live.
    pub(super) fn relocate(&mut self, token: Token, from: Location, to: Location) -> bool {
        let stored = self.at(token, from).and_then(|id| self.stored.get_mut(&id));
        stored.map(|stored| stored.place = to).is_some()
    }

    fn of(&self, token: Token) -> impl Iterator<Item = (ValueId, Stored)> {
        let ids = ValueId { token, serial: 0 }..=ValueId { token, serial: u64::MAX };
        self.stored.range(ids).map(|(id, stored)| (*id, *stored))
    }

    pub(super) fn held_by(&self, holder: Entry) -> impl Iterator<Item = (ValueId, Stored)> {
        let references = self.holders.get(&(holder.token, holder.fingerprint()));
        references.into_iter().flatten().filter_map(|id| Some((*id, *self.stored.get(id)?)))
    }
}

impl Store {
    /// Sets the length from which payloads are shared.
    pub(crate) fn share_values_from(&mut self, bytes_min: usize) {
        self.values.bytes_min = Some(bytes_min);
    }

    /// Like [`encode_write`], but shares the large payloads. The references are counted already.
    #[cold]
    pub(super) fn encode_holder(
        &mut self,
        record: &Record,
        seq: Seq,
    ) -> ((usize, usize), References) {
        let (mut stored, mut references) = (record.clone(), References::new());
        let bytes_min = self.values.bytes_min.unwrap_or(usize::MAX);
        let is_vote = record.key.bucket == ACCEPTOR_BUCKET;
        // The first entry of a vote is the acceptor's state. The others name their keys' tokens.
        let siblings = stored.object.entries.iter_mut().skip(is_vote.into());
        for sibling in siblings.filter(|it| it.payload.len() >= bytes_min && !it.is_part()) {
            let token = if is_vote { Token(sibling.rid) } else { record.key.token };
            let may_be_renewed = sibling.expiry_ms != 0 && sibling.dot.actor.is_log();
            let is_worthwhile = is_vote
                || !record.key.bucket.is_internal()
                    && (may_be_renewed || sibling.payload.len() / UNVOTED_FACTOR >= bytes_min);
            let id = self.reuse_value(token, sibling).or_else(|| {
                is_worthwhile.then(|| self.put_value((record.partition, token), sibling, seq))
            });
            if let Some(id) = id {
                Reference::replace_payload(sibling, id);
                references.push(id);
            }
        }
        (encode_write(&mut self.outgoing.bytes, &stored), references)
    }

    /// Drops the references of a record that the index no longer points to.
    pub(super) fn release_values(&mut self, holder: Entry) {
        let references = self.values.holders.remove(&(holder.token, holder.fingerprint()));
        for id in references.into_iter().flatten() {
            let Some(stored) = self.values.stored.get_mut(&id) else { continue };
            stored.references -= 1;
            let place = stored.place;
            if stored.references == 0 || planted(Bug::ValueFreedWithVote) {
                self.values.stored.remove(&id);
                self.free(place);
            }
        }
    }

    /// Replaces the references in what was found of a record with their payloads.
    pub(super) fn resolve(&mut self, holder: Entry, found: Lookup) -> Lookup {
        let Lookup::Found(mut object) = found else { return found };
        for sibling in &mut object.entries {
            let Some(reference) = Reference::of(sibling) else { continue };
            let Some(&stored) = self.values.stored.get(&reference.id) else {
                return Lookup::Unknown;
            };
            match self.value_at(stored.place) {
                Some(value) => (sibling.tag, sibling.payload) = (reference.tag, value.payload),
                None if holder.is_corrupt() => return Lookup::Unknown,
                None => {
                    self.load_record(holder);
                    return Lookup::Cold;
                }
            }
        }
        Lookup::Found(object)
    }

    /// Reads a durable record and its Values from the disk, as far as they are not in memory.
    pub(super) fn load_record(&mut self, entry: Entry) {
        let own = Reading { token: entry.token, place: entry.place, value: None, failed: 0 };
        let of_value = |(id, it): (_, Stored)| Reading { place: it.place, value: Some(id), ..own };
        let values: Vec<Reading> = self.values.held_by(entry).map(of_value).collect();
        if values.is_empty() {
            return self.request(own);
        }
        let mut parts = self.values.gathered.remove(&entry.token).unwrap_or_default();
        for reading in values.into_iter().chain([own]) {
            if let Some((header, bytes, at)) = self.record_at(reading.place) {
                parts.insert(reading.place, bytes.slice(at..at + header.bytes()));
            } else if !parts.contains_key(&reading.place) {
                self.request(reading);
            }
        }
        self.values.gathered.insert(entry.token, parts);
    }

    /// Notes the end of a read. Returns whether its token has nothing more to wait for.
    pub(super) fn gather(&mut self, reading: Reading, record: Option<Bytes>) -> bool {
        let Some(mut parts) = self.values.gathered.remove(&reading.token) else { return true };
        if self.reading.values().any(|other| other.token == reading.token) {
            parts.extend(record.map(|record| (reading.place, record)));
            self.values.gathered.insert(reading.token, parts);
            return false;
        }
        for (place, record) in parts {
            self.hold(place, record);
        }
        true
    }

    /// Quarantines the Values at some locations, and their holders.
    pub(super) fn mark_values_corrupt(&mut self, is_hit: impl Fn(Location) -> bool) {
        let Values { stored, holders, .. } = &mut self.values;
        for value in stored.values_mut().filter(|it| is_hit(it.place)) {
            value.is_corrupt = true;
            self.damaged_reads += 1;
        }
        let is_lost = |id: &ValueId| stored.get(id).is_some_and(|it| is_hit(it.place));
        for (&(token, mark), _) in holders.iter().filter(|(_, ids)| ids.iter().any(is_lost)) {
            if let Some(&entry) = self.index.find(token).iter().find(|it| it.fingerprint() == mark)
            {
                self.index.change(token, entry.place, PositionHint::default(), Entry::mark_corrupt);
                self.damaged.push(token);
            }
        }
    }

    /// The bytes of the Values that a record refers to.
    pub(super) fn value_bytes(&self, entry: &IndexEntry) -> u64 {
        let holder = self.index.find(entry.token).iter().filter(|it| it.place.0 == entry.place);
        holder.flat_map(|it| self.values.held_by(*it)).map(|(_, it)| it.place.read_bytes()).sum()
    }

    /// Adds a reference to the Value with a sibling's timestamp and payload, if there is one.
    fn reuse_value(&mut self, token: Token, sibling: &Sibling) -> Option<ValueId> {
        let intact: Vec<_> = self.values.of(token).filter(|(_, it)| !it.is_corrupt).collect();
        let mut known = intact.into_iter().filter_map(|(_, it)| self.value_at(it.place));
        let id = known.find(|it| it.hlc == sibling.hlc && it.payload == sibling.payload)?.id;
        sometimes!("a record referred to the value of an earlier one");
        self.values.stored.get_mut(&id)?.references += 1;
        Some(id)
    }

    fn put_value(
        &mut self,
        (partition, token): (PartitionId, Token),
        sibling: &Sibling,
        seq: Seq,
    ) -> ValueId {
        self.values.last_serial += 1;
        let id = ValueId { token, serial: self.values.last_serial };
        let value = Box::new(Value { id, hlc: sibling.hlc, payload: sibling.payload.clone() });
        let bytes = value.encode(&mut self.outgoing.bytes, partition);
        let place = Location::pending(self.next_pending());
        self.values.stored.insert(id, Stored { place, references: 1, is_corrupt: false });
        let (what, hint) = (Written::Value(value), PositionHint::default());
        self.pending.push_back(Pending { what, hint, partition, bytes, seq });
        self.pending_bytes += bytes;
        self.add_to_put(Tally::one(bytes, 0));
        id
    }

    /// The Value at `place`, if it is in memory.
    fn value_at(&mut self, place: Location) -> Option<Value> {
        if let Some(index) = place.pending_index(self.pending_first) {
            let Written::Value(value) = &self.pending[to_usize(index)].what else { return None };
            return Some(Value::clone(value));
        }
        let (header, bytes, at) = self.record_at(place)?;
        Value::decode(&header, bytes, at)
    }

    pub(super) fn record_at(&mut self, place: Location) -> Option<(Header, &Bytes, usize)> {
        let (bytes, at) = self.bytes_at(place)?;
        Some((Header::decode(&bytes[at..])?, bytes, at))
    }
}
