//! Quorum reads with read repair (`shard/PROTOCOLS.md`, part 1).
//!
//! The first replica answers in full; the others may send a digest of a large value. Only answers
//! from Ready replicas count, so a replica that lost data can never make a key look absent. A slow
//! replica is hedged once and then bypassed. A read applies no write, so all its failures are
//! refusals.
//!
//! `session.rs` adds the session guarantees, `outline.rs` the reads that show no value, and
//! `expired.rs` what a strict read does with an expired value.

pub(crate) mod confirm;
pub(crate) mod count;
mod errors;
mod expired;
mod joint;
pub(crate) mod occupancy;
mod outline;
mod partition_query;
mod repair;
pub(crate) mod scan;
mod session;
pub(crate) mod survey;

use bytes::Bytes;

use super::dedup::late_writes::LATE_MS;
use super::holds;
use super::serve::{self, Local, OUTLINE_ONLY, digest};
use super::write::pre_read::PendingWrite;
use crate::api::collect::Moment;
use crate::api::collection::Kind;
use crate::api::convergent::entries;
use crate::api::deadline::Deadline;
use crate::api::shown::shown_at;
use crate::api::{Fault, Observation, Read, Reply, Request, RequestId, Variation};
use crate::causality::{
    Dot, Dots, NodeId, Object, PartitionClock, VersionVector, encode_context, reconcile,
};
use crate::hash::{BucketId, Key, PartitionId};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::collector::CallState::Answered;
use crate::shard::calls::{
    CallState, Collector, Context, Event, Next, Operation, OperationId, Patience, Remedy,
    Responder, order,
};
use crate::shard::protocol::confirm::version_digest;
use crate::shard::protocol::{Late, Message, Nack, Origin, ReadAnswer, Seq, Witness};
use crate::shard::replica::{Keys, Partition};
use crate::shard::view::{Demand, KeyPlacement, Quorum, Routing, ShardView};
use crate::time::Mono;
use expired::LogRead;

/// Every replica sends payloads up to this many bytes in its first answer; only one sends larger
/// ones.
const FULL_UP_TO: u32 = 4 * 1024;

/// A read of one key that waits for answers.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub(crate) struct ReadOp {
    id: OperationId,
    origin: Origin,
    key: Key,
    place: KeyPlacement,
    consistency: Demand,
    /// Whether the client wants the context token.
    context: bool,
    expiry: Option<LogRead>,
    /// Set if the read must not see half of a flush.
    flush: Option<LogRead>,
    /// Whether a replica that has answered knows of a flush of the key's bucket.
    has_met_flush: bool,
    /// Whether the replicas may leave out the payloads.
    wants_outlines: bool,
    /// Replicas on which the result must be durable before the reply; 0 except at `strict`.
    durable_on: usize,
    replicas: Collector<Answer>,
    /// The newest local put that must be durable before the reply is sent.
    depends_on: Seq,
    /// The merged object that must become durable on more replicas first.
    repairing: Option<Object>,
    /// The winners that their leaders have reported as unconfirmed (`write/tentative.rs`).
    unconfirmed: Dots,
    /// Such a winner from before the present answers were asked for, which can be trusted now.
    rechecked: Option<Dot>,
    /// Whether a repair went to a replica whose state is not part of the merged object.
    has_substitutes: bool,
    /// Whether nodes outside the replica set also store the partition, because of a ring change.
    has_other_holders: bool,
    /// Whether a transaction had locked the key at this replica when the read began.
    was_locked: bool,
    /// Whether it only finds out if a write at `available` would have a majority.
    is_probe: bool,
    /// The result of a strict read, until it is durable in the second replica set of a change.
    confirming: Option<Box<joint::Confirming>>,
    /// For a read before a write, that write; `None` for a client read.
    pending_write: Option<PendingWrite>,
    /// The events of this partition that the reader's session has seen, if it has one.
    session: Option<Box<PartitionClock>>,
    /// The session's events that each replica has, by request index.
    known: Vec<PartitionClock>,
    /// The events that the session must remember from the answers.
    unsettled: PartitionClock,
    /// The delay in milliseconds before asking again, once a quorum has answered but is behind the
    /// session; 0 until then.
    behind_ms: u64,
}

/// A completed read, ready to reply.
struct Completed<'k> {
    origin: Origin,
    key: &'k Key,
    partition: PartitionId,
    deadline: Deadline,
    depends_on: Seq,
    /// Whether the client wants the context token.
    context: bool,
    expiry: Option<LogRead>,
    unsettled: PartitionClock,
    instant: Option<Moment>,
}

/// What is known about a replica's copy of the key.
#[derive(Debug)]
enum Answer {
    Object(Object),
    Digest([u8; 16]),
    /// The replica lost its record or is rebuilding; this is its surviving data.
    Unknown(Object),
    /// The replica was sent the merged object and has not acknowledged it yet.
    Repairing,
    Repaired,
}

type State = CallState<Answer>;

/// Starts a client read.
pub(crate) fn begin(cx: &mut Context<'_>, origin: Origin, request: &Request) -> Result<(), Fault> {
    let place = cx.place_for(origin, key_of(request))?;
    begin_at(cx, origin, &place, request, None)
}

/// Reads a request's key, either to reply with it or as the first step of a write.
pub(crate) fn begin_at(
    cx: &mut Context<'_>,
    origin: Origin,
    place: &KeyPlacement,
    request: &Request,
    pending_write: Option<PendingWrite>,
) -> Result<(), Fault> {
    begin_avoiding(cx, origin, place, None, request, pending_write)
}

/// Like `begin_at`, but the replica that has just been `late` is asked last.
fn begin_avoiding(
    cx: &mut Context<'_>,
    origin: Origin,
    place: &KeyPlacement,
    late: Option<NodeId>,
    request: &Request,
    pending_write: Option<PendingWrite>,
) -> Result<(), Fault> {
    let key = key_of(request);
    let quorum = Quorum::of_read(cx.view, request, &place.replica_set)?;
    quorum.check_reachable(cx.view)?;
    // A strict read needs its result durable on a majority, so it asks a majority regardless of
    // `r`.
    let durable_on = durable_on(cx.view, Demand::of_read(request), &place.replica_set);
    let needed = quorum.at_least(durable_on).size();
    let session = request.session.as_ref().filter(|_| pending_write.is_none());
    let session = session.map(|session| Box::new(session.seen.clone()));
    cx.latency.earn_hedge();
    let deadline = Deadline::after(cx.now.mono, request.left_ms);
    let (context, wants_context) = (request.context, request.context || pending_write.is_some());
    let full_up_to = outline::wanted_bytes(cx.view, request);
    let expiry = LogRead::for_expiry(cx.view, request);
    let owned = cx.partitions.owned(place.partition);
    let was_locked = owned.is_some_and(|owned| holds::delays_read(owned, Keys::At(key.token)));
    let is_flushing = owned.is_some_and(|owned| owned.locks.has_flush(key.bucket));
    // Fast path: one answer is enough and this replica can give it.
    if needed == 1
        && owned.is_some()
        && !((was_locked || is_flushing) && quorum.awaits_intents())
        && cx.view.serves(place.partition)
        && (durable_on == 0 || cx.view.joint_replicas(place.partition).is_none())
        && let Local::Answer(ReadAnswer::Object(object), depends_on) =
            serve::read_local(cx, place.partition, key, full_up_to, wants_context)
    {
        let (witness, clocks_at) =
            serve::session_clocks(cx, place.partition, key, session.as_deref());
        let knows = |seen| witness.as_ref().is_some_and(|witness| witness.known.lacks(seen) == 0);
        if session.as_deref().is_none_or(knows) || planted(Bug::SessionIgnored) {
            Completed {
                depends_on: depends_on.max(clocks_at),
                expiry,
                unsettled: witness.map(|witness| witness.unsettled).unwrap_or_default(),
                instant: lone_instant(cx, place),
                ..Completed::new(origin, key, place.partition, deadline, context)
            }
            .show(cx, place, object, pending_write);
            return Ok(());
        }
    }
    let operation = ReadOp {
        id: cx.operations.open(),
        origin,
        key: key.clone(),
        place: *place,
        consistency: Demand::of_read(request),
        context,
        expiry,
        flush: LogRead::of(request).filter(|_| pending_write.is_none() && quorum.awaits_intents()),
        has_met_flush: false,
        durable_on,
        wants_outlines: full_up_to == OUTLINE_ONLY,
        replicas: Collector::new(order::for_read(cx, quorum, late), deadline),
        depends_on: Seq(0),
        repairing: None,
        unconfirmed: Dots::new(),
        rechecked: None,
        has_substitutes: false,
        has_other_holders: cx.view.holders(place.partition).len() > place.replica_set.len(),
        was_locked,
        is_probe: request.variation == Some(Variation::BeforeWrite),
        confirming: None,
        pending_write,
        session,
        known: Vec::new(),
        unsettled: PartitionClock::new(),
        behind_ms: 0,
    };
    cx.start(operation.id, Box::new(operation), ReadOp::ask_first);
    Ok(())
}

impl Operation for ReadOp {
    type Owner = ();

    fn wake(&self) -> Mono {
        self.replicas.wake()
    }

    fn step(mut self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        match event {
            Event::Answer(
                by,
                Message::ReadReply { answer, witness, is_unconfirmed, is_flushing, .. },
            ) => {
                self.has_met_flush |= is_flushing;
                self.note_unconfirmed(&answer, is_unconfirmed);
                self.on_answer(cx, by, answer, witness)
            }
            Event::Answer(by, Message::ReplicateAck { refusal, .. }) => {
                self.on_ack(cx, by, refusal)
            }
            Event::Timer => self.on_timer(cx),
            Event::ViewChange => {
                self.replicas.retain_candidates(|node| cx.view.reaches(node));
                self.replicas.lose_unreachable(cx.view);
                self.advance(cx)
            }
            Event::RingChange => self.on_ring_change(cx),
            Event::Answer(..) => Some(self),
        }
    }
}

impl ReadOp {
    pub(crate) fn bucket(&self) -> BucketId {
        self.key.bucket
    }

    /// Asks the first replicas, and waits for them.
    fn ask_first(self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let mut operation = self.advance(cx)?;
        operation.replicas.plan_hedge(cx);
        Some(operation)
    }

    /// Records one replica's answer.
    fn on_answer(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        by: Responder,
        mut answer: ReadAnswer,
        witness: Option<Box<Witness>>,
    ) -> Next<Self> {
        let now = cx.now.mono;
        if self.pending_write.is_some() && self.replicas.is_expired(now) {
            // This node was paused, so the answers may be stale.
            return self.fail(cx);
        }
        let Some(call) = self.replicas.call_of(by) else { return Some(self) };
        let is_stale = self.pending_write.is_some() && now.ms_since(call.sent) >= LATE_MS.into();
        if is_stale && self.was_locked {
            let replicas = order::for_read(cx, self.quorum(cx.view), None);
            return self.restart(cx, replicas);
        }
        if !call.is_open() || is_stale {
            return Some(self);
        }
        cx.latency.record_read(by.from, call.sent, now);
        if answer == ReadAnswer::Refused(Nack::AlreadyApplied)
            && let Some(pending_write) = &mut self.pending_write
        {
            if pending_write.note_applied(by.from) {
                self.ask_again(cx, by.request_index, u32::MAX);
                return self.advance(cx);
            }
            self.pending_write.take()?.on_done(cx, self.routing(), self.replicas.deadline());
            return None;
        }
        if let (Some(write), ReadAnswer::Object(object)) = (&self.pending_write, &mut answer) {
            write.mark(by.from, object);
        }
        call.state = answer.into();
        self.record_session_clocks(by.request_index, witness);
        self.advance(cx)
    }

    /// Handles a replica's acknowledgement or refusal of a read repair.
    fn on_ack(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        by: Responder,
        refusal: Option<Nack>,
    ) -> Next<Self> {
        if let Some(confirming) = &mut self.confirming {
            confirming.on_ack(by, refusal);
        } else if let Some(call) =
            self.replicas.call_of(by).filter(|call| is_repairing(&call.state))
        {
            call.state = CallState::of(refusal, Answer::Repaired);
        } else {
            return Some(self);
        }
        self.advance(cx)
    }

    /// Asks another replica because an answer is late, or fails at the deadline.
    fn on_timer(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let now = cx.now.mono;
        if self.replicas.is_expired(now) {
            return self.fail(cx);
        }
        if let Some(merged) = self.repairing.take() {
            self.repair_substitute(cx, &merged);
            return self.advance_repair(cx, merged);
        }
        if self.behind_ms > 0 && !self.replicas.has_candidates() {
            self.ask_all_again(cx);
            return self.advance(cx);
        }
        let remedy = self.replicas.on_read_overdue(cx);
        if remedy != Remedy::Wait
            && let Some(index) = self.replicas.call_next(now)
        {
            cx.counters.hedges += u64::from(remedy == Remedy::Hedge);
            sometimes!("a read was hedged because an answer was late", remedy == Remedy::Hedge);
            self.ask(cx, index, FULL_UP_TO);
        }
        let may_ask_more = self.replicas.has_candidates() || self.behind_ms > 0;
        let last = self.replicas.last().filter(|_| may_ask_more).map(|call| call.node);
        self.replicas.wait(cx, last.map_or(Patience::UntilDeadline, Patience::Read));
        self.advance(cx)
    }

    /// Asks as many replicas as needed, and replies once enough have answered.
    fn advance(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        if let Some(confirming) = self.confirming.take() {
            return self.advance_confirming(cx, confirming);
        }
        if let Some(merged) = self.repairing.take() {
            return self.advance_repair(cx, merged);
        }
        loop {
            if self.has_quorum(cx.view, is_usable) {
                return self.resolve(cx);
            }
            if self.has_quorum(cx.view, is_expected) {
                return Some(self);
            }
            let Some(index) = self.replicas.call_next(cx.now.mono) else {
                return self.repair_lost(cx);
            };
            self.ask(cx, index, if index == 0 { u32::MAX } else { FULL_UP_TO });
        }
    }

    /// Asks one replica. The local replica is read without a message, unless the key is blocked.
    fn ask(&mut self, cx: &mut Context<'_>, request_index: usize, full_up_to: u32) {
        let full_up_to = if self.wants_outlines { OUTLINE_ONLY } else { full_up_to };
        self.ask_again(cx, request_index, if self.needs_only_dots() { 0 } else { full_up_to });
    }

    fn ask_again(&mut self, cx: &mut Context<'_>, request_index: usize, full_up_to: u32) {
        let now = cx.now.mono;
        let partition = self.place.partition;
        let is_hurried =
            |write: &PendingWrite| !write.awaits_intents(cx.view, &self.place.replica_set);
        let passes_lock = self.was_locked && self.pending_write.as_ref().is_some_and(is_hurried);
        // A lost record is replaced by what all the others answer, whatever the level.
        let is_settled = must_settle(self.consistency, self.quorum(cx.view)) && !passes_lock
            || self.count(is_unknown) > 0 && self.may_hear_all_replicas(cx);
        let (token, is_probe) = (self.key.token, self.is_probe);
        let is_in_doubt = |owned: &Partition| {
            is_settled
                && (owned.doubt.concerns(owned, Some(token))
                    || is_probe && owned.doubt.delays_writes(owned)
                    || holds::delays_read(owned, Keys::At(token)))
        };
        let call = &mut self.replicas[request_index];
        call.repeat(now);
        if cx.view.is_me(call.node)
            && cx.partitions.belongs_here(partition)
            && !cx.partitions.owned(partition).is_some_and(is_in_doubt)
        {
            match serve::read_for_quorum(cx, partition, &self.key, full_up_to) {
                Local::Answer(answer, depends_on) => {
                    self.note_unconfirmed(&answer, serve::is_unconfirmed(cx, partition, &answer));
                    self.has_met_flush |= serve::is_flushing(cx, partition, &self.key);
                    self.replicas[request_index].state = answer.into();
                    let (witness, clocks_at) =
                        serve::session_clocks(cx, partition, &self.key, self.session.as_deref());
                    self.depends_on = self.depends_on.max(depends_on).max(clocks_at);
                    return self.record_session_clocks(request_index, witness);
                }
                Local::Blocked => {}
            }
        }
        let node = self.replicas[request_index].node;
        let write = self.pending_write.as_ref().and_then(|write| write.id(node));
        let message = Message::Read {
            call: cx.operations.call(self.id, request_index),
            partition,
            key: self.key.clone(),
            full_up_to,
            left_ms: self.replicas.left_ms(now),
            session: self.session.clone(),
            write: write.or(is_probe.then_some(RequestId(0))),
        };
        cx.send(Seq(0), node, message.settled_if(is_settled));
    }

    /// Resolves a quorum of answers: replies if they agree, and otherwise merges and repairs.
    fn resolve(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        if self.wants_outlines {
            return self.resolve_outlines(cx);
        }
        if self.needs_only_dots()
            && let Some(pending_write) = self.pending_write.take()
        {
            // These answers carry no values, so they must not be used for read repair.
            let found = self.merged();
            pending_write.on_found(cx, self.routing(), self.replicas.deadline(), found);
            return None;
        }
        if self.pending_write.is_none() && self.has_members() && self.quorum(cx.view).is_majority()
        {
            // A removal that follows this read must find every member that it shows.
            self.consistency.is_strict = true;
            self.durable_on = durable_on(cx.view, self.consistency, &self.place.replica_set);
        }
        let first = self.first_object();
        let needs_contexts = self.pending_write.as_ref().is_some_and(|write| {
            write.needs_contexts()
                || self
                    .replicas
                    .answers()
                    .filter_map(object)
                    .any(|object| object.ctx.has_pending_markers())
        });
        if let Some(first) = first
            && !needs_contexts
            && self.agrees(first)
            && self.knows_enough()
            && let Answered(Answer::Object(object)) = &mut self.replicas[first].state
        {
            let object = std::mem::take(object);
            self.repair_unknown(cx, &object);
            return self.conclude(cx, object);
        }
        // With only digests, fetch one object. Otherwise fetch all, since their contexts are
        // needed.
        let most = if first.is_some() { usize::MAX } else { 1 };
        if self.ask_in_full(cx, most) {
            return self.advance(cx);
        }
        if planted(Bug::TornFill) {
            self.fill_again(cx);
        }
        let merged = self.merged();
        if !self.knows_enough() {
            return self.catch_up(cx);
        }
        sometimes!("a read in a session was satisfied by a later answer", self.behind_ms > 0);
        self.repair(cx, merged, false)
    }

    /// The request index of the first answer with an object.
    fn first_object(&self) -> Option<usize> {
        self.replicas.iter().position(|call| matches!(call.answer(), Some(Answer::Object(_))))
    }

    /// Discards all answers, also those in flight, and turns to these replicas.
    fn restart(mut self: Box<Self>, cx: &mut Context<'_>, nodes: Vec<NodeId>) -> Next<Self> {
        self.id = cx.operations.open();
        self.replicas.restart(nodes);
        self.known.clear();
        (self.repairing, self.confirming, self.behind_ms) = (None, None, 0);
        self.unconfirmed.clear();
        cx.start(self.id, self, Self::ask_first);
        None
    }

    /// Whether an answer has members of a convergent set or hash.
    fn has_members(&self) -> bool {
        let objects = self.replicas.answers().filter_map(object);
        if planted(Bug::MemberShownBeforeRepair) {
            return false;
        }
        objects
            .flat_map(|object| &object.entries)
            .any(|entry| entries::kind_of(entry) != Kind::String)
    }

    /// Handles a shortage of usable answers. If some replicas lost their record and all the others
    /// answer, the lost records are repaired first. Otherwise the read fails.
    fn repair_lost(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let may_repair = self.count(is_unknown) > 0 && self.count(is_expected) > 0;
        let may_count = |state: &State| is_expected(state) || is_unknown(state);
        if !may_repair || !self.has_quorum(cx.view, may_count) {
            return self.fail(cx);
        }
        if self.replicas.is_waiting() {
            return Some(self);
        }
        if self.wants_outlines {
            return self.restart_with_values(cx);
        }
        if self.ask_in_full(cx, usize::MAX) {
            return self.advance(cx);
        }
        if !self.has_all_replicas() {
            return self.fail(cx);
        }
        if self.needs_only_dots() {
            return self.resolve(cx);
        }
        self.durable_on = self.quorum(cx.view).size();
        let merged = self.merged();
        if !self.knows_enough() {
            return self.catch_up(cx);
        }
        self.repair(cx, merged, true)
    }

    /// Requests the full object from up to `most` replicas that sent a digest. Returns whether
    /// there were any.
    fn ask_in_full(&mut self, cx: &mut Context<'_>, most: usize) -> bool {
        let digests: Vec<usize> = (0..self.replicas.len())
            .filter(|&index| matches!(self.replicas[index].state, Answered(Answer::Digest(_))))
            .take(most)
            .collect();
        for &request_index in &digests {
            self.ask_again(cx, request_index, u32::MAX);
        }
        !digests.is_empty()
    }

    /// Refills the local object with the current clock. Only a planted bug does this.
    fn fill_again(&mut self, cx: &Context<'_>) {
        let me = cx.view.me();
        for call in self.replicas.iter_mut().filter(|call| Some(call.node) == me) {
            if let (Answered(Answer::Object(object)), Some(owned)) =
                (&mut call.state, cx.partitions.owned(self.place.partition))
            {
                *object = owned.fill_context(self.key.token, std::mem::take(object));
            }
        }
    }

    /// Whether the read needs only dots, not values.
    fn needs_only_dots(&self) -> bool {
        self.pending_write.as_ref().is_some_and(PendingWrite::needs_no_value)
    }

    /// Merges all answers. Surviving data on a replica that lost records may not show what it
    /// replaced, so it counts only once every replica has answered.
    fn merged(&self) -> Object {
        let has_all_replicas = self.has_all_replicas();
        let counts = |answer: &&Answer| has_all_replicas || !matches!(answer, Answer::Unknown(_));
        let objects = self.replicas.answers().filter(counts).filter_map(object);
        objects.fold(Object::default(), |merged, object| reconcile(&merged, object))
    }

    /// Whether all answers have the same siblings as the answer at index `first`.
    fn agrees(&self, first: usize) -> bool {
        let Some(visible) = self.replicas[first].answer().and_then(object) else {
            return false;
        };
        let mut shown_digest = None;
        self.replicas.answers().all(|answer| match answer {
            Answer::Object(object) => self.is_same(object, visible),
            Answer::Digest(theirs) => {
                theirs == shown_digest.get_or_insert_with(|| digest(visible.dots()))
            }
            Answer::Unknown(left) => reconcile(visible, left).dots().eq(visible.dots()),
            Answer::Repairing | Answer::Repaired => true,
        })
    }

    /// Whether a replica's object matches the result. If a strict read finds nothing, the contexts
    /// must match too: a replica that missed the delete could still receive the value and show it
    /// to the next read.
    fn is_same(&self, object: &Object, visible: &Object) -> bool {
        let is_gone = self.durable_on > 0 && visible.entries.is_empty();
        object.dots().eq(visible.dots()) && (!is_gone || object.ctx == visible.ctx)
    }

    fn show(self, cx: &mut Context<'_>, object: Object) -> Next<Self> {
        let Self { origin, ref key, ref place, depends_on, context, expiry, unsettled, .. } = self;
        let deadline = self.replicas.deadline();
        if let Some(log) = self.flush.filter(|_| self.has_met_flush && !object.entries.is_empty()) {
            sometimes!("a read met a flush, and was passed to the log");
            log.read(cx, origin, key, deadline, unsettled);
            return None;
        }
        let (partition, instant) = (place.partition, None);
        let completed = Completed {
            origin,
            key,
            partition,
            deadline,
            depends_on,
            context,
            expiry,
            unsettled,
            instant,
        };
        completed.show(cx, place, object, self.pending_write);
        None
    }

    fn routing(&self) -> Routing {
        Routing { origin: self.origin, place: self.place }
    }

    fn quorum<'a>(&'a self, view: &'a ShardView) -> Quorum<'a> {
        Quorum::new(view, self.consistency, &self.place.replica_set).at_least(self.durable_on)
    }

    /// Whether the replicas whose state is `wanted` are a quorum.
    fn has_quorum(&self, view: &ShardView, wanted: impl Fn(&State) -> bool) -> bool {
        self.quorum(view).is_met(|node| self.is(node, &wanted))
    }

    fn is(&self, node: NodeId, wanted: impl Fn(&State) -> bool) -> bool {
        self.replicas.iter().any(|call| call.node == node && wanted(&call.state))
    }

    fn count(&self, wanted: impl Fn(&State) -> bool) -> usize {
        self.replicas.iter().filter(|call| wanted(&call.state)).count()
    }
}

impl<'k> Completed<'k> {
    /// A read that depends on no put, and has nothing for a session.
    #[inline(always)]
    fn new(
        origin: Origin,
        key: &'k Key,
        partition: PartitionId,
        deadline: Deadline,
        context: bool,
    ) -> Self {
        let (depends_on, expiry, unsettled, instant) = (Seq(0), None, PartitionClock::new(), None);
        Self { origin, key, partition, deadline, depends_on, context, expiry, unsettled, instant }
    }

    fn show(
        self,
        cx: &mut Context<'_>,
        place: &KeyPlacement,
        object: Object,
        pending_write: Option<PendingWrite>,
    ) {
        let Some(write) = pending_write else { return self.reply(cx, object) };
        write.on_found(cx, Routing { origin: self.origin, place: *place }, self.deadline, object);
    }

    #[inline(always)]
    fn reply(self, cx: &mut Context<'_>, object: Object) {
        let Self { origin, key, partition, deadline, depends_on, context, unsettled, .. } = self;
        if let Some(expiry) = self.expiry.filter(|_| expired::has_expired(&object, cx.now.unix_ms))
        {
            sometimes!("a strict read had the log delete an expired value");
            return expiry.read(cx, origin, key, deadline, unsettled);
        }
        let observation =
            Observation { versions: Some(version_digest(&object)), instant: self.instant };
        let merge = if object.entries.len() > 1 { cx.view.merge_rule(key) } else { None };
        // A reader that sees a merged value needs the context, so that its write replaces all
        // siblings.
        let (context, vector_clock) = if context || merge.is_some() {
            (encode_context(partition, &object.cover()).into(), object.vector_clock())
        } else {
            (Bytes::new(), VersionVector::new())
        };
        let siblings = shown_at(object, cx.now.unix_ms);
        let read = Read { siblings, context, vector_clock, unsettled, merge, observation };
        let reply = Reply::Read(read);
        cx.answer_by(origin, depends_on, reply, deadline, Late::TimedOut);
    }
}

/// The present instant, if this is the only replica.
fn lone_instant(cx: &Context<'_>, place: &KeyPlacement) -> Option<Moment> {
    let instant = Moment::AfterPut { shard: cx.id.0, seq: cx.partitions.newest.0 };
    (place.replica_set.len() == 1).then_some(instant)
}

/// Whether a replica counts towards the quorum.
fn is_usable(state: &State) -> bool {
    matches!(state, Answered(Answer::Object(_) | Answer::Digest(_)))
}

/// Whether a replica counts towards the quorum, or is expected to.
fn is_expected(state: &State) -> bool {
    is_usable(state) || matches!(state, State::Waiting)
}

fn is_usable_or_repaired(state: &State) -> bool {
    is_usable(state) || matches!(state, Answered(Answer::Repaired))
}

fn is_unknown(state: &State) -> bool {
    matches!(state, Answered(Answer::Unknown(_)))
}

fn is_repairing(state: &State) -> bool {
    matches!(state, Answered(Answer::Repairing))
}

impl From<ReadAnswer> for State {
    fn from(answer: ReadAnswer) -> Self {
        match answer {
            ReadAnswer::Object(object) => Answered(Answer::Object(object)),
            ReadAnswer::Digest(digest) => Answered(Answer::Digest(digest)),
            ReadAnswer::Unknown(left) => Answered(Answer::Unknown(left)),
            ReadAnswer::Refused(why) => Self::Refused(why),
        }
    }
}

/// Whether a read must see the writes that a majority has only voted for or prepared.
pub(crate) fn must_settle(demand: Demand, quorum: Quorum<'_>) -> bool {
    !demand.is_local() && quorum.size() > 1 || quorum.awaits_intents()
}

/// The replicas on which a result must be durable before it is shown.
fn durable_on(view: &ShardView, demand: Demand, replicas: &[NodeId]) -> usize {
    if demand.is_strict { Quorum::new(view, demand.majority(), replicas).size() } else { 0 }
}

fn key_of(request: &Request) -> &Key {
    request.op.key().expect("a read has a key")
}

/// The object in an answer, including the surviving data of a replica that lost records.
fn object(answer: &Answer) -> Option<&Object> {
    if let Answer::Object(object) | Answer::Unknown(object) = answer { Some(object) } else { None }
}
