//! Anti-entropy on demand: the Paxos log waits for a replica, so it is sent what it lacks at once.

use super::{AntiEntropy, Pair};
use crate::causality::{ActorExt, PartitionClock};
use crate::shard::anti_entropy::push::PushOp;
use crate::shard::{Context, Message, Seq, Table};

impl AntiEntropy {
    /// Sends a replica the keys of the log's events that its clock lacks, however recent they are.
    /// If their keys are not known any more, it is told to compare keys.
    pub(in crate::shard) fn push_missing<T: Table>(
        &mut self,
        cx: &mut Context<'_, T>,
        pair: Pair,
        theirs: &PartitionClock,
    ) {
        let (partition, node) = pair;
        let is_sending = self.pairs.get(&pair).is_some_and(|peer| peer.is_sending);
        let owned = cx.partitions.ready(partition);
        let Some(owned) = owned.filter(|_| !is_sending) else { return };
        let mut missing = owned.dot_log.missing(theirs, cx.partitions.round);
        if theirs.lacks(owned.clock()) > missing.logged {
            cx.send(Seq(0), node, Message::CompareKeys { partition });
        }
        // Plain writes can wait, and a full replica would refuse the rest together with them.
        missing.changes.retain(|change| change.dots.iter().any(|dot| dot.actor.is_log()));
        if !missing.changes.is_empty() {
            self.pairs.entry(pair).or_default().is_sending = true;
            PushOp::begin(cx, self, pair, missing.changes);
        }
    }
}
