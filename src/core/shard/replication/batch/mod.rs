//! Atomic batches whose keys are all replicated on one node.
//!
//! The batch's leader is a replica of every key. Its shards lock their keys in ascending order,
//! write them as one atomic WAL group, and unlock. Every other replica is then sent the items that
//! it owns and does the same. The batch is acknowledged when, in each replica set, as many replicas
//! as the consistency level requires have all their items on stable storage.
//!
//! `view/plan/batches.rs` decides which batches take this path. Nearly all that have no such leader
//! are transactions, and `parts.rs` writes the rest.
//!
//! Messages between the shards of a node are never lost or duplicated, and the shards crash
//! together. So nothing here is retried, and locks need no timeout: every batch is either applied
//! or released. If a `Release` overtakes its `Hold`, the response to the `Hold` triggers another
//! `Release`.

pub(crate) mod locks;
mod parts;
mod pre_read;
pub(crate) mod replay;
mod run;

use std::collections::BTreeSet;

use super::dedup::{marker_limit, old_ids};
use super::holds::LockedReplicas;
use super::key_events::of_batch_item;
use super::write::forward::ForwardOp;
use super::write::may_succeed_elsewhere;
use super::{key_events, relay};
use crate::api::deadline::Deadline;
use crate::api::{BatchKind, Fault, Item, Op, Reply, Request, RequestId};
use crate::causality::{Dot, NodeId};
use crate::hash::{BucketId, Key, PartitionId};
use crate::limits::BATCHES_BYTES_MAX;
use crate::marks::sometimes;
use crate::shard::calls::{
    CallState, Collector, Context, Event, Next, Operation, OperationId, Responder, order,
};
use crate::shard::protocol::{
    CallId, HoldWork, Message, Nack, Origin, ReplicaItem, Seq, Verdict, overloaded,
};
use crate::shard::view::plan::{may_be_split, possible_leaders};
use crate::shard::view::{Demand, KeyPlacement, Path, Quorum, ReplicaSet, ShardView};
use crate::time::{Hlc, Mono};
use locks::HOLD_REQUESTS;
use parts::PartsOp;
use pre_read::PreReads;

/// A batch that the shards of this node execute together.
#[derive(Debug)]
pub(crate) struct BatchOp {
    id: OperationId,
    goal: Goal,
    /// Bytes of the batch's keys and values.
    bytes: usize,
    deadline: Deadline,
    /// The shards that take part, in ascending order.
    parts: Vec<Part>,
    stage: Stage,
    /// The parts that have met the lock of a transaction, less those that are free again. A part's
    /// two reports may come in either order.
    locked_parts: i8,
    /// The parts that have yet to report as durable, after the verdict on a run.
    unsynced_parts: usize,
    /// The request index of the first replica. Answers from before a ring change lie below it.
    first_replica_request: usize,
}

/// One shard's share of a batch.
#[derive(Debug)]
struct Part {
    /// One of that shard's partitions, used to route messages to it.
    partition: PartitionId,
    /// The work, until it is sent with the lock request.
    work: Option<HoldWork>,
}

/// This node's role in a batch.
#[derive(Debug)]
enum Goal {
    /// This node is the leader of a client's batch.
    Write(Box<Writing>),
    /// This node merges a batch replicated by another leader.
    Merge {
        node: NodeId,
        call: CallId,
        /// The first event of a run, by which a second copy of its message is recognised.
        run: Option<(PartitionId, Dot)>,
    },
}

/// A client's batch.
#[derive(Debug)]
struct Writing {
    /// `None` once the client has been answered; replication still continues.
    origin: Option<Origin>,
    request_id: RequestId,
    bucket: Option<BucketId>,
    count: u32,
    /// The distinct replica sets of the keys. The batch needs a quorum of each.
    replica_sets: Vec<ReplicaSet>,
    consistency: Demand,
    needs_markers: bool,
    /// The items that the other replicas merge. They are kept for replicas that a ring change may
    /// add.
    items: Vec<(PartitionId, ReplicaItem)>,
    locked: LockedReplicas,
    /// Set for a run, until it has its verdict.
    run: Option<run::Asked>,
    /// The resulting dots, if a session needs them.
    events: Option<Vec<(PartitionId, Dot)>>,
    /// The request to forward if a local shard refuses, and the nodes that could take it.
    elsewhere: Option<Box<(KeyPlacement, Request, Vec<NodeId>)>>,
}

/// The phase of a batch.
#[derive(Debug)]
enum Stage {
    /// Catching up on the keys that get a TTL. Nothing is locked yet.
    Reading(PreReads),
    /// Locking: the shards up to `last` hold their locks or have been asked to.
    Locking { last: usize },
    /// Writing: `left` shards have not yet reported their part.
    Applying { left: usize, items: Vec<(PartitionId, ReplicaItem)> },
    /// Replicating: the other replicas have been sent their items.
    Replicating { replicas: Collector },
    /// All peers have refused a run, and its withdrawal is not durable yet.
    Withdrawing,
    /// A merge is durable, and its last acknowledgement waits for a transaction.
    Held,
}

/// Starts a client's batch.
pub(crate) fn begin(
    cx: &mut Context<'_>,
    origin: Origin,
    mut request: Request,
) -> Result<(), Fault> {
    if run::is_run(cx, &request) {
        return run::begin(cx, origin, request);
    } else if let Op::Batch { kind: kind @ BatchKind::Run, .. } = &mut request.op {
        *kind = BatchKind::Any;
    }
    let (place, replica_sets) = common_replicas(cx.view, &request)?;
    if !place.replica_set.iter().any(|&node| cx.view.reaches(node))
        && let Op::Batch { kind, .. } = request.op
        && may_be_split(&request, cx.view)
        && let parts = parts::split(cx.view, &request, kind)?
        && parts.len() > 1
    {
        check_quorums(cx, &request, &replica_sets)?;
        cx.check_clock(&request.op)?;
        parts::check_id(cx, &request, kind)?;
        PartsOp::begin(cx, origin, parts);
        return Ok(());
    }
    if place.replica_set.is_empty() {
        sometimes!("a batch was refused because no node replicates all its keys");
        return Err(Fault::NotOneGroup);
    }
    let others = order::peers(cx.view, Quorum::one(&place.replica_set));
    if cx.view.me().is_some_and(|me| place.replica_set.contains(&me)) {
        check_quorums(cx, &request, &replica_sets)?;
        if let Err(fault) = check_disk(cx, &request, &replica_sets) {
            if !others.is_empty() {
                ForwardOp::begin(cx, origin, place, Box::new(request), 1, others);
                return Ok(());
            } else if has_other_path(cx, &request) {
                return Err(fault);
            }
        }
        let elsewhere = (!others.is_empty()).then(|| (place, request.clone(), others));
        return lead_batch(cx, origin, request, elsewhere);
    }
    if others.is_empty() {
        let fault = Quorum::one(&place.replica_set).check_reachable(cx.view).err();
        return Err(fault.unwrap_or(Fault::TimedOut));
    }
    ForwardOp::begin(cx, origin, place, Box::new(request), 1, others);
    Ok(())
}

/// Whether a request is a batch that need not wait for a sick leader, because it can be a
/// transaction.
pub(crate) fn has_other_path(cx: &Context<'_>, request: &Request) -> bool {
    matches!(request.op, Op::Batch { .. }) && cx.plan_internal(request) != Path::Plain
}

/// Coordinates a batch that another node forwarded to this one.
pub(crate) fn on_forward(
    cx: &mut Context<'_>,
    origin: Origin,
    request: Request,
) -> Result<(), Fault> {
    let (place, replica_sets) = common_replicas(cx.view, &request)?;
    if cx.view.me().is_none_or(|me| !place.replica_set.contains(&me)) {
        return Err(cx.view.fault_of(Nack::NotOwner));
    }
    check_quorums(cx, &request, &replica_sets)?;
    check_disk(cx, &request, &replica_sets)?;
    lead_batch(cx, origin, request, None)
}

/// Atomically merges this node's share of a batch that another replica coordinated.
pub(crate) fn on_replicate(
    cx: &mut Context<'_>,
    (from, call): (NodeId, CallId),
    left_ms: u32,
    items: Vec<(PartitionId, ReplicaItem)>,
    is_tentative: bool,
) {
    let run = events_of(items.get(..usize::from(is_tentative)).unwrap_or_default()).pop();
    let is_same = |batch: &BatchOp| matches!(batch.goal, Goal::Merge { run: of, .. } if of == run);
    // A second copy would find the keys locked, and refuse what the first is about to accept.
    if run.is_some() && cx.operations.iter().any(is_same) {
        return;
    }
    let goal = Goal::Merge { node: from, call, run };
    let bytes = items.iter().map(|(_, item)| item_bytes(item)).sum();
    let mut keys: Vec<&Key> = items.iter().map(|(_, item)| &item.key).collect();
    keys.sort_unstable();
    if keys.is_empty() || keys.windows(2).any(|pair| pair[0] == pair[1]) {
        return cx.ack(Seq(0), from, call, Some(Nack::NotOwner));
    }
    if check_room(cx, bytes).is_err() {
        return cx.ack(Seq(0), from, call, Some(Nack::Overloaded));
    }
    let work = if is_tentative { HoldWork::Accept } else { HoldWork::Merge };
    let parts = split_by_shard(cx, items, |(partition, _)| *partition, work);
    begin_locking(cx, goal, None, bytes, left_ms, parts);
}

/// Returns the nodes that replicate every key of a batch and may lead it (possibly none), placed at
/// the first key's partition, and the batch's distinct replica sets.
fn common_replicas(
    view: &ShardView,
    request: &Request,
) -> Result<(KeyPlacement, Vec<ReplicaSet>), Fault> {
    let keys = items(&request.op).iter().map(|item| &item.key);
    let mut replica_sets: Vec<ReplicaSet> = Vec::new();
    let mut first = None;
    for key in keys.clone() {
        let KeyPlacement { partition, replica_set } = view.place(key)?;
        first.get_or_insert(partition);
        if replica_sets.iter().all(|other| other[..] != replica_set[..]) {
            Quorum::of_write(view, request, &replica_set)?;
            replica_sets.push(replica_set);
        }
    }
    let partition =
        first.ok_or_else(|| Fault::BadRequest { text: String::from("the batch has no keys") })?;
    let demand = Demand::of_write(request);
    let nodes = possible_leaders(view, demand, keys);
    if let Some(layout) = view.layout().filter(|layout| layout.stage().is_some()) {
        let ids = items(&request.op).iter().map(|item| item.key.token.partition(layout.partitions));
        replica_sets = write_sets(view, demand, ids);
    }
    Ok((KeyPlacement { partition, replica_set: ReplicaSet::new(&nodes) }, replica_sets))
}

/// The different replica sets that a write of these partitions needs a quorum of.
fn write_sets(
    view: &ShardView,
    demand: Demand,
    partitions: impl Iterator<Item = PartitionId>,
) -> Vec<ReplicaSet> {
    let mut sets: Vec<ReplicaSet> = Vec::new();
    let counts = |set: &&[NodeId]| Quorum::new(view, demand, set).binds_jointly();
    let joint = |id| view.joint_replicas(id).filter(counts);
    for set in partitions.flat_map(|id| [view.replicas(id)].into_iter().chain(joint(id))) {
        if sets.iter().all(|other| other[..] != *set) {
            sets.push(ReplicaSet::new(set));
        }
    }
    sets
}

/// Fails if one of a batch's replica sets has no quorum that is reachable and has room.
fn check_quorums(cx: &Context<'_>, request: &Request, sets: &[ReplicaSet]) -> Result<(), Fault> {
    let consistency = Demand::of_write(request);
    sets.iter().try_for_each(|set| {
        let quorum = Quorum::new(cx.view, consistency, set);
        quorum.check_reachable(cx.view)?;
        cx.lack_of_peers(quorum).map_or(Ok(()), |lack| Err(cx.refusal(lack)))
    })
}

/// Fails if this node's disk hangs and the batch does not need it.
fn check_disk(cx: &Context<'_>, request: &Request, sets: &[ReplicaSet]) -> Result<(), Fault> {
    let checks =
        sets.iter().map(|set| cx.check_disk(Quorum::new(cx.view, Demand::of_write(request), set)));
    checks.reduce(Result::or).unwrap_or(Ok(()))
}

fn lead_batch(
    cx: &mut Context<'_>,
    origin: Origin,
    request: Request,
    elsewhere: Option<(KeyPlacement, Request, Vec<NodeId>)>,
) -> Result<(), Fault> {
    cx.view.check_placement(&request.op)?;
    let bucket = request.op.bucket();
    if let Err(fault) = cx.check_clock(&request.op) {
        let (place, request, others) = elsewhere.ok_or(fault)?;
        ForwardOp::begin(cx, origin, place, Box::new(request), 1, others);
        return Ok(());
    }
    // A request without an id cannot be retried.
    let Request { request_id: given, attempt, .. } = request;
    let consistency = Demand::of_write(&request);
    let needs_markers = marker_limit::needs_marker(&request);
    let reads = PreReads::of(cx, &request);
    let request_id = given.unwrap_or_else(|| cx.new_request_id());
    let Op::Batch { items, kind } = request.op else { unreachable!("the caller matched a batch") };
    check_duplicates(&items)?;
    let bytes = items.iter().map(Item::bytes).sum();
    check_room(cx, bytes)?;
    let partitions = cx.view.require_layout()?.partitions;
    let count = u32::try_from(items.len()).unwrap_or(u32::MAX);
    let items: Vec<_> =
        items.into_iter().map(|item| (item.key.token.partition(partitions), item)).collect();
    let rid = request_id.mark();
    let parts = split_by_shard(
        cx,
        items,
        |(partition, _)| *partition,
        |items| HoldWork::Put { rid, given, attempt, kind, items },
    );
    let elsewhere = elsewhere.map(|(place, mut request, nodes)| {
        request.request_id = Some(request_id);
        Box::new((place, request, nodes))
    });
    let (origin, events) = (Some(origin), request.session.map(|_| Vec::new()));
    let (replica_sets, items) = (Vec::new(), Vec::new());
    let writing = Writing {
        origin,
        request_id,
        bucket,
        count,
        replica_sets,
        consistency,
        needs_markers,
        items,
        locked: LockedReplicas::default(),
        run: (kind == BatchKind::Run).then(run::Asked::new),
        events,
        elsewhere,
    };
    begin_locking(cx, Goal::Write(Box::new(writing)), reads, bytes, request.left_ms, parts);
    Ok(())
}

/// Fails if this many more bytes would exceed the shard's limit on batches in flight.
fn check_room(cx: &Context<'_>, bytes: usize) -> Result<(), Fault> {
    let under_way: usize = cx.operations.iter::<BatchOp>().map(|batch| batch.bytes).sum();
    if under_way > 0 && under_way + bytes > BATCHES_BYTES_MAX {
        return Err(overloaded("too many batches are in progress"));
    }
    Ok(())
}

/// Splits the work among the shards of this node.
fn split_by_shard<I>(
    cx: &Context<'_>,
    items: Vec<I>,
    partition: impl Fn(&I) -> PartitionId,
    work: impl Fn(Vec<I>) -> HoldWork,
) -> Vec<Part> {
    let mut by_shard = std::collections::BTreeMap::<u16, Vec<I>>::new();
    for item in items {
        by_shard.entry(cx.partitions.shard_of(partition(&item))).or_default().push(item);
    }
    let part = |items: Vec<I>| Part {
        partition: partition(items.first().expect("a part has an item")),
        work: Some(work(items)),
    };
    by_shard.into_values().map(part).collect()
}

fn begin_locking(
    cx: &mut Context<'_>,
    goal: Goal,
    reads: Option<PreReads>,
    bytes: usize,
    left_ms: u32,
    parts: Vec<Part>,
) {
    let id = cx.operations.open();
    let deadline = Deadline::after(cx.now.mono, left_ms);
    let stage = reads.map_or(Stage::Locking { last: 0 }, Stage::Reading);
    let mut operation = BatchOp {
        id,
        goal,
        bytes,
        deadline,
        parts,
        stage,
        locked_parts: 0,
        unsynced_parts: 0,
        first_replica_request: FIRST_REPLICA_REQUEST,
    };
    operation.start(cx);
    cx.wait(id, Some(Box::new(operation)));
}

impl Operation for BatchOp {
    type Owner = ();

    fn wake(&self) -> Mono {
        let Goal::Write(writing) = &self.goal else { return self.deadline.at() };
        // No timer is needed: the shards will finish their writes whenever the disk does.
        if writing.origin.is_none() {
            Mono(u64::MAX)
        } else {
            writing.locked.wake(self.deadline.at())
        }
    }

    fn step(mut self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        match event {
            Event::Answer(by, Message::Held { refusal, .. }) if cx.view.is_me(by.from) => {
                self.on_held(cx, by.request_index, refusal)
            }
            Event::Answer(by, Message::Applied { items, .. }) if cx.view.is_me(by.from) => {
                if self.unsynced_parts > 0 {
                    return self.on_part_synced(cx);
                }
                self.locked_parts += i8::from(by.request_index < HOLD_REQUESTS);
                self.on_applied(cx, items)
            }
            Event::Answer(by, Message::ReplicateAck { .. })
                if (HOLD_REQUESTS..FIRST_REPLICA_REQUEST).contains(&by.request_index) =>
            {
                self.on_part_free(cx, by.from)
            }
            Event::Answer(by, Message::ReplicateAck { refusal, .. }) => {
                self.on_ack(cx, by, refusal)
            }
            Event::Timer => self.on_timer(cx),
            Event::ViewChange => {
                let Stage::Replicating { replicas } = &mut self.stage else { return Some(self) };
                replicas.lose_unreachable(cx.view);
                self.advance(cx)
            }
            Event::RingChange => self.on_ring_change(cx),
            Event::Answer(..) => Some(self),
        }
    }
}

impl BatchOp {
    /// Whether this is a client's batch in this bucket that this node has not stored yet.
    pub(crate) fn will_write_to(&self, bucket: BucketId) -> bool {
        matches!(&self.goal, Goal::Write(writing) if writing.bucket == Some(bucket))
            && !matches!(self.stage, Stage::Replicating { .. })
    }

    /// Handles a shard's response to the lock request.
    fn on_held(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        request_index: usize,
        refusal: Option<Fault>,
    ) -> Next<Self> {
        let Stage::Locking { last } = self.stage else { return Some(self) };
        if request_index != last {
            return Some(self);
        }
        if let Some(fault) = refusal {
            self.release(cx, last);
            return self.refuse(cx, fault);
        }
        if last + 1 < self.parts.len() {
            self.stage = Stage::Locking { last: last + 1 };
            self.ask(cx, last + 1);
            return Some(self);
        }
        let count = self.parts.len();
        sometimes!("a batch was written by several shards", count > 1);
        let parts = u16::try_from(count).expect("a node has at most 64 shards");
        for (index, part) in self.parts.iter().enumerate() {
            let call = cx.operations.call(self.id, HOLD_REQUESTS + index);
            let (partition, batch) = (part.partition, self.batch(cx));
            cx.send_local(Seq(0), Message::Apply { call, partition, batch, parts });
        }
        self.stage = Stage::Applying { left: count, items: Vec::new() };
        Some(self)
    }

    /// Handles a shard's report that it has written its part (`BatchLocks::on_apply`).
    fn on_applied(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        more: Vec<(PartitionId, ReplicaItem)>,
    ) -> Next<Self> {
        let Stage::Applying { left, items } = &mut self.stage else { return Some(self) };
        items.extend(more);
        *left -= 1;
        if *left > 0 {
            return Some(self);
        }
        let items = std::mem::take(items);
        match &self.goal {
            Goal::Merge { node, call, .. } => {
                sometimes!("a replicated batch was merged");
                let is_locked = self.locked_parts > 0;
                cx.ack(Seq(0), *node, *call, is_locked.then_some(Nack::Locked));
                (self.stage, self.bytes) = (Stage::Held, 0);
                let has_timed_out = self.deadline == Deadline::NEVER;
                (is_locked && !has_timed_out).then_some(self)
            }
            Goal::Write(_) => self.replicate(cx, items),
        }
    }

    /// Handles a shard's report that the transactions on its keys have ended.
    fn on_part_free(mut self: Box<Self>, cx: &mut Context<'_>, me: NodeId) -> Next<Self> {
        self.locked_parts -= 1;
        match (&mut self.goal, &self.stage, self.locked_parts) {
            (Goal::Merge { node, call, .. }, Stage::Held, 0) => {
                cx.ack(Seq(0), *node, *call, None);
                None
            }
            (Goal::Write(writing), Stage::Replicating { .. }, 0) => {
                writing.locked.remove(me);
                self.advance(cx)
            }
            _ => Some(self),
        }
    }

    /// Handles a replica's acknowledgement or refusal.
    fn on_ack(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        by: Responder,
        refusal: Option<Nack>,
    ) -> Next<Self> {
        if let Stage::Reading(reads) = &mut self.stage {
            if let Err(fault) = reads.on_ack(cx.view, refusal) {
                // Replicas also decline the reads of a batch whose id they may have forgotten.
                let check = |id| old_ids::check(cx, self.parts[0].partition, id).err();
                let fault = reads.request_id.and_then(check).unwrap_or(fault);
                return self.refuse(cx, fault);
            }
            // At the deadline the timer refuses the batch.
            if !self.deadline.has_passed(cx.now.mono) {
                self.start(cx);
            }
            return Some(self);
        }
        let (Goal::Write(writing), Stage::Replicating { replicas }) =
            (&mut self.goal, &mut self.stage)
        else {
            return Some(self);
        };
        // A repeated acknowledgement counts once.
        let first = self.first_replica_request;
        let is_news = by.request_index >= first
            && (refusal.is_none() && writing.locked.remove(by.from)
                || writing.locked.record(replicas, by.counted_from(first), refusal));
        if is_news { self.advance(cx) } else { Some(self) }
    }

    /// Handles the deadline, or the end of the wait for readers.
    fn on_timer(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        if let Goal::Write(writing) = &mut self.goal {
            let keys = writing.items.iter().map(|(partition, item)| (*partition, item.key.token));
            if writing.locked.preempt_if_due(cx, keys, self.deadline) {
                return Some(self);
            }
        }
        match self.stage {
            Stage::Reading(_) => self.refuse_finally(cx, Fault::TimedOut),
            Stage::Locking { last } => {
                sometimes!("a batch released its locks at its deadline");
                self.release(cx, last + 1);
                self.refuse_finally(cx, Fault::TimedOut)
            }
            Stage::Applying { .. } => {
                sometimes!("a batch timed out before it was durable");
                self.answer_unknown(cx, "the coordinator has not yet made it durable");
                self.deadline = Deadline::NEVER;
                Some(self)
            }
            Stage::Replicating { .. } if self.unsynced_parts > 0 => {
                self.answer_unknown(cx, "the coordinator has not yet made it durable");
                None
            }
            Stage::Replicating { ref replicas } => {
                if !matches!(&self.goal, Goal::Write(write) if write.is_locked(cx.view, replicas)) {
                    return self.give_up(cx, &replicas.problems(cx.view));
                }
                self.answer_unknown(cx, LockedReplicas::DETAIL);
                None
            }
            Stage::Withdrawing => {
                self.answer_unknown(cx, "the coordinator has not yet made its withdrawal durable");
                None
            }
            Stage::Held => None,
        }
    }

    /// Sends a batch that is waiting for acknowledgements again, to the current replica sets.
    fn on_ring_change(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let (Goal::Write(writing), Stage::Replicating { replicas }) = (&mut self.goal, &self.stage)
        else {
            return Some(self);
        };
        // The shards know the batch by the id of its operation, so that must stay.
        self.first_replica_request += replicas.len();
        let items = std::mem::take(&mut writing.items);
        self.replicate(cx, items)
    }

    /// Continues the pre-reads, if any, and starts locking when they are over.
    fn start(&mut self, cx: &mut Context<'_>) {
        let call = cx.operations.call(self.id, 0);
        if let Stage::Reading(reads) = &mut self.stage
            && !reads.advance(cx, call)
        {
            return;
        }
        self.stage = Stage::Locking { last: 0 };
        self.ask(cx, 0);
    }

    /// Asks a shard to lock its keys.
    fn ask(&mut self, cx: &mut Context<'_>, index: usize) {
        let call = cx.operations.call(self.id, index);
        let batch = self.batch(cx);
        let part = &mut self.parts[index];
        let work = part.work.take().expect("a shard is asked once");
        let partition = part.partition;
        cx.send_local(Seq(0), Message::Hold { call, partition, batch, work });
    }

    /// Releases the locks of the first `count` shards.
    fn release(&self, cx: &mut Context<'_>, count: usize) {
        let batch = self.batch(cx);
        for part in &self.parts[..count] {
            cx.send_local(
                Seq(0),
                Message::Release { partition: part.partition, batch, verdict: Verdict::Refused },
            );
        }
    }

    /// Handles a local refusal by forwarding the batch, if another node may be able to apply it.
    fn refuse(mut self, cx: &mut Context<'_>, fault: Fault) -> Next<Self> {
        if let Goal::Write(writing) = &mut self.goal
            && may_succeed_elsewhere(&fault)
            && let Some(origin) = writing.origin
            && let Some(elsewhere) = writing.elsewhere.take()
        {
            sometimes!("a batch that was refused locally was forwarded");
            let (place, mut request, nodes) = *elsewhere;
            request.left_ms = self.deadline.left_ms_ceil(cx.now.mono);
            ForwardOp::begin(cx, origin, place, Box::new(request), 1, nodes);
            return None;
        }
        self.refuse_finally(cx, fault)
    }

    fn refuse_finally(&self, cx: &mut Context<'_>, fault: Fault) -> Next<Self> {
        match self.goal {
            Goal::Write(ref writing) => cx.fail(writing.origin?, fault),
            Goal::Merge { node, call, .. } => cx.ack(Seq(0), node, call, Some(nack(&fault))),
        }
        None
    }

    /// Sends every other replica the items that it owns.
    fn replicate(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        items: Vec<(PartitionId, ReplicaItem)>,
    ) -> Next<Self> {
        let Goal::Write(writing) = &mut self.goal else { unreachable!("a merge is not sent on") };
        if writing.run.is_some() && writing.origin.is_none() {
            self.announce(cx, Verdict::Unknown);
            return None;
        }
        if let Some(events) = &mut writing.events {
            *events = events_of(&items);
        }
        if writing.needs_markers {
            let demand = items.iter().find_map(|(_, item)| marker_limit::demand(&item.object));
            writing.consistency = demand.unwrap_or(writing.consistency);
        }
        writing.replica_sets =
            write_sets(cx.view, writing.consistency, items.iter().map(|(id, _)| *id));
        let partitions: BTreeSet<PartitionId> = items.iter().map(|(id, _)| *id).collect();
        let mut replicas: Vec<NodeId> =
            partitions.into_iter().flat_map(|id| cx.view.holders(id)).collect();
        replicas.sort_unstable();
        replicas.dedup();
        replicas.retain(|&node| !cx.view.is_me(node));
        // Replicate even if the client has already been told that the outcome is unknown.
        let left_ms = self.deadline.left_ms_ceil(cx.now.mono).max(1);
        let relayed = if writing.consistency.is_local() {
            relay::send_batch(cx, left_ms, &items)
        } else {
            Vec::new()
        };
        // After a ring change, a run's verdict needs a peer that is still in every replica set.
        let may_judge = |node: NodeId| {
            let has =
                |set: &[NodeId]| set.contains(&node) && set.iter().any(|&it| cx.view.is_me(it));
            let mut sets = items.iter().map(|(id, _)| cx.view.replicas(*id));
            cx.view.reaches(node) && sets.all(|set| set.len() == 3 && has(set))
        };
        let mut replicas = Collector::of_all(replicas, cx.now.mono, self.deadline);
        if let Some(asked) = &mut writing.run {
            for call in replicas.iter_mut() {
                if !may_judge(call.node) {
                    call.state = CallState::Lost;
                } else if !asked.contains(&call.node) {
                    asked.push(call.node);
                }
            }
        } else if self.unsynced_parts > 0 {
            // They get the run once it is durable here.
            replicas.iter_mut().for_each(|call| call.state = CallState::Lost);
        }
        for (index, node) in replicas.waiting().filter(|(_, node)| !relayed.contains(node)) {
            let call = cx.operations.call(self.id, self.first_replica_request + index);
            send_items(cx, call, node, &items, left_ms, writing.run.is_some());
        }
        (writing.items, writing.locked) = (items, LockedReplicas::default());
        if let Some(me) = cx.view.me().filter(|_| self.locked_parts > 0) {
            writing.locked.insert(me);
        }
        self.stage = Stage::Replicating { replicas };
        self.advance(cx)
    }

    /// Replies once every replica set has reached its quorum, or one no longer can.
    fn advance(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let (Goal::Write(writing), Stage::Replicating { replicas }) = (&mut self.goal, &self.stage)
        else {
            unreachable!("only a client's batch is spread");
        };
        if writing.run.is_some() {
            return self.await_verdict(cx);
        } else if self.unsynced_parts > 0 {
            return Some(self);
        }
        let origin = writing.origin?;
        let has_quorums = |has: fn(&Collector, NodeId) -> bool| {
            let has = |node| cx.view.is_me(node) || has(replicas, node);
            writing
                .replica_sets
                .iter()
                .all(|set| Quorum::new(cx.view, writing.consistency, set).is_met(has))
        };
        if has_quorums(Collector::has_answered) {
            if writing.is_locked(cx.view, replicas) {
                writing.locked.on_delay(cx, self.deadline);
                return Some(self);
            }
            if cx.partitions.stream.wants_key_events {
                let key_events = writing.items.iter().flat_map(|(_, item)| of_batch_item(item));
                key_events::announce(cx, Seq(0), key_events.collect());
            }
            let (count, events) = (writing.count, writing.events.take().unwrap_or_default());
            let reply = Reply::BatchWritten { count, isolated: true, events };
            return cx.finish(origin, reply);
        }
        if !has_quorums(Collector::counts_on) {
            let problems = replicas.problems(cx.view);
            return self.give_up(cx, &problems);
        }
        Some(self)
    }

    /// Reports an unknown outcome: the batch is written here but on too few other replicas.
    fn give_up(&mut self, cx: &mut Context<'_>, problems: &[String]) -> Next<Self> {
        let detail = format!(
            "the coordinator wrote the whole batch, but too few other replicas acknowledged it: {}",
            problems.join(", ")
        );
        self.announce(cx, Verdict::Unknown);
        self.answer_unknown(cx, &detail);
        None
    }

    /// Tells the client, at most once, that the outcome is unknown.
    fn answer_unknown(&mut self, cx: &mut Context<'_>, detail: &str) {
        if let Goal::Write(writing) = &mut self.goal
            && let Some(origin) = writing.origin.take()
        {
            let (request_id, detail) = (writing.request_id, String::from(detail));
            cx.fail(origin, Fault::OutcomeUnknown { request_id, detail });
        }
    }

    /// The batch's id within this node.
    fn batch(&self, cx: &Context<'_>) -> u64 {
        cx.operations.call(self.id, 0).0
    }
}

impl Writing {
    /// Whether the reply must wait for the end of a transaction.
    fn is_locked(&self, view: &ShardView, replicas: &Collector) -> bool {
        let delay = |set: &ReplicaSet| self.locked.delay(view, self.consistency, set, replicas);
        !self.locked.is_empty() && self.replica_sets.iter().any(delay)
    }
}

/// Request indexes 0 to 63 are for `Hold`, the next 64 for `Apply`, and the rest for replicas.
const FIRST_REPLICA_REQUEST: usize = 2 * HOLD_REQUESTS;

/// Sends a replica the items that it owns.
fn send_items(
    cx: &mut Context<'_>,
    call: CallId,
    node: NodeId,
    items: &[(PartitionId, ReplicaItem)],
    left_ms: u32,
    is_tentative: bool,
) {
    let owns = |id: PartitionId| cx.view.layout().is_some_and(|layout| layout.holds(node, id));
    let items: Vec<_> = items.iter().filter(|(id, _)| owns(*id)).cloned().collect();
    let partition = items.first().expect("a member owns a key of the batch").0;
    cx.send(
        Seq(0),
        node,
        Message::ReplicateBatch { call, partition, left_ms, items, is_tentative },
    );
}

pub(crate) fn items(op: &Op) -> &[Item] {
    let Op::Batch { items, .. } = op else { unreachable!("the caller matched a batch") };
    items
}

/// The dot that the batch minted for each key.
fn events_of(items: &[(PartitionId, ReplicaItem)]) -> Vec<(PartitionId, Dot)> {
    // An item's first dot is that of its write; any others are the versions that it replaced.
    items.iter().filter_map(|(id, item)| Some((*id, *item.dots.first()?))).collect()
}

fn item_bytes(item: &ReplicaItem) -> usize {
    let payloads = item.object.entries.iter().map(crate::causality::Entry::bytes);
    item.key.bytes.len() + payloads.sum::<usize>()
}

fn check_duplicates(items: &[Item]) -> Result<(), Fault> {
    let mut keys: Vec<&Key> = items.iter().map(|item| &item.key).collect();
    keys.sort_unstable();
    match keys.windows(2).find(|pair| pair[0] == pair[1]) {
        Some(pair) => Err(Fault::DuplicateKey { key: pair[0].bytes.escape_ascii().to_string() }),
        None => Ok(()),
    }
}

/// Converts a client fault to the refusal sent to a peer.
#[expect(clippy::wildcard_enum_match_arm, reason = "the caller has matched the operation")]
fn nack(fault: &Fault) -> Nack {
    match fault {
        Fault::Overloaded { .. } => Nack::Overloaded,
        Fault::OutOfMemory => Nack::MemoryFull,
        Fault::DiskFull => Nack::DiskFull,
        Fault::KeyInUse => Nack::Outranked(Hlc::default()),
        Fault::Damaged { .. } => Nack::CorruptRecord,
        Fault::TimedOut => Nack::Expired,
        Fault::ShuttingDown => Nack::Stopping,
        _ => Nack::NotOwner,
    }
}
