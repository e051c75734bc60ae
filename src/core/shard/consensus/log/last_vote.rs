//! What a replica does about the last entry that it accepted, once no further entry follows.
//!
//! If the entry is applied or superseded, its values are dropped from the acceptor record, or each
//! idle log would keep a copy of its last write in memory and on disk. If its fate is unknown, a
//! ballot is requested that decides it. Otherwise it could be decided by the partition's next
//! write, and bring back long afterwards what clients have read as absent.
//!
//! A tiny entry that is applied drops its values only in memory, because a record would cost more
//! than it frees. A restart finds the vote again, and sees from the clock that it is applied.

use std::sync::Arc;

use super::acceptor::{Acceptor, rank};
use super::follower::Follower;
use crate::limits::LOG_QUIET_MS;
use crate::planted::{Bug, planted};
use crate::shard::calls::Work;
use crate::shard::consensus::env::Env;
use crate::shard::protocol::consensus::{Phase, Vote};
use crate::shard::replica::{Doubt, Duty};
use crate::time::Mono;

/// A larger entry drops its values as soon as it is applied. A smaller one waits, because the next
/// entry usually replaces it and saves the write.
const SMALL_ENTRY_BYTES: usize = 16 * 1024;
/// The values of an applied entry up to this size stay on disk until the next vote.
const TINY_ENTRY_BYTES: usize = 512;

/// The state of the last vote.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum LastVote {
    /// There is no vote, or it needs no attention.
    #[default]
    Settled,
    /// The vote is tiny and applied. It needs no timer, and drops its values with the recent
    /// results.
    Applied,
    /// The vote is applied or awaits its decision. Recheck it at this time.
    Recent(Mono),
    /// The replica has waited too long to hear whether the vote was decided.
    Pending,
}

/// Drops the values of the last vote if that is due, and returns its state.
pub(crate) fn settle(
    env: &mut Env<'_, '_>,
    acceptor: &mut Acceptor,
    follower: &Follower,
) -> LastVote {
    let Some(vote) = acceptor.vote().filter(|(_, entry)| !entry.items.is_empty()) else {
        return LastVote::Settled;
    };
    let due = acceptor.voted_at().plus_ms(LOG_QUIET_MS + 2 * env.round_trip_ms());
    let is_applied = env.has_applied(vote.1.head.last);
    let is_known = env.owned().may(Duty::Vote)
        && !follower.is_applying()
        && (is_applied || is_superseded(vote, follower));
    let bytes = if is_known { vote.1.bytes() } else { 0 };
    let may_stay = is_known && is_applied && bytes <= TINY_ENTRY_BYTES;
    let is_large = || !env.quorums.has_primary && bytes > SMALL_ENTRY_BYTES;
    if is_known && (env.now() >= due || is_large()) {
        acceptor.drop_values();
        if !may_stay {
            acceptor.store(env);
            env.cx.table.allow_delay();
        }
        LastVote::Settled
    } else if may_stay && follower.recent.bytes() > 0 {
        LastVote::Applied
    } else if env.now() < due {
        LastVote::Recent(due)
    } else if env.cx.is_busy(Work::Write, vote.0.node, acceptor.voted_at()) {
        LastVote::Recent(env.cx.recheck_at())
    } else if planted(Bug::LogSlotLeftPending) {
        LastVote::Settled
    } else {
        LastVote::Pending
    }
}

/// What a replica with this record cannot vouch for.
pub(super) fn doubt(acceptor: &Acceptor, follower: &Follower) -> Doubt {
    let is_open = |vote: &&Vote| {
        !vote.1.items.is_empty()
            && (follower.is_applying()
                || !follower.has_learned(&vote.1.head) && !is_superseded(vote, follower))
    };
    let entry = acceptor.vote().filter(is_open).map(|(_, entry)| Arc::clone(entry));
    let is_lost = acceptor.ticket().is_some();
    Doubt { is_total: is_lost, is_lost, entry }
}

/// Whether a majority holds a later vote, so that no leader will choose this one any more.
fn is_superseded(vote: &Vote, follower: &Follower) -> bool {
    follower.latest().is_some_and(|latest| {
        let decided = || match latest.phase {
            Phase::Establishing => None,
            Phase::Proposed => latest.head.parent.as_ref(),
            Phase::Decided => Some(&latest.head.id),
        };
        latest.head.id != vote.1.head.id
            && decided().is_some_and(|id| (latest.ballot, id.index) >= rank(vote))
    })
}
