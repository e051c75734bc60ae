//! The old replica set of a partition whose ring change has moved, but not yet settled.
//!
//! The log now needs only the new set, while a coordinator that has not heard of the move still
//! reads from the old one. Such a read fails at the fence of any replica that has heard of it. So
//! the leader replies only once every majority of the old set includes such a replica.

use std::collections::BTreeMap;

use super::POLL_MS;
use crate::causality::NodeId;
use crate::cluster::ring::{Stage, meets_every_majority};
use crate::planted::{ExtraBug, planted};
use crate::shard::Table;
use crate::shard::consensus::env::Env;
use crate::shard::consensus::message::Body;
use crate::time::Mono;

#[derive(Debug, Default)]
pub(in crate::shard::consensus) struct FormerReplicas {
    /// The newest ring epoch that each has reported.
    epochs: BTreeMap<NodeId, u32>,
    next_request: Mono,
}

impl FormerReplicas {
    pub(in crate::shard::consensus) fn on_epoch(&mut self, from: NodeId, epoch: u32) {
        let known = self.epochs.entry(from).or_default();
        *known = epoch.max(*known);
    }

    /// Whether enough of them know of the move. If not, the others are asked.
    pub(super) fn are_informed<T: Table>(&mut self, env: &mut Env<'_, '_, T>) -> bool {
        let view = env.cx.view;
        let has_moved = view.layout().is_some_and(|it| it.stage() == Some(Stage::Moved));
        let Some(former) = view.joint_replicas(env.partition).filter(|_| has_moved) else {
            return true;
        };
        let is_informed = |node| self.epochs.get(&node) >= Some(&view.ring_epoch());
        let informed = former.iter().filter(|&&node| is_informed(node)).count();
        if informed >= meets_every_majority(former.len())
            || env.quorums.has_primary
            || !env.has_level_3()
            || planted(ExtraBug::LogIgnoresFormerReplicas)
        {
            return true;
        }
        if env.now() >= self.next_request {
            for &node in former.iter().filter(|&&node| !is_informed(node) && view.reaches(node)) {
                env.send(node, Body::AskRingEpoch);
            }
            self.next_request = env.now().plus_ms(POLL_MS);
        }
        false
    }
}
