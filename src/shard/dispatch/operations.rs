//! What is under way at a shard: machines that wait for answers, and the time at which each one
//! wants to be woken.
//!
//! A call id names its machine: 40 bits of operation number, 16 bits of question, so an answer
//! finds its way without a table. Operation numbers start at random, so an answer to a past life
//! of the process finds nothing.

use std::collections::{BTreeMap, BTreeSet};

use super::Operation;
use crate::shard::ShardId;
use crate::shard::message::CallId;
use crate::time::Mono;

/// One operation that is under way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::shard) struct OperationId(u64);

const QUESTION_BITS: u32 = 16;
const OPERATION_MASK: u64 = (1 << 40) - 1;

/// Every operation that is under way.
#[derive(Debug)]
pub(in crate::shard) struct Operations {
    shard: ShardId,
    running: BTreeMap<OperationId, (Mono, Operation)>,
    timers: BTreeSet<(Mono, OperationId)>,
    next: u64,
}

impl OperationId {
    /// The call that names question number `request_index` of this operation.
    pub(in crate::shard) fn call(self, shard: ShardId, request_index: u16) -> CallId {
        CallId::new(shard, self.0 << QUESTION_BITS | u64::from(request_index))
    }

    /// The operation and the number of the question that a call names.
    pub(in crate::shard) fn of_call(call: CallId) -> (Self, u16) {
        let request_index = call.0 & u64::from(u16::MAX);
        let request_index = u16::try_from(request_index).expect("sixteen bits fit sixteen bits");
        (Self(call.0 >> QUESTION_BITS & OPERATION_MASK), request_index)
    }
}

impl Operations {
    /// Nothing is under way; the first operation has a random number.
    pub(in crate::shard) fn new(shard: ShardId, start: u64) -> Self {
        Self { shard, running: BTreeMap::new(), timers: BTreeSet::new(), next: start }
    }

    /// A new name.
    pub(in crate::shard) fn open(&mut self) -> OperationId {
        self.next = self.next.wrapping_add(1) & OPERATION_MASK;
        OperationId(self.next)
    }

    /// The call that names question number `request_index` of an operation.
    pub(in crate::shard) fn call(&self, id: OperationId, request_index: usize) -> CallId {
        let request_index =
            u16::try_from(request_index).expect("an operation asks less than 65,536 times");
        id.call(self.shard, request_index)
    }

    /// Lets a machine wait for answers, and for `wake` at the latest.
    pub(in crate::shard) fn wait(&mut self, id: OperationId, wake: Mono, operation: Operation) {
        let replaced = self.running.insert(id, (wake, operation));
        assert!(replaced.is_none(), "an operation waits once");
        self.timers.insert((wake, id));
    }

    /// Takes a machine out, to hand it an answer.
    pub(in crate::shard) fn take(&mut self, id: OperationId) -> Option<Operation> {
        let (wake, operation) = self.running.remove(&id)?;
        self.timers.remove(&(wake, id));
        Some(operation)
    }

    /// Takes out a machine whose time has come.
    pub(in crate::shard) fn take_due(&mut self, now: Mono) -> Option<(OperationId, Operation)> {
        let &(wake, id) = self.timers.first()?;
        if wake > now {
            return None;
        }
        let operation = self.take(id).expect("every timer has its machine");
        Some((id, operation))
    }

    /// When the next machine wants to be woken.
    pub(in crate::shard) fn deadline(&self) -> Option<Mono> {
        self.timers.first().map(|&(wake, _)| wake)
    }

    /// The names of all operations, the oldest first.
    pub(in crate::shard) fn ids(&self) -> Vec<OperationId> {
        self.running.keys().copied().collect()
    }

    /// Every machine that waits.
    pub(in crate::shard) fn machines(&self) -> impl Iterator<Item = &Operation> {
        self.running.values().map(|(_, operation)| operation)
    }

    /// Number of operations that are under way.
    pub(in crate::shard) fn len(&self) -> usize {
        self.running.len()
    }
}
