//! Bucket creation and policy changes. The shard passes the change to the control plane. Once it
//! appears in the layout, `propagation` replies.
//!
//! An earlier change may still be undecided, so the reply rests on a layout that has settled all
//! ballots from before the request (`cluster/layout/settling.rs`). The change's own ballot does
//! that. A request that changes nothing, or is refused, asks for a ballot of its own.
//!
//! A node that reaches no majority proposes nothing, so its timeout is a plain refusal.

use super::partitioning::PartitioningOp;
use super::propagation::PropagationOp;
use crate::api::deadline::Deadline;
use crate::api::search::Definition;
use crate::api::{Fault, Op, Request};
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
    /// When the request arrived.
    since: Mono,
    deadline: Deadline,
    /// What the control plane was last asked for.
    asked: Option<Ask>,
    /// Whether it was ever asked for the change itself.
    is_proposed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ask {
    Change,
    Settle,
}

/// Whether the layout already contains the change; an error if the change is invalid.
fn is_defined(view: &ShardView, change: &Definition) -> Result<bool, Fault> {
    let layout = view.require_layout()?;
    if change.removes && !layout.buckets.exists(BucketId::named(&change.bucket.name)) {
        return Err(Fault::NoBucket);
    }
    let is_missing = layout.clone().define(change)?;
    Ok(!is_missing)
}

impl Operation for DefineOp {
    type Owner = ();

    fn wake(&self) -> Mono {
        self.deadline.at()
    }

    fn step(self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        match event {
            Event::Timer if !self.is_proposed => {
                let detail = String::from(
                    "too few voters answered to change a bucket; nothing was applied; `peerage \
                     status` shows which are down or stalled",
                );
                cx.abort(self.origin, Fault::Unavailable { needed: 1, answered: 0, detail })
            }
            Event::Timer => {
                // A Paxos ballot may still be in flight, so the outcome is unknown.
                let id = cx.new_request_id();
                cx.abort(self.origin, Fault::bucket_change_timed_out(id, "too few voters agreed"))
            }
            Event::ViewChange => self.advance(cx),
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
        change: Definition,
        left_ms: u32,
    ) -> Result<(), Fault> {
        cx.view.require_layout()?;
        let (origin, since) = (Origin::Client(ticket), cx.now.mono);
        let deadline = Deadline::after(since, left_ms);
        let id = cx.operations.open();
        cx.start(
            id,
            Box::new(Self { origin, change, since, deadline, asked: None, is_proposed: false }),
            Self::advance,
        );
        Ok(())
    }

    /// Judges the change by the current view.
    fn advance(self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let Some(layout) = cx.view.layout() else { return Some(self) };
        let is_settled = cx.view.get().is_some_and(|view| view.settled_at >= Some(self.since));
        let has_majority = layout.has_majority(|node| cx.view.reaches(node));
        // Without a majority nothing can be settled, and a refusal need not wait for its timeout.
        let may_refuse = is_settled || !has_majority;
        let verdict = is_defined(cx.view, &self.change);
        if self.change.may_close_bucket() && !matches!(verdict, Err(Fault::NoBucket)) {
            let is_refused = verdict.is_err() || layout.needs_closing(&self.change);
            if !(is_settled || may_refuse && is_refused) {
                return self.ask(cx, Ask::Settle);
            }
            let left_ms = self.deadline.left_ms_ceil(cx.now.mono);
            return match PartitioningOp::begin(cx, self.origin, self.change, left_ms) {
                Ok(()) => None,
                Err(fault) => cx.abort(self.origin, fault),
            };
        }
        match verdict {
            Ok(false) if !has_majority => Some(self),
            Ok(false) => self.ask(cx, Ask::Change),
            Ok(true) if is_settled => {
                let repeated = self.change.documents.as_ref().filter(|_| !self.is_proposed);
                if let Some(Err(fault)) = repeated.map(|change| change.check_repeated()) {
                    return cx.abort(self.origin, fault);
                }
                let bucket = BucketId::named(&self.change.bucket.name);
                PropagationOp::begin(cx, self.origin, bucket, self.deadline);
                None
            }
            Err(fault) if may_refuse => cx.abort(self.origin, fault),
            Ok(true) | Err(_) => self.ask(cx, Ask::Settle),
        }
    }

    /// Passes a request to the control plane, unless that has it already.
    fn ask(mut self: Box<Self>, cx: &mut Context<'_>, ask: Ask) -> Next<Self> {
        if self.asked.replace(ask) == Some(ask) {
            return Some(self);
        }
        let left_ms = self.deadline.left_ms_ceil(cx.now.mono);
        if ask == Ask::Settle {
            cx.out.index_changes.push((Definition::settling(), left_ms));
        } else if let Err(fault) = conversion::check_begin(cx.view, &self.change) {
            return cx.abort(self.origin, fault);
        } else if self.change.is_plain() {
            cx.out.changes.push((self.change.bucket.clone(), left_ms));
        } else {
            cx.out.index_changes.push((self.change.clone(), left_ms));
        }
        self.is_proposed |= ask == Ask::Change;
        Some(self)
    }
}
