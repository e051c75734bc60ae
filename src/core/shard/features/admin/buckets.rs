//! Bucket creation and policy changes. The shard passes the change to the control plane. Once it
//! appears in the layout, `propagation` replies.

use super::partitioning::PartitioningOp;
use super::propagation::PropagationOp;
use crate::api::deadline::Deadline;
use crate::api::search::Definition;
use crate::api::{Capability, Consistency, Fault, Op, Request};
use crate::cluster::LayoutExt;
use crate::hash::BucketId;
use crate::shard::calls::{Context, Event, Next, Operation};
use crate::shard::features::conversion;
use crate::shard::protocol::{Origin, Ticket};
use crate::shard::view::ShardView;
use crate::time::Mono;

/// A bucket change that is waiting to appear in the layout.
#[derive(Debug)]
pub(crate) struct DefineOp {
    origin: Origin,
    change: Definition,
    deadline: Deadline,
}

/// Whether the layout already contains the change; an error if the change is invalid.
fn is_defined(view: &ShardView, change: &Definition) -> Result<bool, Fault> {
    let is_missing = view.require_layout()?.clone().define(change)?;
    Ok(!is_missing)
}

impl Operation for DefineOp {
    type Owner = ();

    fn wake(&self) -> Mono {
        self.deadline.at()
    }

    fn step(self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        match event {
            Event::Timer => {
                // A Paxos ballot may still be in flight, so the outcome is unknown.
                let id = cx.new_request_id();
                cx.abort(self.origin, Fault::bucket_change_timed_out(id, "too few voters agreed"))
            }
            Event::ViewChange => self.on_view_change(cx),
            Event::Answer(..) | Event::RingChange => Some(self),
        }
    }
}

impl DefineOp {
    /// Starts creating a bucket or changing its policy.
    pub(crate) fn begin(
        cx: &mut Context<'_>,
        ticket: Ticket,
        request: Request,
    ) -> Result<(), Fault> {
        let Op::Define(change) = request.op else { unreachable!("it defines a bucket") };
        Self::start(cx, ticket, (*change).into(), request.left_ms)
    }

    /// Like `begin`, for a change that may have search settings.
    pub(crate) fn start(
        cx: &mut Context<'_>,
        ticket: Ticket,
        mut change: Definition,
        left_ms: u32,
    ) -> Result<(), Fault> {
        if change.bucket.consistency() == Some(Consistency::Available)
            && !cx.view.require_layout()?.supports(Capability::AvailableBuckets)
        {
            return Err(Capability::AvailableBuckets.refusal("a bucket with the level available"));
        }
        // Older nodes would take the reserved values of `local` and `each` for numbers.
        if let Some(consistency) = change.bucket.consistency()
            && !cx.view.require_layout()?.supports(Capability::Sites)
        {
            change.bucket.set_consistency(consistency.level().into());
        }
        let origin = Origin::Client(ticket);
        let bucket = BucketId::named(&change.bucket.name);
        if change.removes && !cx.view.require_layout()?.buckets.exists(bucket) {
            return Err(Fault::NoBucket);
        }
        if change.may_close_bucket() {
            return PartitioningOp::begin(cx, origin, change, left_ms);
        }
        let deadline = Deadline::after(cx.now.mono, left_ms);
        if is_defined(cx.view, &change)? {
            PropagationOp::begin(cx, origin, bucket, deadline);
            return Ok(());
        }
        conversion::check_begin(cx.view, &change)?;
        if change.is_plain() {
            cx.out.changes.push((change.bucket.clone(), left_ms));
        } else {
            cx.out.index_changes.push((change.clone(), left_ms));
        }
        let id = cx.operations.open();
        let operation = Box::new(Self { origin, change, deadline });
        cx.wait(id, Some(operation));
        Ok(())
    }

    /// Checks whether the new view contains the change.
    fn on_view_change(self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let bucket = BucketId::named(&self.change.bucket.name);
        match is_defined(cx.view, &self.change) {
            Ok(false) => return Some(self),
            Ok(true) => PropagationOp::begin(cx, self.origin, bucket, self.deadline),
            // A conflicting change was committed first.
            Err(fault) => cx.fail(self.origin, fault),
        }
        None
    }
}
