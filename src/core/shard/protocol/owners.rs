//! The owners of locks, and the messages about them.
//!
//! The *owner* of an intent or a reservation is the operation that coordinates its transaction.
//! The serial in the transaction's age names that operation. Operation numbers begin at random
//! with each start, so a restarted node has none of its former owners.

use serde::{Deserialize, Serialize};

use super::consensus::{Body, Envelope};
use super::{CallId, ShardId};
use crate::api::transaction::Arrival;
use crate::causality::NodeId;
use crate::hash::PartitionId;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Owner {
    pub node: NodeId,
    pub(crate) serial: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum OwnerMessage {
    /// A shard asks whether an owner is gone. There is no answer while the owner runs.
    Ask(Owner, ShardId),
    Gone(Owner),
    /// The read with this call id waits for a lock of this owner.
    Delays(Owner, CallId),
}

impl Owner {
    pub(crate) fn new(node: NodeId, age: Arrival) -> Self {
        Self { node, serial: age.serial }
    }

    /// The serial that names the operation of this call. Serials must be far apart
    /// (`consensus/intents/reservations.rs`), and call ids are consecutive.
    pub(crate) fn serial_for(call: CallId) -> u64 {
        call.0.reverse_bits()
    }

    pub(crate) fn call(self) -> CallId {
        CallId(self.serial.reverse_bits())
    }
}

impl OwnerMessage {
    /// Addresses the message to a shard, by the first partition that would belong to that shard.
    #[allow(clippy::unnecessary_box_returns, reason = "envelopes travel in boxes")]
    pub(crate) fn addressed_to(self, shard: ShardId) -> Box<Envelope> {
        Envelope::boxed(PartitionId(shard.0), Body::Owner(self))
    }
}
