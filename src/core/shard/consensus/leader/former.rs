//! The old replica set of a partition whose ring change has moved, but not yet settled.
//!
//! The log now needs only the new set, while a coordinator that has not heard of the move still
//! reads from the old one. Such a read fails at the fence of any replica that has heard of it. So
//! the leader replies only once every majority of the old set includes such a replica.

use std::collections::BTreeMap;

use super::POLL_MS;
use crate::causality::NodeId;
use crate::cluster::ring::{Stage, meets_every_majority};
use crate::planted::{Bug, planted};
use crate::shard::consensus::env::Env;
use crate::shard::consensus::quorums::quorum_by_site;
use crate::shard::protocol::Copies;
use crate::shard::protocol::consensus::Body;
use crate::shard::view::ShardView;
use crate::time::Mono;

#[derive(Debug, Default)]
pub(crate) struct FormerReplicas {
    /// The newest ring epoch that each former replica has reported.
    epochs: BTreeMap<NodeId, u32>,
    next_request: Mono,
}

impl FormerReplicas {
    pub(crate) fn on_epoch(&mut self, from: NodeId, epoch: u32) {
        let known = self.epochs.entry(from).or_default();
        *known = epoch.max(*known);
    }

    /// Asks the former replicas that are not known to have heard of the move.
    pub(super) fn ask(&mut self, env: &mut Env<'_, '_>) {
        let view = env.cx.view;
        let Some(former) = awaited(env).filter(|_| env.now() >= self.next_request) else { return };
        for &node in former {
            if !self.is_informed(view, node) && view.reaches(node) {
                env.send(node, Body::AskRingEpoch);
            }
        }
        self.next_request = env.now().plus_ms(POLL_MS);
    }

    /// Whether enough former replicas know of the move to reply to a request from `caller`.
    pub(super) fn allow_reply(
        &self,
        env: &Env<'_, '_>,
        (caller, copies): (NodeId, Copies),
    ) -> bool {
        let view = env.cx.view;
        let is_informed = |node| self.is_informed(view, node);
        awaited(env).is_none_or(|former| {
            let informed = former.iter().filter(|&&node| is_informed(node)).count();
            informed >= meets_every_majority(former.len())
                && quorum_by_site(copies, view, caller, former)
                    .is_none_or(|quorum| !quorum.has_members() || quorum.is_met(is_informed))
        })
    }

    fn is_informed(&self, view: &ShardView, node: NodeId) -> bool {
        self.epochs.get(&node) >= Some(&view.ring_epoch())
    }
}

/// The old replica set, if plain reads have just moved away from it.
fn awaited<'a>(env: &Env<'_, 'a>) -> Option<&'a [NodeId]> {
    let view = env.cx.view;
    if planted(Bug::LogIgnoresFormerReplicas) {
        return None;
    }
    let applies = view.layout()?.stage() == Some(Stage::Moved) && !env.quorums.has_primary;
    view.joint_replicas(env.partition).filter(|_| applies)
}
