//! How the leader of a plain write counts the replicas at which its key is locked.
//!
//! Such replicas count towards the write's quorum, because they have stored the write. The reply
//! also needs enough replicas without a lock to intersect every majority.

use crate::causality::NodeId;
use crate::shard::calls::{CallState, Collector, Responder};
use crate::shard::protocol::Nack;
use crate::shard::view::{Demand, Quorum, ShardView};

/// The replicas that have stored a write, and have yet to say that its keys are free.
#[derive(Debug, Default)]
pub(crate) struct LockedReplicas(Vec<NodeId>);

impl LockedReplicas {
    /// Why the outcome of a write is unknown if locks delay its reply until the deadline.
    pub(crate) const DETAIL: &str =
        "it is stored, but a transaction that may use the same key did not finish in time";

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn insert(&mut self, node: NodeId) {
        self.0.push(node);
    }

    /// Removes `node`, and returns whether it was among the locked replicas.
    pub(crate) fn remove(&mut self, node: NodeId) -> bool {
        self.0
            .iter()
            .position(|&other| other == node)
            .map(|index| self.0.swap_remove(index))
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

    /// Whether the locked replicas delay the reply to a write that this node leads in a replica
    /// `set`.
    pub(crate) fn delay(
        &self,
        view: &ShardView,
        demand: Demand,
        set: &[NodeId],
        replicas: &Collector,
    ) -> bool {
        let is_locked = |node: &NodeId| self.0.contains(node);
        let has_stored = |node: &&NodeId| view.is_me(**node) || replicas.has_answered(**node);
        // A sloppy quorum without a majority of the replicas is not ordered with the log anyway.
        set.iter().any(is_locked)
            && 2 * set.iter().filter(has_stored).count() > set.len()
            && Quorum::new(view, demand, set).awaits_intents()
            && 2 * set.iter().filter(has_stored).filter(|node| !is_locked(node)).count() < set.len()
    }
}
