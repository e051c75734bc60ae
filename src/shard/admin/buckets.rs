//! Bucket creation and policy changes. The shard passes the change to the control plane and replies
//! once it appears in the layout.

use crate::api::search::{Definition, IndexChange};
use crate::api::{Fault, Op, Reply, Request};
use crate::shard::dispatch::Operation;
use crate::shard::dispatch::operations::OperationId;
use crate::shard::{Origin, Seq, Shard, StepContext, Table, Ticket};
use crate::time::Mono;

/// A bucket change that is waiting to appear in the layout.
#[derive(Debug)]
pub(in crate::shard) struct DefineOp {
    origin: Origin,
    change: Definition,
    deadline: Mono,
}

impl Shard {
    /// Starts creating a bucket or changing its policy.
    pub(in crate::shard) fn begin_define<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        ticket: Ticket,
        request: Request,
    ) -> Result<(), Fault> {
        let Op::Define(change) = request.op else { unreachable!("it defines a bucket") };
        self.define(step, ticket, (*change).into(), request.left_ms)
    }

    /// The same for a change that may have search settings.
    pub(in crate::shard) fn define<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        ticket: Ticket,
        change: Definition,
        left_ms: u32,
    ) -> Result<(), Fault> {
        let origin = Origin::Client(ticket);
        if let Some(epoch) = self.defined(&change)? {
            self.answer(step, origin, Seq(0), Reply::Defined { epoch });
            return Ok(());
        }
        if change.index == IndexChange::default() {
            step.out.changes.push((change.bucket.clone(), left_ms));
        } else {
            self.partitions.feed.definitions.push((change.clone(), left_ms));
        }
        let deadline = step.now.mono.plus_ms(u64::from(left_ms));
        let id: OperationId = self.operations.open();
        let operation = Box::new(DefineOp { origin, change, deadline });
        self.wait(id, Some(Operation::Define(operation)));
        Ok(())
    }

    /// The layout's epoch if it already contains the change; an error if the change is invalid.
    fn defined(&self, change: &Definition) -> Result<Option<u64>, Fault> {
        let layout = self.layout().ok_or_else(|| self.no_cluster())?;
        let is_missing = layout.clone().define(change)?;
        Ok((!is_missing).then_some(layout.epoch))
    }
}

impl DefineOp {
    pub(in crate::shard) fn wake(&self) -> Mono {
        self.deadline
    }

    /// Checks whether the new view contains the change.
    pub(in crate::shard) fn on_reach<T: Table>(
        self: Box<Self>,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
    ) -> Option<Box<Self>> {
        let reply = match shard.defined(&self.change) {
            Ok(None) => return Some(self),
            Ok(Some(epoch)) => Reply::Defined { epoch },
            // A conflicting change was committed first.
            Err(fault) => Reply::Fault(fault),
        };
        shard.answer(step, self.origin, Seq(0), reply);
        None
    }

    /// Handles the timeout. A Paxos ballot may still be in flight, so the outcome is unknown.
    pub(in crate::shard) fn on_timer<T: Table>(
        self,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
    ) {
        let detail = String::from(
            "too few voters agreed in time; `peerage bucket list` shows whether the bucket \
             changed, and the command is safe to repeat",
        );
        let request_id = shard.new_request_id(step.now);
        shard.fail(step, self.origin, Fault::OutcomeUnknown { request_id, detail });
    }
}
