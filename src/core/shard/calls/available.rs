//! The level `available`. Only a request's coordinator knows it: replicas see `sloppy` or `one`.
//!
//! | replicas that the coordinator can use | first attempt | if that is refused |
//! | --- | --- | --- |
//! | a majority | at `sloppy` | at `one` |
//! | fewer, but several | with all of those | at `one` |
//! | one or none | at `one` | |
//!
//! The second attempt covers what the coordinator cannot know: a replica that is rebuilding, has a
//! corrupt record or has only just failed. It follows only a refusal, which has applied nothing. A
//! scan, a count or a search does not begin with fewer than a majority.
//!
//! If no replica takes a SET, the coordinator defers it, and serves it to a GET that no replica
//! answers (`replication/hints/deferred.rs`). That needs more nodes than replicas. Where every node
//! is a replica, an OUTCOME can promise that a write will never be applied.
//!
//! Full replicas serve reads and miss writes. Where they are a majority, a read asks all replicas.
//!
//! A delete at `sloppy` uses the consensus log, which may leave it unknown instead of refusing it.
//! So may any write that needs a replica which has lost its locks. While a replica is missing, a
//! write therefore first reads its key to find out whether the others are a working majority.
//!
//! A write that a minority of replicas has stored asks for no hints, because a long outage uses up
//! the room for them. Anti-entropy delivers it.

use std::collections::{BTreeMap, VecDeque};

use super::Context;
use super::own_requests::OwnRequests;
use crate::api::deadline::Deadline;
use crate::api::{Consistency, Expiry, Fault, Op, Reply, Request, Variation, WriteContext};
use crate::causality::NodeId;
use crate::hash::Key;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::protocol::{Seq, Ticket, byte};
use crate::shard::view::{KeyPlacement, Path, Quorum};
use crate::time::Mono;

/// The requests at `available` that have no reply yet.
#[derive(Debug, Default)]
pub(crate) struct AvailableRequests {
    open: BTreeMap<Ticket, Attempts>,
    /// The other requests whose replies do not go straight to a client.
    pub(super) own: OwnRequests,
    /// The further attempts, which the router starts in the same step.
    pub(crate) retries: VecDeque<(Ticket, Box<Request>)>,
}

#[derive(Debug)]
struct Attempts {
    /// Whether the current attempt does without a majority.
    is_degraded: bool,
    /// The write to start if the current attempt, which then only reads its key, succeeds.
    probed: Option<Box<Request>>,
    second: Option<Box<Request>>,
    /// The attempt that needs no replica.
    deferred: Option<Box<Request>>,
    /// The reply for a read whose key turns out to have no deferred write.
    refusal: Option<Reply>,
    deadline: Deadline,
}

impl AvailableRequests {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty() && self.own.open.is_empty()
    }
}

impl Attempts {
    /// The attempt that follows a reply, unless that reply is for the client.
    fn next(&mut self, reply: &Reply, now: Mono) -> Option<Box<Request>> {
        let (probed, left_ms) = (self.probed.take(), self.deadline.left_ms(now));
        let mut request = if !lacks_replicas(reply) {
            probed?
        } else if let Some(second) = self.second.take().filter(|_| left_ms > 0) {
            sometimes!("a refused request at available was tried again with one replica");
            self.is_degraded = true;
            second
        } else {
            let deferred = self.deferred.take().filter(|_| left_ms > 0 && lacks_leader(reply))?;
            self.refusal = (!deferred.op.is_write()).then(|| reply.clone());
            deferred
        };
        request.left_ms = left_ms;
        Some(request)
    }
}

impl Context<'_> {
    /// Turns a client's request at `available` into its first attempt.
    #[inline(never)]
    pub(crate) fn begin_available(&mut self, ticket: Ticket, request: &mut Request) {
        let at_one = Box::new(Request { level: Consistency::One, ..request.clone() });
        request.level = Consistency::Sloppy;
        if planted(Bug::AvailableNeedsMajority) {
            return;
        }
        if !self.may_degrade(&at_one) {
            return;
        }
        let deadline = Deadline::after(self.now.mono, request.left_ms);
        let (deferred, second) = (self.deferred_attempt(&at_one), Some(at_one));
        let mut attempts = Attempts {
            is_degraded: false,
            probed: None,
            second,
            deferred,
            refusal: None,
            deadline,
        };
        if let Some((key, place)) = self.weakest_place(&request.op) {
            let is_write = request.op.is_write();
            let joint = self.view.joint_replicas(place.partition).filter(|_| is_write);
            let majority = Quorum::majority(&place.replica_set).joint_with(joint);
            let usable = majority.count(|node| self.can_serve(node, &request.op));
            if !majority.is_met(|node| self.can_serve(node, &request.op)) {
                (request.level, attempts.is_degraded) = (Consistency::One, true);
                let number = if is_write { &mut request.w } else { &mut request.r };
                // A majority of one set of a ring change would take a delete to the log.
                *number = Some(byte(usable.min(majority.size() - 1))).filter(|&count| count > 1);
                attempts.second.take_if(|_| number.is_none());
            } else if !is_write && !majority.is_met(|node| !self.is_full(node)) {
                request.r = Some(byte(usable));
            }
            if is_write
                && usable < place.replica_set.len()
                && (!attempts.is_degraded || self.plan_internal(request) == Path::Log)
            {
                let (left_ms, variation) = (request.left_ms, Some(Variation::BeforeWrite));
                let get = Request { level: Consistency::Quorum, ..Request::new(Op::Get { key }) };
                let probe = Request { left_ms, variation, context: false, ..get };
                attempts.probed = Some(Box::new(std::mem::replace(request, probe)));
            }
            // A read that meets a silent replica is refused only when its time is up.
            if !request.op.is_write() && attempts.second.is_some() {
                request.left_ms = request.left_ms.div_ceil(2);
            }
        } else if !request.op.is_write() && self.has_full_majority() {
            request.level = Consistency::All;
        }
        self.available.open.insert(ticket, attempts);
    }

    /// The attempt without a replica, for a GET or a SET that does not depend on the old value. A
    /// session cannot record a write that has no dot.
    fn deferred_attempt(&self, at_one: &Request) -> Option<Box<Request>> {
        let may_defer = match at_one.op.expiry() {
            Expiry::Kept => false,
            Expiry::At(at_ms) if at_ms <= self.now.unix_ms => false,
            Expiry::Never | Expiry::After(_) | Expiry::At(_) => !at_one.previous,
        };
        let (Op::Get { key } | Op::Put { key, .. }) = &at_one.op else { return None };
        let replicas = self.view.place(key).ok()?.replica_set;
        (may_defer && at_one.session.is_none() && self.view.layout()?.roles.len() > replicas.len())
            .then(|| Box::new(Request { variation: Some(Variation::Deferred), ..at_one.clone() }))
    }

    /// Whether the members that report no room leave some partition without a majority for writes.
    fn has_full_majority(&self) -> bool {
        let has_room = |node| !self.is_full(node);
        let is_full = |id| !Quorum::majority(self.view.replicas(id)).is_met(has_room);
        !self.view.full.is_empty()
            && self.view.layout().is_some_and(|layout| layout.partition_ids().any(is_full))
    }

    /// The operation's key that has the fewest usable replicas, and its placement.
    fn weakest_place(&self, op: &Op) -> Option<(Key, KeyPlacement)> {
        let items = if let Op::Batch { items, .. } = op { items.as_slice() } else { &[] };
        let keys = op.key().into_iter().chain(items.iter().map(|item| &item.key));
        let usable = |place: &KeyPlacement| {
            place.replica_set.iter().filter(|&&node| self.can_serve(node, op)).count()
        };
        let placed = keys.filter_map(|key| Some((key, self.view.place(key).ok()?)));
        placed.min_by_key(|(_, place)| usable(place)).map(|(key, place)| (key.clone(), place))
    }

    /// Whether a request needs no consensus, and has not chosen its number of replicas.
    fn may_degrade(&self, at_one: &Request) -> bool {
        let number = if at_one.op.is_write() { at_one.w } else { at_one.r };
        let is_plain = match &at_one.op {
            // Two sides must not both take the same old value.
            Op::Put { context, .. } | Op::Delete { context, .. }
                if at_one.previous && !matches!(context, WriteContext::Token(_)) =>
            {
                false
            }
            Op::Conditional(command) => command.bucket().is_some_and(|bucket| {
                self.view.is_convergent(bucket) && command.keys().next().is_some()
            }),
            Op::Explain { .. } | Op::Verify { .. } | Op::Outcome { .. } | Op::Define(_) => false,
            Op::Get { .. }
            | Op::Put { .. }
            | Op::Delete { .. }
            | Op::Expire { .. }
            | Op::Batch { .. }
            | Op::Scan(_)
            | Op::Count { .. }
            | Op::Conflicts { .. }
            | Op::Search(_) => {
                matches!(self.plan_internal(at_one), Path::Plain | Path::PlainOrTransaction)
            }
        };
        is_plain
            && number.is_none()
            && self.view.layout().is_some_and(|layout| layout.roles.len() > 1)
    }

    /// Whether a replica is expected to answer. A write that one fails to store is unknown and gets
    /// no second attempt, so for writes the reports of hung and full nodes count too.
    fn can_serve(&self, node: NodeId, op: &Op) -> bool {
        let can_store = if self.is_full(node) {
            matches!(op, Op::Delete { .. })
        } else {
            !self.view.sick.contains(&node)
        };
        self.view.reaches(node) && (can_store || !op.is_write())
    }

    /// Answers a client while requests at `available` are open, unless another attempt follows.
    #[inline(never)]
    pub(super) fn answer_or_retry(
        &mut self,
        ticket: Ticket,
        depends_on: Seq,
        mut reply: Box<Reply>,
    ) {
        if let Some(mut attempts) = self.available.open.remove(&ticket) {
            if let Some(request) = attempts.next(&reply, self.now.mono) {
                self.out.late.pop_if(|(late, ..)| *late == ticket);
                self.available.open.insert(ticket, attempts);
                return self.available.retries.push_back((ticket, request));
            }
            if matches!(*reply, Reply::Fault(_)) {
                reply = attempts.refusal.map_or(reply, Box::new);
            } else if attempts.is_degraded {
                sometimes!("a request at available succeeded without a majority");
                reply = Box::new(Reply::Degraded(reply));
            }
        }
        self.deliver(ticket, depends_on, reply);
    }
}

/// Whether a request was refused because too few replicas served it in time.
fn lacks_replicas(reply: &Reply) -> bool {
    lacks_leader(reply)
        || matches!(reply, Reply::Fault(Fault::KeyInUse | Fault::TimedOut | Fault::Stale { .. }))
}

/// Whether a request was refused because replicas are unreachable or out of order.
pub(crate) fn lacks_leader(reply: &Reply) -> bool {
    matches!(
        reply,
        Reply::Fault(Fault::Unavailable { .. } | Fault::DiskStalled { .. } | Fault::Damaged { .. })
    )
}
