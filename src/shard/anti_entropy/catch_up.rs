//! Anti-entropy on demand: the Paxos log waits for a replica, so it is sent what it lacks at once.

use super::Pair;
use crate::causality::PartitionClock;
use crate::shard::{Message, Seq, Shard, StepContext, Table};

impl Shard {
    /// Sends a replica the keys of the events that its clock lacks, however recent they are. If
    /// their keys are not known any more, it is told to compare keys.
    pub(in crate::shard) fn push_missing<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        pair: Pair,
        theirs: &PartitionClock,
    ) {
        let (partition, node) = pair;
        let is_sending = self.anti_entropy.pairs.get(&pair).is_some_and(|peer| peer.is_sending);
        let owned = self.partitions.owned(partition).filter(|owned| owned.is_ready());
        let Some(owned) = owned.filter(|_| !is_sending) else { return };
        let missing = owned.log.missing(theirs, self.partitions.round);
        if theirs.lacks(owned.clock()) > missing.named {
            self.send(step, Seq(0), node, Message::CompareKeys { partition });
        }
        if !missing.changes.is_empty() {
            self.anti_entropy.pairs.entry(pair).or_default().is_sending = true;
            self.begin_sending(step, pair, missing.changes);
        }
    }
}
