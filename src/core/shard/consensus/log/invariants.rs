//! The invariants of an acceptor; see [`crate::invariants`].

use super::acceptor::rank;
use super::last_vote::LastVote;
use super::{ConsensusLog, Replica};
use crate::causality::Dot;
use crate::invariants::Findings;
use crate::shard::consensus::invariants::Surroundings;
use crate::shard::consensus::leader::invariants::{LeaderCheck, LeaderVersion};
use crate::shard::protocol::consensus::{Ballot, EntryId};
use crate::shard::protocol::{ACCEPTOR_BUCKET, Seq};

#[derive(Debug, Default)]
pub(crate) struct LogCheck {
    version: Option<Version>,
    acceptor: Option<Seen>,
    /// The last vote is not durable before this put is.
    vote_put: Seq,
    leader: LeaderCheck,
}

/// A summary of a log, which is cheap enough to compare after every turn.
#[derive(Debug, PartialEq, Eq)]
struct Version {
    highest_round: u64,
    promised: Ballot,
    vote: Option<(Ballot, u64)>,
    last_vote: LastVote,
    is_lost: bool,
    broadcast: Option<u64>,
    leader: Option<LeaderVersion>,
}

/// An acceptor at its last check.
#[derive(Clone, Copy, Debug)]
struct Seen {
    /// The ring epoch in which the shard took the partition over.
    since: u32,
    promised: Ballot,
    rank: Option<(Ballot, u64)>,
    /// The id and the last dot of the accepted entry.
    entry: Option<(EntryId, Dot)>,
}

impl LogCheck {
    /// Returns whether the log has changed since the last call.
    #[inline]
    pub(in crate::shard::consensus) fn notice_change(&mut self, log: &ConsensusLog) -> bool {
        let Some(Replica { acceptor, follower, highest, last_vote, .. }) = &log.replica else {
            return false;
        };
        let version = Some(Version {
            highest_round: highest.round,
            promised: acceptor.promised(),
            vote: acceptor.vote().map(rank),
            last_vote: *last_vote,
            is_lost: acceptor.ticket().is_some(),
            broadcast: follower.latest().map(|append| append.serial),
            leader: log.leader.as_deref().map(LeaderVersion::of),
        });
        let has_changed = self.version != version;
        if has_changed {
            self.version = version;
        }
        has_changed
    }

    pub(in crate::shard::consensus) fn run(
        &mut self,
        log: &ConsensusLog,
        around: &Surroundings<'_>,
        findings: &mut Findings,
    ) {
        let Some(replica) = &log.replica else { return };
        findings.require(
            !around.owned.is_rebuilding() || log.lacks_vote(),
            "IN1 a replica that has lost data has no vote",
            &replica.acceptor.promised(),
        );
        check_state(replica, around, findings);
        self.check_transition(replica, around, findings);
        if let Some(leader) = &log.leader {
            let is_vote_durable = self.vote_put <= around.stored.durable;
            self.leader.run(leader, replica, is_vote_durable, around, findings);
        }
    }

    fn check_transition(
        &mut self,
        Replica { acceptor, .. }: &Replica,
        around: &Surroundings<'_>,
        findings: &mut Findings,
    ) {
        let new = Seen {
            since: around.owned.since,
            promised: acceptor.promised(),
            rank: acceptor.vote().map(rank),
            entry: acceptor.vote().map(|(_, entry)| (entry.head.id, entry.head.last)),
        };
        // The record may be gone if it was corrupt, or if the partition was elsewhere meanwhile.
        let is_kept = |old: &Seen| old.since == new.since && acceptor.ticket().is_none();
        let Some(old) = self.acceptor.replace(new).filter(is_kept) else { return };
        let both = (&old, &new);
        let mut records = around.stored.records_of(around.owned.id());
        let put = records.find(|(_, record)| record.key.bucket == ACCEPTOR_BUCKET);
        findings.require(old.promised <= new.promised, "IN1 a promise never falls", &both);
        findings.require(
            old.rank < new.rank || (old.rank, old.entry) == (new.rank, new.entry),
            "IN1 only a later vote replaces a vote",
            &both,
        );
        // The writes of a lone replica stand in for its votes (`leader/alone.rs`).
        let is_implied = old.rank == new.rank || around.quorums.is_single();
        findings.require(
            put.is_some() || old.promised == new.promised && is_implied,
            "IN1 promises and votes are stored",
            &both,
        );
        if let Some((_, entry)) = acceptor.vote().filter(|_| old.rank != new.rank) {
            self.vote_put = put.map_or(Seq(0), |(seq, _)| seq);
            // A superseded entry that has dropped its values no longer says where it began.
            findings.require(
                entry.items.is_empty() || around.may_have_applied(entry.head.before),
                "IN1 an entry is accepted only after the earlier ones are applied",
                &(&entry.head, around.owned.clock()),
            );
        }
    }
}

fn check_state(replica: &Replica, around: &Surroundings<'_>, findings: &mut Findings) {
    let promised = replica.acceptor.promised();
    findings.require(
        promised <= replica.highest,
        "IN1 a replica follows no ballot below its promise",
        &(promised, replica.highest),
    );
    let Some((ballot, entry)) = replica.acceptor.vote() else { return };
    let head = &entry.head;
    findings.require(*ballot <= promised, "IN1 a promise covers the vote", &(promised, ballot));
    findings.require(
        replica.last_vote != LastVote::Settled || entry.items.is_empty() || around.is_due,
        "IN1 a replica attends to its vote until the fate of the entry is known",
        head,
    );
    if let Some(decided) = replica.follower.learned().filter(|decided| decided.id == head.id) {
        findings.require(
            decided.last == head.last,
            "IN1 a decided entry is the one that was accepted under its id",
            &(decided, head),
        );
    }
}
