//! How a leader hands its log to another replica, because it is [unfit](Unfit) or because that
//! replica sends the requests (`demand.rs`).
//!
//! An unfit leader leaves only if the others form a healthy majority without it; otherwise it is
//! still the best leader for reads and deletes. It first finishes the entry in flight, so that no
//! outcome becomes unknown. Then it names the most advanced replica as its successor, which need
//! not wait for a timeout. Source: leadership transfer in Ongaro, "Consensus: Bridging Theory and
//! Practice".
//!
//! If the stalled write belongs to another partition, a leader that has room steps down after two
//! seconds. A full candidate that has missed writes cannot catch up, and yields to a replica that
//! has them.
//!
//! If no majority has room, the leader stays and refuses what stores a value. It runs a transaction
//! or script first, so one that only reads, deletes or removes members succeeds. Changing an expiry
//! needs disk space but no memory.

use super::demand::Demand;
use super::proposer::{Member, Proposer, Term};
use crate::causality::NodeId;
use crate::limits::LOG_DISK_STALL_MS;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::Work;
use crate::shard::consensus::env::Env;
use crate::shard::consensus::fitness::Unfit;
use crate::shard::protocol::consensus::{Phase, VoterStatus};
use crate::time::Mono;

/// How long a leader tries to finish its entry before it steps down anyway, in milliseconds.
const FINISH_MS: u64 = 500;
/// How long a new leader without room waits to hear whether the others have any, in milliseconds.
const INQUIRY_MS: u64 = 200;
/// After a stall of this many milliseconds, any replica that answers is taken for a better leader.
const HUNG_MS: u64 = 2_000;
/// How long a slow leader serves requests before it hands off, in milliseconds. It may lead only
/// because the others have declined.
const SLOW_TERM_MS: u64 = 2_000;

#[derive(Debug, Default)]
pub(super) struct Handoff {
    /// When the leader steps down at the latest, if it is finishing its entry in order to do so.
    leaves_by: Option<Mono>,
    /// The replica that must take over at once.
    yields_to: Option<NodeId>,
    pub(super) demand: Demand,
}

/// The leader's unfinished work.
#[derive(Clone, Copy)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent conditions")]
pub(super) struct Workload {
    pub(super) has_requests: bool,
    pub(super) has_replies: bool,
    /// Whether a client relies on what only this leader remembers.
    pub(super) has_observers: bool,
    /// Whether a large script is running, which can look like a stalled disk.
    pub(super) is_busy: bool,
}

impl Handoff {
    pub(super) fn yield_to(&mut self, node: NodeId) {
        self.yields_to = Some(node);
    }

    /// Returns the successor if the leader should step down now.
    pub(super) fn advance(
        &mut self,
        env: &Env<'_, '_>,
        proposer: &Proposer,
        work: Workload,
    ) -> Option<NodeId> {
        if self.yields_to.is_some() {
            return self.yields_to;
        }
        let is_busy = |unfit: &Unfit| matches!(unfit, Unfit::Stalled(_)) && work.is_busy;
        let mut unfit = env.unfit().filter(|unfit| !is_busy(unfit));
        if planted(Bug::LogLeaderNeverYields) {
            unfit = None;
        }
        let successor = unfit.and_then(|unfit| successor(env, proposer, unfit, work));
        let Some(successor) = successor.or_else(|| self.favourite(env, proposer, work)) else {
            self.leaves_by = None;
            return None;
        };
        let leaves_by =
            *self.leaves_by.get_or_insert(env.now().plus_ms(FINISH_MS + 2 * env.round_trip_ms()));
        let is_finished = proposer.phase() != Some(Phase::Proposed) && !work.has_replies;
        let is_stalled = matches!(unfit, Some(Unfit::Stalled(_)));
        if !is_finished && !is_stalled && env.now() < leaves_by {
            return None;
        }
        if !is_finished && unfit.is_none() {
            (self.leaves_by, self.demand.favourite) = (None, None);
            return None;
        }
        sometimes!("a log followed its requests to another replica", unfit.is_none());
        sometimes!("a stopping node handed a log over", unfit == Some(Unfit::Stopping));
        sometimes!("a full node handed a log over", unfit == Some(Unfit::Full));
        sometimes!("a node with a stalled disk handed a log over", is_stalled);
        Some(successor)
    }

    /// The replica that the requests ask for, if a handoff to it would disturb nobody.
    fn favourite(&self, env: &Env<'_, '_>, proposer: &Proposer, work: Workload) -> Option<NodeId> {
        let (view, term) = (env.cx.view, &proposer.term);
        let (node, entry) = self.demand.favourite.zip(proposer.newest_entry())?;
        let member = term.member(node);
        let is_able = env.quorums.current.contains(&node)
            && member.status == VoterStatus::Voter
            && (member.has_accepted(entry) || member.applied >= entry.head.before.seq)
            && !view.is_slow(node)
            && !term.is_full(env, node);
        let is_calm = !work.has_observers
            && !work.is_busy
            && env.unfit().is_none()
            && env.quorums.allows_shortcuts()
            && env.quorums.members().all(|node| view.reaches(node));
        (is_able && is_calm).then_some(node)
    }

    pub(super) fn is_leaving(&self) -> bool {
        self.leaves_by.is_some()
    }

    pub(super) fn is_under_way(&self) -> bool {
        self.is_leaving() || self.yields_to.is_some() || self.demand.favourite.is_some()
    }

    /// Whether requests stay queued, because a successor may soon run them.
    pub(super) fn holds_requests(&self, env: &Env<'_, '_>, term: &Term) -> bool {
        let is_unheard = |node| env.cx.view.reaches(node) && term.member(node).answered == 0;
        let is_inquiring = env.now().ms_since(term.since) < INQUIRY_MS + 2 * env.round_trip_ms()
            && env.is_full()
            && env.quorums.count(is_unheard) > 0;
        self.is_leaving() || is_inquiring
    }
}

/// The most advanced of the other replicas, if enough of them are better off than this one.
fn successor(
    env: &Env<'_, '_>,
    proposer: &Proposer,
    unfit: Unfit,
    work: Workload,
) -> Option<NodeId> {
    let (term, own) = (&proposer.term, proposer.term.member(env.me));
    let has_room = |node, member: &Member| {
        member.answered > 0 && member.heard.is_some() && !term.is_full(env, node)
    };
    let is_better = |node, member: &Member| match unfit {
        Unfit::Stopping => true,
        Unfit::Full => has_room(node, member),
        Unfit::Slow => {
            (!work.has_requests || env.now().ms_since(term.since) >= SLOW_TERM_MS)
                && member.status == VoterStatus::Voter
                && member.answered > 0
                && !term.is_full(env, node)
        }
        Unfit::Stalled(since) => {
            let is_campaign = proposer.phase().is_none();
            // If the stalled put belongs to another partition, the leader's own replica still
            // answers in time, although requests wait for the disk or are refused.
            let hangs = work.has_requests && env.now().ms_since(since) >= HUNG_MS;
            // Under load all disks are slow, and a handoff would only add work.
            let is_faster = env.cx.delay_ms(Work::Vote, node) < LOG_DISK_STALL_MS / 2;
            let is_ahead = hangs || is_faster && (is_campaign || member.answered > own.answered);
            member.heard >= Some(since) && is_ahead || env.is_full() && has_room(node, member)
        }
    };
    let is_healthy =
        |node| node != env.me && env.cx.view.reaches(node) && is_better(node, term.member(node));
    if env.quorums.count(is_healthy) < env.quorums.majority() {
        return None;
    }
    let healthy = env.quorums.current.iter().copied().filter(|&node| is_healthy(node));
    // A tie goes to the first replica, which coordinators also try first.
    healthy.rev().max_by_key(|&node| {
        let member = term.member(node);
        (!term.is_full(env, node), member.accepted, member.applied)
    })
}
