//! The versions on which a leader has evaluated a round, and how another replica checks them.
//!
//! Of three replicas, the leader and any other are a majority. So if the other replica has nothing
//! to add to what the leader read, a majority read would have given the same result.

use super::env::Env;
use crate::causality::{Dot, Object, VersionVector};
use crate::planted::{Bug, planted};
use crate::shard::calls::{COLD_READS_MAX, Fetch};
use crate::shard::protocol::consensus::{Basis, KeyBasis};

/// Whether this replica agrees. `None` = records are on their way from the disk, and the next
/// call goes on after the keys that are `checked`.
pub(super) fn check(basis: &Basis, env: &mut Env<'_, '_>, checked: &mut usize) -> Option<bool> {
    if planted(Bug::FollowerSkipsCheck) || planted(Bug::LogWithoutMajorityRead) {
        return Some(true);
    }
    let mut waiting = 0;
    for read in &basis.keys[*checked..] {
        // Usually both replicas hold the same single value, which the index can tell.
        if let [dot] = read.dots[..]
            && read.ctx.covers(dot)
            && env.sole_event(&read.key) == Some(dot)
        {
            *checked += usize::from(waiting == 0);
            continue;
        }
        let has_plain_writes = !env.cx.view.is_linearizable(read.key.bucket);
        match env.fetch(&read.key, false) {
            Fetch::Found(own) if agrees(read, &own, has_plain_writes) => {
                *checked += usize::from(waiting == 0);
            }
            Fetch::Found(_) | Fetch::Corrupt => return Some(false),
            Fetch::Waiting if waiting == COLD_READS_MAX => break,
            Fetch::Waiting => waiting += 1,
        }
    }
    (waiting == 0).then_some(true)
}

/// Whether a replica's copy shows the version that was read: it has the same values, and if there
/// are none it knows the same deletes. An offer and a majority read both count replicas by this.
pub(super) fn has_version(
    copy: &Object,
    dots: impl Iterator<Item = Dot>,
    context: &VersionVector,
    has_plain_writes: bool,
) -> bool {
    // Two empty objects can hide a plain delete that only one replica has seen.
    copy.dots().eq(dots)
        && (!copy.entries.is_empty() || !has_plain_writes || copy.ctx.dominates(context))
}

/// A replica agrees if it has nothing to add, and has the version or gets it with the entry.
fn agrees(read: &KeyBasis, other: &Object, has_plain_writes: bool) -> bool {
    let knows_more = other.dots().chain(other.ctx.retry_markers()).any(|dot| !read.ctx.covers(dot))
        || read.dots.iter().any(|&dot| other.supersedes(dot))
        || read.dots.is_empty() && has_plain_writes && !read.ctx.dominates(&other.ctx);
    // A plain write that only the leader holds needs a retry marker
    // (`leader/round/majority_read.rs`).
    let catches_up =
        read.is_written && read.dots.iter().all(|&dot| dot.actor.is_log() || other.ctx.covers(dot));
    if planted(Bug::LogReadNotWrittenBack) {
        return !knows_more;
    }
    !knows_more
        && (catches_up
            || has_version(other, read.dots.iter().copied(), &read.ctx, has_plain_writes))
}
