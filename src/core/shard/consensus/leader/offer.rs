//! A write in one round trip, with three replicas.
//!
//! The leader evaluates on its own copy, and *offers* the entry with the versions that it has read
//! (`basis.rs`). It votes only after another replica has, so no later leader can recover an entry
//! that nobody has checked. Its own vote then decides, and is stored together with the values.
//!
//! If a replica disagrees first, the leader withdraws the entry. The third one may have voted for
//! it, so an empty entry at the next position outranks it. Once that is decided, the requests run
//! again with a majority read.
//!
//! After a disagreement, all requests of the partition read a majority for 200 ms. A leader also
//! reads first during a ring change or a backup, when it is short of space, and at the levels
//! `all`, `local` and `each`.

use std::sync::Arc;

use super::replies::Waiter;
use super::{Leader, POLL_MS, Stage};
use crate::marks::sometimes;
use crate::planted::{ExtraBug, planted};
use crate::seq::Seq;
use crate::shard::consensus::env::Env;
use crate::shard::consensus::log::Replica;
use crate::shard::consensus::recent;
use crate::shard::protocol::consensus::{
    Ballot, Basis, Body, EntryId, Head, LogEntry, Phase, Progress, VoterStatus,
};
use crate::shard::protocol::copies::Copies;

/// How long a leader reads a majority first after a withdrawal, in milliseconds.
const PAUSE_MS: u64 = 200;

/// A round that no other replica has agreed with yet.
#[derive(Debug)]
pub(super) struct Offer {
    pub(super) basis: Arc<Basis>,
    /// The put that must be durable before others hear of what was read.
    pub(super) depends_on: Seq,
    /// The decided entry that it follows.
    pub(super) parent: Head,
    pub(super) verdict: Option<bool>,
}

impl Leader {
    /// Whether a round of these requests may be offered.
    pub(super) fn may_offer(&self, env: &Env<'_, '_>, waiters: &[Waiter]) -> bool {
        let needs_only_majority = |Waiter { job, .. }: &Waiter| {
            job.task.command().is_some() && matches!(job.copies, Copies::Any(..=2))
        };
        env.quorums.current.len() == 3
            && !env.quorums.has_primary
            && env.quorums.allows_shortcuts()
            && env.now() >= self.next_offer
            && self.member(env.me).status == VoterStatus::Voter
            && !env.is_full()
            && !env.has_snapshots()
            && env.cx.table.headroom().is_none()
            && waiters.iter().all(|it| needs_only_majority(it) && !it.was_withdrawn)
            && waiters.iter().any(|waiter| waiter.job.task.is_write())
    }

    /// Whether the next round would be an offer that has to wait for this replica's disk. It then
    /// begins later instead, so that it takes more requests and none is in doubt if the disk hangs.
    pub(super) fn awaits_disk(&mut self, env: &mut Env<'_, '_>) -> bool {
        let (newest, durable) = (env.owned().newest(), env.cx.loopback.durable());
        let is_offer = |next: &Waiter| {
            self.may_offer(env, std::slice::from_ref(next))
                && !env.cx.view.are_single_partition(next.job.task.keys())
        };
        if self.awaited_put.is_none()
            && newest > durable
            && self.queue.front().is_some_and(is_offer)
        {
            self.awaited_put = Some(newest);
            env.send_durably(env.me, Body::Wake);
            // A handoff needs to know that the others are better off.
            self.broadcast_by(env.now().plus_ms(POLL_MS));
        }
        self.awaited_put.take_if(|put| *put <= durable);
        self.awaited_put.is_some()
    }

    pub(crate) fn on_verdict(&mut self, ballot: Ballot, serial: u64, agrees: bool) {
        if let Some(offer) = &mut self.offer
            && (ballot, serial) == (self.ballot, offer.basis.serial)
        {
            offer.verdict = offer.verdict.max(Some(agrees));
        }
    }

    /// Acts on the first answer to the offer.
    pub(super) fn advance_offer(&mut self, env: &mut Env<'_, '_>, replica: &mut Replica) {
        let (Some(offer), Stage::Leading(entry, phase)) = (&self.offer, &self.stage) else {
            return;
        };
        let (parent, verdict) = (offer.parent, offer.verdict);
        let entry = (*phase == Phase::Proposed).then(|| Arc::clone(entry));
        let has_vote = |entry: &LogEntry| {
            env.quorums.count(|node| {
                node != env.me && self.member(node).accepted >= Some(entry.head.id.index)
            }) > 0
        };
        match (entry, verdict) {
            (Some(entry), _) if has_vote(&entry) => self.vote(env, replica, entry),
            (None, Some(true)) => self.replies.confirm_offer(),
            (entry, Some(false)) => self.withdraw(env, replica, parent, entry.is_some()),
            // Its requests have timed out, perhaps because no replica can check one of its keys.
            (entry, None) if !self.replies.has_offer() => {
                self.withdraw(env, replica, parent, entry.is_some());
            }
            (_, None | Some(true)) => return,
        }
        self.offer = None;
    }

    /// Casts the deciding vote. It counts once it is durable, like any other.
    fn vote(&mut self, env: &mut Env<'_, '_>, replica: &mut Replica, entry: Arc<LogEntry>) {
        sometimes!("a log entry was decided in one round");
        self.replies.confirm_offer();
        let (head, kept) = (entry.head, Arc::new(entry.without_values()));
        replica.acceptor.decide(env, (self.ballot, Arc::clone(&entry)), kept, false);
        replica.follower.learn(entry, env.now());
        replica.follower.apply(env);
        let progress = Progress {
            ballot: self.ballot,
            serial: self.serial,
            status: VoterStatus::Voter,
            accepted: Some(head.id.index),
            applied: env.owned().clock().base_of(head.last.actor),
            is_full: env.is_full(),
            clock: None,
            objects: None,
        };
        if planted(ExtraBug::ReplyBeforeLeaderVotes) {
            return self.on_progress(env, env.me, progress, None);
        }
        env.send_durably(env.me, Body::Progress(progress));
    }

    fn withdraw(
        &mut self,
        env: &mut Env<'_, '_>,
        replica: &mut Replica,
        parent: Head,
        has_entry: bool,
    ) {
        sometimes!("a leader withdrew a log entry", has_entry);
        self.next_offer = env.now().plus_ms(PAUSE_MS);
        if !has_entry {
            let waiters = self.replies.take_offered();
            return self.requeue(waiters);
        }
        self.forget_pages();
        self.deletions.truncate(parent.last);
        let skipped = u64::from(!planted(ExtraBug::SecondAttemptSameBallot));
        let id = EntryId { ballot: self.ballot, index: parent.id.index + 1 + skipped };
        let head = Head { id, parent: Some(parent.id), before: parent.last, ..parent };
        let empty = LogEntry {
            head,
            items: vec![recent::item(head.window.newest_ms, &Vec::new())],
            adds: false,
        };
        self.propose(env, replica, (Arc::new(empty), Phase::Proposed));
    }
}
