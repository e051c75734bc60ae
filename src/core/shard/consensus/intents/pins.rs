//! What a transaction has read under its own locks, so that plain writes cannot make it fail.
//!
//! A *placeholder* is an intent that only locks. A later attempt reads those keys from a majority
//! that knows the locks, and the leader *pins* what it returns. A quorum write that the read has
//! missed is not acknowledged while the lock lasts, and a weaker one promises no order. So both can
//! take effect after the transaction: its last step compares with the pins, and its values replace
//! only the pinned versions (`commands/staged.rs`).
//!
//! Pins exist only in memory, and end with their placeholder or the ballot. The step then compares
//! with the current versions, so losing a pin or a placeholder is always safe.

use super::Intents;
use crate::hash::{Key, Token};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::consensus::commands::Workspace;
use crate::shard::protocol::ledger::Intent;
use crate::shard::protocol::steps::{Action, AttemptId, Step};

impl Intents {
    /// The decided placeholder of an earlier attempt at the same transaction.
    fn placeholder(&self, id: AttemptId) -> Option<&Intent> {
        let intent = &self.ledger.intents[self.position(id)?];
        let is_new = self.changes.as_ref().is_some_and(|new| new.prepared.contains(&intent.id));
        (intent.is_placeholder && intent.id < id && !is_new).then_some(intent)
    }

    /// Whether a step uses keys under a placeholder of its transaction. Only replicas that know the
    /// locks may answer its round's read, and the round must not be withdrawn.
    pub(crate) fn is_under_lock(&self, step: &Step) -> bool {
        !step.keys.is_empty() && self.placeholder(step.id).is_some()
    }

    /// Whether that placeholder has locked every key of the step.
    pub(crate) fn has_locked_all(&self, step: &Step) -> bool {
        self.placeholder(step.id)
            .is_some_and(|intent| step.keys.iter().all(|key| intent.has_lock(key.token)))
    }

    /// Whether the reply to a step is the same whatever its keys hold now.
    pub(crate) fn ignores_values(&self, step: &Step) -> bool {
        let is_pinned = |key| self.pinned(step.id, key).is_some();
        let only_unlocks = matches!(step.action, Action::Validate(_))
            && self.is_under_lock(step)
            && step.keys.iter().all(is_pinned);
        step.watched.is_empty() && (step.only_locks() || only_unlocks)
    }

    /// Pins a key as the round has read it, if the transaction has locked it and has no pin yet.
    pub(super) fn pin(&mut self, id: AttemptId, key: &Key, round: &Workspace) {
        if planted(Bug::LockedReadNotPinned) {
            return;
        }
        let Some(intent) = self.placeholder(id).filter(|intent| intent.has_lock(key.token)) else {
            return;
        };
        let placeholder = intent.id;
        let pins = self.pins.entry(placeholder).or_insert_with(|| round.without_keys());
        if !pins.has(key) {
            pins.insert(key.clone(), round.object(key).clone());
        }
    }

    /// The pins of a transaction, with the time of its first read.
    pub(super) fn pins_of(&self, id: AttemptId) -> Option<&Workspace> {
        if self.pins.is_empty() { None } else { self.pins.get(&self.placeholder(id)?.id) }
    }

    /// Those pins, if they include this key.
    pub(super) fn pinned(&self, id: AttemptId, key: &Key) -> Option<&Workspace> {
        self.pins_of(id).filter(|pins| pins.has(key))
    }

    /// Takes a key from the transactions that only read it, or whose reservations have lapsed.
    pub(super) fn preempt_readers(&mut self, token: Token) {
        if let Some(id) = self.lock_holder(token)
            && self.intent(id).is_some_and(|intent| intent.is_placeholder)
            && !self.reservations.is_writer(id.age)
        {
            sometimes!("a reader gave up its lock for a write");
            self.remove(id);
        }
        self.reservations.release_readers(token);
    }
}
