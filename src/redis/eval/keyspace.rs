//! The keys of one transaction in memory.
//!
//! Commands change only this copy. The caller turns it into writes once all of them have run, so a
//! transaction that is aborted leaves nothing behind.
//!
//! A key that was not loaded is *missing*, and dooms the run. The run goes on for a while as if the
//! key were absent, only to find more missing keys, so that few runs are needed. Source: the
//! reconnaissance queries of Thomson et al., "Calvin", SIGMOD 2012.

use std::borrow::Borrow;
use std::collections::BTreeMap;

use bytes::Bytes;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::listing::Listed;
use super::{Cursor, Meter};
use crate::api::collection::{Collection, Kind, Trees};
use crate::api::transaction::Transaction;
use crate::api::{Expiry, Fault, Merge, Rejection};
use crate::causality::Entry;
use crate::hash::Key;
use crate::limits::{BATCH_BYTES_MAX, TRANSACTION_COMMANDS_MAX, TRANSACTION_STEPS_MAX};
use crate::redis::{Refusal, aborted, merge};

/// The steps for which a run goes on after its first missing key.
const RECONNAISSANCE_STEPS: u64 = TRANSACTION_STEPS_MAX / 20;

#[derive(Debug)]
pub(crate) struct Keyspace {
    environment: Environment,
    keys: BTreeMap<Key, KeyState>,
    /// The missing keys, in the order of their first use.
    missing: Vec<Key>,
    /// The steps by which the meter was put forward at the first missing key.
    skipped_steps: u64,
    pub(super) listed: Listed,
    published: Vec<(Bytes, Bytes)>,
    published_bytes: usize,
    meter: Meter,
    random: Xoshiro256PlusPlus,
    /// The source that the current command names, if it is an EVALSHA.
    pub(in crate::redis) cached_script: Option<Bytes>,
}

/// What a transaction sees besides its keys. With the same environment and keys it does the same.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Environment {
    pub(crate) unix_ms: u64,
    pub(crate) seed: u64,
    pub(crate) feature_level: u32,
    /// The longest value that it may store.
    pub(crate) value_bytes_max: u64,
    /// The steps of its earlier runs, which count towards its limit.
    pub(crate) spent_steps: u64,
}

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
pub(crate) struct Stored {
    data: Data,
    pub(super) expiry_ms: u64,
}

#[derive(Clone, Debug)]
enum Data {
    /// A string, or a collection that no command has looked into.
    Payload(Kind, Bytes),
    Decoded(Collection),
    Trees(Kind, Box<Trees>),
}

#[derive(Debug)]
struct KeyState {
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

impl Environment {
    pub(crate) fn new(
        transaction: &Transaction,
        unix_ms: u64,
        seed: u64,
        feature_level: u32,
    ) -> Self {
        let value_bytes_max = transaction.value_bytes_max;
        Self { unix_ms, seed, feature_level, value_bytes_max, spent_steps: 0 }
    }
}

impl Keyspace {
    /// Loads keys, each with what it holds.
    pub(crate) fn new<'a>(
        environment: Environment,
        keys: impl Iterator<Item = (&'a Key, Option<Stored>)>,
    ) -> Self {
        let (mut states, meter) = (BTreeMap::new(), Meter::default());
        for (key, stored) in keys {
            let stored = stored.filter(|it| !(1..=environment.unix_ms).contains(&it.expiry_ms));
            states.insert(key.clone(), KeyState::new(stored));
        }
        meter.set(environment.spent_steps);
        Self {
            environment,
            keys: states,
            missing: Vec::new(),
            skipped_steps: 0,
            listed: Listed::default(),
            published: Vec::new(),
            published_bytes: 0,
            meter,
            random: Xoshiro256PlusPlus::seed_from_u64(environment.seed),
            cached_script: None,
        }
    }

    /// The work of this run.
    pub(crate) fn steps(&self) -> u64 {
        let steps = self.meter.steps().min(TRANSACTION_STEPS_MAX) - self.skipped_steps;
        steps.saturating_sub(self.environment.spent_steps)
    }

    /// The number of its keys that have a value.
    pub(crate) fn existing(&self) -> usize {
        self.keys.values().filter(|state| state.stored.is_some()).count()
    }

    /// Its keys from this one on, each with its type if it has a value.
    pub(super) fn loaded_from(&self, first: &Key) -> impl Iterator<Item = (&Key, Option<Kind>)> {
        self.keys.range(first..).map(|(key, state)| (key, state.stored.as_ref().map(Stored::kind)))
    }

    pub(in crate::redis) fn feature_level(&self) -> u32 {
        self.environment.feature_level
    }

    pub(super) fn take_missing(&mut self) -> Option<Vec<Key>> {
        (!self.missing.is_empty()).then(|| std::mem::take(&mut self.missing))
    }

    pub(crate) fn meter(&self) -> Meter {
        self.meter.clone()
    }

    /// The keys whose old state matters: those that were looked at, and those that end up absent.
    pub(crate) fn dependencies(&self) -> impl Iterator<Item = &Key> {
        let matters = |state: &KeyState| state.was_read || state.stored.is_none();
        self.keys.iter().filter(move |(_, state)| matters(state)).map(|(key, _)| key)
    }

    /// The messages to publish after the commit, with their channels.
    pub(crate) fn take_published(&mut self) -> Vec<(Bytes, Bytes)> {
        std::mem::take(&mut self.published)
    }

    /// The keys that have changed.
    pub(crate) fn into_effects(self) -> impl Iterator<Item = (Key, Effect)> {
        let changed = self.keys.into_iter().filter(|(_, state)| state.change != Change::None);
        changed.map(|(key, KeyState { stored, change, .. })| {
            let Some(Stored { data, expiry_ms }) = stored else { return (key, Effect::Delete) };
            let (kind, payload) = match data {
                Data::Payload(kind, payload) => (kind, payload),
                Data::Decoded(collection) => (collection.kind(), collection.encode()),
                Data::Trees(kind, trees) => (kind, trees.encode()),
            };
            (key, Effect::Store { kind, payload, expiry_ms, keeps_value: change == Change::Expiry })
        })
    }

    /// Fails if the changed values are more than one batch may write.
    pub(super) fn check_size(&self) -> Result<(), Fault> {
        let changed = self.keys.values().filter(|state| state.change != Change::None);
        let bytes: usize = changed.clone().flat_map(|state| &state.stored).map(Stored::bytes).sum();
        if bytes > BATCH_BYTES_MAX {
            return Err(Fault::BatchTooLarge { keys: changed.count() as u64, bytes: bytes as u64 });
        }
        Ok(())
    }

    pub(super) fn unix_ms(&self) -> u64 {
        self.environment.unix_ms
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

    /// The expiry time that a new value of a key gets; 0 = none.
    pub(super) fn new_expiry_ms(&mut self, key: &Key, expiry: Expiry) -> u64 {
        if expiry == Expiry::Kept {
            self.expiry_ms(key)
        } else {
            expiry.at_leader(self.unix_ms(), None)
        }
    }

    /// The value of a key, which must be a string if it exists.
    pub(super) fn string(&mut self, key: &Key) -> Result<Option<Bytes>, Rejection> {
        match self.get(key).map(|stored| &stored.data) {
            None => Ok(None),
            Some(Data::Payload(Kind::String, payload)) => Ok(Some(payload.clone())),
            Some(Data::Payload(..) | Data::Decoded(_) | Data::Trees(..)) => {
                Err(Rejection::WrongType)
            }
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
        let state = self.state(key);
        state.change = Change::Value;
        state.stored.take_if(|_| is_empty);
        Ok(())
    }

    /// Reads or changes a list, a sorted set or a stream. The key is created if necessary, and
    /// deleted if all its trees end up empty. Changes stay even if `work` fails.
    pub(super) fn open<R>(
        &mut self,
        key: &Key,
        kind: Kind,
        work: impl FnOnce(&mut Cursor<'_>) -> Result<R, Refusal>,
    ) -> Result<R, Refusal> {
        let meter = self.meter();
        let state = self.read(key);
        let absent = || Stored { data: Data::Trees(kind, Box::default()), expiry_ms: 0 };
        let stored = state.stored.get_or_insert_with(absent);
        if stored.kind() != kind {
            return Err(Rejection::WrongType.into());
        }
        if let Data::Payload(_, payload) = &stored.data {
            let trees = Trees::decode(payload);
            meter.visit(trees.pairs())?;
            stored.data = Data::Trees(kind, Box::new(trees));
        }
        let Data::Trees(_, trees) = &mut stored.data else { unreachable!("it was decoded") };
        let before = trees.bytes();
        let mut cursor = Cursor::new(trees, meter);
        let result = work(&mut cursor);
        if cursor.is_changed() {
            state.change = Change::Value;
        }
        let (exists, bytes) = (cursor.exists(), trees.bytes());
        state.stored.take_if(|_| !exists);
        // A collection above a limit that was lowered may still shrink.
        if bytes > before {
            self.check_length(bytes)?;
        }
        result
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
        self.set_payload(key, Kind::String, value, expiry_ms);
        Ok(())
    }

    /// Replaces a key. A value whose expiry is in the past deletes it.
    pub(super) fn set(&mut self, key: &Key, stored: Stored) {
        let is_expired = (1..=self.environment.unix_ms).contains(&stored.expiry_ms);
        let state = self.state(key);
        (state.stored, state.change) = ((!is_expired).then_some(stored), Change::Value);
    }

    /// Changes the expiry of a key that exists. One in the past deletes it.
    pub(super) fn set_expiry(&mut self, key: &Key, expiry_ms: u64) {
        if (1..=self.environment.unix_ms).contains(&expiry_ms) {
            self.take(key);
        } else if let KeyState { stored: Some(stored), change, .. } = self.read(key) {
            (stored.expiry_ms, *change) = (expiry_ms, Change::Expiry.max(*change));
        }
    }

    /// Stores a value in its encoded form.
    pub(super) fn set_payload(&mut self, key: &Key, kind: Kind, payload: Bytes, expiry_ms: u64) {
        self.set(key, Stored { data: Data::Payload(kind, payload), expiry_ms });
    }

    /// Deletes a key, which counts as a change even if it is absent.
    pub(super) fn delete(&mut self, key: &Key) {
        let state = self.state(key);
        (state.stored, state.change) = (None, Change::Value);
    }

    /// Deletes a key, and returns what it held.
    pub(super) fn take(&mut self, key: &Key) -> Option<Stored> {
        let state = self.read(key);
        let stored = state.stored.take()?;
        state.change = Change::Value;
        Some(stored)
    }

    /// Fails if a value of this length may not be stored.
    pub(super) fn check_length(&self, bytes: usize) -> Result<(), Fault> {
        let (bytes, max) = (bytes as u64, self.environment.value_bytes_max);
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

    fn read(&mut self, key: &Key) -> &mut KeyState {
        let state = self.state(key);
        state.was_read |= state.change != Change::Value;
        state
    }

    fn state(&mut self, key: &Key) -> &mut KeyState {
        self.keys.entry(key.clone()).or_insert_with(|| {
            if self.missing.is_empty() {
                let steps = self.meter.steps();
                let left = TRANSACTION_STEPS_MAX.saturating_sub(steps);
                self.skipped_steps = left.saturating_sub(RECONNAISSANCE_STEPS);
                self.meter.set(steps + self.skipped_steps);
            }
            self.missing.push(key.clone());
            KeyState::new(None)
        })
    }
}

impl KeyState {
    fn new(stored: Option<Stored>) -> Self {
        Self { stored, change: Change::None, was_read: false }
    }
}

impl Stored {
    /// What a plain read shows of a key with these siblings, of which the first is the winner.
    pub(crate) fn of(siblings: &[impl Borrow<Entry>], rule: Option<Merge>) -> Option<Self> {
        let winner = siblings.first()?.borrow();
        let payload = merge::siblings(siblings, rule).unwrap_or_else(|| winner.payload.clone());
        Some(Self { data: Data::Payload(Kind::of(winner), payload), expiry_ms: winner.expiry_ms })
    }

    pub(super) fn kind(&self) -> Kind {
        match &self.data {
            Data::Payload(kind, _) | Data::Trees(kind, _) => *kind,
            Data::Decoded(collection) => collection.kind(),
        }
    }

    pub(super) fn bytes(&self) -> usize {
        match &self.data {
            Data::Payload(_, payload) => payload.len(),
            Data::Decoded(collection) => collection.bytes(),
            Data::Trees(_, trees) => trees.bytes(),
        }
    }
}
