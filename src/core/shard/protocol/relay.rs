//! The message that takes a write to another site once (`replication/relay.rs`).

use serde::{Deserialize, Serialize};

use super::message::{CallId, ReplicaItem};
use crate::api::Cause;
use crate::causality::{NodeId, NodeTag};
use crate::hash::PartitionId;

/// Items for the holders of a partition in the receiver's site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Relay {
    /// The node that sent the items to this site. `None` if that node sent this message itself, in
    /// which case the receiver passes the items on.
    pub(crate) origin: Option<NodeId>,
    pub(crate) partition: PartitionId,
    pub(crate) left_ms: u32,
    pub(crate) payload: Payload,
    /// The holders that are to acknowledge, each with its call id.
    pub(crate) calls: Vec<(NodeTag, CallId)>,
}

/// What the holders merge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Payload {
    /// As in `Message::Replicate`.
    Items(Vec<ReplicaItem>, Cause),
    /// As in `Message::ReplicateBatch`. All its partitions have the same holders.
    Batch(Vec<(PartitionId, ReplicaItem)>),
}

impl Relay {
    /// A relay that nobody acknowledges.
    pub(crate) fn new(partition: PartitionId, left_ms: u32, payload: Payload) -> Self {
        Self { origin: None, partition, left_ms, payload, calls: Vec::new() }
    }

    /// Asks a holder to acknowledge.
    pub(crate) fn await_ack(&mut self, node: NodeId, call: CallId) {
        self.calls.push((node.tag(), call));
    }

    pub fn origin(&self) -> Option<NodeId> {
        self.origin
    }

    pub fn partition(&self) -> PartitionId {
        self.partition
    }

    pub fn payload(&self) -> &Payload {
        &self.payload
    }

    /// Who awaits the acknowledgement of `node`, which received this from `from`, and its call id.
    pub fn awaited_from(&self, node: NodeId, from: NodeId) -> Option<(NodeId, CallId)> {
        let (_, call) = self.calls.iter().find(|(tag, _)| *tag == node.tag())?;
        Some((self.origin.unwrap_or(from), *call))
    }
}
