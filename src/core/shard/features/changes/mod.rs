//! The change feed: which keys have changed since a cursor, and what they hold now.
//!
//! | where | what |
//! | --- | --- |
//! | `cursor` | a consumer's position in each partition, and its encoding |
//! | `summary` | a cursor of bounded length, for the ids of server-sent events |
//! | `barrier` | whether a cursor has passed the writes of a majority, for backups |
//! | `journal` | the recent changes of a shard, kept only while somebody watches |
//! | `watchers` | the prefixes whose changes a replica pushes to coordinators |
//! | `replica` | answers for the partitions of one shard |
//! | `frontier` | the position that the consumers of a shard share once they have caught up |
//! | `listeners` | the waiting requests of a shard, by their prefixes |
//! | `lane` | which replica a request asks about one partition |
//! | `sharing` | one set of polls for the requests that would send the same |
//! | `coordinator` | asks about the partitions that have changed, and waits |
//!
//! Invariants. A position's clock holds only events whose keys the consumer was sent. A replica
//! continues from a position only if it has every event that the consumer may have seen, so a key
//! never goes back to an older state unannounced, and only if it can name every change since. If no
//! replica can, the partition is reset and sent again. Nothing is sent before it is durable.
//! A replica answers only if it has the writes that the request's level requires (`freshness/`).
//!
//! A cursor holds a clock for each partition. Dots mean the same on every replica, so a feed can
//! resume on any of them. Expiries have no dot: they are found by their offset in the same journal,
//! or by their time in another replica's journal. A replica cannot name every change if its journal
//! is too short, or if a key comparison has added events without keys.

mod barrier;
mod coordinator;
mod cursor;
mod frontier;
mod journal;
mod lane;
mod listeners;
mod replica;
mod sharing;
mod summary;
mod watchers;

use std::collections::BTreeMap;

use rand::RngExt;

use crate::causality::NodeId;
use crate::shard::calls::Context;
use crate::shard::protocol::changes::{ChangesMessage, Envelope, Poll};
use crate::shard::protocol::{Seq, ShardId};
use crate::shard::replication::anti_entropy::AntiEntropy;
pub use barrier::FeedBarrier;
pub(crate) use coordinator::{ChangesOp, end_waits};
pub(crate) use journal::Journal;
use replica::PollOp;
pub(crate) use replica::journal_end;
pub use summary::{resetting_cursor, summarize_cursor};

/// Handles a message that answers no call.
pub(crate) fn on_message(
    cx: &mut Context<'_>,
    journal: &mut Journal,
    anti_entropy: &mut AntiEntropy,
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
        Envelope::Watch(watcher, prefixes) => {
            for shard in (0..cx.partitions.shards()).map(ShardId) {
                let watched = Envelope::Watched(shard, (from, watcher), prefixes.clone());
                cx.send_local(Seq(0), watched.into());
            }
        }
        Envelope::Watched(_, watcher, prefixes) if cx.view.is_me(from) => {
            keep_journal(cx, journal);
            let new = journal.watch(watcher, prefixes);
            if !new.is_empty() {
                // Their keys may have changed before this message arrived.
                cx.send(Seq(0), watcher.0, Envelope::Wake(watcher.1, new).into());
            }
        }
        Envelope::Wake(_, prefixes) => journal.listeners.wake(cx, &prefixes),
        Envelope::Repair(id, clock) => anti_entropy.push_recent(cx, (id, from), &clock),
        Envelope::Part(..)
        | Envelope::Watched(..)
        | Envelope::Answer { .. }
        | Envelope::Woken { .. }
        | Envelope::Shared { .. } => {}
    }
}

/// Notes the keys that have expired, and wakes the requests that wait for what has changed.
pub(crate) fn on_timer(cx: &mut Context<'_>, journal: &mut Journal) {
    for ((node, shard), prefixes) in journal.on_timer() {
        cx.send(Seq(0), node, Envelope::Wake(shard, prefixes).into());
    }
    journal.listeners.on_timer(cx);
}

/// Gives each shard its partitions of a poll. Only a node knows how many shards it has.
fn divide(cx: &mut Context<'_>, asker: NodeId, mut poll: Poll) {
    let total = poll.partitions.len();
    let mut parts: BTreeMap<u16, Vec<_>> = BTreeMap::new();
    for part in std::mem::take(&mut poll.partitions) {
        parts.entry(cx.partitions.shard_of(part.0)).or_default().push(part);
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
fn keep_journal(cx: &mut Context<'_>, journal: &mut Journal) {
    if !journal.extend() {
        let bytes_max = cx.memory.journal_bytes(cx.partitions.shards());
        let clocks = cx.partitions.iter().map(|owned| (owned.id(), owned.clock().clone()));
        let clocks: Vec<_> = clocks.collect();
        journal.start(cx.random.random(), bytes_max, clocks);
    }
}
