//! The invariants of a leader; see [`crate::invariants`].

use super::Leader;
use crate::invariants::Findings;
use crate::shard::consensus::invariants::Surroundings;
use crate::shard::consensus::log::Replica;
use crate::shard::consensus::log::acceptor::rank;
use crate::shard::protocol::consensus::{Ballot, Head, LogEntry, Phase};

#[derive(Debug, Default)]
pub(crate) struct LeaderCheck {
    last: Option<Proposal>,
}

/// A summary of a leader, which is cheap enough to compare after every turn.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct LeaderVersion {
    broadcast: u64,
    index: Option<u64>,
    phase: Option<Phase>,
}

/// The newest entry of a leader.
#[derive(Clone, Copy, Debug)]
struct Proposal {
    /// The ring epoch in which the shard took the partition over.
    since: u32,
    ballot: Ballot,
    head: Head,
    phase: Phase,
}

impl LeaderVersion {
    #[inline]
    pub(in crate::shard::consensus) fn of(Leader { proposer, .. }: &Leader) -> Self {
        let index = proposer.newest_entry().map(|entry| entry.head.id.index);
        Self { broadcast: proposer.next_serial(), index, phase: proposer.phase() }
    }
}

impl LeaderCheck {
    pub(in crate::shard::consensus) fn run(
        &mut self,
        leader: &Leader,
        replica: &Replica,
        is_vote_durable: bool,
        around: &Surroundings<'_>,
        findings: &mut Findings,
    ) {
        let (term, ballot) = (&leader.proposer.term, leader.proposer.term.ballot);
        findings.require(
            ballot == replica.highest,
            "IN1 a leader that is outbid steps down",
            &(ballot, replica.highest),
        );
        let Some((entry, phase)) = leader.newest_entry().zip(leader.proposer.phase()) else {
            return;
        };
        let new = Proposal { since: around.owned.since, ballot, head: entry.head, phase };
        let old =
            self.last.replace(new).filter(|old| (old.since, old.ballot) == (new.since, ballot));
        match &old {
            Some(old) => check_succession(old, &new, findings),
            None if phase == Phase::Establishing => check_first_entry(&new, around, findings),
            None => {}
        }
        if old.is_none_or(|old| old.head.id != new.head.id) {
            findings.require(
                phase == Phase::Decided || around.may_have_applied(entry.head.before),
                "IN1 an entry is proposed only after the earlier ones are applied",
                &(&new, around.owned.clock()),
            );
            leader.requests.intents.check(findings);
        }
        let has_voted = replica.acceptor.vote().map(rank) == Some((ballot, entry.head.id.index));
        findings.require(
            !term.member(ballot.node).has_accepted(entry) || has_voted && is_vote_durable,
            "IN1 a leader counts its own vote only when that is durable",
            &new,
        );
        if phase == Phase::Proposed {
            findings.require(
                !has_voted || leader.round.offer().is_none(),
                "IN1 a leader does not vote for an offer that no replica has checked",
                &new,
            );
            // The leader's vote for an offer completes a majority, and applies the entry at once.
            let is_applied = replica.follower.has_learned(&entry.head);
            findings.require(
                !is_applied || has_voted && has_other_vote(leader, entry, around),
                "IN1 a leader applies only decided entries",
                &new,
            );
        }
    }
}

fn has_other_vote(leader: &Leader, entry: &LogEntry, around: &Surroundings<'_>) -> bool {
    let term = &leader.proposer.term;
    around.quorums.count(|node| node != term.ballot.node && term.member(node).has_accepted(entry))
        > 0
}

fn check_first_entry(first: &Proposal, around: &Surroundings<'_>, findings: &mut Findings) {
    let Head { id, before, .. } = first.head;
    // The first entry of a new actor may have a write, which announces a rollback. A lone replica
    // continues after the entries that it wrote without votes.
    findings.require(
        id.ballot < first.ballot || before.seq == 0 || around.quorums.is_single(),
        "IN1 a ballot begins with a recovered entry or a new actor",
        first,
    );
    findings.require(
        id.ballot == first.ballot || !around.quorums.precedes_loss(id.ballot),
        "IN1 a log that has lost its majority takes a new actor",
        first,
    );
}

/// Compares two states of one ballot. A turn may have decided further entries between them.
fn check_succession(old: &Proposal, new: &Proposal, findings: &mut Findings) {
    let is_later = old.head.id.index < new.head.id.index;
    findings.require(
        is_later || (old.head.id, old.head.last) == (new.head.id, new.head.last),
        "IN1 a ballot proposes one entry for each position",
        &(old, new),
    );
    if old.phase == Phase::Decided {
        findings.require(
            old.head.last <= new.head.before && (is_later || new.phase == Phase::Decided),
            "IN1 a decided entry is never taken back",
            &(old, new),
        );
    }
}
