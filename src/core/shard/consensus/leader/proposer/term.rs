//! The leader's current ballot, and what each replica has answered in that ballot.

use std::collections::BTreeMap;

use smallvec::SmallVec;

use super::broadcast::SentPayload;
use crate::api::Lag;
use crate::causality::{Dot, NodeId};
use crate::limits::PRIMARY_SILENCE_MS;
use crate::marks::sometimes;
use crate::ordering::OrderBy;
use crate::planted::{Bug, planted};
use crate::shard::consensus::env::Env;
use crate::shard::consensus::log::Replica;
use crate::shard::protocol::consensus::{
    Ballot, EntryId, FollowerProgress, Head, LogEntry, Resource, VoterStatus,
};
use crate::time::Mono;

#[derive(Debug, Default)]
pub(crate) struct Term {
    pub(crate) ballot: Ballot,
    /// When the ballot began.
    pub(crate) since: Mono,
    /// The tickets of the replicas that had lost their vote when the ballot began.
    pub(super) tickets: BTreeMap<NodeId, u64>,
    pub(super) members: Vec<(NodeId, Member)>,
    /// How far a majority of a new replica set must apply the log before the log is handed over.
    handover_seq: u64,
    pub(super) is_handed_over: bool,
}

/// What the leader knows of one replica.
#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) status: VoterStatus,
    /// The last broadcast that the replica answered, and the last that it answered as a voter.
    pub(crate) answered: u64,
    pub(crate) confirmed: u64,
    pub(crate) accepted: Option<u64>,
    pub(crate) applied: u64,
    pub(crate) full: Option<Resource>,
    /// The headroom of the replica's disk, or `None` if there is plenty.
    pub(super) headroom: Option<usize>,
    pub(crate) heard: Option<Mono>,
    /// The last broadcast that left the replica out, because enough others were asked to read.
    pub(super) skipped: u64,
    /// The last broadcast that the replica was sent.
    pub(super) asked: u64,
    /// Set once the current entry or read was sent to the replica.
    pub(super) payload: Option<SentPayload>,
    /// Until when the replica gets no abridged entries, because it has lacked a value.
    pub(super) needs_values_until: Mono,
}

impl Member {
    const UNHEARD: Self = Self {
        status: VoterStatus::NotReady,
        answered: 0,
        confirmed: 0,
        accepted: None,
        applied: 0,
        full: None,
        headroom: None,
        heard: None,
        skipped: 0,
        asked: 0,
        payload: None,
        needs_values_until: Mono(0),
    };

    pub(crate) fn has_accepted(&self, entry: &LogEntry) -> bool {
        self.accepted >= Some(entry.head.id.index)
    }
}

impl Term {
    /// Takes a ballot above every ballot that this replica knows.
    pub(super) fn renew(&mut self, env: &Env<'_, '_>, replica: &mut Replica, wants_joint: bool) {
        let quorums = &env.quorums;
        let wanted = if wants_joint { quorums.joint_epoch() } else { quorums.lowest_epoch() };
        let actor = env.cx.view.get().and_then(|view| view.actor);
        self.ballot = Ballot {
            epoch: wanted.max(replica.highest.epoch),
            round: replica.highest.round + 1,
            node: env.me,
            incarnation: actor.expect("a replica that may lead has an actor").epoch(),
        };
        replica.highest = self.ballot;
        for (node, member) in std::mem::take(&mut self.members) {
            if let VoterStatus::Lost { ticket } = member.status {
                self.tickets.insert(node, ticket);
            }
        }
        self.tickets.extend(replica.acceptor.ticket().map(|ticket| (env.me, ticket)));
        (self.since, self.is_handed_over) = (env.now(), false);
    }

    pub(crate) fn on_progress(
        &mut self,
        from: NodeId,
        at: Mono,
        progress: &FollowerProgress,
        headroom: Option<usize>,
    ) {
        let member = self.member_mut(from);
        if progress.serial >= member.answered {
            member.answered = progress.serial;
            (member.status, member.full) = (progress.status, progress.full);
            member.headroom = headroom;
        }
        member.accepted = member.accepted.max(progress.accepted);
        member.applied = member.applied.max(progress.applied);
        if progress.status == VoterStatus::Voter {
            member.confirmed = member.confirmed.max(progress.serial);
            member.heard = Some(at);
        }
    }

    #[inline(always)]
    pub(crate) fn member(&self, node: NodeId) -> &Member {
        self.members
            .iter()
            .find(|(id, _)| *id == node)
            .map_or(&Member::UNHEARD, |(_, member)| member)
    }

    pub(super) fn member_mut(&mut self, node: NodeId) -> &mut Member {
        let place = self.members.iter().position(|(id, _)| *id == node).unwrap_or_else(|| {
            self.members.push((node, Member::UNHEARD));
            self.members.len() - 1
        });
        &mut self.members[place].1
    }

    /// The nodes that have accepted an entry, whether or not they are still replicas.
    #[inline]
    pub(crate) fn voters_for(&self, entry: &LogEntry) -> impl Iterator<Item = NodeId> {
        self.members.iter().filter(|(_, member)| member.has_accepted(entry)).map(|(node, _)| *node)
    }

    pub(crate) fn id_after(&self, parent: &Head) -> EntryId {
        EntryId { ballot: self.ballot, index: parent.id.index + 1 }
    }

    /// Whether the replicas for which `holds` is true are a quorum of this ballot.
    pub(crate) fn has_quorum(&self, env: &Env<'_, '_>, holds: impl Fn(&Member) -> bool) -> bool {
        env.quorums.is_quorum(self.ballot, |node| holds(self.member(node)))
    }

    /// Whether a primary no longer hears a quorum, or its own replica because the disk is stuck.
    pub(super) fn has_lost_contact(&self, env: &Env<'_, '_>) -> bool {
        let silence_ms = PRIMARY_SILENCE_MS + 2 * env.round_trip_ms();
        let is_recent =
            |member: &Member| env.now().ms_since(member.heard.unwrap_or(self.since)) < silence_ms;
        if planted(Bug::LogLeaderNeverYields) {
            return !self.has_quorum(env, is_recent);
        }
        !self.has_quorum(env, is_recent) || !is_recent(self.member(env.me))
    }

    /// Whether a replica has lost its vote, and only a new ballot can readmit it.
    pub(crate) fn has_new_ticket(&self) -> bool {
        self.members.iter().any(|(node, member)| {
            matches!(member.status, VoterStatus::Lost { ticket }
                if self.tickets.get(node) != Some(&ticket))
        })
    }

    /// Whether every new owner has its vote, and has caught up to where this ballot began.
    pub(crate) fn is_ready_for_joint_ballot(&self, env: &Env<'_, '_>) -> bool {
        let is_ready = |node| self.member(node).status != VoterStatus::NotReady;
        let can_vote = |node| {
            if planted(Bug::JointBallotBeforeCopy) {
                return true;
            }
            let member = self.member(node);
            member.status == VoterStatus::Voter && member.applied >= self.handover_seq
        };
        self.ballot.epoch == env.quorums.lowest_epoch()
            && env.quorums.covers_target_sites(env.cx.view, is_ready)
            && env.quorums.new_owners().all(can_vote)
    }

    /// Sets how far a new replica set must apply a log whose recovered end is `last`.
    pub(super) fn set_handover_point(&mut self, env: &Env<'_, '_>, last: Dot) {
        // With two replicas, whatever was acknowledged is applied here too. Asking for no more
        // lets the log move on without a dead second replica.
        let applied = env.owned().clock().base_of(last.actor);
        self.handover_seq = if env.quorums.current.len() == 2 { applied } else { last.seq };
    }

    /// Returns `true` once per ballot, when the new replica set of a ring change holds the log.
    pub(super) fn complete_handover(&mut self, env: &Env<'_, '_>) -> bool {
        let has_applied = |node| self.member(node).applied >= self.handover_seq;
        let holds_log = |node| self.member(node).accepted.is_some() && has_applied(node);
        // Reads at `local` need only the data. A decided entry is never offered again, so the
        // replicas of a distant site may not have accepted it.
        let is_complete = !self.is_handed_over
            && self.ballot.epoch == env.quorums.joint_epoch()
            && env.quorums.is_target_majority(holds_log)
            && self.covers_sites_with_room(env, has_applied);
        self.is_handed_over |= is_complete;
        is_complete
    }

    /// Whether some replica was last short of room. Only an answer shows that it has room again.
    pub(crate) fn is_short_of_room(&self) -> bool {
        self.members.iter().any(|(_, member)| member.full.is_some() || member.headroom.is_some())
    }

    /// Limits the next broadcast to the majority that answered broadcast `serial` first, if any.
    /// Should one of those replicas fail to answer, the following poll asks the others.
    pub(super) fn skip_slowest(&mut self, env: &Env<'_, '_>, serial: u64) {
        if self.is_short_of_room() {
            return;
        }
        let others = env.quorums.current.iter().copied().filter(|&node| node != env.me);
        let is_responsive =
            |&node: &NodeId| self.member(node).confirmed == serial && env.cx.view.reaches(node);
        let mut fastest: SmallVec<[NodeId; 4]> = others.clone().filter(is_responsive).collect();
        fastest.order_by_key(|&node| self.member(node).heard);
        let Some(asked) = fastest.get(..env.quorums.majority() - 1) else { return };
        for node in others.filter(|node| !asked.contains(node)) {
            if let Some((_, member)) = self.members.iter_mut().find(|(id, _)| *id == node) {
                sometimes!("the leader of a log read from a bare majority");
                member.skipped = serial + 1;
            }
        }
    }

    /// The lag of each secondary behind the dot number `upto`.
    pub(super) fn lags(&self, env: &Env<'_, '_>, upto: u64) -> Vec<Lag> {
        let lag = |node| {
            let member = self.member(node);
            let writes = (member.answered > 0).then(|| upto.saturating_sub(member.applied));
            Lag { node, writes, silent_ms: env.now().ms_since(member.heard.unwrap_or(self.since)) }
        };
        env.quorums.members().filter(|&node| node != env.me).map(lag).collect()
    }
}
