//! Quorum reads that share one message, as those of an MGET or of busy clients do.
//!
//! Where this replica and one other are a quorum, the reads of a turn are made here, and the other
//! replica is asked once whether it has the same versions. It answers from its index, without
//! values. A read that it does not confirm in time starts again as an ordinary one.
//!
//! A confirmed version is durable on both replicas, so a strict read has nothing to write back. If
//! such a read finds no version, the contexts are compared instead, as in `ReadOp::is_same`.
//!
//! The confirmed reads of one turn show one instant: this replica had all their versions then, and
//! the other had none that was later. Where the reads of a command cannot share a turn, its first
//! collect (`wire/call/collect.rs`) takes the local copies without any confirmation.

use std::collections::BTreeMap;

use super::{Completed, LogRead};
use crate::api::collect::Moment;
use crate::api::deadline::Deadline;
use crate::api::{Collect, Fault, Request};
use crate::causality::{Dot, Dots, NodeId, NodeTag, Object, PartitionClock};
use crate::hash::{Key, PartitionId};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::{Collector, Context, Patience, Remedy, order};
use crate::shard::protocol::confirm::{Body, Confirmation, PackedVersions, Versions, absence};
use crate::shard::protocol::{CallId, Message, Origin, ReadAnswer, Seq, ShardId, Ticket};
use crate::shard::replica::{Duty, Keys, Partition, Partitions};
use crate::shard::replication::holds;
use crate::shard::replication::serve::{self, Local};
use crate::shard::view::{Demand, KeyPlacement, Quorum, ReplicaSet};
use crate::time::Mono;

/// The most replicas of which any two are a majority.
const LOCAL_COPY_REPLICAS_MAX: usize = 3;

/// The shared reads of one shard.
#[derive(Debug, Default)]
pub(crate) struct SharedReads {
    /// The reads of this turn.
    queued: Vec<Read>,
    asked: BTreeMap<CallId, Batch>,
    /// The number of shards of the nodes that have answered.
    shards: BTreeMap<NodeTag, u16>,
    /// Counts the turns that have had shared reads.
    rounds: u64,
}

#[derive(Debug)]
struct Read {
    ticket: Ticket,
    request: Box<Request>,
    partition: PartitionId,
    deadline: Deadline,
    /// Set once it has found a version that was surely on a majority by then.
    instant: Option<Moment>,
}

/// The reads that one shard of another node is asked to confirm.
#[derive(Debug)]
struct Batch {
    /// The one call, which ends with the earliest deadline of the reads.
    peer: Collector,
    /// Each read with the object that it found locally, and the put that the object depends on.
    reads: Vec<(Read, Object, Seq)>,
    ring_epoch: u32,
}

impl SharedReads {
    pub(crate) fn has_work(&self) -> bool {
        !self.queued.is_empty()
    }

    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.asked.values().map(|batch| batch.peer.wake()).min()
    }

    /// Starts a client's read, at the end of the turn if it may share a message.
    pub(crate) fn begin(
        &mut self,
        cx: &mut Context<'_>,
        ticket: Ticket,
        request: Box<Request>,
    ) -> Result<(), Fault> {
        let origin = Origin::Client(ticket);
        let partition = cx.partition_for(origin, super::key_of(&request))?;
        let replicas = cx.view.replicas(partition);
        let is_shared = replicas.len() > 1 && !request.context && request.session.is_none();
        let takes_local_copy = match request.collect {
            Collect::No => false,
            Collect::First => !is_shared || !has_all_keys(cx, replicas.len()),
            Collect::FirstOfSeveral => true,
        };
        if takes_local_copy && show_local_copy(cx, origin, partition, &request) {
            return Ok(());
        }
        if !is_shared {
            let place = KeyPlacement { partition, replica_set: ReplicaSet::new(replicas) };
            return super::begin_at(cx, origin, &place, &request, None);
        }
        let deadline = Deadline::after(cx.now.mono, request.left_ms);
        self.queued.push(Read { ticket, request, partition, deadline, instant: None });
        Ok(())
    }

    /// Makes the reads of this turn, and asks for their confirmation.
    pub(crate) fn work(&mut self, cx: &mut Context<'_>) {
        if self.queued.len() < 2 {
            return self.queued.pop().map_or((), |read| read.begin_alone(cx, None));
        }
        let (mut batches, count) = (BTreeMap::new(), self.queued.len());
        self.rounds += 1;
        let instant = Moment::Round { shard: cx.id.0, number: self.rounds };
        for mut read in self.queued.drain(..) {
            let Some(node) = read.partner(cx) else {
                read.begin_alone(cx, None);
                continue;
            };
            let full_up_to = super::outline::wanted_bytes(cx.view, &read.request);
            match serve::read_local(cx, read.partition, read.key(), full_up_to, false) {
                Local::Answer(ReadAnswer::Object(object), depends_on) if !object.has_parts() => {
                    let shards =
                        self.shards.get(&node.tag()).copied().unwrap_or(cx.partitions.shards());
                    read.instant =
                        Some(instant).filter(|_| is_accepted(cx, read.partition, &object));
                    let rank = batches.len() + 1;
                    let (_, reads) = batches
                        .entry((node.tag(), read.partition.0 % shards))
                        .or_insert_with(|| (node, Vec::with_capacity(count / rank)));
                    reads.push((read, object, depends_on));
                }
                Local::Answer(..) | Local::Blocked => read.begin_alone(cx, None),
            }
        }
        for ((_, shard), (node, reads)) in batches {
            let keys = reads.iter().map(|(read, object, _)| (read.key(), read.versions(object)));
            let body = Body::Ask(ShardId(shard), PackedVersions::of(keys));
            let id = cx.operations.open();
            let call = cx.operations.call(id, 0);
            cx.send(Seq(0), node, Message::Confirm(Box::new(Confirmation { call, body })));
            cx.latency.earn_hedge();
            let deadline = reads.iter().map(|(read, ..)| read.deadline).min();
            let mut peer = Collector::of_all([node], cx.now.mono, deadline.expect("it has a read"));
            peer.wait(cx, Patience::Hedge(node));
            self.asked.insert(call, Batch { peer, reads, ring_epoch: cx.view.ring_epoch() });
        }
    }

    pub(crate) fn on_message(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        Confirmation { call, body }: Confirmation,
    ) {
        let (agreed, shards) = match body {
            Body::Ask(_, keys) => return answer(cx, from, call, &keys),
            Body::Answer(agreed, shards) => (agreed, shards),
        };
        self.shards.insert(from.tag(), shards.max(1));
        let Some(batch) = self.asked.remove(&call) else { return };
        cx.latency.record_read(from, batch.peer[0].sent, cx.now.mono);
        sometimes!("several reads were confirmed by one message", batch.reads.len() > 1);
        let counts = batch.peer[0].node == from && batch.ring_epoch == cx.view.ring_epoch();
        for (index, (read, object, depends_on)) in batch.reads.into_iter().enumerate() {
            let mut is_confirmed = counts && agreed.get(index) == Some(&true);
            if planted(Bug::SharedReadNotConfirmed) {
                is_confirmed = true;
            }
            if is_confirmed {
                let (origin, unsettled) = (Origin::Client(read.ticket), PartitionClock::new());
                let (key, partition, deadline) = (read.key(), read.partition, read.deadline);
                Completed {
                    origin,
                    key,
                    partition,
                    deadline,
                    depends_on,
                    context: false,
                    expiry: LogRead::for_expiry(cx.view, &read.request),
                    unsettled,
                    instant: read.instant,
                }
                .reply(cx, object);
            } else {
                read.begin_alone(cx, None);
            }
        }
    }

    /// Gives up on the replicas that are late or cannot be reached.
    pub(crate) fn review(&mut self, cx: &mut Context<'_>) {
        let (now, view) = (cx.now.mono, cx.view);
        let is_due = |peer: &Collector| peer.wake() <= now || !view.reaches(peer[0].node);
        let due: Vec<_> = self.asked.extract_if(.., |_, batch| is_due(&batch.peer)).collect();
        for (call, mut batch) in due {
            let node = batch.peer[0].node;
            if !view.reaches(node) {
                batch.peer.forgo_hedge();
            }
            if !batch.peer.has_candidates() {
                // A slow replica is awaited only if the next one is slow too.
                let replicas = Quorum::one(view.replicas(batch.reads[0].0.partition));
                let others = order::peers(view, replicas).into_iter();
                batch.peer.add_candidates(others.filter(|&other| other != node));
            }
            let remedy = batch.peer.on_read_overdue(cx);
            if remedy == Remedy::Wait {
                batch.peer.wait(cx, Patience::Read(node));
                self.asked.insert(call, batch);
                continue;
            }
            cx.counters.hedges += u64::from(remedy == Remedy::Hedge);
            for (read, ..) in batch.reads {
                read.begin_alone(cx, Some(node));
            }
        }
    }
}

impl Read {
    fn key(&self) -> &Key {
        super::key_of(&self.request)
    }

    /// What the other replica must have for this object to be the result.
    fn versions(&self, object: &Object) -> Dots {
        if object.entries.is_empty() && Demand::of_read(&self.request).is_strict {
            return Dots::from_iter([absence(object)]);
        }
        object.dots().collect()
    }

    /// Another replica that makes a quorum with this one. `None` if the read cannot be shared.
    fn partner(&self, cx: &Context<'_>) -> Option<NodeId> {
        let (view, demand) = (cx.view, Demand::of_read(&self.request));
        // Other replicas count the uses of a cached key by reading it.
        if view.has_evicting_buckets() {
            return None;
        }
        // During a ring change, the result must reach the other replica set too.
        if demand.is_strict && view.joint_replicas(self.partition).is_some() {
            return None;
        }
        settled(cx.partitions, self.partition, self.key())?;
        let quorum = Quorum::checked(view, demand, view.replicas(self.partition)).ok()?;
        let other = order::responsive_peer(cx, quorum)?;
        (quorum.size() == 2 && quorum.is_met(|node| node == other || view.is_me(node)))
            .then_some(other)
    }

    /// Starts this read as an ordinary one. The replica that was `late` is asked last.
    fn begin_alone(mut self, cx: &mut Context<'_>, late: Option<NodeId>) {
        let origin = Origin::Client(self.ticket);
        self.request.left_ms = self.deadline.left_ms(cx.now.mono);
        let begun = cx
            .view
            .place(self.key())
            .and_then(|place| super::begin_avoiding(cx, origin, &place, late, &self.request, None));
        if let Err(fault) = begun {
            cx.fail(origin, fault);
        }
    }
}

/// Whether this shard can read any keys in one step, and have them confirmed.
fn has_all_keys(cx: &Context<'_>, replicas: usize) -> bool {
    cx.partitions.shards() == 1
        && cx.view.layout().is_some_and(|layout| layout.roles.len() == replicas)
        && !cx.view.has_evicting_buckets()
}

/// Whether the winner of a local object is surely on a majority of three replicas.
#[inline]
fn is_accepted(cx: &Context<'_>, partition: PartitionId, object: &Object) -> bool {
    let owned = cx.partitions.owned(partition);
    owned.is_some_and(|owned| object.winner().is_none_or(|winner| owned.is_elsewhere(winner.dot)))
}

/// Answers a read of a first collect from this replica alone. Returns whether that was possible.
fn show_local_copy(
    cx: &mut Context<'_>,
    origin: Origin,
    partition: PartitionId,
    request: &Request,
) -> bool {
    let (key, view) = (super::key_of(request), cx.view);
    if !(2..=LOCAL_COPY_REPLICAS_MAX).contains(&view.replicas(partition).len())
        || !view.serves(partition)
        || view.joint_replicas(partition).is_some()
        || settled(cx.partitions, partition, key).is_none()
    {
        return false;
    }
    let full_up_to = super::outline::wanted_bytes(view, request);
    let Local::Answer(ReadAnswer::Object(object), depends_on) =
        serve::read_local(cx, partition, key, full_up_to, false)
    else {
        return false;
    };
    if !is_accepted(cx, partition, &object) {
        return false;
    }
    sometimes!("a first collect took the local copy");
    let deadline = Deadline::after(cx.now.mono, request.left_ms);
    // If the command fails, its session must forget nothing because of this reply.
    let unsettled = request.session.as_ref().map(|it| it.seen.clone()).unwrap_or_default();
    let (context, instant) = (false, None);
    let expiry = LogRead::for_expiry(cx.view, request);
    Completed { origin, key, partition, deadline, depends_on, context, expiry, unsettled, instant }
        .reply(cx, object);
    true
}

fn answer(cx: &mut Context<'_>, from: NodeId, call: CallId, keys: &PackedVersions) {
    let (partitions, mut newest) = (cx.view.layout().map_or(1, |layout| layout.partitions), Seq(0));
    let agrees = |Versions(key, dots)| {
        let found = compare(cx, key.token.partition(partitions), &key, &dots);
        let (is_same, depends_on) = found.unwrap_or((false, Seq(0)));
        newest = newest.max(depends_on);
        is_same
    };
    let body = Body::Answer(keys.iter().map(agrees).collect(), cx.partitions.shards());
    cx.send(newest, from, Message::Confirm(Box::new(Confirmation { call, body })));
}

/// Whether a key has exactly these versions here, and the put on which that depends.
fn compare(
    cx: &mut Context<'_>,
    partition: PartitionId,
    key: &Key,
    dots: &[Dot],
) -> Option<(bool, Seq)> {
    let owned = settled(cx.partitions, partition, key)?;
    if !cx.queues.parked.blocks(key.token)
        && let Some(dot) = cx.table.plain_event(key)
    {
        return Some((dots == [dot], owned.newest()));
    }
    match serve::read_local(cx, partition, key, 0, false) {
        Local::Answer(ReadAnswer::Object(object), depends_on) => {
            let is_same = object.dots().eq(dots.iter().copied())
                || object.entries.is_empty() && dots == [absence(&object)];
            Some((is_same, depends_on))
        }
        Local::Answer(..) | Local::Blocked => None,
    }
}

/// The replica of a key, if it can vouch for the key's versions at once.
#[inline(always)]
fn settled<'a>(partitions: &'a Partitions, id: PartitionId, key: &Key) -> Option<&'a Partition> {
    partitions
        .able_to(Duty::ServeReads, id)
        .filter(|owned| !owned.doubt.concerns(owned, Some(key.token)))
        .filter(|owned| !holds::delays_read(owned, Keys::At(key.token)))
        .filter(|owned| !owned.locks.has_flush(key.bucket))
}
