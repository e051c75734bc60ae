//! Read before write: the coordinator of a write merges other replicas' versions of the key first.
//!
//! `inquiry.rs` says which writes do so. A delete needs only the dots, so it reads no values. The
//! read of a SET makes no other request wait, so a hot key keeps its group commit.

use super::inquiry::Inquiry;
use super::{Admission, Versions, convergent, lead, parts};
use crate::api::deadline::Deadline;
use crate::api::{
    CHUNK_BUCKET, Cause, Consistency, ConvergentWrite, Fault, Op, Request, RequestId,
};
use crate::causality::{Actor, NodeId, Object, reconcile};
use crate::hash::{Key, PartitionId, Token};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::{Context, Suspended, Waiting};
use crate::shard::protocol::{Message, Nack, Origin, ReplicaItem, Seq};
use crate::shard::replication::convergent::chunks::writing::Gathered;
use crate::shard::replication::dedup::late_writes::{self, LATE_MS};
use crate::shard::replication::{read, serve};
use crate::shard::view::{Demand, KeyPlacement, Quorum, Routing, ShardView};
use crate::time::{Hlc, Mono};

/// The queries that a write's leader has already made to other replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Asked {
    /// None yet.
    Nothing,
    /// A pre-read that no majority answered, or only the query of `missing_write.rs`.
    Unanswered,
    /// Whether another replica has already applied the write.
    EarlierAttempts,
    /// Like `EarlierAttempts`, plus the other replicas' merged object for the key.
    Versions(Object),
    /// Like `Versions`, for a delete at `local` that the log has failed to order. The delete
    /// removes only these versions.
    Unordered(Object),
    /// Like `Versions`, for a split convergent collection, with the chunks that the write needs.
    Chunks(Box<Gathered>),
}

/// A write that is waiting for its read from other replicas.
#[derive(Debug)]
pub(crate) struct PendingWrite {
    request: Box<Request>,
    owner: PreReadOwner,
    inquiry: Inquiry,
    /// Milliseconds between the deadline of the read and that of the write.
    spare_ms: u32,
    /// Whether the write's bucket is convergent.
    is_convergent: bool,
    /// For an item of a batch that only nodes retry: the name that its attempts share.
    name: Option<Actor>,
    /// The replicas that have applied an attempt of that item.
    applied_by: Vec<NodeId>,
    /// The timestamp for a write that may have other attempts, from before the read.
    hlc: Option<Hlc>,
}

/// Who waits for a pre-read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PreReadOwner {
    Write,
    Batch,
}

/// A write that has queried other replicas and is waiting for its local record.
#[derive(Clone, Debug)]
pub(crate) struct PreRead {
    pub(crate) origin: Origin,
    pub(crate) request: Box<Request>,
    pub(super) place: KeyPlacement,
    pub(super) asked: Asked,
    pub(super) hlc: Option<Hlc>,
    /// How long the write may wait, in milliseconds. After that the other replicas' answers are
    /// stale.
    pub(super) wait_ms: u32,
}

impl Suspended for PreRead {
    fn left_ms(&self) -> u32 {
        self.wait_ms
    }

    fn resume(self: Box<Self>, cx: &mut Context<'_>, left_ms: u32) {
        let Self { origin, mut request, place, asked, hlc, wait_ms } = *self;
        request.left_ms -= wait_ms - left_ms;
        resume_within(cx, Routing { origin, place }, request, asked, hlc, left_ms);
    }

    fn refuse(self: Box<Self>, cx: &mut Context<'_>, why: Nack) {
        cx.fail(self.origin, cx.view.fault_of(why));
    }
}

/// Whether other requests for the key wait during the pre-read of a write.
fn makes_others_wait(request: &Request) -> bool {
    !matches!(request.op, Op::Put { .. } | Op::Conditional(_))
}

/// The majority that the best-effort pre-read of a write or a batch asks.
pub(crate) fn majority_for(request: &Request) -> Demand {
    if planted(Bug::PreReadLeavesSite) {
        return Demand::ONE.majority();
    }
    Demand::of_write(request).majority()
}

/// Whether a write without a context must replace every acknowledged value of a key whose losing
/// siblings are visible.
pub(crate) fn replaces_siblings(view: &ShardView, request: &Request, key: &Key) -> bool {
    request.level == Consistency::Strict
        && view.keeps_losers(key)
        && view.layout().is_some_and(|layout| !layout.allows_mult(key.bucket))
}

/// Starts the read that precedes a write.
pub(super) fn begin_pre_read(
    cx: &mut Context<'_>,
    Routing { origin, place }: Routing,
    request: &Request,
    inquiry: Inquiry,
) -> Result<Admission, Fault> {
    let mut pending_write = PendingWrite { inquiry, ..PendingWrite::new(cx.view, request) };
    if inquiry != Inquiry::Exclusive {
        let may_fail = inquiry == Inquiry::Optional;
        let left_ms =
            if may_fail { pre_read_ms(cx.view, request, &place)? } else { request.left_ms };
        pending_write.hlc = request.request_id.map(|_| cx.timestamp());
        pending_write.spare_ms = request.left_ms - left_ms;
        let get = if pending_write.is_convergent {
            request.clone()
        } else {
            let key = parts(&request.op).0.clone();
            majority_for(request).applied_to(Request::new(Op::Get { key }))
        };
        read::begin_at(cx, origin, &place, &Request { left_ms, ..get }, Some(pending_write))?;
        return Ok(Admission::Asking);
    }
    let token = pending_write.token();
    cx.queues.block_clients(origin, token);
    let asked = read::begin_at(cx, origin, &place, request, Some(pending_write));
    if asked.is_err() {
        cx.queues.unblock_clients(origin, token);
    }
    asked.map(|()| Admission::Asking)
}

/// Reads a key for the batch at `origin`, and merges the result into this node's replica.
pub(crate) fn read_for_batch(
    cx: &mut Context<'_>,
    origin: Origin,
    get: &Request,
    name: Option<Actor>,
) -> Result<(), Fault> {
    let place = cx.view.place(get.op.key().expect("the request has a key"))?;
    let pending_write =
        PendingWrite { owner: PreReadOwner::Batch, name, ..PendingWrite::new(cx.view, get) };
    read::begin_at(cx, origin, &place, get, Some(pending_write))
}

/// How long a best-effort pre-read waits for a majority.
pub(crate) fn pre_read_ms(
    view: &ShardView,
    request: &Request,
    place: &KeyPlacement,
) -> Result<u32, Fault> {
    Ok(request.pre_read_ms(needs_majority(view, request, &place.replica_set)?))
}

/// Whether only a majority of the replicas can acknowledge a write.
pub(crate) fn needs_majority(
    view: &ShardView,
    request: &Request,
    replica_set: &[NodeId],
) -> Result<bool, Fault> {
    let is_sloppy = Demand::of_write(request).allows_hints() && view.has_fallbacks(replica_set);
    Ok(!is_sloppy && Quorum::of_write(view, request, replica_set)?.is_majority())
}

/// Resumes a write after the other replicas have answered.
pub(crate) fn resume(cx: &mut Context<'_>, routing: Routing, request: Box<Request>, asked: Asked) {
    resume_at(cx, routing, request, asked, None);
}

/// Like `resume`, with a timestamp from before the question. The answers show only that no other
/// attempt had been acknowledged then, so a later timestamp could hide the successor of one.
pub(crate) fn resume_at(
    cx: &mut Context<'_>,
    routing: Routing,
    request: Box<Request>,
    asked: Asked,
    hlc: Option<Hlc>,
) {
    let wait_ms = request.left_ms.min(LATE_MS);
    resume_within(cx, routing, request, asked, hlc, wait_ms);
}

/// Like `resume`, for a write that may wait up to `wait_ms` for its record.
fn resume_within(
    cx: &mut Context<'_>,
    Routing { origin, place }: Routing,
    mut request: Box<Request>,
    asked: Asked,
    hlc: Option<Hlc>,
    wait_ms: u32,
) {
    let token = request.op.key().expect("the request has a key").token;
    // The ring may have changed while the write waited.
    let replica_set = cx.view.replica_set(place.partition).unwrap_or(place.replica_set);
    let place = KeyPlacement { replica_set, ..place };
    let holds_key = makes_others_wait(&request) && !matches!(asked, Asked::Unordered(_))
        || asked == Asked::EarlierAttempts && !convergent::is_retry(&request);
    let admission = if wait_ms == 0 {
        // The client has timed out and may have retried at another replica.
        Err(Fault::TimedOut)
    } else {
        lead::coordinate(cx, origin, place, &mut request, asked.clone(), hlc)
    };
    if holds_key && !matches!(admission, Ok(Admission::Asking)) {
        cx.queues.unblock_clients(origin, token);
    }
    match admission {
        Ok(Admission::Done | Admission::Asking) => {}
        Ok(Admission::Blocked) => {
            let pre_read = PreRead { origin, request, place, asked, hlc, wait_ms };
            cx.park(token, Waiting::Suspended(Box::new(pre_read)));
        }
        Err(fault) if matches!(asked, Asked::Unordered(_)) => {
            let request_id = request.request_id.unwrap_or_else(|| cx.new_request_id());
            let detail = format!("neither the log nor this site confirmed it ({})", fault.code());
            cx.fail(origin, Fault::OutcomeUnknown { request_id, detail });
        }
        Err(fault) => late_writes::fail_or_forward(cx, Routing { origin, place }, request, fault),
    }
}

/// Merges the local object with the one found on other replicas.
pub(crate) fn merge_pre_read(
    cx: &mut Context<'_>,
    partition: PartitionId,
    key: &Key,
    is_deletion: bool,
    mut local: Versions,
    found: Object,
) -> Versions {
    if is_deletion {
        // Everything is about to be deleted, so store nothing; the disk may be full.
        let owned = cx.partitions.owned(partition).expect("a leader owns the partition");
        return Versions {
            object: reconcile(&owned.fill_context(key.token, local.object), &found),
            ..local
        };
    }
    if key.bucket == CHUNK_BUCKET || cx.view.is_convergent(key.bucket) {
        // The context matters even if no entry changes: a third replica may hold what it covers.
        let owned = cx.partitions.owned(partition).expect("a leader owns the partition");
        let object = reconcile(&owned.fill_context(key.token, local.object.clone()), &found);
        if object.dots().eq(local.object.dots()) {
            return Versions { object, ..local };
        }
    } else if found.dots().eq(local.object.dots()) {
        found.ctx.pending_markers().for_each(|marker| local.object.ctx.raise_to(marker));
        return local;
    }
    let item = ReplicaItem::of_state(key.clone(), found);
    match serve::absorb(cx, partition, Some(local.object.clone()), item) {
        Some(record) => {
            sometimes!("a pre-read found a value that the leader lacked");
            let object = record.object.clone();
            let depends_on = cx.partitions.store(cx.table, [Box::new(record)].into(), None);
            Versions { object, depends_on }
        }
        None => local,
    }
}

impl PendingWrite {
    fn new(view: &ShardView, request: &Request) -> Self {
        let is_convergent = request.op.bucket().is_some_and(|bucket| view.is_convergent(bucket));
        Self {
            request: Box::new(request.clone()),
            owner: PreReadOwner::Write,
            inquiry: Inquiry::Optional,
            spare_ms: 0,
            is_convergent,
            name: None,
            applied_by: Vec::new(),
            hlc: None,
        }
    }

    /// Whether the level of the write lets it wait for the locks of transactions.
    pub(crate) fn awaits_intents(&self, view: &ShardView, replicas: &[NodeId]) -> bool {
        Quorum::new(view, Demand::of_write(&self.request), replicas).awaits_intents()
    }

    /// The token of the write's key.
    pub(crate) fn token(&self) -> Token {
        self.request.op.key().expect("the request has a key").token
    }

    /// The write's request id, which a replica may already know, unless it has said so. Without
    /// one, 0 asks it for its open rounds of the log.
    pub(crate) fn id(&self, replica: NodeId) -> Option<RequestId> {
        let id = self.request.request_id.filter(|_| !self.applied_by.contains(&replica));
        id.or((!self.is_convergent).then_some(RequestId(0)))
    }

    /// Notes that a replica has applied an attempt. Returns whether its object is still wanted: a
    /// batch cannot move to that replica, which may not hold its other keys.
    pub(crate) fn note_applied(&mut self, node: NodeId) -> bool {
        self.applied_by.extend(self.name.map(|_| node));
        self.name.is_some()
    }

    /// Adds a retry marker to the object of a replica that has applied an attempt, so that the
    /// leader writes nothing new.
    pub(crate) fn mark(&self, from: NodeId, object: &mut Object) {
        if let Some(name) = self.name.filter(|_| self.applied_by.contains(&from)) {
            object.ctx.mark_duplicate(name);
        }
    }

    /// Whether the write needs every replica's context even if their siblings agree. That is so if
    /// the write removes versions that it does not outrank, or if a replica has its retry marker.
    pub(crate) fn needs_contexts(&self) -> bool {
        let edit = ConvergentWrite::of(&self.request.op).map(|write| &write.edit);
        matches!(self.request.op, Op::Delete { .. })
            || !self.applied_by.is_empty()
            || self.is_convergent
                && edit.is_none_or(|edit| edit.is_removal() || edit.needed_kind().is_none())
    }

    /// Whether the write needs only dots, not values. The reset of a counter records its shares.
    pub(crate) fn needs_no_value(&self) -> bool {
        matches!(self.request.op, Op::Delete { .. })
            && !self.request.previous
            && !self.is_convergent
    }

    /// Resumes the write with the object that a quorum returned.
    pub(crate) fn on_found(
        self,
        cx: &mut Context<'_>,
        routing: Routing,
        deadline: Deadline,
        found: Object,
    ) {
        if self.owner == PreReadOwner::Batch {
            return self.notify_batch(cx, routing, Ok(found));
        }
        let hlc = self.hlc;
        let request = self.resume(cx.now.mono, deadline);
        resume_at(cx, routing, request, Asked::Versions(found), hlc);
    }

    /// Too few replicas answered, for this reason.
    pub(crate) fn on_failed(
        self,
        cx: &mut Context<'_>,
        routing: Routing,
        deadline: Deadline,
        fault: Fault,
    ) {
        if self.owner == PreReadOwner::Batch {
            return self.notify_batch(cx, routing, Err(Nack::Expired));
        }
        let (token, inquiry) = (self.token(), self.inquiry);
        let request = self.resume(cx.now.mono, deadline);
        if inquiry == Inquiry::Exclusive {
            cx.fail(routing.origin, fault);
            cx.queues.unblock_clients(routing.origin, token);
        } else if request.left_ms == 0 || inquiry == Inquiry::Required {
            cx.fail(routing.origin, fault);
        } else {
            sometimes!("a write went ahead after its pre-read found no majority");
            resume(cx, routing, request, Asked::Unanswered);
        }
    }

    /// Handles a write that another replica has already applied. Applying it again would remove
    /// later writes.
    pub(crate) fn on_done(self, cx: &mut Context<'_>, routing: Routing, deadline: Deadline) {
        if self.owner == PreReadOwner::Batch {
            return self.notify_batch(cx, routing, Err(Nack::AlreadyApplied));
        }
        let token = self.token();
        let request = self.resume(cx.now.mono, deadline);
        let holds_key = makes_others_wait(&request);
        late_writes::forward_applied(cx, routing, request);
        if holds_key {
            cx.queues.unblock_clients(routing.origin, token);
        }
    }

    /// Acknowledges the read to its batch, once this node's replica has merged what was `found`.
    fn notify_batch(
        self,
        cx: &mut Context<'_>,
        Routing { origin, place }: Routing,
        found: Result<Object, Nack>,
    ) {
        let (Origin::Peer { call, .. }, Op::Get { key }) = (origin, self.request.op) else {
            unreachable!("a batch reads on behalf of its own operation");
        };
        // Without the marker, the leader would repeat what a replica is known to have applied.
        let is_marked = |it: &Object| self.name.is_some_and(|name| it.ctx.get(name) != 0);
        let may_go_on = self.applied_by.is_empty() || found.as_ref().is_ok_and(is_marked);
        let message = match if may_go_on { found } else { Err(Nack::AlreadyApplied) } {
            Err(why) => Message::ReplicateAck { call, refusal: Some(why) },
            Ok(object) => {
                let (left_ms, item) = (self.request.left_ms, ReplicaItem::of_state(key, object));
                Message::merge(call, place.partition, left_ms, vec![item], Cause::ReadRepair)
            }
        };
        cx.send_local(Seq(0), message);
    }

    /// Returns the write request with `left_ms` set to its remaining timeout. The write times out
    /// `spare_ms` after `deadline`, which is the deadline of the preceding read.
    fn resume(self, now: Mono, deadline: Deadline) -> Box<Request> {
        let mut request = self.request;
        request.left_ms = Deadline::after(deadline.at(), self.spare_ms).left_ms(now);
        request
    }
}
