//! What a node knows about a rollback of its disk without asking its peers, and its report of one
//! that was found too late.
//!
//! The shell keeps [`Restored`] in the data directory, outside the WAL: it must be durable before
//! the WAL is opened, and when the node stops at once. Every start that finds it rebuilds, so a
//! crash at any point of the recovery loses neither the operator's word nor a witness's.

use super::gossip::Gossip;
use crate::causality::NodeId;
use crate::cluster::Context;
use crate::hash::PartitionId;
use crate::time::Mono;

/// Time between two looks at the reports of the members, in milliseconds.
const WATCH_MS: u64 = 500;
/// Time between two looks at what restored members wait for, in milliseconds.
const WAIT_LOOK_MS: u64 = 2_000;

/// Why a data directory is known to lack something that its node has acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Restored {
    /// The node knew before it served, usually from `--restored`.
    InTime,
    /// A member has revealed it after the node had served and voted.
    TooLate,
}

/// Notices when a member has rebuilt after a rollback that was found too late. Its votes may have
/// given one dot to two writes, which no comparison of clocks reveals.
#[derive(Debug, Default)]
pub(crate) struct ForkWatch {
    rebuilt: Vec<NodeId>,
    next_look: Mono,
}

impl ForkWatch {
    /// Whether a further member has done so.
    pub(crate) fn take_recheck(&mut self, cx: &Context, gossip: &Gossip) -> bool {
        let is_due = cx.now.mono >= self.next_look;
        let Some(layout) = cx.chain.layout().filter(|_| is_due) else { return false };
        self.next_look = cx.now.mono.plus_ms(WATCH_MS);
        let has_rebuilt = |&node: &NodeId| {
            let report = gossip.report_of(cx, node);
            report.is_some_and(|report| !report.at_risk.is_empty() && report.is_complete(layout))
        };
        let rebuilt = layout.roles.keys().copied().filter(has_rebuilt).collect();
        let before = std::mem::replace(&mut self.rebuilt, rebuilt);
        self.rebuilt.iter().any(|node| !before.contains(node))
    }
}

/// Decides when to log what restored members wait for. A rebuild begins by resetting its links, so
/// a wait counts only if two looks in a row have seen it.
#[derive(Debug, Default)]
pub(crate) struct WaitLog {
    seen: Vec<String>,
    is_logged: bool,
    next_look: Mono,
}

impl WaitLog {
    pub(crate) fn is_due(&self, now: Mono) -> bool {
        now >= self.next_look
    }

    pub(crate) fn on_look(&mut self, cx: &mut Context, waits: Vec<String>) {
        self.next_look = cx.now.mono.plus_ms(WAIT_LOOK_MS);
        if waits != self.seen {
            (self.seen, self.is_logged) = (waits, false);
        } else if !std::mem::replace(&mut self.is_logged, true) {
            for wait in waits {
                cx.out.warn(wait);
            }
        }
    }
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
