//! The keys of one transaction in memory, and the meter that bounds its work.
//!
//! Commands change only this copy. The caller turns it into writes once all of them have run, so a
//! transaction that is aborted leaves nothing behind.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use crate::api::collection::{Collection, Kind};
use crate::api::transaction::Transaction;
use crate::api::{Fault, Rejection};
use crate::causality::Entry;
use crate::hash::Key;
use crate::limits::{BATCH_BYTES_MAX, TRANSACTION_COMMANDS_MAX, TRANSACTION_STEPS_MAX};
use crate::redis::{Refusal, aborted};

/// Bytes that can be copied in the time of one step.
const STEP_BYTES: usize = 64;
/// The steps for visiting one member of a collection.
const MEMBER_STEPS: u64 = 4;

#[derive(Debug)]
pub(crate) struct Keyspace {
    unix_ms: u64,
    value_bytes_max: u64,
    slots: BTreeMap<Key, Slot>,
    published: Vec<(Bytes, Bytes)>,
    published_bytes: usize,
    meter: Meter,
    random: Xoshiro256PlusPlus,
    /// Whether the result may hold types that only RESP3 has, as from feature level 3.
    pub(crate) keeps_types: bool,
}

/// Counts the work of a transaction in steps. A step takes about as long as one Lua instruction.
/// Clones share the count.
#[derive(Clone, Debug, Default)]
pub(crate) struct Meter(Rc<Cell<u64>>);

/// What a transaction does to one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    Delete,
    /// An `expiry_ms` of 0 means none.
    Store {
        kind: Kind,
        payload: Bytes,
        expiry_ms: u64,
        /// Whether only the expiry has changed.
        keeps_value: bool,
    },
}

/// The value of a key.
#[derive(Clone, Debug)]
pub(super) struct Stored {
    data: Data,
    pub(super) expiry_ms: u64,
}

#[derive(Clone, Debug)]
enum Data {
    /// A string, or a collection that no command has looked into.
    Payload(Kind, Bytes),
    Decoded(Collection),
}

#[derive(Debug)]
struct Slot {
    stored: Option<Stored>,
    change: Change,
    /// Whether a command looked at what the key held before the transaction.
    was_read: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    None,
    Expiry,
    Value,
}

impl Keyspace {
    /// The keys of a transaction at the time `unix_ms`. `value` returns what a key holds.
    pub(crate) fn new<'a>(
        transaction: &Transaction,
        (unix_ms, seed): (u64, u64),
        mut value: impl FnMut(&Key) -> Option<&'a Entry>,
    ) -> Self {
        let slot = |key: &Key| {
            let stored = value(key).filter(|entry| !entry.is_over(unix_ms)).map(|entry| Stored {
                data: Data::Payload(Kind::of(entry), entry.payload.clone()),
                expiry_ms: entry.expiry_ms,
            });
            (key.clone(), Slot { stored, change: Change::None, was_read: false })
        };
        Self {
            unix_ms,
            value_bytes_max: transaction.value_bytes_max,
            slots: transaction.keys.iter().map(slot).collect(),
            published: Vec::new(),
            published_bytes: 0,
            meter: Meter::default(),
            random: Xoshiro256PlusPlus::seed_from_u64(seed),
            keeps_types: false,
        }
    }

    pub(crate) fn meter(&self) -> Meter {
        self.meter.clone()
    }

    /// The keys whose old state matters: those that were looked at, and those that end up absent.
    pub(crate) fn dependencies(&self) -> impl Iterator<Item = &Key> {
        let matters = |slot: &Slot| slot.was_read || slot.stored.is_none();
        self.slots.iter().filter(move |(_, slot)| matters(slot)).map(|(key, _)| key)
    }

    /// The messages to publish after the commit, with their channels.
    pub(crate) fn take_published(&mut self) -> Vec<(Bytes, Bytes)> {
        std::mem::take(&mut self.published)
    }

    /// The keys that have changed.
    pub(crate) fn into_effects(self) -> impl Iterator<Item = (Key, Effect)> {
        let changed = self.slots.into_iter().filter(|(_, slot)| slot.change != Change::None);
        changed.map(|(key, Slot { stored, change, .. })| {
            let Some(Stored { data, expiry_ms }) = stored else { return (key, Effect::Delete) };
            let (kind, payload) = match data {
                Data::Payload(kind, payload) => (kind, payload),
                Data::Decoded(collection) => (collection.kind(), collection.encode()),
            };
            (key, Effect::Store { kind, payload, expiry_ms, keeps_value: change == Change::Expiry })
        })
    }

    /// Fails if the changed values are more than one batch may write.
    pub(super) fn check_size(&self) -> Result<(), Fault> {
        let changed = self.slots.values().filter(|slot| slot.change != Change::None);
        let bytes: usize = changed.clone().flat_map(|slot| &slot.stored).map(Stored::bytes).sum();
        if bytes > BATCH_BYTES_MAX {
            return Err(Fault::BatchTooLarge { keys: changed.count() as u64, bytes: bytes as u64 });
        }
        Ok(())
    }

    pub(super) fn unix_ms(&self) -> u64 {
        self.unix_ms
    }

    /// A random number below `end`, which is at least 1.
    pub(in crate::redis) fn random_below(&mut self, end: u64) -> u64 {
        self.random.random_range(0..end)
    }

    /// Queues a message, and returns its index.
    pub(super) fn publish(&mut self, channel: Bytes, message: Bytes) -> Result<usize, Fault> {
        self.check_length(message.len())?;
        self.published_bytes += channel.len() + message.len();
        if self.published_bytes > BATCH_BYTES_MAX
            || self.published.len() == TRANSACTION_COMMANDS_MAX
        {
            return Err(aborted(format!(
                "a transaction may publish at most {TRANSACTION_COMMANDS_MAX} messages and \
                 {BATCH_BYTES_MAX} bytes"
            )));
        }
        self.published.push((channel, message));
        Ok(self.published.len() - 1)
    }

    pub(super) fn get(&mut self, key: &Key) -> Option<&Stored> {
        self.read(key).stored.as_ref()
    }

    pub(super) fn exists(&mut self, key: &Key) -> bool {
        self.get(key).is_some()
    }

    /// The expiry time of a key; 0 if it has none or is absent.
    pub(super) fn expiry_ms(&mut self, key: &Key) -> u64 {
        self.get(key).map_or(0, |stored| stored.expiry_ms)
    }

    /// The value of a key, which must be a string if it exists.
    pub(super) fn string(&mut self, key: &Key) -> Result<Option<Bytes>, Rejection> {
        match self.get(key).map(|stored| &stored.data) {
            None => Ok(None),
            Some(Data::Payload(Kind::String, payload)) => Ok(Some(payload.clone())),
            Some(Data::Payload(..) | Data::Decoded(_)) => Err(Rejection::WrongType),
        }
    }

    /// The value of a key, which must be of this kind if it exists.
    pub(super) fn collection(
        &mut self,
        key: &Key,
        kind: Kind,
    ) -> Result<Option<&Collection>, Refusal> {
        Ok(self.decoded(key, kind)?.map(|collection| &*collection))
    }

    /// Changes a collection, which is created if necessary and deleted if it ends up empty.
    /// `change` returns whether it changed anything.
    pub(super) fn update(
        &mut self,
        key: &Key,
        kind: Kind,
        change: impl FnOnce(&mut Collection) -> bool,
    ) -> Result<(), Refusal> {
        let Some(collection) = self.decoded(key, kind)? else {
            let mut collection = Collection::new(kind);
            change(&mut collection);
            return Ok(self.set_collection(key, collection)?);
        };
        let before = collection.bytes();
        if !change(collection) {
            return Ok(());
        }
        let (bytes, is_empty) = (collection.bytes(), collection.is_empty());
        // A collection above a limit that was lowered may still shrink.
        if bytes > before {
            self.check_length(bytes)?;
        }
        let slot = self.slot(key);
        slot.change = Change::Value;
        slot.stored.take_if(|_| is_empty);
        Ok(())
    }

    /// Replaces a key by a collection without an expiry, or deletes it if that is empty.
    pub(super) fn set_collection(
        &mut self,
        key: &Key,
        collection: Collection,
    ) -> Result<(), Fault> {
        self.check_length(collection.bytes())?;
        if collection.is_empty() {
            self.take(key);
        } else {
            self.set(key, Stored { data: Data::Decoded(collection), expiry_ms: 0 });
        }
        Ok(())
    }

    pub(super) fn set_string(
        &mut self,
        key: &Key,
        value: Bytes,
        expiry_ms: u64,
    ) -> Result<(), Fault> {
        self.check_length(value.len())?;
        self.meter.spend_on(value.len())?;
        self.set(key, Stored { data: Data::Payload(Kind::String, value), expiry_ms });
        Ok(())
    }

    /// Replaces a key. A value whose expiry is in the past deletes it.
    pub(super) fn set(&mut self, key: &Key, stored: Stored) {
        let is_over = (1..=self.unix_ms).contains(&stored.expiry_ms);
        let slot = self.slot(key);
        (slot.stored, slot.change) = ((!is_over).then_some(stored), Change::Value);
    }

    /// Changes the expiry of a key that exists. One in the past deletes it.
    pub(super) fn set_expiry(&mut self, key: &Key, expiry_ms: u64) {
        if (1..=self.unix_ms).contains(&expiry_ms) {
            self.take(key);
        } else if let Slot { stored: Some(stored), change, .. } = self.read(key) {
            (stored.expiry_ms, *change) = (expiry_ms, Change::Expiry.max(*change));
        }
    }

    /// Deletes a key, and returns what it held.
    pub(super) fn take(&mut self, key: &Key) -> Option<Stored> {
        let slot = self.read(key);
        let stored = slot.stored.take()?;
        slot.change = Change::Value;
        Some(stored)
    }

    /// Fails if a value of this length may not be stored.
    pub(super) fn check_length(&self, bytes: usize) -> Result<(), Fault> {
        let (bytes, max) = (bytes as u64, self.value_bytes_max);
        if bytes > max { Err(Fault::ValueTooLarge { bytes, max }) } else { Ok(()) }
    }

    fn decoded(&mut self, key: &Key, kind: Kind) -> Result<Option<&mut Collection>, Refusal> {
        let meter = self.meter();
        let Some(stored) = &mut self.read(key).stored else { return Ok(None) };
        if stored.kind() != kind {
            return Err(Rejection::WrongType.into());
        }
        if let Data::Payload(_, payload) = &stored.data {
            let collection = Collection::decode(kind, payload);
            meter.visit(collection.len())?;
            stored.data = Data::Decoded(collection);
        }
        let Data::Decoded(collection) = &mut stored.data else { unreachable!("it was decoded") };
        Ok(Some(collection))
    }

    fn read(&mut self, key: &Key) -> &mut Slot {
        let slot = self.slot(key);
        slot.was_read |= slot.change != Change::Value;
        slot
    }

    /// A transaction lists the keys of all its commands, and a script is held to those it declares.
    fn slot(&mut self, key: &Key) -> &mut Slot {
        self.slots.get_mut(key).expect("a transaction lists its keys")
    }
}

impl Stored {
    pub(super) fn kind(&self) -> Kind {
        match &self.data {
            Data::Payload(kind, _) => *kind,
            Data::Decoded(collection) => collection.kind(),
        }
    }

    fn bytes(&self) -> usize {
        match &self.data {
            Data::Payload(_, payload) => payload.len(),
            Data::Decoded(collection) => collection.bytes(),
        }
    }
}

impl Meter {
    pub(crate) fn steps(&self) -> u64 {
        self.0.get()
    }

    /// Counts work, and fails once there has been too much.
    #[inline]
    pub(in crate::redis) fn spend(&self, steps: u64) -> Result<(), Fault> {
        let total = self.0.get().saturating_add(steps);
        self.0.set(total);
        if total > TRANSACTION_STEPS_MAX { Err(Self::exhausted()) } else { Ok(()) }
    }

    #[cold]
    fn exhausted() -> Fault {
        aborted(format!(
            "the script or transaction ran for more than {TRANSACTION_STEPS_MAX} instructions"
        ))
    }

    /// Counts the copying of so many bytes.
    pub(in crate::redis) fn spend_on(&self, bytes: usize) -> Result<(), Fault> {
        self.spend((bytes / STEP_BYTES) as u64)
    }

    /// Counts a pass over so many members.
    pub(in crate::redis) fn visit(&self, members: usize) -> Result<(), Fault> {
        self.spend(MEMBER_STEPS.saturating_mul(members as u64))
    }
}
