//! Anti-entropy on demand: a replica for which the Paxos log, a cut or a backup waits is sent what
//! it lacks at once.

use super::key_compare::Scope;
use super::push::PushOp;
use super::{AntiEntropy, Pair};
use crate::causality::PartitionClock;
use crate::hash::PartitionId;
use crate::marks::sometimes;
use crate::shard::calls::Context;
use crate::shard::protocol::changes::Envelope;
use crate::shard::protocol::{Message, Seq};
use crate::shard::replica::{Condition, Duty};

/// A record that is corrupt everywhere fails each comparison, and must not stop the log for good.
const MERGE_ATTEMPTS_MAX: u8 = 4;

impl AntiEntropy {
    /// Asks the other holders of a partition for the recent writes that this replica lacks.
    pub(crate) fn ask_for_recent(cx: &mut Context<'_>, id: PartitionId) {
        let view = cx.view;
        let owned = cx.partitions.able_to(Duty::ServeFeed, id).filter(|_| view.serves(id));
        let Some(owned) = owned.filter(|_| !cx.is(Condition::Stalled)) else { return };
        let (depends_on, clock) = (owned.newest(), owned.clock().clone());
        for node in view.holders(id) {
            if !view.is_me(node) && view.reaches(node) {
                cx.send(depends_on, node, Envelope::Repair(id, clock.clone()).into());
            }
        }
    }

    /// Asks them for the older writes too.
    pub(crate) fn catch_up(&mut self, cx: &mut Context<'_>, id: PartitionId) {
        Self::ask_for_recent(cx, id);
        let mut others = cx.view.holders(id);
        others.retain(|node| !cx.view.is_me(*node) && cx.view.reaches(*node));
        self.ask_for_clocks(cx, id, &others);
    }

    /// Compares keys with a replica whatever the clocks say, once for each set of holders. Returns
    /// whether that is finished.
    pub(crate) fn merge_keys(&mut self, cx: &mut Context<'_>, pair: Pair) -> bool {
        let (partition, node) = pair;
        let peer = self.pairs.get(&pair).copied().unwrap_or_default();
        if peer.is_merged || peer.merge_attempts == MERGE_ATTEMPTS_MAX {
            return peer.is_merged || !self.comparing.contains(&partition);
        }
        if cx.partitions.able_to(Duty::BeSource, partition).is_some()
            && self.compare_keys(cx, partition, Scope::Partition, &[node])
        {
            self.pairs.entry(pair).or_default().merge_attempts += 1;
        }
        false
    }

    /// Sends a replica the keys of the logged events that its clock lacks, without waiting for them
    /// to settle. Those that a slow or distant replica is still receiving are left out.
    pub(crate) fn push_recent(
        &mut self,
        cx: &mut Context<'_>,
        pair: Pair,
        theirs: &PartitionClock,
    ) {
        let (partition, node) = pair;
        let Some(owned) = cx.partitions.able_to(Duty::BeSource, partition) else { return };
        let is_sending = self.pairs.get(&pair).is_some_and(|peer| peer.is_sending);
        if is_sending || cx.is(Condition::Stalled) || !cx.view.holders(partition).contains(&node) {
            return;
        }
        let in_flight = self.backlogs.rounds_behind(node) + u32::from(!cx.view.is_near(node));
        let missing = owned.dot_log.missing(theirs, cx.partitions.round.saturating_sub(in_flight));
        if !missing.changes.is_empty() {
            sometimes!("a replica was repaired for a backup");
            self.pairs.entry(pair).or_default().is_sending = true;
            PushOp::begin(cx, self, pair, missing.changes);
        }
    }

    /// Sends a replica the keys of the log's events that its clock lacks, however recent they are.
    /// If their keys are not known any more, it is told to compare keys.
    pub(crate) fn push_missing(
        &mut self,
        cx: &mut Context<'_>,
        pair: Pair,
        theirs: &PartitionClock,
    ) {
        let (partition, node) = pair;
        let is_sending = self.pairs.get(&pair).is_some_and(|peer| peer.is_sending);
        let owned = cx.partitions.able_to(Duty::BeSource, partition);
        let Some(owned) = owned.filter(|_| !is_sending) else { return };
        // Plain writes can wait, and a full replica would refuse the rest together with them.
        let missing = owned.dot_log.missing_from_log(theirs, cx.partitions.round);
        if theirs.lacks(owned.clock()) > missing.logged {
            cx.send(Seq(0), node, Message::CompareKeys { partition });
        }
        if !missing.changes.is_empty() {
            self.pairs.entry(pair).or_default().is_sending = true;
            PushOp::begin(cx, self, pair, missing.changes);
        }
    }
}
