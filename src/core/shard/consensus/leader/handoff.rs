//! How a leader that is [unfit](Unfit) hands its log to another replica.
//!
//! It does so only if the other replicas form a healthy majority without it; otherwise it is still
//! the best leader for reads and deletes. It first finishes the entry in flight, so that no outcome
//! becomes unknown. Then it names the most advanced replica as its successor, which need not wait
//! for a timeout. Source: leadership transfer in Ongaro, "Consensus: Bridging Theory and Practice".
//!
//! If the stalled write belongs to another partition, a leader that has room steps down after two
//! seconds. A full candidate that has missed writes cannot catch up, and yields to a replica that
//! has them.
//!
//! If no majority has room, the leader stays and refuses what stores a value. It runs a transaction
//! or script first, so one that only reads, deletes or removes members succeeds. Changing an expiry
//! needs disk space but no memory.

use super::{Leader, Member, Stage};
use crate::causality::NodeId;
use crate::marks::sometimes;
use crate::planted::{ExtraBug, planted};
use crate::shard::consensus::env::Env;
use crate::shard::consensus::fitness::Unfit;
use crate::shard::protocol::consensus::{Ballot, Phase};

/// How long a leader tries to finish its entry before it steps down anyway, in milliseconds.
const FINISH_MS: u64 = 500;
/// How long a new leader without room waits to hear whether the others have any, in milliseconds.
const INQUIRY_MS: u64 = 200;
/// After a stall of so many milliseconds, any replica that answers is taken for a better leader.
const HUNG_MS: u64 = 2_000;

impl Leader {
    /// Its ballot and its successor, if it is to step down now.
    pub(crate) fn hand_off(&mut self, env: &Env<'_, '_>) -> Option<(Ballot, NodeId)> {
        if let Some(successor) = self.yields_to {
            return Some((self.ballot, successor));
        }
        let is_busy = |it: &Unfit| matches!(it, Unfit::Stalled(_)) && env.now() < self.busy_until;
        let unfit =
            env.unfit().filter(|it| !is_busy(it) && !planted(ExtraBug::LogLeaderNeverYields));
        let Some((unfit, successor)) = unfit.and_then(|it| Some((it, self.successor(env, it)?)))
        else {
            self.leaves_by = None;
            return None;
        };
        self.abandon_round();
        let leaves_by =
            *self.leaves_by.get_or_insert(env.now().plus_ms(FINISH_MS + 2 * env.round_trip_ms()));
        let is_proposing = matches!(self.stage, Stage::Leading(_, Phase::Proposed));
        let is_finished = !is_proposing && self.replies.is_empty();
        let is_stalled = matches!(unfit, Unfit::Stalled(_));
        if !is_finished && !is_stalled && env.now() < leaves_by {
            return None;
        }
        sometimes!("a stopping node handed a log over", unfit == Unfit::Stopping);
        sometimes!("a full node handed a log over", unfit == Unfit::Full);
        sometimes!("a node with a stalled disk handed a log over", is_stalled);
        Some((self.ballot, successor))
    }

    /// Whether it is finishing its entry in order to step down.
    pub(crate) fn is_leaving(&self) -> bool {
        self.leaves_by.is_some()
    }

    /// Whether requests stay queued, because a successor may soon run them.
    pub(super) fn holds_requests(&self, env: &Env<'_, '_>) -> bool {
        let is_unheard = |node| env.cx.view.reaches(node) && self.member(node).answered == 0;
        let is_inquiring = env.is_full()
            && env.now().ms_since(self.since) < INQUIRY_MS + 2 * env.round_trip_ms()
            && env.quorums.count(is_unheard) > 0;
        self.is_leaving() || is_inquiring
    }

    /// The most advanced of the other replicas, if enough of them are better off than this one.
    fn successor(&self, env: &Env<'_, '_>, unfit: Unfit) -> Option<NodeId> {
        let own = self.member(env.me);
        let has_room = |it: Member| it.answered > 0 && it.heard.is_some() && !it.is_full;
        let is_better = |member: Member| match unfit {
            Unfit::Stopping => true,
            Unfit::Full => has_room(member),
            Unfit::Stalled(since) => {
                let is_campaign = matches!(self.stage, Stage::Campaign(_));
                // If the stalled put belongs to another partition, the leader's own replica still
                // answers in time, although requests wait for the disk or are refused.
                let hangs = self.has_requests() && env.now().ms_since(since) >= HUNG_MS;
                let is_ahead = is_campaign || hangs || member.answered > own.answered;
                member.heard >= Some(since) && is_ahead || env.is_full() && has_room(member)
            }
        };
        let is_healthy =
            |node| node != env.me && env.cx.view.reaches(node) && is_better(self.member(node));
        if env.quorums.count(is_healthy) < env.quorums.majority() {
            return None;
        }
        let healthy = env.quorums.current.iter().copied().filter(|&node| is_healthy(node));
        // Of equals the first one, which coordinators try first too.
        healthy.rev().max_by_key(|&node| {
            let member = self.member(node);
            (!member.is_full, member.accepted, member.applied)
        })
    }
}
