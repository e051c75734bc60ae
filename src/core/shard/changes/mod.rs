//! The change feed: which keys have changed since a cursor, and what they hold now.
//!
//! | where | what |
//! | --- | --- |
//! | `cursor` | a consumer's position in each partition, and its encoding |
//! | `summary` | a cursor of bounded length, for the ids of server-sent events |
//! | `journal` | the recent changes of a shard, kept only while somebody watches |
//! | `watchers` | the waiting requests that a shard wakes |
//! | `replica` | answers for the partitions of one shard |
//! | `coordinator` | asks one replica of each partition, and waits |
//!
//! Invariants. A position's clock holds only events whose keys the consumer was sent. A replica
//! continues from a position only if it has every event that the consumer may have seen, so a key
//! never goes back to an older state unannounced, and only if it can name every change since. If no
//! replica can, the partition is reset and sent again. Nothing is sent before it is durable.

mod coordinator;
mod cursor;
mod journal;
mod replica;
mod summary;
mod watchers;

use std::collections::BTreeMap;

use rand::RngExt;
use serde::{Deserialize, Serialize};

use super::dispatch::Operation;
use super::message::{CallId, Message, Route};
use super::{Context, Responder, Seq, ShardId, Table};
use crate::api::Read;
use crate::api::changes::KeyFilter;
use crate::causality::NodeId;
use crate::hash::{Key, PartitionId};
use crate::time::Mono;
pub(super) use coordinator::{ChangesOp, end_waits};
use cursor::Position;
pub(super) use journal::Journal;
use replica::PollOp;
pub use summary::{resetting_cursor, summarize_cursor};

/// A message of the change feed. Sent from feature level 3 on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangesMessage(Envelope);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Envelope {
    /// From a coordinator to a node, which divides it among its shards.
    Poll(Poll),
    /// One shard's part of the poll of this node.
    Part(NodeId, Poll),
    /// A shard's answer for its partitions of a poll.
    Answer { call: CallId, outcomes: Vec<(PartitionId, Result<Progress, Refusal>)> },
    /// A key that a waiting request follows has changed.
    Wake { call: CallId },
    /// Somebody watches, so the node should keep its journals; `None` reaches all of its shards.
    Keep(Option<ShardId>),
}

/// Asks for the changes of some partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Poll {
    call: CallId,
    filter: KeyFilter,
    /// Most events for all its partitions together.
    limit: u32,
    /// Whether the coordinator wants to be woken if there is nothing to report.
    waits: bool,
    left_ms: u32,
    partitions: Vec<(PartitionId, Start)>,
}

/// Where a poll begins in one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Start {
    Now,
    Snapshot,
    After(Position),
}

/// Why a replica cannot continue from a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Refusal {
    /// It lacks events that the consumer has seen.
    Behind,
    /// Its journal does not reach back to the position.
    Forgotten,
    /// It does not serve the partition now.
    NotServed,
}

/// The changes of one partition, and the position after them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Progress {
    items: Vec<(Key, Option<Read>)>,
    position: Position,
    has_more: bool,
}

/// An operation of the feed that waits for answers.
#[derive(Debug)]
pub(super) enum ChangesOperation {
    Request(Box<ChangesOp>),
    Poll(Box<PollOp>),
}

impl ChangesMessage {
    /// The call that it answers, if it is for a coordinator.
    pub(super) fn answered_call(&self) -> Option<CallId> {
        let (Envelope::Answer { call, .. } | Envelope::Wake { call }) = self.0 else { return None };
        Some(call)
    }

    pub(super) fn route(&self) -> Route {
        match &self.0 {
            Envelope::Poll(poll) | Envelope::Part(_, poll) => {
                Route::Partition(poll.partitions.first().map_or(PartitionId(0), |(id, _)| *id))
            }
            Envelope::Answer { call, .. } | Envelope::Wake { call } => Route::Shard(call.shard()),
            Envelope::Keep(shard) => Route::Partition(PartitionId(shard.unwrap_or_default().0)),
        }
    }
}

impl From<Envelope> for Message {
    fn from(envelope: Envelope) -> Self {
        Self::Changes(Box::new(ChangesMessage(envelope)))
    }
}

/// Handles a message that answers no call.
pub(super) fn on_message<T: Table>(
    cx: &mut Context<'_, T>,
    journal: &mut Journal,
    from: NodeId,
    message: ChangesMessage,
) {
    if cx.view.layout().is_none() {
        return;
    }
    match message.0 {
        Envelope::Poll(poll) => divide(cx, from, poll),
        Envelope::Part(asker, poll) if cx.view.is_me(from) => {
            PollOp::begin(cx, journal, asker, poll);
        }
        Envelope::Keep(None) => {
            for shard in (0..cx.partitions.shards()).map(ShardId) {
                cx.send_local(Seq(0), Envelope::Keep(Some(shard)).into());
            }
        }
        Envelope::Keep(Some(_)) => keep_journal(cx, journal),
        Envelope::Part(..) | Envelope::Answer { .. } | Envelope::Wake { .. } => {}
    }
}

/// Notes the keys that have expired, and wakes the requests that wait for what has changed.
pub(super) fn on_timer<T: Table>(cx: &mut Context<'_, T>, journal: &mut Journal) {
    for (node, call) in journal.on_timer() {
        cx.send(Seq(0), node, Envelope::Wake { call }.into());
    }
}

/// Gives each shard its partitions of a poll. Only a node knows how many shards it has.
fn divide<T: Table>(cx: &mut Context<'_, T>, asker: NodeId, mut poll: Poll) {
    let total = poll.partitions.len();
    let mut parts: BTreeMap<u16, Vec<(PartitionId, Start)>> = BTreeMap::new();
    for (id, start) in std::mem::take(&mut poll.partitions) {
        parts.entry(cx.partitions.shard_of(id)).or_default().push((id, start));
    }
    for partitions in parts.into_values() {
        let limit = share(poll.limit, partitions.len(), total);
        let part = Poll { limit, partitions, ..poll.clone() };
        cx.send_local(Seq(0), Envelope::Part(asker, part).into());
    }
}

/// The part of `limit` for some of `total` partitions; at least 1.
fn share(limit: u32, partitions: usize, total: usize) -> u32 {
    let share = (limit as usize).saturating_mul(partitions) / total.max(1);
    u32::try_from(share).unwrap_or(limit).max(1)
}

/// Starts this shard's journal, or extends its life.
fn keep_journal<T: Table>(cx: &mut Context<'_, T>, journal: &mut Journal) {
    if !journal.extend() {
        let bytes_max = cx.memory.journal_bytes(cx.partitions.shards());
        let clocks = cx.partitions.iter().map(|owned| (owned.id(), owned.clock().clone()));
        let clocks: Vec<_> = clocks.collect();
        journal.start(cx.random.random(), bytes_max, clocks);
    }
}

impl ChangesOperation {
    pub(super) fn wake(&self) -> Mono {
        match self {
            Self::Request(operation) => operation.wake(),
            Self::Poll(operation) => operation.wake(),
        }
    }

    pub(super) fn on_answer<T: Table>(
        self,
        cx: &mut Context<'_, T>,
        journal: &mut Journal,
        responder: Responder,
        message: Message,
    ) -> Option<Operation> {
        let operation = match (self, message) {
            (Self::Request(operation), Message::Changes(message)) => {
                operation.on_message(cx, journal, responder, message.0).map(Self::Request)
            }
            (Self::Poll(operation), message) if cx.view.is_me(responder.from) => {
                operation.on_answer(cx, journal, responder.request_index, message).map(Self::Poll)
            }
            (operation, _) => Some(operation),
        };
        operation.map(Operation::Changes)
    }

    /// Its time has come, or other nodes can be reached than before.
    pub(super) fn resume<T: Table>(
        self,
        cx: &mut Context<'_, T>,
        journal: &mut Journal,
    ) -> Option<Operation> {
        let operation = match self {
            Self::Request(operation) => operation.advance(cx, journal).map(Self::Request),
            Self::Poll(operation) => operation.advance(cx, journal).map(Self::Poll),
        };
        operation.map(Operation::Changes)
    }
}
