//! Sets or removes the single-partition or convergent policy of a bucket, without stranding a key.
//! A bucket is removed in the same way. A bucket that stops evicting is closed too, but may have
//! keys.
//!
//! 1. A census of every shard of every member finds the bucket empty. So a bucket that is in use is
//!    never closed.
//! 2. The next layout closes the bucket. A shard that has it lets no new write of the bucket begin
//!    (`ShardView::check_placement`), wherever that write was admitted.
//! 3. A census finds that every shard has that layout, and that the writes which had begun are
//!    stored. A second one still finds no key.
//! 4. The next layout switches the policy and opens the bucket. A request that was decoded under
//!    the old policy is refused from then on.
//!
//! Any other layout in between restarts the count of censuses. If a key appears or a member stays
//! silent, the bucket is opened unchanged. If this node stops, repeating the command resumes the
//! change.

use super::census::{self, Census, MEMBER_PATIENCE_MS, RETRY_MS};
use super::propagation::PropagationOp;
use crate::api::deadline::Deadline;
use crate::api::search::{Definition, Step};
use crate::api::{Fault, Reply, Subcode};
use crate::cluster::Layout;
use crate::hash::BucketId;
use crate::marks::sometimes;
use crate::shard::calls::{Context, Event, Next, Operation, OperationId};
use crate::shard::protocol::{Message, Origin};
use crate::shard::view::ShardView;
use crate::time::Mono;

/// How long replicas may take to catch up with the deletes that emptied the bucket.
const KEYS_PATIENCE_MS: u64 = 500;

#[derive(Debug)]
pub(crate) struct PartitioningOp {
    id: OperationId,
    origin: Origin,
    definition: Definition,
    deadline: Deadline,
    /// The layout that `wait` and `confirmed` refer to.
    epoch: u64,
    wait: Wait,
    /// The censuses that have succeeded in a row.
    confirmed: u8,
    /// The request index of the last census.
    round: u16,
    /// Since when censuses have failed.
    failing_since: Option<Mono>,
    /// The reply, once the bucket is open again.
    refusal: Option<Fault>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wait {
    Nothing,
    /// The time for the next census.
    Until(Mono),
    Census,
    Layout,
}

/// What to do next.
enum Action {
    Census,
    Propose(Option<Step>),
    Propagate,
    Refuse(Fault),
}

impl Operation for PartitioningOp {
    type Owner = ();

    fn wake(&self) -> Mono {
        self.deadline.wake(if let Wait::Until(at) = self.wait { Some(at) } else { None })
    }

    fn step(self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        match event {
            Event::Answer(by, Message::ForwardReply { reply, .. }) if cx.view.is_me(by.from) => {
                self.on_census(cx, by.request_index, &reply)
            }
            Event::Timer => self.on_timer(cx),
            Event::ViewChange => self.advance(cx),
            Event::Answer(..) | Event::RingChange => Some(self),
        }
    }
}

impl PartitioningOp {
    pub(super) fn begin(
        cx: &mut Context<'_>,
        origin: Origin,
        definition: Definition,
        left_ms: u32,
    ) -> Result<(), Fault> {
        let (epoch, id) = (cx.view.require_layout()?.epoch, cx.operations.open());
        let operation = Box::new(Self {
            id,
            origin,
            definition,
            deadline: Deadline::after(cx.now.mono, left_ms),
            epoch,
            wait: Wait::Nothing,
            confirmed: 0,
            round: 0,
            failing_since: None,
            refusal: None,
        });
        cx.start(id, operation, Self::advance);
        Ok(())
    }

    /// Takes the next step, unless it waits for something in the current layout.
    fn advance(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let Some(layout) = cx.view.layout() else { return Some(self) };
        if layout.epoch != self.epoch {
            (self.epoch, self.wait) = (layout.epoch, Wait::Nothing);
            (self.confirmed, self.failing_since) = (0, None);
        }
        if self.wait != Wait::Nothing {
            return Some(self);
        }
        let left_ms = self.deadline.left_ms_ceil(cx.now.mono);
        match self.next(layout) {
            Action::Census => {
                (self.round, self.wait) = (self.round.wrapping_add(1), Wait::Census);
                let call = cx.operations.call(self.id, self.round.into());
                census::ask(cx, call, self.bucket(), self.epoch, left_ms);
            }
            Action::Propose(step) => self.propose(cx, step, left_ms),
            Action::Propagate => {
                PropagationOp::begin(cx, self.origin, self.bucket(), self.deadline);
                return None;
            }
            Action::Refuse(fault) => return cx.abort(self.origin, fault),
        }
        Some(self)
    }

    fn next(&mut self, layout: &Layout) -> Action {
        if let Err(fault) = layout.check_not_converting(&self.definition.bucket.name) {
            return Action::Refuse(fault);
        }
        let (epoch, needs_closing) = (layout.epoch, layout.needs_closing(&self.definition));
        let is_closed = layout.extension.partitioning.closed.contains(&self.bucket());
        // The other settings are checked first, and change together with this one.
        let mut trial = layout.clone();
        trial.extension.partitioning.closed.insert(self.bucket());
        let step = Some(Step::Switch { epoch });
        let changes = trial.define(&Definition { step, ..self.definition.clone() });
        self.refusal = self.refusal.take().or(changes.clone().err());
        if is_closed && (self.refusal.is_some() || !needs_closing) {
            return Action::Propose(Some(Step::Reopen));
        }
        if let Some(fault) = self.refusal.take() {
            return Action::Refuse(fault);
        }
        match (needs_closing, is_closed, self.confirmed) {
            (false, ..) if changes == Ok(true) => Action::Propose(None),
            (false, ..) => Action::Propagate,
            (true, false, 0) | (true, true, 0..=1) => Action::Census,
            (true, false, _) => Action::Propose(Some(Step::Close { epoch })),
            (true, true, _) => Action::Propose(step),
        }
    }

    fn on_census(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        index: usize,
        reply: &Reply,
    ) -> Next<Self> {
        let is_awaited = self.wait == Wait::Census && index == usize::from(self.round);
        let Some(layout) = cx.view.layout().filter(|_| is_awaited) else { return Some(self) };
        let (census, now) = (Census::in_reply(reply), cx.now.mono);
        let needs_empty = layout.needs_empty(&self.definition);
        let is_closed = layout.extension.partitioning.closed.contains(&self.bucket());
        let has_keys = needs_empty && census.has_keys;
        let is_unsettled = census.confirmed != layout.roles.len() || is_closed && census.has_writes;
        self.wait = Wait::Nothing;
        if !has_keys && !is_unsettled {
            (self.confirmed, self.failing_since) = (self.confirmed + 1, None);
            return self.advance(cx);
        }
        self.confirmed = 0;
        let patience_ms = if has_keys { KEYS_PATIENCE_MS } else { MEMBER_PATIENCE_MS };
        if now.ms_since(*self.failing_since.get_or_insert(now)) < patience_ms {
            self.wait = Wait::Until(now.plus_ms(RETRY_MS));
        } else if has_keys {
            self.refusal = Some(self.not_empty(layout));
        } else {
            self.refusal = Some(unconfirmed(cx.view, layout, needs_empty));
        }
        self.advance(cx)
    }

    fn on_timer(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        if !self.deadline.has_passed(cx.now.mono) {
            self.wait = Wait::Nothing;
            return self.advance(cx);
        }
        self.propose(cx, Some(Step::Reopen), crate::limits::CHANGE_TIMEOUT_MS);
        let why = "the bucket may refuse requests until the command is repeated";
        let request_id = cx.new_request_id();
        cx.abort(self.origin, Fault::bucket_change_timed_out(request_id, why))
    }

    fn propose(&mut self, cx: &mut Context<'_>, step: Option<Step>, left_ms: u32) {
        sometimes!("a bucket changed its partitioning", matches!(step, Some(Step::Switch { .. })));
        let definition = Definition { step, ..self.definition.clone() };
        cx.out.index_changes.push((definition, left_ms));
        self.wait = Wait::Layout;
    }

    fn bucket(&self) -> BucketId {
        BucketId::named(&self.definition.bucket.name)
    }

    fn not_empty(&self, layout: &Layout) -> Fault {
        let not_empty = Subcode::BucketNotEmpty;
        if self.definition.removes {
            let name = &self.definition.bucket.name;
            let text = format!(
                "bucket {name} {not_empty}, so it was not removed; delete its keys first, or run \
                 `peerage bucket remove {name} --delete-keys`. Keys that have expired count for up \
                 to a minute"
            );
            return Fault::BadBucket { text };
        }
        let switches = self.definition.convergent == Some(!layout.is_convergent(self.bucket()));
        let (policy, advice) = if switches {
            (
                "convergent",
                "export its keys and delete them (FLUSHDB), or use another bucket".into(),
            )
        } else {
            let command = Subcode::BucketNeedsConversion;
            ("single-partition", format!("`peerage bucket set` and {command} move its keys"))
        };
        let text = format!(
            "bucket {} {not_empty}, and {policy} can be set or removed only while it is; {advice}",
            self.definition.bucket.name
        );
        Fault::BadBucket { text }
    }
}

/// The refusal when some member has not confirmed a census.
fn unconfirmed(view: &ShardView, layout: &Layout, needs_empty: bool) -> Fault {
    let state = if needs_empty { "is empty" } else { "has stopped evicting" };
    let silent = layout.roles.keys().filter(|&&node| !view.is_me(node) && !view.reaches(node));
    let names: Vec<String> = silent.map(|&node| view.name(node)).collect();
    let problem = if names.is_empty() {
        String::from("one was too slow")
    } else {
        format!("{} cannot be reached", names.join(", "))
    };
    let detail = format!(
        "every node must confirm that the bucket {state}, and {problem}; nothing was changed; \
         retry when all nodes are up"
    );
    let needed = u8::try_from(layout.roles.len()).unwrap_or(u8::MAX);
    let missing = u8::try_from(names.len().max(1)).unwrap_or(u8::MAX);
    Fault::Unavailable { needed, answered: needed.saturating_sub(missing), detail }
}
