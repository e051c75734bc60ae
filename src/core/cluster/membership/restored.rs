//! What a node knows about a rollback of its disk without asking its peers, and its report of one
//! that was found too late.
//!
//! The shell keeps [`Restored`] in the data directory, outside the WAL: it must be durable before
//! the WAL is opened, and when the node stops at once. Every start that finds it rebuilds, so a
//! crash at any point of the recovery loses neither the operator's word nor a witness's.

use crate::cluster::{Context, LayoutRingExt};
use crate::hash::PartitionId;

/// Why a data directory is known to lack something that its node has acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Restored {
    /// The node knew before it served, usually from `--restored`.
    InTime,
    /// A member has revealed it after the node had served and voted.
    TooLate,
}

/// The partitions for which this node may have served or voted.
pub(super) fn held_partitions(cx: &Context) -> Vec<PartitionId> {
    let Some(layout) = cx.chain.layout() else { return Vec::new() };
    layout.partition_ids().filter(|&id| layout.holds(cx.me, id)).collect()
}

/// The operator's warning about a member whose rollback was found too late.
pub(crate) fn late_rollback_warning(name: &str, at_risk: &[PartitionId]) -> String {
    let describe = |run: &[PartitionId]| match run {
        [first, .., last] => format!("{}-{}", first.0, last.0),
        _ => run[0].0.to_string(),
    };
    let runs: Vec<_> = at_risk.chunk_by(|one, next| one.0 + 1 == next.0).map(describe).collect();
    format!(
        "a rollback of {name} was found too late: it had served from a restored or copied data \
         directory, so acknowledged writes may be lost and locks granted twice (partitions at \
         risk: {}); see docs/troubleshooting.md",
        runs.join(", ")
    )
}
