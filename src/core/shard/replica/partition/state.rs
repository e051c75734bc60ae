//! The states of a replica, and how it merges while its clock is lost.
//!
//! A stored context is complete only together with the partition's clock. A rebuilding replica has
//! lost that clock, so it cannot tell what its surviving versions had replaced. It notes the keys
//! for which that matters, and repairs them from all other replicas once it has a clock again.
//! `shard/PROTOCOLS.md`, part 3, describes the rebuild.

use std::collections::BTreeSet;

use super::{Partition, missing};
use crate::causality::{Entry, Object, PartitionClock, VersionVector, fill, fill_from_siblings};
use crate::hash::{Key, Token};
use crate::shard::replica::charged::tree_bytes;
use crate::time::Hlc;

/// How far a replica can trust its clock.
#[derive(Debug)]
pub(crate) enum State {
    /// The replica holds everything that its clock covers.
    Ready,
    /// It serves as if it were ready, but compares its keys once more. Its clock may have events
    /// without their effects (`ring/rebuilds.rs`).
    Unverified,
    /// It lacks an unknown part of its data. It accepts replicated writes but serves no reads.
    Rebuilding(Box<Rebuild>),
}

/// What a replica knows only until it has adopted the clocks of its sources.
#[derive(Debug, Default)]
pub(crate) struct Rebuild {
    /// The tokens that were written since the clock was lost. Their contexts are whole.
    renewed: BTreeSet<Token>,
    /// The clock with which this process gave the partition up intact. It completes the contexts
    /// of the records that are left from then.
    former_clock: Option<PartitionClock>,
    /// In a ring change: the events that the WAL claims from an earlier time. The next start claims
    /// them again, so the copy must include every one that still exists.
    pub(crate) claimed: Option<PartitionClock>,
    /// Whether every living holder must be a source, because any of them may be the only one that
    /// knows what a surviving version has replaced.
    pub(crate) needs_all_holders: bool,
}

/// The keys on which replicas may differ although no clock shows it. They are repaired from all
/// other replicas when the comparison of the partition has ended.
#[derive(Debug, Default)]
pub(crate) struct Disputes {
    /// The keys whose repair has yet to be asked for.
    unrepaired: BTreeSet<Key>,
    /// The keys that have gained a sibling, which a version without a context may once have
    /// replaced. Their repair mints an event, because a feed's cursor may cover the sibling's dot.
    revived: BTreeSet<Key>,
}

impl Default for State {
    fn default() -> Self {
        Self::rebuilding(None, None)
    }
}

impl State {
    /// The state at the start of a rebuild. [`Rebuild`] explains the clocks.
    pub(crate) fn rebuilding(
        former_clock: Option<PartitionClock>,
        claimed: Option<PartitionClock>,
    ) -> Self {
        Self::Rebuilding(Box::new(Rebuild { former_clock, claimed, ..Rebuild::default() }))
    }
}

impl Disputes {
    pub(crate) fn add(&mut self, keys: impl IntoIterator<Item = Key>) {
        self.unrepaired.extend(keys);
    }

    pub(crate) fn contains(&self, key: &Key) -> bool {
        self.unrepaired.contains(key)
    }

    pub(crate) fn take_for_repair(&mut self) -> BTreeSet<Key> {
        std::mem::take(&mut self.unrepaired)
    }

    pub(super) fn has_revived(&self) -> bool {
        !self.revived.is_empty()
    }

    /// Whether the merge that is under way must mint an event for a key.
    pub(super) fn take_revived(&mut self, key: &Key) -> bool {
        self.revived.remove(key)
    }
}

impl Partition {
    #[inline(always)]
    pub(crate) fn rebuild(&self) -> Option<&Rebuild> {
        if let State::Rebuilding(rebuild) = &self.state { Some(rebuild) } else { None }
    }

    /// Whether the replica lost unknown data and has not recovered it yet.
    #[inline(always)]
    pub(crate) fn is_rebuilding(&self) -> bool {
        self.rebuild().is_some()
    }

    pub(crate) fn is_unverified(&self) -> bool {
        matches!(self.state, State::Unverified)
    }

    /// Its keys have been compared with other replicas. Returns whether it was unverified.
    pub(crate) fn end_verification(&mut self) -> bool {
        let was_unverified = self.is_unverified();
        if was_unverified {
            self.state = State::Ready;
        }
        was_unverified
    }

    /// Makes every living holder a source of the rebuild, if there is one.
    pub(crate) fn rebuild_from_all_holders(&mut self) {
        if let State::Rebuilding(rebuild) = &mut self.state {
            rebuild.needs_all_holders = true;
        }
    }

    /// Whether a token's stored contexts are unusable because they were stripped against a clock
    /// that is now lost. Using them could keep one deleted value deleted while resurrecting
    /// another.
    pub(crate) fn has_lost_context(&self, token: Token) -> bool {
        self.rebuild().is_some_and(|rebuild| !rebuild.renewed.contains(&token))
    }

    /// Records a write to a key of this token.
    pub(crate) fn record_put(&mut self, token: Token) {
        if let State::Rebuilding(rebuild) = &mut self.state {
            rebuild.renewed.insert(token);
        }
    }

    /// Marks a key for a repair after the rebuild, if this replica knows more than the sender.
    /// The event that would spread that knowledge may have been lost with the clock.
    pub(super) fn note_dispute(&mut self, key: &Key, [held, sent, merged]: [&Object; 3]) {
        if held.dots().all(|dot| sent.ctx.covers(dot)) {
            self.disputes.add((!missing(sent, merged).is_empty()).then(|| key.clone()));
        } else if self.has_lost_context(key.token) {
            self.disputes.add([key.clone()]);
            self.disputes.revived.extend((!missing(merged, held).is_empty()).then(|| key.clone()));
        }
    }

    /// The memory of what a rebuild has noted about keys, in bytes.
    pub(super) fn rebuild_bytes(&self) -> usize {
        let keys = self.disputes.unrepaired.iter().chain(&self.disputes.revived);
        self.rebuild().map_or(0, |rebuild| rebuild.renewed.len() * tree_bytes::<Token>())
            + keys.map(|key| tree_bytes::<Key>() + key.bytes.len()).sum::<usize>()
    }
}

impl Rebuild {
    /// Fills the context of a stored object from what is known without a clock (rule R5).
    pub(super) fn fill(&self, token: Token, mut stored: Object) -> Object {
        if !self.renewed.contains(&token) {
            // An absent record may have been purged since, and only the log spreads its own writes.
            let has_plain_value = stored.dots().any(|dot| !dot.actor.is_log());
            // A context that covers its own siblings was stored whole, as during a rebuild.
            let is_whole =
                !stored.entries.is_empty() && stored.dots().all(|dot| stored.ctx.covers(dot));
            if let Some(clock) = self.former_clock.as_ref().filter(|_| has_plain_value) {
                stored = fill(stored, clock);
            } else if !is_whole {
                stored.ctx = VersionVector::new();
            }
        }
        fill_from_siblings(stored)
    }
}

/// Removes a plain value beside the value with which the log has replaced it. That one may have
/// lost its context, and would then lose, because it has inherited the timestamp.
pub(super) fn drop_what_the_log_has_read(object: &mut Object) {
    let Some(logged) = object.entries.iter().rfind(|entry| entry.dot.actor.is_log()) else {
        return;
    };
    let was_read = |entry: &Entry| {
        entry.hlc == logged.hlc
            && !entry.dot.actor.is_log()
            && !entry.is_part()
            && entry.origin().is_none()
    };
    if let Some(index) = object.entries.iter().position(was_read).filter(|_| logged.hlc != Hlc(0)) {
        object.ctx.raise_to(object.entries.remove(index).dot);
    }
}
