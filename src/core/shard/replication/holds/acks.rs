//! How the leader of a plain write counts the replicas at which its key is locked.
//!
//! Such replicas count towards the write's quorum, because they have stored the write. The reply
//! also needs enough replicas without a lock to intersect every majority.

use std::collections::BTreeMap;

use super::preemption;
use crate::api::deadline::Deadline;
use crate::causality::NodeId;
use crate::hash::{PartitionId, Token};
use crate::shard::calls::{CallState, Collector, Context, Responder};
use crate::shard::protocol::Nack;
use crate::shard::view::{Demand, Quorum, ShardView};
use crate::time::Mono;

/// The replicas that have stored a write, and have yet to say that its keys are free.
#[derive(Debug, Default)]
pub(crate) struct LockedReplicas {
    nodes: Vec<NodeId>,
    /// When the write stops waiting for readers; `None` until locks delay its reply.
    preempts_at: Option<Mono>,
}

impl LockedReplicas {
    /// Why the outcome of a write is unknown if locks delay its reply until the deadline.
    pub(crate) const DETAIL: &str =
        "it is stored, but a transaction that may use the same key did not finish in time";

    pub(crate) fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    pub(crate) fn insert(&mut self, node: NodeId) {
        self.nodes.push(node);
    }

    /// Removes `node`, and returns whether it was among the locked replicas.
    pub(crate) fn remove(&mut self, node: NodeId) -> bool {
        self.nodes
            .iter()
            .position(|&other| other == node)
            .map(|index| self.nodes.swap_remove(index))
            .is_some()
    }

    /// Records the first answer of a replica. Returns `false` for any other.
    #[inline]
    pub(crate) fn record(
        &mut self,
        replicas: &mut Collector,
        by: Responder,
        refusal: Option<Nack>,
    ) -> bool {
        let is_locked = refusal == Some(Nack::Locked);
        let is_first = replicas.record(by, CallState::of(refusal.filter(|_| !is_locked), ()));
        if is_first && is_locked {
            self.insert(by.from);
        }
        is_first
    }

    /// When a write whose next other timer is `due` must wake up.
    #[inline]
    pub(crate) fn wake(&self, due: Mono) -> Mono {
        self.preempts_at.map_or(due, |at| at.min(due))
    }

    /// Notes that only locks delay the reply.
    pub(crate) fn on_delay(&mut self, cx: &Context<'_>, deadline: Deadline) {
        self.preempts_at.get_or_insert_with(|| preemption::due(cx, deadline));
    }

    /// Takes the write's keys from readers, once, if that is due. Returns whether it was.
    pub(crate) fn preempt_if_due(
        &mut self,
        cx: &mut Context<'_>,
        keys: impl Iterator<Item = (PartitionId, Token)>,
        deadline: Deadline,
    ) -> bool {
        let Some(due) = self.preempts_at.as_mut().filter(|due| **due <= cx.now.mono) else {
            return false;
        };
        *due = Deadline::NEVER.at();
        let mut by_partition = BTreeMap::<_, Vec<_>>::new();
        for (partition, token) in keys {
            by_partition.entry(partition).or_default().push(token);
        }
        for (partition, tokens) in by_partition {
            preemption::request(cx, partition, tokens, deadline);
        }
        true
    }

    /// Whether the locked replicas delay the reply to a write that this node leads in a replica
    /// `set`.
    pub(crate) fn delay(
        &self,
        view: &ShardView,
        demand: Demand,
        set: &[NodeId],
        replicas: &Collector,
    ) -> bool {
        let is_locked = |node: &NodeId| self.nodes.contains(node);
        let has_stored = |node: &&NodeId| view.is_me(**node) || replicas.has_answered(**node);
        // A sloppy quorum without a majority of the replicas is not ordered with the log anyway.
        set.iter().any(is_locked)
            && 2 * set.iter().filter(has_stored).count() > set.len()
            && Quorum::new(view, demand, set).awaits_intents()
            && 2 * set.iter().filter(has_stored).filter(|node| !is_locked(node)).count() < set.len()
    }
}
