//! Runs the checks of a shard's state; see [`crate::invariants`].

use super::Shard;
use crate::invariants::Findings;
use crate::shard::consensus::ConsensusCheck;
use crate::shard::replica::partition::invariants::{PartitionsCheck, Stored};

#[derive(Debug, Default)]
pub(crate) struct ShardCheck {
    partitions: PartitionsCheck,
    consensus: ConsensusCheck,
}

impl ShardCheck {
    pub(crate) fn run(&mut self, shard: &Shard, stored: &Stored<'_>, findings: &mut Findings) {
        let (view, partitions) = (&shard.shared.view, &shard.shared.partitions);
        self.partitions.run(partitions, stored, findings);
        self.consensus.run(&shard.features.consensus, view, partitions, stored, findings);
    }
}
