//! Limits the large pushes to each peer, so that requests never queue behind many repairs.
//!
//! A push sends more only as its messages are acknowledged, so repairs slow down by themselves when
//! either node is busy. A partition that had to wait begins with a new exchange of clocks, because
//! another replica may have repaired it meanwhile.

use std::collections::{BTreeMap, BTreeSet};

use super::Pair;
use super::push::KEYS_MAX;
use crate::causality::NodeId;
use crate::hash::PartitionId;

const RUNNING_MAX: usize = 2;

#[derive(Debug, Default)]
pub(super) struct LargePushes(BTreeMap<NodeId, PeerPushes>);

#[derive(Debug, Default)]
struct PeerPushes {
    running: BTreeSet<PartitionId>,
    waiting: BTreeSet<PartitionId>,
}

impl LargePushes {
    /// How many missing keys are worth listing. While a large push would have to wait, it is enough
    /// to know that it is large.
    pub(super) fn keys_to_list(&self, node: NodeId) -> usize {
        let has_room = self.0.get(&node).is_none_or(|peer| peer.running.len() < RUNNING_MAX);
        if has_room { usize::MAX } else { KEYS_MAX + 1 }
    }

    /// Whether a push may begin now. Otherwise its partition waits for a turn.
    pub(super) fn admit(&mut self, (partition, node): Pair) -> bool {
        let peer = self.0.entry(node).or_default();
        let has_room = peer.running.len() < RUNNING_MAX;
        if has_room {
            peer.waiting.remove(&partition);
            peer.running.insert(partition);
        } else {
            peer.waiting.insert(partition);
        }
        has_room
    }

    pub(super) fn finish(&mut self, (partition, node): Pair) {
        if let Some(peer) = self.0.get_mut(&node) {
            peer.running.remove(&partition);
        }
    }

    /// Takes a waiting partition, if there is room for its push.
    pub(super) fn take_next(&mut self, node: NodeId) -> Option<PartitionId> {
        self.0.get_mut(&node).filter(|peer| peer.running.len() < RUNNING_MAX)?.waiting.pop_first()
    }
}
