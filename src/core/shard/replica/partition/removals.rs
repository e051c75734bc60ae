//! The rule for removals: each belongs to an event, unless the version's own expiry causes it.
//!
//! Anti-entropy and the change feed learn of changes by their dots. So a replica mints a dot when
//! it stores a removal that no event is known to carry. Every object is then the join of the events
//! in its replica's clock, and replicas with equal clocks show equal values; `laws.rs` checks that.
//!
//! A needless dot is harmless. It cannot cause an endless exchange, because each new dot requires a
//! version that this replica held, or an event that is new to it and still comes with a removed
//! version.

use super::Partition;
use crate::causality::{Dot, Entry, Object, PartitionClock};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::protocol::ReplicaItem;
use crate::shard::replica::Duty;

/// A merge that a replica is about to store. The objects have their full contexts.
pub(super) struct Merge<'a> {
    pub(super) held: &'a Object,
    pub(super) sent: &'a Object,
    pub(super) merged: &'a Object,
    /// The events that the clock gains; `None` for a tombstone that names no event at all.
    pub(super) new_dots: Option<&'a [Dot]>,
}

impl Merge<'_> {
    /// Whether a version is gone, and a replica that holds it may never hear of the removal.
    /// `removed` lists the versions that were held here.
    pub(super) fn needs_event(&self, removed: &[Dot], clock: &PartitionClock) -> bool {
        let mut ours =
            self.held.entries.iter().filter(|entry| removed.binary_search(&entry.dot).is_ok());
        let is_gone = |entry: &&Entry| {
            self.merged.entries.binary_search_by_key(&entry.dot, |kept| kept.dot).is_err()
        };
        let mut theirs = self.sent.entries.iter().filter(is_gone);
        !removed.is_empty()
            && (!self.brings_event() || ours.any(|entry| self.is_copy(entry, self.sent)))
            || self.new_dots.is_some_and(|dots| !dots.is_empty())
                && theirs.any(|entry| {
                    self.is_copy(entry, self.held) || !self.has_event_for(entry, clock)
                })
    }

    /// Whether a version may have gone as a leftover copy (`causality/copies.rs`): in this merge,
    /// or at a node that has no dots to give, such as the coordinator of a read.
    fn is_copy(&self, version: &Entry, remover: &Object) -> bool {
        let is_marked = |object: &Object| object.ctx.marks(version);
        let is_attempt = is_marked(self.held) || is_marked(self.sent);
        let is_unseen = !remover.ctx.covers(version.dot);
        sometimes!("a retry marker deleted a leftover attempt", is_attempt && is_unseen);
        is_unseen || is_attempt || version.origin().is_some() && self.merged.ctx.has_retry_markers()
    }

    /// Whether the sender's removals come with an event that the key has not seen. After a loss of
    /// data, that event may be missing. The event of a bare tombstone follows by anti-entropy.
    fn brings_event(&self) -> bool {
        let is_unseen = |dot: &Dot| dot.actor.is_log() || !self.held.ctx.covers(*dot);
        self.new_dots.is_none_or(|dots| dots.iter().any(is_unseen))
    }

    /// Whether an event has removed a version of the sender here. A purge may have no event, and a
    /// context that covers a write before its leader has made it is forged.
    fn has_event_for(&self, version: &Entry, clock: &PartitionClock) -> bool {
        let actor = version.dot.actor;
        if self.new_dots.is_some_and(|dots| dots.binary_search(&version.dot).is_ok()) {
            let covered = self.held.ctx.get(actor);
            covered <= clock.highest_of(actor) || covered > self.sent.ctx.get(actor)
        } else {
            self.held.has_value() || !self.sent.has_parts() || version.is_metadata()
        }
    }
}

/// Whether a purge removes a value whose expiry depends on other entries: a loser, or a part of a
/// convergent value. A replica that gets those entries in another order may keep it.
pub(super) fn purge_needs_event(stored: &Object, removed: &[Dot], unix_ms: u64) -> bool {
    let has_parts = stored.has_parts();
    let mut purged = stored.values().filter(|entry| removed.binary_search(&entry.dot).is_ok());
    purged.any(|entry| has_parts || !entry.is_expired(unix_ms))
}

impl Partition {
    /// Mints the dot of a removal. Its record must be put in the same step.
    pub(super) fn removal_event(&mut self) -> Option<Dot> {
        if planted(Bug::RemovalWithoutEvent) {
            return None;
        }
        let may_mint = self.may(Duty::SpreadRemoval);
        may_mint.then(|| self.next_dot())
    }

    /// Gives a key a new event if this replica has removed a version that `theirs` holds or names.
    /// After a loss of data, the event of that removal may be in no clock.
    pub(crate) fn reissue_removal(&self, stored: &Object, theirs: &mut ReplicaItem) {
        let held = self.fill_context(theirs.key.token, stored.clone());
        let is_removed = theirs.object.dots().any(|dot| held.supersedes(dot))
            || theirs.dots.iter().any(|&dot| held.supersedes(dot));
        if is_removed && self.may(Duty::LeadWrite) {
            theirs.dots.extend(self.actor.map(|actor| Dot { actor, seq: self.minted + 1 }));
        }
    }
}
