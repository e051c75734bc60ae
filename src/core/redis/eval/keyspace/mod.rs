//! The keys of one transaction in memory.
//!
//! Commands change only this copy. The caller turns it into writes once all of them have run, so a
//! transaction that is aborted leaves nothing behind.
//!
//! A key that was not loaded is *missing*, and dooms the run; so does a page that is not in memory.
//! The run goes on for a while as if they were absent, only to find more of them, so that few runs
//! are needed. Source: the reconnaissance queries of Thomson et al., "Calvin", SIGMOD 2012.

pub(super) mod footprint;
pub(super) mod journal;
pub(super) mod meter;
pub(super) mod stored;

use bytes::Bytes;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::cursor::Loader;
use super::keys::listing::Listed;
use super::{BulkBudget, Cursor, Effect, Meter, Stop, Stored};
use crate::api::access::scope::AccessScope;
use crate::api::collection::Kind;
use crate::api::collection::paged::{PageSource, Paged};
use crate::api::transaction::Receivers;
use crate::api::transaction::Transaction;
use crate::api::{Expiry, Fault, PlacedBucket, Rejection};
use crate::causality::has_expired;
use crate::hash::{BucketId, Key, Token};
use crate::limits::{
    BATCH_KEYS_MAX, COLLECTION_PAGE_BYTES, LARGE_SCRIPT_KEY_STEPS, SCRIPT_KEYS_MAX,
    TRANSACTION_BYTES_MAX, TRANSACTION_COMMANDS_MAX, TRANSACTION_OUTPUT_BYTES_MAX,
    TRANSACTION_STEPS_MAX,
};
use crate::ordering::SmallMap;
use crate::redis::notifications::KeyEvent;
use crate::redis::receivers::Audience;
use crate::redis::trace::Trace;
use crate::redis::{Arguments, Refusal, Value, aborted, pubsub};
use footprint::Footprint;
use journal::{Edit, EventNames, Journal, state_of};
use stored::Data;

/// The steps for which a run goes on after its first missing key.
const RECONNAISSANCE_STEPS: u64 = TRANSACTION_STEPS_MAX / 20;

/// Reads a key that a script has not declared, if that can be done at once.
type KeySource<'a> = dyn FnMut(&Key) -> Option<(Key, Option<Stored>)> + 'a;
/// Finds the placement of another bucket, and the longest value that it takes.
type BucketSource<'a> = dyn Fn(BucketId) -> Result<(PlacedBucket, u64), Fault> + 'a;

pub(crate) struct Keyspace<'k> {
    environment: Environment,
    keys: SmallMap<Key, KeyState>,
    /// Whether it began with more keys than a batch may have.
    is_large: bool,
    /// The missing keys, in the order of their first use.
    missing: Vec<Key>,
    /// Whether commands that share a commit may all run again for the missing keys.
    pub(super) allows_reruns: bool,
    undeclared: Option<&'k mut KeySource<'k>>,
    pub(super) buckets: Option<&'k BucketSource<'k>>,
    pages: Loader<'k>,
    /// The steps by which the meter was put forward when the run was doomed.
    skipped_steps: Option<u64>,
    pub(super) listed: Listed,
    /// The scope of a limited user. The keys that are loaded lie within it.
    pub(super) scope: Option<AccessScope>,
    published: Vec<(Bytes, Bytes)>,
    published_bytes: usize,
    /// `None` until a script needs the number of subscribers of a channel.
    pub(super) audience: Option<Box<Audience>>,
    /// `None` unless the calls of scripts are wanted.
    pub(super) trace: Option<Box<Trace>>,
    /// The index of the current command of the transaction.
    pub(super) statement: usize,
    /// `None` unless keyspace events are wanted.
    journal: Option<Box<Journal>>,
    /// `None` unless several transactions share the keyspace.
    footprint: Option<Box<Footprint>>,
    meter: Meter,
    random: Xoshiro256PlusPlus,
    /// The source that the current command names, if it is an EVALSHA or an FCALL.
    pub(in crate::redis) cached_script: Option<Bytes>,
}

/// What a transaction sees besides its keys. With the same environment and keys it does the same.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Environment {
    pub(crate) unix_ms: u64,
    /// What TIME returns to its first command, in microseconds, if that is after `unix_ms`.
    pub(crate) time_us: u64,
    pub(crate) seed: u64,
    /// The longest value that it may store; with pages, the longest element of a collection.
    pub(crate) value_bytes_max: u64,
    /// The size of pages; `None` if collections must stay inline.
    pub(crate) page_bytes: Option<usize>,
    /// The steps of its earlier runs, which count towards its limit.
    pub(crate) spent_steps: u64,
}

#[derive(Debug)]
struct KeyState {
    stored: Option<Stored>,
    change: Change,
    /// Whether a command looked at what the key held before the transaction.
    was_read: bool,
    /// Whether the key had a value before the transaction.
    existed: bool,
    /// Whether a command has given it a value, which may be gone again.
    was_set: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    None,
    Expiry,
    Value,
}

impl Environment {
    pub(crate) fn new(transaction: &Transaction, unix_ms: u64, seed: u64) -> Self {
        let value_bytes_max = transaction.value_bytes_max;
        Self { unix_ms, time_us: 0, seed, value_bytes_max, page_bytes: None, spent_steps: 0 }
    }
}

impl<'k> Keyspace<'k> {
    /// Loads keys, each with what it holds.
    pub(crate) fn new<'a>(
        environment: Environment,
        keys: impl Iterator<Item = (&'a Key, Option<Stored>)>,
    ) -> Self {
        let (mut states, meter) = (SmallMap::default(), Meter::default());
        for (key, stored) in keys {
            let stored = stored.filter(|it| !has_expired(it.expiry_ms, environment.unix_ms));
            states.insert(key.clone(), KeyState::new(stored));
        }
        meter.set(environment.spent_steps);
        Self {
            environment,
            is_large: states.len() > BATCH_KEYS_MAX,
            keys: states,
            missing: Vec::new(),
            allows_reruns: false,
            undeclared: None,
            buckets: None,
            pages: Loader::default(),
            skipped_steps: None,
            listed: Listed::default(),
            scope: None,
            published: Vec::new(),
            published_bytes: 0,
            audience: None,
            trace: None,
            statement: 0,
            journal: None,
            footprint: None,
            meter,
            random: Xoshiro256PlusPlus::seed_from_u64(environment.seed),
            cached_script: None,
        }
    }

    /// The first argument as a key. Most runs have only that one, which need not be hashed again.
    pub(super) fn key_of(&self, arguments: Arguments<'_>) -> Result<Key, Fault> {
        let is_it = |it: &&Key| it.bytes == arguments.at(1) && it.bucket == arguments.bucket.id();
        self.keys.keys().next().filter(is_it).map_or_else(|| arguments.key(1), |it| Ok(it.clone()))
    }

    /// Lets it read the pages of collections.
    pub(crate) fn with_pages(mut self, source: &'k mut PageSource<'k>) -> Self {
        self.pages.source = Some(source);
        self
    }

    /// Limits how much of large collections the run reads.
    pub(crate) fn with_budget(mut self, budget: BulkBudget) -> Self {
        self.pages.budget = budget;
        self
    }

    pub(crate) fn budget(&self) -> BulkBudget {
        self.pages.budget
    }

    /// Lets it read further keys.
    pub(crate) fn with_keys(mut self, source: &'k mut KeySource<'k>) -> Self {
        self.undeclared = Some(source);
        self
    }

    /// Lets it move keys to other databases.
    pub(crate) fn with_buckets(mut self, source: &'k BucketSource<'k>) -> Self {
        self.buckets = Some(source);
        self
    }

    /// Lets commands that share a commit ask for missing keys, which otherwise abort them.
    pub(crate) fn with_reruns(mut self, are_allowed: bool) -> Self {
        self.allows_reruns = are_allowed;
        self
    }

    /// Makes it collect keyspace events, if they are wanted.
    #[inline(always)]
    pub(crate) fn with_events(mut self, are_wanted: bool) -> Self {
        self.journal = are_wanted.then(Box::default);
        self
    }

    /// The keyspace events of the commands that have run.
    pub(crate) fn take_events(&mut self) -> Vec<KeyEvent> {
        self.journal.as_mut().map(|it| std::mem::take(&mut it.events)).unwrap_or_default()
    }

    /// Gives the changes since the last call to a command, which names their events.
    pub(super) fn end_command(&mut self, name: &'static str, arguments: Option<Arguments<'_>>) {
        if let Some(journal) = &mut self.journal {
            let after = |key: &Key| state_of(self.keys.get(key)?.stored.as_ref());
            journal.end_command(name, arguments, after);
        }
    }

    /// Tells the journal that a key is about to change.
    fn note(&mut self, key: &Key, edit: Edit) {
        if let Some(journal) = &mut self.journal {
            journal.note(key, state_of(self.keys.get(key).and_then(|it| it.stored.as_ref())), edit);
        }
    }

    /// Adds an event of a stream that does not follow from the name of the current command.
    pub(super) fn note_side_effect(&mut self, key: &Key, name: &'static str) {
        if let Some(journal) = &mut self.journal {
            journal.side_effects.push(KeyEvent::of_kind(key, Kind::Stream, name));
        }
    }

    /// Names the events of the current command, where they depend on its options or its key.
    pub(super) fn name_events(&mut self, names: EventNames) {
        if let Some(journal) = &mut self.journal {
            journal.names = Some(names);
        }
    }

    /// The work of this run.
    pub(crate) fn steps(&self) -> u64 {
        let steps = self.meter.steps().min(TRANSACTION_STEPS_MAX);
        steps.saturating_sub(self.skipped_steps.unwrap_or(0) + self.environment.spent_steps)
    }

    /// The number of its keys that have a value.
    pub(crate) fn existing(&self) -> usize {
        self.keys.values().filter(|state| state.stored.is_some()).count()
    }

    /// How many of the loaded keys of a bucket had a value at first, and how many have one now.
    pub(super) fn count_loaded(&self, bucket: BucketId) -> Result<(usize, usize), Fault> {
        self.meter.visit(self.keys.len())?;
        let states = self.keys.iter().filter(|(key, _)| key.bucket == bucket);
        Ok(states.fold((0, 0), |(before, now), (_, state)| {
            (before + usize::from(state.existed), now + usize::from(state.stored.is_some()))
        }))
    }

    /// Marks the loaded keys from `first` until the token `end` as read, because a listing shows
    /// whether they exist.
    pub(super) fn read_listed(&mut self, first: &Key, end: Option<Token>) {
        let listed =
            self.keys.iter_from(first).take_while(|(key, _)| end.is_none_or(|end| key.token < end));
        let unread = listed.filter(|(key, state)| {
            key.bucket == first.bucket && !state.was_read && state.change != Change::Value
        });
        for key in unread.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.read(&key);
        }
    }

    /// Its keys from this one on, each with its type if it has a value.
    pub(super) fn loaded_from(&self, first: &Key) -> impl Iterator<Item = (&Key, Option<Kind>)> {
        self.keys
            .iter_from(first)
            .map(|(key, state)| (key, state.stored.as_ref().map(Stored::kind)))
    }

    /// Why the run is doomed, if it is.
    pub(super) fn take_stop(&mut self) -> Option<Stop> {
        if self.missing.is_empty() {
            self.pages.miss.take().map(Stop::from)
        } else {
            Some(Stop::Missing(std::mem::take(&mut self.missing)))
        }
    }

    pub(crate) fn meter(&self) -> Meter {
        self.meter.clone()
    }

    /// The keys whose old state matters: those that were looked at, and those that end up absent.
    pub(crate) fn dependencies(&self) -> impl Iterator<Item = &Key> {
        let matters = |state: &KeyState| state.was_read || state.stored.is_none();
        self.keys.iter().filter(move |(_, state)| matters(state)).map(|(key, _)| key)
    }

    /// The keys at whose old state a command has looked.
    pub(crate) fn read_keys(&self) -> impl Iterator<Item = &Key> {
        self.keys.iter().filter(|(_, state)| state.was_read).map(|(key, _)| key)
    }

    /// The messages to publish after the commit, with their channels. A trace comes last.
    pub(crate) fn take_published(&mut self) -> Vec<(Bytes, Bytes)> {
        if let Some(trace) = self.trace.take() {
            self.published.push(trace.to_message());
        }
        std::mem::take(&mut self.published)
    }

    /// Notes a command that a script is about to run.
    pub(in crate::redis) fn trace_call(&mut self, call: Arguments<'_>) {
        if let Some(trace) = &mut self.trace {
            trace.add(self.statement, call);
        }
    }

    /// The keys that have changed.
    pub(crate) fn into_effects(self) -> impl Iterator<Item = (Key, Effect)> + use<> {
        let environment = self.environment;
        let changed = self.keys.into_entries().filter(|(_, state)| state.change != Change::None);
        changed.map(move |(key, KeyState { stored, change, was_set, .. })| {
            let store = |it: Stored| it.into_effect(&key, &environment, change == Change::Expiry);
            let effect = stored.map_or(Effect::Delete { was_set }, store);
            (key, effect)
        })
    }

    /// Fails if the changed values are more than one transaction may write.
    pub(super) fn check_size(&self) -> Result<(), Fault> {
        let changed = self.keys.values().filter(|state| state.change != Change::None);
        let mut bytes: usize =
            changed.clone().flat_map(|state| &state.stored).map(Stored::written_bytes).sum();
        if self.keys.len() > BATCH_KEYS_MAX {
            let written = self.keys.iter().filter(|(_, state)| state.change != Change::None);
            bytes += written.map(|(key, _)| key.bytes.len()).sum::<usize>();
        }
        if bytes > TRANSACTION_BYTES_MAX {
            return Err(Fault::BatchTooLarge { keys: changed.count() as u64, bytes: bytes as u64 });
        }
        Ok(())
    }

    pub(super) fn unix_ms(&self) -> u64 {
        self.environment.unix_ms
    }

    /// The time that TIME returns. It stands still within a script, as in Redis 7.2.
    pub(super) fn time_us(&self) -> u64 {
        let Environment { unix_ms, time_us, .. } = self.environment;
        let fixed_us = self.audience.as_deref().and_then(Audience::fixed_time_us);
        let first_us = fixed_us.unwrap_or(time_us.max(unix_ms.saturating_mul(1_000)));
        first_us.saturating_add(self.statement as u64)
    }

    /// Takes what the coordinator has found out for a script that counts subscribers.
    pub(super) fn set_receivers(&mut self, known: &Receivers) {
        self.audience = Some(Box::new(Audience::new(known)));
        if let Some((_, seed)) = known.fixed {
            self.random = Xoshiro256PlusPlus::seed_from_u64(seed);
        }
    }

    /// The subscribers that the published message with this index will reach.
    pub(in crate::redis) fn receivers(&mut self, index: usize) -> i64 {
        self.audience.get_or_insert_default().count(&self.published[index].0)
    }

    /// A random number below `end`, which is at least 1.
    pub(in crate::redis) fn random_below(&mut self, end: u64) -> u64 {
        self.random.random_range(0..end)
    }

    /// Queues a message, and returns its index.
    pub(super) fn publish(&mut self, channel: Bytes, message: Bytes) -> Result<usize, Fault> {
        self.scope.as_ref().map_or(Ok(()), |scope| scope.check_channel(pubsub::shown(&channel)))?;
        self.check_length(message.len())?;
        self.published_bytes += channel.len() + message.len();
        let bytes_max = TRANSACTION_OUTPUT_BYTES_MAX;
        if self.published_bytes > bytes_max || self.published.len() == TRANSACTION_COMMANDS_MAX {
            return Err(aborted(format!(
                "a transaction may publish at most {TRANSACTION_COMMANDS_MAX} messages and \
                 {bytes_max} bytes"
            )));
        }
        self.published.push((channel, message));
        Ok(self.published.len() - 1)
    }

    pub(super) fn get(&mut self, key: &Key) -> Option<&Stored> {
        self.read(key).stored.as_ref()
    }

    pub(in crate::redis) fn kind(&mut self, key: &Key) -> Option<Kind> {
        self.get(key).map(Stored::kind)
    }

    pub(crate) fn exists(&mut self, key: &Key) -> bool {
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
            self.journal.iter_mut().for_each(|it| it.sets_expiry = true);
            expiry.at_leader(self.unix_ms(), None)
        }
    }

    /// The value of a key, which must be a string if it exists.
    pub(in crate::redis) fn string(&mut self, key: &Key) -> Result<Option<Bytes>, Rejection> {
        self.payload(key, Kind::String)
    }

    /// The text of a key, which must be a JSON document if it exists.
    pub(super) fn document(&mut self, key: &Key) -> Result<Option<Bytes>, Rejection> {
        self.payload(key, Kind::Json)
    }

    /// Changes the text of a JSON document and keeps its expiry, or deletes it.
    pub(super) fn set_document(&mut self, key: &Key, text: Option<Bytes>) {
        let expiry_ms = self.expiry_ms(key);
        self.note(key, Edit::Elements);
        let state = self.state(key);
        state.was_set |= text.is_some();
        state.stored = text.map(|it| Stored { data: Data::Payload(Kind::Json, it), expiry_ms });
        state.change = Change::Value;
    }

    /// The value of a key, which must have this kind without elements if it exists.
    pub(super) fn payload(&mut self, key: &Key, kind: Kind) -> Result<Option<Bytes>, Rejection> {
        match self.get(key).map(|stored| &stored.data) {
            None => Ok(None),
            Some(Data::Payload(found, payload)) if *found == kind => Ok(Some(payload.clone())),
            Some(Data::Payload(..) | Data::Open(_)) => Err(Rejection::WrongType),
        }
    }

    /// Reads or changes a collection. The key is created if necessary, and deleted if all its trees
    /// end up empty. Changes stay even if `work` fails.
    pub(super) fn open<R>(
        &mut self,
        key: &Key,
        kind: Kind,
        work: impl FnOnce(&mut Cursor<'_>) -> Result<R, Refusal>,
    ) -> Result<R, Refusal> {
        let (mut work, mut output) = (Some(work), None);
        self.open_erased(key, kind, &mut |cursor| {
            output = Some(work.take().expect("the work runs once")(cursor)?);
            Ok(())
        })?;
        Ok(output.expect("the work succeeded"))
    }

    /// The body of [`Self::open`], which is compiled once instead of for each command.
    fn open_erased(
        &mut self,
        key: &Key,
        kind: Kind,
        work: &mut dyn FnMut(&mut Cursor<'_>) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        let Environment { value_bytes_max, page_bytes, .. } = self.environment;
        let absent = || Stored { data: Data::Payload(kind, Bytes::new()), expiry_ms: 0 };
        let stored = &mut self.read(key).stored;
        let previous = state_of(stored.as_ref());
        if stored.get_or_insert_with(absent).kind() != kind {
            return Err(Rejection::WrongType.into());
        }
        let state = self.keys.get_mut(key).expect("it was just read");
        let data = &mut state.stored.as_mut().expect("it was just filled").data;
        if let Data::Payload(_, payload) = data {
            // A pair may take only two bytes.
            self.meter.spend(payload.len() as u64 / 8)?;
            let page_bytes = page_bytes.unwrap_or(COLLECTION_PAGE_BYTES);
            *data = Data::Open(Box::new(Paged::open(kind, payload.clone(), page_bytes)));
        }
        let Data::Open(trees) = data else { unreachable!("it was opened") };
        let (before, limits) = (trees.bytes(), (self.meter.clone(), value_bytes_max));
        let (result, is_changed) = self.pages.with_cursor(trees, limits, |cursor| {
            let result = work(cursor);
            (cursor.summarize().map_err(Refusal::from).and(result), cursor.is_changed)
        });
        let (bytes, written, is_empty) = (trees.bytes(), trees.written_bytes(), trees.is_empty());
        if is_changed {
            (state.change, state.was_set) = (Change::Value, true);
            self.journal.iter_mut().for_each(|it| it.note(key, previous, Edit::Elements));
        }
        state.stored.take_if(|_| is_empty);
        if self.pages.miss.is_some() {
            self.begin_reconnaissance();
        }
        // A collection above a limit that was lowered may still shrink.
        if page_bytes.is_none() && bytes > before {
            self.check_length(bytes)?;
        } else if is_changed && written > TRANSACTION_BYTES_MAX {
            self.check_size()?;
        }
        result
    }

    /// Runs a command that builds a whole collection, and may do more work than others.
    pub(super) fn run_in_bulk(
        &mut self,
        run: impl FnOnce(&mut Self) -> Result<Value, Fault>,
    ) -> Result<Value, Fault> {
        self.meter.set_discount(true);
        let result = run(self);
        self.meter.set_discount(false);
        // The further work must not pile up values that can never be stored.
        if self.steps() > TRANSACTION_STEPS_MAX / 4 {
            self.check_size()?;
        }
        result
    }

    /// Fails if the value of a key is too large to be stored a second time.
    pub(super) fn check_copy(&mut self, key: &Key) -> Result<(), Fault> {
        let Some(stored) = self.get(key) else { return Ok(()) };
        let (kind, bytes) = (stored.kind(), stored.bytes());
        self.pages.budget.check_copy(kind, bytes, TRANSACTION_BYTES_MAX)
    }

    /// Replaces a key by the inline form of a collection of `length` elements, and returns that
    /// number. This is much faster than inserting them one by one.
    pub(super) fn store_collection(
        &mut self,
        key: &Key,
        kind: Kind,
        inline: Bytes,
        length: usize,
    ) -> Result<Value, Refusal> {
        self.take(key);
        if length > 0 {
            self.pages.budget.check_copy(kind, inline.len(), TRANSACTION_BYTES_MAX)?;
            self.meter.visit(length)?;
            self.meter.spend_on(2 * inline.len())?;
            self.set_inline(key, kind, inline, 0)?;
        }
        Ok(Value::count(length))
    }

    /// A copy of a value that shares no pages with it.
    pub(super) fn duplicate(&mut self, key: &Key) -> Result<Option<Stored>, Refusal> {
        let Some(stored) = self.get(key) else { return Ok(None) };
        let (kind, bytes, expiry_ms) = (stored.kind(), stored.bytes(), stored.expiry_ms);
        let page_bytes = self.environment.page_bytes.filter(|_| kind.has_elements());
        self.check_copy(key)?;
        // A collection may have about as many members as bytes.
        self.meter.spend(if kind.has_elements() { bytes as u64 / 2 } else { 0 })?;
        self.meter.spend_on(bytes)?;
        let Some(page_bytes) = page_bytes else {
            self.check_length(bytes)?;
            return Ok(self.get(key).cloned());
        };
        let inline = self.open(key, kind, |collection| Ok(collection.inline()?))?;
        let data = Data::Open(Box::new(Paged::open(kind, inline, page_bytes).into_new()));
        Ok(Some(Stored { data, expiry_ms }))
    }

    pub(in crate::redis) fn set_string(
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
        let is_expired = has_expired(stored.expiry_ms, self.environment.unix_ms);
        self.note(key, Edit::Whole);
        let state = self.state(key);
        (state.stored, state.change) = ((!is_expired).then_some(stored), Change::Value);
        state.was_set |= !is_expired;
    }

    /// Changes the expiry of a key that exists. One in the past deletes it.
    pub(super) fn set_expiry(&mut self, key: &Key, expiry_ms: u64) {
        self.note(key, Edit::Expiry);
        if has_expired(expiry_ms, self.environment.unix_ms) {
            self.take(key);
        } else if let KeyState { stored: Some(stored), change, .. } = self.read(key) {
            (stored.expiry_ms, *change) = (expiry_ms, Change::Expiry.max(*change));
        }
    }

    /// Stores a value in its encoded form.
    pub(super) fn set_payload(&mut self, key: &Key, kind: Kind, payload: Bytes, expiry_ms: u64) {
        self.set(key, Stored { data: Data::Payload(kind, payload), expiry_ms });
    }

    /// Stores a string, a document or the inline form of a collection, which may get pages.
    pub(super) fn set_inline(
        &mut self,
        key: &Key,
        kind: Kind,
        inline: Bytes,
        expiry_ms: u64,
    ) -> Result<(), Fault> {
        let page_bytes = self.environment.page_bytes.filter(|_| kind.has_elements());
        let data = if let Some(page_bytes) = page_bytes {
            Data::Open(Box::new(Paged::open(kind, inline, page_bytes).into_new()))
        } else {
            self.check_length(inline.len())?;
            Data::Payload(kind, inline)
        };
        self.set(key, Stored { data, expiry_ms });
        Ok(())
    }

    /// Deletes a key, which counts as a change even if it is absent.
    pub(super) fn delete(&mut self, key: &Key) {
        self.note(key, Edit::Whole);
        let state = self.state(key);
        (state.stored, state.change) = (None, Change::Value);
    }

    /// Deletes a key, and returns what it held.
    pub(in crate::redis) fn take(&mut self, key: &Key) -> Option<Stored> {
        self.note(key, Edit::Whole);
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

    fn read(&mut self, key: &Key) -> &mut KeyState {
        let refunded = self.is_large.then(|| self.meter.clone());
        let state = self.state(key);
        if state.change != Change::Value
            && !std::mem::replace(&mut state.was_read, true)
            && let Some(meter) = refunded
        {
            meter.refund(LARGE_SCRIPT_KEY_STEPS);
        }
        state
    }

    fn state(&mut self, key: &Key) -> &mut KeyState {
        if !self.keys.contains_key(key) && !self.load_undeclared(key) {
            self.begin_reconnaissance();
            self.missing.push(key.clone());
            self.keys.insert(key.clone(), KeyState::new(None));
        }
        let state = self.keys.get_mut(key).expect("it was there or was added");
        if let Some(footprint) = &mut self.footprint {
            footprint.add(key, state);
        }
        state
    }

    /// Returns whether the key could be loaded.
    fn load_undeclared(&mut self, key: &Key) -> bool {
        let may_load = self.missing.is_empty()
            && self.keys.len() < SCRIPT_KEYS_MAX
            // A script that becomes large must first get more time.
            && (self.is_large || self.keys.len() <= BATCH_KEYS_MAX)
            && self.scope.as_ref().is_none_or(|scope| scope.has_key(key));
        let source = self.undeclared.as_mut().filter(|_| may_load);
        let Some((key, stored)) = source.and_then(|read| read(key)) else { return false };
        self.keys.insert(key, KeyState::new(stored));
        true
    }

    /// Leaves a doomed run a few more steps, or as many as it has taken. A large one keeps all.
    fn begin_reconnaissance(&mut self) {
        self.skipped_steps.get_or_insert_with(|| {
            let steps = self.meter.steps();
            let left = TRANSACTION_STEPS_MAX.saturating_sub(steps);
            let kept = if self.is_large { left } else { RECONNAISSANCE_STEPS.max(steps) };
            let skipped = left.saturating_sub(kept);
            self.meter.set(steps + skipped);
            skipped
        });
    }
}

impl KeyState {
    fn new(stored: Option<Stored>) -> Self {
        let existed = stored.is_some();
        Self { existed, stored, change: Change::None, was_read: false, was_set: false }
    }
}
