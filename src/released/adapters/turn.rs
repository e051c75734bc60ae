//! The released [`Worker`], with its output.

use std::collections::VecDeque;

use peerage_core::turn as inner;

use crate::api::{BucketChange, Replication, Reply};
use crate::causality::NodeId;
use crate::hash::PartitionId;
use crate::shard::{Batch, Divergence, HintsHeld, Input, Message, Seq, Shard, Ticket};
use crate::store::{DiskDone, DiskError, ReadId, ReadRequest, Store, WalBatch, WalNotification};
use crate::time::{Mono, Now};

/// A shard, its half of the store, and the output that is waiting for durability.
#[derive(Debug)]
pub struct Worker(inner::Worker);

/// The output of one event-loop iteration (turn). The caller owns and drains it.
#[derive(Debug, Default)]
pub struct Turn {
    /// The puts of the turn, for the WAL.
    pub batch: Option<WalBatch>,
    /// Records to be read from the disk.
    pub reads: Vec<ReadRequest>,
    /// Messages that may be sent now. One addressed to this node is for another of its shards.
    pub messages: Vec<(NodeId, Message)>,
    /// Replies that may be sent now.
    pub replies: Vec<(Ticket, Box<Reply>)>,
    /// Partition digests that the control plane may gossip now.
    pub digests: Vec<(PartitionId, u64)>,
    /// The data losses from which all of the shard's partitions have now been rebuilt.
    pub rebuilt: Vec<u32>,
    /// Bucket changes for the control plane, each with its client's timeout in milliseconds.
    pub changes: Vec<(BucketChange, u32)>,
}

impl Worker {
    /// A worker at the start of a process: everything that the store holds is durable.
    pub fn new(shard: Shard, store: Store) -> Self {
        Self(inner::Worker::new(shard.0, store))
    }

    /// Makes the worker record every put for [`Worker::take_observed`].
    #[must_use]
    pub fn observed(self) -> Self {
        Self(self.0.observed())
    }

    /// The puts since the last call, if they are being recorded.
    pub fn take_observed(&mut self) -> impl Iterator<Item = (Seq, Batch)> + use<> {
        self.0.take_observed()
    }

    /// Logged batches that are not known to be done.
    pub fn logged_batches(&self) -> usize {
        self.0.logged_batches()
    }

    /// The hints that this shard stores for each other node.
    pub fn hints(&self) -> impl Iterator<Item = (NodeId, HintsHeld)> + '_ {
        self.0.hints()
    }

    /// What this shard knows about the primary, if that has changed since the last call. See
    /// [`Shard::replication`].
    pub fn take_replication_update(&mut self) -> Option<Option<Replication>> {
        self.0.take_replication_update()
    }

    #[doc(hidden)]
    pub fn take_replication_news(&mut self) -> Option<Option<Replication>> {
        self.take_replication_update()
    }

    /// The total of this shard's hints, if it changed since the last call.
    pub fn take_hint_update(&mut self) -> Option<HintsHeld> {
        self.0.take_hint_update()
    }

    #[doc(hidden)]
    pub fn take_hint_news(&mut self) -> Option<HintsHeld> {
        self.take_hint_update()
    }

    /// The number of client requests since the last call for keys of which this node is not a
    /// replica.
    pub fn take_non_replica_requests(&mut self) -> u64 {
        self.0.take_non_replica_requests()
    }

    #[doc(hidden)]
    pub fn take_detours(&mut self) -> u64 {
        self.take_non_replica_requests()
    }

    /// The newest put that the WAL has confirmed as durable.
    pub fn durable(&self) -> Seq {
        self.0.durable()
    }

    /// Handles a notification from the WAL.
    pub fn on_notification(&mut self, note: WalNotification) {
        self.0.on_notification(note);
    }

    #[doc(hidden)]
    pub fn on_note(&mut self, note: WalNotification) {
        self.on_notification(note);
    }

    /// Handles the result of a disk read.
    pub fn on_read(&mut self, id: ReadId, result: Result<DiskDone, DiskError>) {
        self.0.on_read(id, result);
    }

    /// One turn: takes all of `inputs`, and appends to `turn`.
    pub fn turn(&mut self, now: Now, inputs: &mut VecDeque<Input>, turn: &mut Turn) {
        let mut new = inner::Turn::default();
        self.0.turn(now, &mut inputs.drain(..).map(Input::into_inner).collect(), &mut new);
        turn.batch = new.batch.take();
        turn.append(new);
    }

    /// Steps inputs early, without taking the batch. A full turn must follow to hand the puts to
    /// the WAL.
    pub fn step_ahead(&mut self, now: Now, inputs: &mut VecDeque<Input>, turn: &mut Turn) {
        let mut new = inner::Turn::default();
        self.0.step_ahead(now, &mut inputs.drain(..).map(Input::into_inner).collect(), &mut new);
        turn.append(new);
    }

    /// How far other replicas are behind those of this shard.
    pub fn divergence(&self) -> Divergence {
        self.0.divergence()
    }

    /// The approximate memory used by the store, the shard and their part of the WAL, in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.0.memory_bytes()
    }

    /// When the next turn is due even if nothing happens.
    pub fn deadline(&self) -> Option<Mono> {
        self.0.deadline()
    }

    /// Whether the next turn has something to do at once.
    pub fn has_work(&self) -> bool {
        self.0.has_work()
    }
}

impl Turn {
    fn append(&mut self, new: inner::Turn) {
        self.messages.extend(new.messages.into_iter().map(|(to, it)| (to, it.into())));
        self.replies.extend(new.replies.into_iter().map(|(to, it)| (to, Box::new((*it).into()))));
        self.reads.extend(new.reads);
        self.digests.extend(new.digests);
        self.rebuilt.extend(new.rebuilt);
        self.changes.extend(new.changes);
    }
}
