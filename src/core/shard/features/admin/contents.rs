//! Compares what the replicas of a key hold. A dot names one write forever, so replicas that differ
//! under one dot, or under equal vector clocks, have diverged: no write in flight explains that.

use bytes::Bytes;

use crate::api::Holding;
use crate::causality::{Dot, Entry};

/// A sibling, as far as all replicas must agree on it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Version {
    dot: Dot,
    pub(super) expiry_ms: u64,
    digest: Bytes,
}

impl Version {
    /// The version of an entry that has been through `replace_value_by_digest`.
    pub(super) fn of(entry: Entry) -> Self {
        Self { dot: entry.dot, expiry_ms: entry.expiry_ms, digest: entry.payload }
    }
}

/// Whether a replica holds another value under some dot than most of `all` that have the dot.
/// `all` includes the replica itself. In a tie, both sides differ.
pub(super) fn has_other_value(mine: &[Version], all: &[&[Version]]) -> bool {
    mine.iter().any(|version| {
        let copies = all.iter().copied().flatten().filter(|copy| copy.dot == version.dot);
        is_outvoted(copies.map(|copy| copy == version))
    })
}

/// Whether a replica cannot read its record, or holds other siblings than most of `all` that have
/// the same vector clock. `all` includes the replica itself.
pub(super) fn has_other_siblings<'a>(
    mine: &Holding,
    all: impl Iterator<Item = &'a Holding>,
) -> bool {
    let Holding::Versions { siblings: mine, vector_clock: known, .. } = mine else { return true };
    is_outvoted(all.filter_map(|other| {
        let Holding::Versions { siblings, vector_clock, .. } = other else { return None };
        (vector_clock == known).then(|| siblings == mine)
    }))
}

fn is_outvoted(agreements: impl Iterator<Item = bool>) -> bool {
    agreements.map(|agrees| if agrees { 1 } else { -1 }).sum::<i32>() <= 0
}
