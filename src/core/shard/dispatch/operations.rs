//! The table of a shard's in-flight operations and their timers.
//!
//! A call id holds a 40-bit operation number and a 16-bit request index, so responses are routed
//! without a separate lookup table. Operation numbers start at a random value, so a response meant
//! for an earlier process matches nothing.

use std::collections::{BTreeMap, BTreeSet};

use super::Operation;
use crate::causality::NodeId;
use crate::shard::ShardId;
use crate::shard::message::CallId;
use crate::time::Mono;

/// Identifies one in-flight operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::shard) struct OperationId(u64);

/// Which request of an operation a response answers, and who sent it.
#[derive(Clone, Copy, Debug)]
pub(in crate::shard) struct Responder {
    pub(in crate::shard) request_index: usize,
    pub(in crate::shard) from: NodeId,
}

const INDEX_BITS: u32 = 16;
const OPERATION_MASK: u64 = (1 << 40) - 1;

/// All in-flight operations of a shard.
#[derive(Debug)]
pub(in crate::shard) struct Operations {
    shard: ShardId,
    running: BTreeMap<OperationId, (Mono, Operation)>,
    timers: BTreeSet<(Mono, OperationId)>,
    next: u64,
}

impl OperationId {
    /// The call id for this operation's request number `request_index`.
    pub(in crate::shard) fn call(self, shard: ShardId, request_index: u16) -> CallId {
        CallId::new(shard, self.0 << INDEX_BITS | u64::from(request_index))
    }

    /// Splits a call id into its operation and request index.
    pub(in crate::shard) fn of_call(call: CallId) -> (Self, u16) {
        let request_index = call.0 & u64::from(u16::MAX);
        let request_index = u16::try_from(request_index).expect("sixteen bits fit sixteen bits");
        (Self(call.0 >> INDEX_BITS & OPERATION_MASK), request_index)
    }
}

impl Operations {
    /// An empty table whose operation numbers begin after the random `start`.
    pub(in crate::shard) fn new(shard: ShardId, start: u64) -> Self {
        Self { shard, running: BTreeMap::new(), timers: BTreeSet::new(), next: start }
    }

    /// Allocates an operation id.
    pub(in crate::shard) fn open(&mut self) -> OperationId {
        self.next = self.next.wrapping_add(1) & OPERATION_MASK;
        OperationId(self.next)
    }

    /// The call id for an operation's request number `request_index`.
    pub(in crate::shard) fn call(&self, id: OperationId, request_index: usize) -> CallId {
        let request_index =
            u16::try_from(request_index).expect("an operation asks less than 65,536 times");
        id.call(self.shard, request_index)
    }

    /// Stores an operation until a response arrives or its timer fires at `wake`.
    pub(in crate::shard) fn wait(&mut self, id: OperationId, wake: Mono, operation: Operation) {
        let replaced = self.running.insert(id, (wake, operation));
        assert!(replaced.is_none(), "an operation waits once");
        self.timers.insert((wake, id));
    }

    /// Removes an operation so that it can handle an event.
    pub(in crate::shard) fn take(&mut self, id: OperationId) -> Option<Operation> {
        let (wake, operation) = self.running.remove(&id)?;
        self.timers.remove(&(wake, id));
        Some(operation)
    }

    /// Removes an operation whose timer is due.
    pub(in crate::shard) fn take_due(&mut self, now: Mono) -> Option<(OperationId, Operation)> {
        let &(wake, id) = self.timers.first()?;
        if wake > now {
            return None;
        }
        let operation = self.take(id).expect("every timer has its operation");
        Some((id, operation))
    }

    /// When the next timer is due.
    pub(in crate::shard) fn deadline(&self) -> Option<Mono> {
        self.timers.first().map(|&(wake, _)| wake)
    }

    /// The ids of all operations, oldest first.
    pub(in crate::shard) fn ids(&self) -> Vec<OperationId> {
        self.running.keys().copied().collect()
    }

    /// Every waiting operation.
    pub(in crate::shard) fn iter(&self) -> impl Iterator<Item = &Operation> {
        self.running.values().map(|(_, operation)| operation)
    }

    /// Number of operations in flight.
    pub(in crate::shard) fn len(&self) -> usize {
        self.running.len()
    }
}
