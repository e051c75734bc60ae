//! Checks the logs that have changed; see [`crate::invariants`].

use super::Consensus;
use super::log::invariants::LogCheck;
use super::partition_map::PartitionMap;
use super::quorums::Quorums;
use crate::causality::Dot;
use crate::invariants::Findings;
use crate::shard::replica::partition::invariants::Stored;
use crate::shard::replica::{Partition, Partitions};
use crate::shard::view::ShardView;

#[derive(Debug, Default)]
pub(crate) struct ConsensusCheck {
    logs: PartitionMap<Box<LogCheck>>,
}

/// What the checks of a log see beside the log itself.
pub(crate) struct Surroundings<'a> {
    pub(super) owned: &'a Partition,
    pub(super) quorums: Quorums<'a>,
    pub(super) stored: &'a Stored<'a>,
    /// Whether the log has work left for the next turn.
    pub(super) is_due: bool,
}

impl ConsensusCheck {
    pub(crate) fn run(
        &mut self,
        consensus: &Consensus,
        view: &ShardView,
        partitions: &Partitions,
        stored: &Stored<'_>,
        findings: &mut Findings,
    ) {
        for (id, log) in consensus.logs.iter() {
            let check = self.logs.entry(id).get_or_insert_default();
            if check.notice_change(log)
                && let Some((owned, quorums)) = partitions.owned(id).zip(Quorums::of(view, id))
            {
                let is_due = consensus.due.contains(id);
                let around = Surroundings { owned, quorums, stored, is_due };
                findings.in_partition(id, |findings| {
                    check.run(log, &around, findings);
                    owned.check_locks(findings);
                });
            }
        }
    }
}

impl Surroundings<'_> {
    /// Whether the log is applied up to a dot, or a rebuild has discarded the clock that said so.
    pub(super) fn may_have_applied(&self, upto: Dot) -> bool {
        self.owned.clock().base_of(upto.actor) >= upto.seq || self.owned.is_rebuilding()
    }
}
