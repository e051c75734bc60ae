//! The plain write path for PUT and DELETE (`shard/PROTOCOLS.md`, part 1).
//!
//! One Ready replica, the write's *leader*, mints the dot and replicates the write. A leader acts
//! for a single write and is not an elected primary. Once it may have minted a dot, a failure is no
//! longer a refusal: the outcome is unknown.
//!
//! `lead.rs` has the leader's phases, `inquiry.rs` decides what it asks the other replicas, and
//! `forward.rs` finds a leader if the coordinator cannot be one.

pub(crate) mod absent;
pub(crate) mod convergent;
pub(crate) mod early;
pub(crate) mod forward;
pub(crate) mod inquiry;
pub(crate) mod lead;
pub(crate) mod local_delete;
mod missing_write;
pub(crate) mod pre_read;
mod sending;
pub(crate) mod set_expiry;
pub(crate) mod sloppy_quorum;
pub(crate) mod tentative;

use bytes::Bytes;

use super::dedup::old_ids;
use super::holds::{self, LockedReplicas};
use super::key_events::{self, Intent};
use crate::api::deadline::Deadline;
use crate::api::{
    ConvergentWrite, Fault, Op, Reply, Request, RequestId, Subcode, WriteContext, WriteResult,
    Written,
};
use crate::causality::{CausalContext, Dot, NodeId, Object};
use crate::hash::{Key, PartitionId};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::redis::notifications::KeyEvent;
use crate::seq::Seq;
use crate::shard::calls::held::Wait;
use crate::shard::calls::{
    Call, Collector, Context, Event, Next, Operation, OperationId, Patience, Responder, Waiting,
    Work, order,
};
use crate::shard::protocol::{
    Late, Message, Nack, Origin, ReplicaItem, Standing, Ticket, byte, unavailable,
};
use crate::shard::replica::{Condition, Minted, Records, Write, WriteEffect};
use crate::shard::view::{Demand, KeyPlacement, Quorum, ShardView};
use crate::time::Mono;
use forward::ForwardOp;
use lead::Admitted;
use pre_read::Asked;
use sending::Sending;
use sloppy_quorum::Fallbacks;
use tentative::Tentative;

/// The request index with which the leader's own replica says that the key is free.
const OWN_REQUEST: usize = u16::MAX as usize;

/// A write at its leader, waiting for acknowledgements.
#[derive(Debug)]
pub(crate) struct WriteOp {
    id: OperationId,
    origin: Origin,
    request_id: RequestId,
    partition: PartitionId,
    consistency: Demand,
    /// The items that the replicas merge. They are kept for replicas that a ring change may add.
    items: Vec<ReplicaItem>,
    depends_on: Seq,
    /// For an early write, the put after which it leaves.
    leaves_after: Option<Seq>,
    written: Written,
    /// What the reply to a convergent write says besides.
    result: Option<WriteResult>,
    /// The other holders. The collector's timer says when to stop relying on the relays in other
    /// sites.
    replicas: Collector,
    locked: LockedReplicas,
    /// The locks that the write has met at this replica.
    wait: Option<Box<Wait>>,
    /// Set if fallback nodes may store hints in place of replicas.
    fallbacks: Option<Box<Fallbacks>>,
    /// Published when the write is acknowledged.
    key_events: Vec<KeyEvent>,
    /// Set until a peer has accepted a tentative write.
    tentative: Option<Tentative>,
}

/// The quorum that a write must reach and the reply that its sender expects.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Goal {
    pub(crate) origin: Origin,
    pub(crate) place: KeyPlacement,
    request_id: RequestId,
    needed: usize,
    consistency: Demand,
    pub(crate) left_ms: u32,
    /// Whether the reply includes the replaced value.
    pub(crate) previous: bool,
    /// Whether the reply includes the context token.
    context: bool,
    /// How the write is first sent.
    standing: Standing,
    /// The dot under which all peers have refused the write. They learn of it with the new one.
    replaces: Option<Dot>,
}

impl Goal {
    #[inline]
    fn new(admitted: &Admitted, request: &Request, request_id: RequestId) -> Self {
        let Admitted { origin, place, needed, .. } = *admitted;
        let Request { left_ms, previous, context, .. } = *request;
        let consistency = Demand::of_write(request);
        Self {
            origin,
            place,
            request_id,
            needed,
            consistency,
            left_ms,
            previous,
            context,
            standing: Standing::Durable,
            replaces: None,
        }
    }
}

/// The versions of a key that a write meets at its leader.
pub(crate) struct Versions {
    pub(crate) object: Object,
    /// The put that these versions depend on.
    pub(crate) depends_on: Seq,
}

/// What only a convergent write has.
#[derive(Debug, Default)]
struct Extras {
    /// What the reply says besides.
    result: Option<WriteResult>,
    /// The chunks that are stored with its key, and those that are replicated with it.
    records: Records,
    items: Vec<ReplicaItem>,
}

/// The result of trying to coordinate a write on this replica.
pub(crate) enum Admission {
    /// The write is in progress or has been answered.
    Done,
    /// Other replicas are being queried first; nothing was changed.
    Asking,
    /// The key is blocked; nothing was changed.
    Blocked,
}

/// Starts a client's write.
pub(crate) fn begin(
    cx: &mut Context<'_>,
    ticket: Ticket,
    mut request: Box<Request>,
) -> Result<(), Fault> {
    let key = parts(&request.op).0;
    let origin = Origin::Client(ticket);
    let place = cx.place_for(origin, key)?;
    let quorum = Quorum::of_write(cx.view, &request, &place.replica_set)?;
    let token = key.token;
    if let Op::Put { context: WriteContext::Token(bytes), .. }
    | Op::Delete { context: WriteContext::Token(bytes), .. } = &request.op
    {
        // The token is only checked here. Its leader narrows it.
        decode(place.partition, bytes)?;
    }
    quorum.check_writable(cx.view, place.partition)?;
    let mut refusal = None;
    if cx.partitions.owned(place.partition).is_some() && cx.view.serves(place.partition) {
        match lead::coordinate(cx, origin, place, &mut request, Asked::Nothing, None) {
            Ok(Admission::Done | Admission::Asking) => return Ok(()),
            Ok(Admission::Blocked) => {
                cx.park(token, Waiting::Client { ticket, request });
                return Ok(());
            }
            Err(fault) if !may_succeed_elsewhere(&fault) => return Err(fault),
            Err(fault) => refusal = Some(fault),
        }
    }
    let declined = refusal.is_some();
    let left = order::for_write(cx, quorum, declined);
    match refusal {
        Some(fault) if left.is_empty() => Err(convergent::final_fault(&request, fault)),
        Some(_) | None => {
            sometimes!("a replica that could not lead a write forwarded it", declined);
            ForwardOp::begin(cx, origin, place, request, quorum.size(), left);
            Ok(())
        }
    }
}

/// Parks a blocked write, or replies to a failed one.
pub(crate) fn park_or_fail(
    cx: &mut Context<'_>,
    origin: Origin,
    partition: PartitionId,
    request: Box<Request>,
    admission: Result<Admission, Fault>,
) {
    match admission {
        Ok(Admission::Done | Admission::Asking) => {}
        Ok(Admission::Blocked) => {
            let token = parts(&request.op).0.token;
            let waiting = match origin {
                Origin::Client(ticket) => Waiting::Client { ticket, request },
                Origin::Peer { node: from, call } => {
                    let message = Message::Forward { call, partition, request };
                    Waiting::Peer { from, message }
                }
            };
            cx.park(token, waiting);
        }
        Err(fault) => cx.fail(origin, fault),
    }
}

/// Applies a write locally and replicates it.
fn apply(cx: &mut Context<'_>, goal: Goal, write: Write, stored: Object, stored_at: Seq) {
    let token = write.key.token;
    let intent = cx.partitions.stream.wants_key_events.then(|| Intent::of(&write));
    let owned = cx.partitions.owned_mut(goal.place.partition);
    let owned = owned.expect("a leader owns the partition");
    let minted = owned.mint(stored, write, cx.now.unix_ms);
    if let Some(stamp) = minted.stamp() {
        cx.requests.insert(token, stamp, cx.own_now);
    }
    let key_events =
        intent.map(|intent| intent.events(&minted, cx.now.unix_ms)).unwrap_or_default();
    store_and_replicate(cx, goal, minted, key_events, Extras::default(), stored_at);
}

/// Stores a minted write, sends it to the other replicas, and replies once a quorum has it.
fn store_and_replicate(
    cx: &mut Context<'_>,
    goal: Goal,
    minted: Minted,
    key_events: Vec<KeyEvent>,
    Extras { result, records, mut items }: Extras,
    stored_at: Seq,
) {
    let Goal { origin, place, request_id, needed, consistency, left_ms, previous, context, .. } =
        goal;
    if previous && minted.is_repeated && minted.previous.is_none() && result.is_none() {
        if let WriteEffect::Change(record) = minted.effect {
            // The clock has gained a dot, and without its record a restart would leave a gap.
            cx.partitions.store(cx.table, [record].into(), None);
        }
        let detail =
            format!("{} the value that it replaced is no longer known", Subcode::ResultForgotten);
        return cx.fail(origin, Fault::OutcomeUnknown { request_id, detail });
    }
    let token = || {
        let owned = cx.partitions.owned(place.partition).expect("it minted this");
        minted.context(owned).encode(place.partition).into()
    };
    let written = Written {
        dot: minted.dot,
        existed: minted.existed,
        context: if context { token() } else { Bytes::new() },
        acks_home: 1,
        acks_fallback: 0,
        siblings: u32::try_from(minted.siblings).unwrap_or(u32::MAX),
        previous: minted.previous.filter(|_| previous),
    };
    let partition = place.partition;
    let is_joint = cx.view.joint_replicas(partition).is_some();
    let has_others = is_joint || place.replica_set.len() > 1;
    let wait = holds::wait_of_write(cx, partition, minted.effect.key())
        .filter(|_| Quorum::new(cx.view, consistency, &place.replica_set).awaits_intents());
    let is_early = goal.standing != Standing::Durable && !minted.is_repeated;
    let leaves_after = is_early.then(|| early::previous_put(cx, partition));
    let (depends_on, item) =
        store(cx, minted.effect, records, stored_at, has_others || wait.is_some());
    let deadline = Deadline::after(cx.now.mono, left_ms);
    let id = cx.operations.open();
    let mut tentative = None;
    if let Some(mut item) = item {
        item.dots.extend(goal.replaces);
        tentative = Tentative::open(cx, goal, item.key.token, written.dot);
        items.reserve_exact(1);
        items.insert(0, item);
    }
    if wait.is_none() && (!has_others || needed <= 1 && !is_joint) {
        if has_others {
            let replicas = &other_holders(cx, partition, deadline);
            Sending { id, partition, replicas, items: &items, depends_on, left_ms }
                .replicate(cx, false);
        }
        key_events::announce(cx, depends_on, key_events);
        let reply = Reply::of_write(written, result);
        return cx.answer_by(origin, depends_on, reply, deadline, Late::Unknown(request_id));
    }
    let operation = WriteOp {
        id,
        origin,
        request_id,
        partition,
        consistency,
        items,
        depends_on,
        leaves_after,
        written,
        result,
        replicas: other_holders(cx, partition, deadline),
        locked: LockedReplicas::default(),
        wait: wait.map(Box::new),
        fallbacks: None,
        key_events,
        tentative,
    };
    cx.start(id, Box::new(operation), WriteOp::replicate);
}

/// Stores a write with other records. Returns its put, and its item if the caller `needs_item`.
#[inline]
fn store(
    cx: &mut Context<'_>,
    effect: WriteEffect,
    mut records: Records,
    stored_at: Seq,
    needs_item: bool,
) -> (Seq, Option<ReplicaItem>) {
    match effect {
        WriteEffect::Change(record) => {
            let owned = cx.partitions.owned(record.partition).expect("it minted this");
            let item = needs_item.then(|| owned.item(&record));
            records.push(record);
            (cx.partitions.store(cx.table, records, None), item)
        }
        WriteEffect::Nothing(item, Some(marked)) if !cx.is(Condition::DiskFull) => {
            (cx.partitions.store(cx.table, [marked].into(), None), Some(*item))
        }
        // On a full disk, leave the retry marker to the other replicas.
        WriteEffect::Nothing(item, _) => (stored_at, Some(*item)),
    }
}

fn other_holders(cx: &Context<'_>, partition: PartitionId, deadline: Deadline) -> Collector {
    let others = cx.view.holders(partition).into_iter().filter(|&node| !cx.view.is_me(node));
    Collector::of_all(others, cx.now.mono, deadline)
}

impl Operation for WriteOp {
    type Owner = ();

    fn wake(&self) -> Mono {
        let due = self.locked.wake(self.replicas.wake());
        self.fallbacks.as_ref().map_or(due, |nodes| nodes.acks.wake().min(due))
    }

    fn step(self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        match event {
            Event::Answer(by, Message::ReplicateAck { refusal, .. }) => {
                self.on_ack(cx, by, refusal)
            }
            Event::Timer => self.on_timer(cx),
            Event::ViewChange => self.on_view_change(cx),
            Event::RingChange => self.on_ring_change(cx),
            Event::Answer(..) => Some(self),
        }
    }
}

impl WriteOp {
    /// Sends the write to the other holders of its partition, and waits for them.
    fn replicate(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        if let Some(wait) = &self.wait
            && let Some(me) = cx.view.me()
        {
            self.locked.insert(me);
            let call = cx.operations.call(self.id, OWN_REQUEST);
            let left_ms = self.replicas.left_ms(cx.now.mono);
            holds::ack_later(cx, me, call, [**wait].into(), Seq(0), left_ms);
        }
        if self.tentative.is_some() {
            return self.ask_peers(cx);
        } else if self.leaves_after.is_some() {
            self.send_early(cx, Standing::Unsynced);
            self.leaves_after = None;
            return self.advance(cx);
        }
        let awaits_relays = cx.view.has_sites() && !self.consistency.is_local();
        self.sending(cx.now.mono).replicate(cx, awaits_relays);
        if awaits_relays {
            let (holders, deadline) = (&cx.view.holders(self.partition), self.replicas.deadline());
            self.replicas.wait(cx, Patience::Relays { holders, deadline });
        }
        let may_fall_back = self.consistency.allows_hints()
            && cx.view.layout().is_some_and(|layout| layout.roles.len() > self.replicas.len() + 1);
        self.fallbacks = may_fall_back.then(|| Box::new(Fallbacks::new(cx, &self.replicas)));
        // Do not wait for unreachable replicas if a fallback node can take their place.
        if may_fall_back { self.on_view_change(cx) } else { self.advance(cx) }
    }

    fn send_early(&self, cx: &mut Context<'_>, standing: Standing) {
        let depends_on = self.leaves_after.unwrap_or(self.depends_on);
        Sending { depends_on, ..self.sending(cx.now.mono) }.ask(cx, standing);
    }

    fn sending(&self, now: Mono) -> Sending<'_> {
        let Self { id, partition, ref replicas, ref items, depends_on, .. } = *self;
        Sending { id, partition, replicas, items, depends_on, left_ms: replicas.left_ms(now) }
    }

    /// Starts again if the partition has other holders now. Acknowledgements stay valid.
    fn on_ring_change(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let mut others = other_holders(cx, self.partition, self.replicas.deadline());
        let is_asked = |call: &Call<()>| self.replicas.index_of(call.node).is_some();
        if others.len() == self.replicas.len() && others.iter().all(is_asked) {
            return Some(self);
        }
        sometimes!("a write in flight went on with other replicas");
        // A replica that has a lock would acknowledge under the old id.
        if std::mem::take(&mut self.locked).is_empty() {
            others.skip(|node| self.replicas.has_answered(node));
        }
        (self.id, self.replicas) = (cx.operations.open(), others);
        cx.start(self.id, self, Self::replicate);
        None
    }

    /// The quorum by the current layout, so that it stays right through a ring change.
    fn quorum<'a>(&self, view: &'a ShardView) -> Quorum<'a> {
        let quorum = Quorum::new(view, self.consistency, view.replicas(self.partition));
        quorum.joint_with(view.joint_replicas(self.partition))
    }

    /// How many more nodes the write needs, besides this one and those for which `has` holds.
    fn missing(&self, view: &ShardView, has: impl Fn(&Collector, NodeId) -> bool) -> usize {
        self.quorum(view).missing(|node| view.is_me(node) || has(&self.replicas, node))
    }

    /// Whether the reply must wait for the end of a transaction.
    fn is_locked(&self, view: &ShardView) -> bool {
        let delay = |set| self.locked.delay(view, self.consistency, set, &self.replicas);
        !self.locked.is_empty()
            && (delay(view.replicas(self.partition))
                || view.joint_replicas(self.partition).is_some_and(delay))
    }

    /// Handles an acknowledgement or refusal from a replica or fallback node.
    fn on_ack(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        by: Responder,
        refusal: Option<Nack>,
    ) -> Next<Self> {
        if refusal.is_none() && self.locked.remove(by.from) {
            return self.advance(cx);
        }
        if matches!(refusal, Some(Nack::Outranked(_))) && self.tentative.is_none() {
            self.sending(cx.now.mono).send_directly(cx, |node| node == by.from);
            return Some(self);
        }
        if by.request_index >= self.replicas.len()
            && let Some(fallbacks) = &mut self.fallbacks
        {
            fallbacks.on_ack(by, refusal);
            return self.advance(cx);
        }
        if !self.locked.record(&mut self.replicas, by, refusal) {
            sometimes!("a repeated acknowledgement counted once");
            return Some(self);
        }
        cx.time_answer(Work::Write, by.from, self.replicas[by.request_index].sent);
        if planted(Bug::RelayVouchesForSite) && !cx.view.is_near(by.from) {
            self.replicas.skip(|node| !cx.view.is_near(node));
        }
        self.advance(cx)
    }

    /// Bypasses silent relays, turns to fallback nodes for silent replicas, or gives up at the
    /// deadline. The write may still spread.
    fn on_timer(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let now = cx.now.mono;
        if self.replicas.is_expired(now) {
            sometimes!("a write was unknown at its deadline");
            return self.give_up(cx);
        }
        let partition = self.partition;
        let keys = self.items.iter().map(|item| (partition, item.key.token));
        if self.locked.preempt_if_due(cx, keys, self.replicas.deadline()) {
            return Some(self);
        }
        let is_busy = self.replicas.awaits_busy(cx, Work::Write);
        if self.replicas.is_overdue(now) && is_busy {
            self.replicas.postpone(cx);
        } else if self.replicas.is_overdue(now) {
            self.replicas.wait(cx, Patience::UntilDeadline);
            sometimes!("a write bypassed a silent relay");
            let view = cx.view;
            let is_bypassed = |node| {
                if planted(Bug::RelayNeverBypassed) {
                    return false;
                }
                !view.is_near(node)
            };
            self.sending(now).send_directly(cx, is_bypassed);
            return Some(self);
        }
        if let Some(fallbacks) = &mut self.fallbacks {
            fallbacks.on_timer(cx, is_busy);
        }
        self.advance(cx)
    }

    /// Stops waiting for nodes that became unreachable.
    fn on_view_change(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        self.replicas.lose_unreachable(cx.view);
        if let Some(fallbacks) = &mut self.fallbacks {
            fallbacks.acks.lose_unreachable(cx.view);
        }
        self.advance(cx)
    }

    fn advance(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        if self.tentative.is_some() {
            return self.await_verdict(cx);
        }
        let hinted =
            self.fallbacks.as_ref().map_or(0, |fallbacks| fallbacks.acks.answers().count());
        let missing = self.missing(cx.view, Collector::has_answered).saturating_sub(hinted);
        let mut has_quorum = missing == 0;
        if planted(Bug::QuorumOneShort) {
            has_quorum |= missing == 1 && !self.replicas.iter().all(Call::is_waiting);
        }
        if has_quorum {
            if self.is_locked(cx.view) {
                self.locked.on_delay(cx, self.replicas.deadline());
                return Some(self);
            }
            let has = |node| cx.view.is_me(node) || self.replicas.has_answered(node);
            let home = self.quorum(cx.view).count(has);
            if home > 1
                && let Some(owned) = cx.partitions.owned_mut(self.partition)
            {
                owned.tentative.on_acknowledged(self.written.dot);
            }
            let is_synced = self.depends_on <= cx.loopback.durable();
            sometimes!("a peer had a SET on disk before its leader", home > 1 && !is_synced);
            sometimes!("a sloppy write was acknowledged with the help of hints", hinted > 0);
            (self.written.acks_home, self.written.acks_fallback) = (byte(home), byte(hinted));
            if planted(Bug::SloppyCountedAsHome) {
                (self.written.acks_home, self.written.acks_fallback) = (byte(home + hinted), 0);
            }
            key_events::announce(cx, self.depends_on, self.key_events);
            let reply = Reply::of_write(self.written, self.result);
            let late = Late::Unknown(self.request_id);
            let depends_on =
                if planted(Bug::ReplyBeforeLeaderSyncs) { Seq(0) } else { self.depends_on };
            cx.answer_by(self.origin, depends_on, reply, self.replicas.deadline(), late);
            return None;
        }
        let mut waiting = 0;
        if let Some(mut fallbacks) = self.fallbacks.take() {
            fallbacks.ask(cx, self.sending(cx.now.mono), missing);
            waiting = fallbacks.acks.waiting().count();
            self.fallbacks = Some(fallbacks);
        }
        if hinted + waiting < self.missing(cx.view, Collector::counts_on) {
            sometimes!("a write was unknown when too few replicas were left");
            return self.give_up(cx);
        }
        Some(self)
    }

    fn give_up(&mut self, cx: &mut Context<'_>) -> Next<Self> {
        self.leave_unconfirmed(cx);
        if self.is_locked(cx.view) && self.missing(cx.view, Collector::has_answered) == 0 {
            let (request_id, detail) = (self.request_id, LockedReplicas::DETAIL.into());
            return cx.abort(self.origin, Fault::OutcomeUnknown { request_id, detail });
        }
        let quorum = self.quorum(cx.view);
        let needed = 1 + self.missing(cx.view, |_, _| false);
        let counted = self.replicas.iter().filter(|call| quorum.includes(call.node));
        let durable = if self.consistency.is_by_site() {
            // Acknowledgements beyond the majority of a site make up for no other site.
            (needed - 1).saturating_sub(self.missing(cx.view, Collector::has_answered))
        } else {
            counted.clone().filter_map(Call::answer).count()
        };
        let all = counted.chain(self.fallbacks.iter().flat_map(|fallbacks| fallbacks.acks.iter()));
        let problems: Vec<String> = all.filter_map(|call| call.problem(cx.view)).collect();
        let detail = format!(
            "the coordinator wrote it, but too few other replicas acknowledged it ({durable} of \
             {} required): {}",
            needed - 1,
            problems.join(", ")
        );
        let mut fault = Fault::OutcomeUnknown { request_id: self.request_id, detail };
        if planted(Bug::RefusedButApplied) {
            fault = unavailable(needed, durable, &problems);
        }
        cx.abort(self.origin, fault)
    }
}

/// The key, value and context of a write.
#[expect(clippy::wildcard_enum_match_arm, reason = "the caller matched a write of one key")]
pub(crate) fn parts(op: &Op) -> (&Key, Option<&Bytes>, &WriteContext) {
    match op {
        Op::Put { key, value, context, .. } => (key, Some(value), context),
        Op::Delete { key, context } => (key, None, context),
        Op::Expire { key, .. } => (key, None, &WriteContext::Known),
        _ if let Some(write) = ConvergentWrite::of(op) => (&write.key, None, &WriteContext::Known),
        _ => unreachable!("only writes of one key come here"),
    }
}

pub(super) fn decode(id: PartitionId, token: &[u8]) -> Result<CausalContext, Fault> {
    CausalContext::decode(id, token).map_err(|error| Fault::BadContext { text: error.to_string() })
}

/// Whether another replica might accept a write that was refused with `fault`. After
/// `RequestIdRefused`, another replica may already have applied the write and know its reply. After
/// `Overloaded`, forwarding would only overload the next replica.
pub(crate) fn may_succeed_elsewhere(fault: &Fault) -> bool {
    matches!(
        fault,
        Fault::Unavailable { .. }
            | Fault::KeyInUse
            | Fault::DiskStalled { .. }
            | Fault::NoCluster { .. }
            | Fault::DiskFull
            | Fault::OutOfMemory
            | Fault::Damaged { .. }
            | Fault::RequestIdRefused { .. }
            | Fault::ShuttingDown
    ) || old_ids::is_unknown(fault)
}
