//! The side of a partition in transactions across partitions: two-phase commit over the logs.
//!
//! `shard/PROTOCOLS.md`, part 2, describes the protocol. A coordinator sends the steps of
//! `protocol/steps.rs`, and `steps.rs` runs them at the leader. A read reserves its keys
//! (`reservations.rs`), and waits only for intents and older reservations. Intents and decisions
//! are stored in the ledger (`protocol/ledger.rs`). Other requests to the log wait for a locked
//! key. `finisher.rs` takes over from a coordinator that is silent or gone (`owners.rs`).
//!
//! A flush is a transaction without keys, whose intents stay after the commit (`flushing.rs`).
//!
//! # Permits
//!
//! A prepare or a commit needs the permit of its attempt, so no late copy of a step can take effect
//! after that attempt has ended, and an abort needs no record. Source: presumed abort, in Mohan et
//! al., "Transaction Management in the R* Distributed Database Management System", 1986.
//!
//! A first attempt skips the read where it only overwrites keys, except at its home. Its prepare
//! then gets a permit when it first runs, unless the coordinator has sent it twice. So the attempt
//! commits only if no copy that could still get a permit is on its way. A copy that arrives after
//! an abort leaves an intent, which the finisher drops.
//!
//! # Plain writes
//!
//! A plain write may be acknowledged between a prepare's majority read and its vote. So the step
//! runs a second time once its entry is decided, and compares the versions on replicas that have
//! the lock. An offer saves that round, because both of its voters have checked under the lock.
//! A transaction that loses against plain writes locks its keys before it reads them (`pins.rs`).

mod finisher;
mod finishing;
mod flushing;
mod invariants;
mod owners;
mod permits;
mod pins;
mod reservations;
mod steps;

use std::collections::BTreeMap;
use std::mem;

use bytes::Bytes;

use super::commands::{Staged, Workspace};
use super::env::Env;
use crate::api::transaction::Arrival;
use crate::hash::{Key, Token};
use crate::marks::sometimes;
use crate::shard::calls::Fetch;
use crate::shard::protocol::ledger::{FlushIntent, Intent, Ledger};
use crate::shard::protocol::steps::AttemptId;
use crate::shard::replica::is_in_index;
pub(super) use finisher::Finisher;
pub(crate) use flushing::FlushingOp;
use permits::Permits;
pub(super) use reservations::{Claim, Holder, Reservations};
pub(super) use steps::{StepRun, needs_no_majority};

/// The most bytes of writes that the ledger holds for one intent, and for how many intents. Each
/// change writes the whole ledger again.
const INLINE_BYTES_MAX: usize = 1_024;
const INLINE_INTENTS_MAX: usize = 16;

/// What a leader knows of the transactions that use its partition.
#[derive(Debug, Default)]
pub(super) struct Intents {
    /// The ledger after the newest entry and the current round.
    ledger: Ledger,
    loaded: Loaded,
    /// The writes of the intents that have a record of their own.
    large: BTreeMap<AttemptId, Bytes>,
    /// What the current round has changed, if anything.
    changes: Option<Changes>,
    /// Whether the stored ledger still has decisions that are forgotten here.
    has_forgotten: bool,
    /// Whether the only copy of the ledger was corrupt, so that decisions may be lost.
    was_corrupt: bool,
    permits: Permits,
    /// What has been read under each placeholder.
    pins: BTreeMap<AttemptId, Workspace>,
    pub(super) reservations: Reservations,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum Loaded {
    #[default]
    Nothing,
    Ledger,
    All,
}

#[derive(Debug, Default)]
struct Changes {
    /// The intents with new locks.
    prepared: Vec<AttemptId>,
    /// The records of large intents; `None` deletes one.
    records: BTreeMap<AttemptId, Option<Bytes>>,
}

impl Intents {
    /// Whether no key is locked or reserved.
    #[inline]
    pub(super) fn is_idle(&self) -> bool {
        !self.has_open() && self.reservations.is_empty()
    }

    pub(super) fn has_open(&self) -> bool {
        !self.ledger.intents.is_empty()
    }

    /// Whether an attempt has committed at this home, and is not forgotten yet.
    pub(super) fn has_decision(&self, id: AttemptId) -> bool {
        self.ledger.decisions.iter().any(|decision| decision.id == id)
    }

    /// Whether the current round has changed the ledger.
    pub(super) fn has_changed(&self) -> bool {
        self.changes.is_some()
    }

    /// Whether a key is locked, other than by the transaction of the age `own`.
    pub(super) fn is_locked(&self, token: Token, own: Option<Arrival>) -> bool {
        self.ledger
            .intents
            .iter()
            .any(|intent| Some(intent.id.age) != own && intent.has_lock(token))
    }

    /// The attempt that has locked a key.
    pub(super) fn lock_holder(&self, token: Token) -> Option<AttemptId> {
        self.ledger.intents.iter().find(|intent| intent.has_lock(token)).map(|intent| intent.id)
    }

    fn flushes(&self) -> impl Iterator<Item = (AttemptId, &FlushIntent)> {
        self.ledger.intents.iter().filter_map(|intent| Some((intent.id, intent.flush.as_deref()?)))
    }

    pub(super) fn has_flush(&self, key: &Key) -> bool {
        self.flushes().any(|(_, flush)| flush.has_key(key))
    }

    /// A flush of one of these keys that is not known to have committed.
    pub(super) fn undecided_flush<'k>(
        &self,
        mut keys: impl Iterator<Item = &'k Key>,
    ) -> Option<AttemptId> {
        let undecided = || self.flushes().filter(|(_, flush)| !flush.is_committed);
        undecided().next()?;
        keys.find_map(|key| undecided().find(|(_, flush)| flush.has_key(key))).map(|(id, _)| id)
    }

    pub(super) fn committed_flushes(&self) -> impl Iterator<Item = &FlushIntent> {
        self.ledger.intents.iter().filter_map(Intent::committed_flush)
    }

    /// Whether a key is locked, or reserved by a transaction.
    pub(super) fn is_taken(&self, token: Token) -> bool {
        self.is_locked(token, None)
            || self.reservations.is_ahead(token, Arrival::LAST, Holder::Command)
    }

    /// Whether a transaction has yet to let an older request use a key. A transaction that has
    /// locked the key for this attempt goes first, because the older ones wait for that lock.
    pub(super) fn must_yield(&self, token: Token, age: Arrival, holder: Holder) -> bool {
        match self.ledger.intents.iter().find(|intent| intent.has_lock(token)) {
            Some(intent) if intent.id.age != age => true,
            Some(intent) if intent.is_placeholder => false,
            Some(_) | None => self.reservations.is_ahead(token, age, holder),
        }
    }

    /// The newest entry was withdrawn, so the ledger must be read again.
    pub(super) fn unload(&mut self) {
        self.loaded = Loaded::Nothing;
    }

    /// Another leader may have ended any attempt since the last ballot.
    pub(super) fn on_new_ballot(&mut self) {
        self.unload();
        self.permits = Permits::default();
        self.pins.clear();
    }

    /// Reads the ledger and the large intents, unless they are in memory. The newest entry must be
    /// applied here.
    #[inline]
    pub(super) fn load(&mut self, env: &mut Env<'_, '_>) -> Fetch<()> {
        if self.loaded == Loaded::All { Fetch::Found(()) } else { self.read_records(env) }
    }

    #[cold]
    fn read_records(&mut self, env: &mut Env<'_, '_>) -> Fetch<()> {
        if self.loaded == Loaded::Nothing {
            let key = Ledger::key(env.tokens());
            let ledger = match is_in_index(env.cx.table, key.token).then(|| env.fetch(&key, true)) {
                None => Some(Ledger::default()),
                Some(Fetch::Found(object)) => Ledger::of(&object),
                Some(Fetch::Corrupt) if env.quorums.is_single() => None,
                Some(Fetch::Corrupt) => return Fetch::Corrupt,
                Some(Fetch::Waiting) => return Fetch::Waiting,
            };
            if ledger.is_none() {
                (self.was_corrupt, self.changes) = (true, Some(Changes::default()));
            }
            (self.ledger, self.loaded) = (ledger.unwrap_or_default(), Loaded::Ledger);
            self.large.clear();
            self.reservations.has_news = true;
        }
        for intent in &self.ledger.intents {
            if intent.writes.is_some() || self.large.contains_key(&intent.id) {
                continue;
            }
            let writes = match env.fetch(&Intent::writes_key(env.tokens(), intent.id), true) {
                Fetch::Found(mut object) => object.entries.pop().map(|entry| entry.payload),
                Fetch::Corrupt if env.quorums.is_single() => None,
                Fetch::Corrupt => return Fetch::Corrupt,
                Fetch::Waiting => return Fetch::Waiting,
            };
            self.large.insert(intent.id, writes.unwrap_or_default());
        }
        if !self.ledger.is_settled() {
            sometimes!("a leader read open intents from its ledger", self.has_open());
            env.client.finisher.watch(env.partition, env.cx.now.mono);
        }
        self.loaded = Loaded::All;
        Fetch::Found(())
    }

    /// Adds the changes of the round to its entry. The ledger gets the last dot, so a replica that
    /// has every dot up to it has the values of the keys that it unlocks.
    pub(super) fn write(&mut self, env: &Env<'_, '_>, workspace: &mut Workspace) {
        let Some(Changes { records, .. }) = self.changes.take() else { return };
        self.has_forgotten = false;
        let large =
            records.into_iter().map(|(id, writes)| (Intent::writes_key(env.tokens(), id), writes));
        let ledger = (Ledger::key(env.tokens()), Some(self.ledger.encode()));
        workspace.write_pages(large.chain([ledger]), &env.unread_page());
    }

    fn change(&mut self) -> &mut Changes {
        self.changes.get_or_insert_default()
    }

    fn intent(&self, id: AttemptId) -> Option<&Intent> {
        self.ledger.intents.iter().find(|intent| intent.id == id)
    }

    /// The writes of an intent; `None` if there is none, or if they were lost.
    fn staged(&self, id: AttemptId) -> Option<Staged> {
        let bytes = self.intent(id)?.writes.as_ref().or_else(|| self.large.get(&id))?;
        Staged::decode(bytes)
    }

    /// Stores an intent in place of that of an earlier attempt.
    fn insert(&mut self, mut intent: Intent, staged: &Staged) {
        self.remove(intent.id);
        let writes = staged.encode();
        if writes.len() <= INLINE_BYTES_MAX && self.ledger.intents.len() < INLINE_INTENTS_MAX {
            intent.writes = Some(writes);
        } else {
            self.large.insert(intent.id, writes.clone());
            self.change().records.insert(intent.id, Some(writes));
        }
        let has_new_locks = intent.is_placeholder || staged.versions != Staged::ANY_VERSIONS;
        self.change().prepared.extend(has_new_locks.then_some(intent.id));
        self.ledger.intents.push(intent);
    }

    /// The position of the intent of this attempt or of an earlier one.
    fn position(&self, id: AttemptId) -> Option<usize> {
        self.ledger.intents.iter().position(|intent| intent.id.age == id.age && intent.id <= id)
    }

    /// Ends an intent whose writes are applied. That of a flush stays.
    fn commit(&mut self, id: AttemptId) {
        let intent = self.ledger.intents.iter_mut().find(|intent| intent.id == id);
        let Some(flush) = intent.and_then(|it| it.flush.as_mut()) else { return self.remove(id) };
        (flush.is_committed, self.reservations.has_news) = (true, true);
        self.change();
    }

    fn remove(&mut self, id: AttemptId) {
        let Some(position) = self.position(id) else { return };
        let id = self.ledger.intents.remove(position).id;
        self.pins.remove(&id);
        let deletion = self.large.remove(&id).map(|_| (id, None));
        self.change().records.extend(deletion);
        self.reservations.has_news = true;
    }

    /// Drops a decision from memory. The next change of the ledger stores that.
    fn forget(&mut self, id: AttemptId) {
        self.permits.revoke(id);
        let count = self.ledger.decisions.len();
        self.ledger.decisions.retain(|decision| decision.id != id);
        self.has_forgotten |= self.ledger.decisions.len() < count;
    }

    fn store_forgotten(&mut self) {
        if mem::take(&mut self.has_forgotten) {
            self.change();
        }
    }
}
