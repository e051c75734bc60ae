//! Offers: a logged write in one round trip, with three replicas (`shard/PROTOCOLS.md`, part 2).
//!
//! `basis.rs` has the versions that an offer carries. The leader's vote is stored together with the
//! values. It decides the entry, unless the third replica's vote comes first
//! (`proposer/own_vote.rs`).
//!
//! Withdrawing an offer takes an empty entry at the next position, because the third replica may
//! have voted for the offer.
//!
//! After a disagreement, all requests of the partition read a majority for 200 ms. A leader also
//! reads first during a ring change or a backup, when a replica is short of space or must catch up
//! to vote, for the retry of a plain SET, and at the levels `all`, `local` and `each`.

use std::sync::Arc;

use super::proposer::{Proposer, Term};
use super::requests::Waiter;
use crate::causality::NodeId;
use crate::planted::{Bug, planted};
use crate::shard::consensus::commands::RetriedSet;
use crate::shard::consensus::env::Env;
use crate::shard::consensus::unchanged::AbridgedEntry;
use crate::shard::consensus::{basis, recent};
use crate::shard::protocol::consensus::{
    Abridged, Append, Ballot, Basis, Body, EntryId, GuardId, Head, LogEntry, Phase, VoterStatus,
};
use crate::shard::protocol::{Copies, Seq};
use crate::time::Mono;

/// How long a leader reads a majority first after a withdrawal, in milliseconds.
const BACK_OFF_MS: u64 = 200;

/// A round that no other replica has agreed with yet.
#[derive(Debug)]
pub(super) struct Offer {
    basis: Arc<Basis>,
    /// The put that must be durable before others hear of what was read.
    depends_on: Seq,
    /// The decided entry that the round follows.
    parent: Arc<LogEntry>,
    verdict: Option<bool>,
    guard: Option<GuardId>,
}

/// Decides which rounds are offered, and when they begin.
#[derive(Debug, Default)]
pub(super) struct OfferPolicy {
    backoff_until: Mono,
    /// The put that must be durable before the next round begins.
    awaited_put: Option<Seq>,
}

impl Offer {
    pub(super) fn new(
        parent: Arc<LogEntry>,
        basis: Basis,
        depends_on: Seq,
        guard: Option<GuardId>,
    ) -> Self {
        Self { basis: Arc::new(basis), depends_on, parent, verdict: None, guard }
    }

    pub(super) fn key_count(&self) -> usize {
        self.basis.keys.len()
    }

    /// Whether the leader's own copy is still what the round has read.
    pub(super) fn is_basis_unchanged(&self, env: &mut Env<'_, '_>) -> bool {
        basis::check(&self.basis, env, &mut 0) == Some(true)
    }

    /// Whether the offer cannot leave before the leader's disk has caught up.
    pub(super) fn is_held_back(&self, env: &Env<'_, '_>) -> bool {
        self.depends_on > env.cx.loopback.durable()
    }

    /// Whether a broadcast with the entry goes to this node. The leader's own replica is not asked
    /// to vote yet.
    pub(super) fn is_for(env: &Env<'_, '_>, node: NodeId) -> bool {
        if planted(Bug::LeaderVotesFirst) {
            return true;
        }
        node != env.me
    }

    /// Sends a broadcast with the basis.
    pub(super) fn send(&self, env: &mut Env<'_, '_>, node: NodeId, append: Box<Append>) {
        if node != env.me && (append.entry.is_some() || append.phase == Phase::Decided) {
            let basis = Arc::clone(&self.basis);
            if let Some(id) = self.guard {
                let abridged = Abridged { append, basis: Some(basis), omitted: Vec::new() };
                env.send_after(self.depends_on, node, Body::Guarded(id.number, abridged));
            } else {
                env.send_after(self.depends_on, node, Body::Offer(append, basis));
            }
        } else {
            env.send(node, Body::Append(append));
        }
    }

    pub(super) fn send_abridged(
        &self,
        env: &mut Env<'_, '_>,
        node: NodeId,
        append: Box<Append>,
        entry: &AbridgedEntry,
    ) {
        let abridged = entry.message(append, Some(Arc::clone(&self.basis)));
        let body = match self.guard {
            Some(id) => Body::Guarded(id.number, abridged),
            None => Body::Abridged(abridged),
        };
        env.send_after(self.depends_on, node, body);
    }

    pub(super) fn on_verdict(&mut self, serial: u64, agrees: bool) {
        if serial == self.basis.serial {
            self.verdict = self.verdict.max(Some(agrees));
        }
    }

    /// Whether another replica has agreed, or `None` while the offer is open. `is_awaited` holds as
    /// long as one of the offer's requests has not timed out.
    pub(super) fn outcome(
        &self,
        env: &Env<'_, '_>,
        proposer: &Proposer,
        is_awaited: bool,
    ) -> Option<bool> {
        let is_other = |node| node != env.me && env.quorums.current.contains(&node);
        match (proposer.entry_in(Phase::Proposed), self.verdict) {
            (Some(entry), _) if proposer.term.voters_for(entry).any(is_other) => Some(true),
            // An entry needs a vote, which a verdict does not replace.
            (Some(_), Some(true)) => None,
            // The requests have timed out, perhaps because no replica can check one of their keys.
            (_, None) if !is_awaited => Some(false),
            (_, verdict) => verdict,
        }
    }

    /// The empty entry that outranks the offered one.
    pub(super) fn replacement(&self, ballot: Ballot) -> LogEntry {
        let parent = self.parent.head;
        let mut id = EntryId { ballot, index: parent.id.index + 2 };
        if planted(Bug::SecondAttemptSameBallot) {
            id.index -= 1;
        }
        let head = Head { id, parent: Some(parent.id), before: parent.last, ..parent };
        let items = vec![recent::item(head.window.newest_ms, &[])];
        LogEntry { head, items, adds: false }
    }
}

impl OfferPolicy {
    /// Whether a round of these requests may be offered.
    pub(super) fn allows(&self, env: &Env<'_, '_>, term: &Term, waiters: &[Waiter]) -> bool {
        let needs_only_majority = |Waiter { job, .. }: &Waiter| {
            (job.task.command().is_some() || job.task.step().is_some())
                && matches!(job.copies, Copies::Any(..=2))
                && !RetriedSet::is(env.cx.view, job)
        };
        env.quorums.current.len() == 3
            && !env.quorums.has_primary
            && env.quorums.allows_shortcuts()
            && env.now() >= self.backoff_until
            && term.member(env.me).status == VoterStatus::Voter
            && !env.is_full()
            && !term.is_short_of_room()
            && !env.has_snapshots()
            && env.cx.table.headroom().is_none()
            && waiters.iter().all(|waiter| needs_only_majority(waiter) && !waiter.was_withdrawn)
            && waiters.iter().any(|waiter| waiter.job.task.is_write())
    }

    /// Whether the round of the `next` request would be an offer that waits for the leader's disk.
    /// Such a round begins later, so it takes more requests and none is in doubt if the disk hangs.
    pub(super) fn awaits_disk(
        &mut self,
        env: &mut Env<'_, '_>,
        Proposer { term, own_vote, .. }: &Proposer,
        next: Option<&Waiter>,
    ) -> bool {
        let (newest, durable) = (own_vote.basis_put(env), env.cx.loopback.durable());
        let is_offer = |next: &Waiter| {
            self.allows(env, term, std::slice::from_ref(next))
                && !env.cx.view.are_single_partition(next.job.task.keys())
        };
        if self.awaited_put.is_none() && newest > durable && next.is_some_and(is_offer) {
            self.awaited_put = Some(newest);
            env.send_durably(env.me, Body::Wake);
        }
        self.awaited_put.take_if(|put| *put <= durable);
        self.awaited_put.is_some()
    }

    pub(super) fn back_off(&mut self, now: Mono) {
        self.backoff_until = now.plus_ms(BACK_OFF_MS);
    }
}
