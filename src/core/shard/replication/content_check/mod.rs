//! The content check: the part of anti-entropy that finds replicas with equal clocks and different
//! data. Only a bug, corruption that no checksum has caught, or a forked log leaves them so.
//!
//! | where | what |
//! | --- | --- |
//! | `compare` | finds the keys of a range on which this replica and the next holder differ |
//! | `repair` | rules out writes in flight, and rewrites this replica's copy |
//! | `verdict` | decides from all copies what a key should hold |
//!
//! Each shard walks around the ring, one short range at a time with a pause between them. So the
//! cost per second does not depend on the amount of data, and writes maintain no hash. The walk
//! begins at a random token, so that frequent restarts leave no range out.
//! After a rollback that was found too late, a few passes run almost without pauses.
//!
//! Invariant: a replica repairs only itself, and only after it has heard from every holder.
//!
//! The copies vote on what a key should hold, instead of being merged. Without tombstones a lost
//! record looks like a deleted one, so a merge would spread the loss.

pub(crate) mod compare;
mod repair;
mod verdict;

use std::collections::BTreeMap;

use rand::RngExt;

use crate::causality::{NodeId, PartitionClock};
use crate::hash::{Key, PartitionId, Token};
use crate::limits::{CONTENT_CHECK_KEYS_MAX, WRITE_TIMEOUT_MS};
use crate::shard::calls::Context;
use crate::shard::protocol::content_check::KeyRange;
use crate::shard::replica::{Duty, Partition};
use crate::time::Mono;
use compare::CompareOp;

/// The time limit of a comparison, and that of a repair.
const TIMEOUT_MS: u32 = 5 * WRITE_TIMEOUT_MS;
/// A node that has just started has more urgent work, so it first waits for this many pauses.
const STARTUP_PAUSES: u64 = 12;
/// The hurried passes. The first is partial, and one replica's repair can change another's verdict.
const HURRIED_PASSES: u8 = 4;
/// The pause between their ranges, in milliseconds.
const HURRIED_PAUSE_MS: u64 = 20;
/// The pause between those passes, in which the replicas' clocks can become equal.
const PASS_PAUSE_MS: u64 = 3_000;

/// The content check of one shard.
#[derive(Debug, Default)]
pub(crate) struct ContentCheck {
    /// The pause between two ranges; `None` if the shell has not enabled the check.
    pub(crate) pause_ms: Option<u64>,
    /// Where the next range begins; `None` until the walk has begun.
    cursor: Option<Token>,
    /// The hurried passes that are left, and where the last range of the current one began.
    hurried_passes: u8,
    last_start: Option<Token>,
    /// When to check the next range; `None` while a range is being checked.
    pub(crate) deadline: Option<Mono>,
    /// The clock of each partition when it was first found ready. An earlier process or holder may
    /// have purged the values of these events.
    inherited: BTreeMap<PartitionId, PartitionClock>,
    /// The number of keys that were repaired since startup.
    pub(crate) repairs: u64,
    /// The repaired keys of the last range that needed a repair.
    pub(crate) last_repaired: Vec<Key>,
}

impl ContentCheck {
    /// Begins the walk once there are other nodes.
    pub(crate) fn on_view(&mut self, cx: &mut Context<'_>) {
        if let (Some(pause_ms), None) = (self.pause_ms, self.cursor)
            && cx.view.layout().is_some_and(|layout| layout.roles.len() > 1)
        {
            self.cursor = Some(Token(cx.random.random()));
            self.deadline = Some(cx.now.mono.plus_ms(STARTUP_PAUSES * pause_ms));
        }
        if self.cursor.is_some() {
            self.note_ready_partitions(cx);
        }
    }

    /// Checks every range soon, even if the shell has not enabled the regular check.
    pub(crate) fn hurry(&mut self, now: Mono) {
        let is_walking =
            self.hurried_passes > 0 || self.pause_ms.is_some() && self.cursor.is_some();
        if self.deadline.is_some() || !is_walking {
            self.deadline = Some(now);
        }
        self.cursor.get_or_insert(Token(0));
        (self.hurried_passes, self.last_start) = (HURRIED_PASSES, None);
    }

    fn note_ready_partitions(&mut self, cx: &Context<'_>) {
        self.inherited.retain(|&id, _| cx.partitions.able_to(Duty::BeSource, id).is_some());
        for owned in cx.partitions.iter().filter(|owned| owned.may(Duty::BeSource)) {
            self.inherited.entry(owned.id()).or_insert_with(|| owned.clock().clone());
        }
    }

    pub(crate) fn on_timer(&mut self, cx: &mut Context<'_>) {
        if self.deadline.take_if(|deadline| *deadline <= cx.now.mono).is_none() {
            return;
        }
        self.note_ready_partitions(cx);
        let next = self.next_range(cx);
        if self.hurried_passes > 0 {
            let start = next.map(|(range, _)| range.start);
            self.last_start = start.filter(|_| start > self.last_start);
            if self.last_start.is_none() {
                self.hurried_passes -= u8::from(next.is_some());
                let pause_ms =
                    if self.hurried_passes > 0 { Some(PASS_PAUSE_MS) } else { self.pause_ms };
                self.deadline = pause_ms.map(|pause_ms| cx.now.mono.plus_ms(pause_ms));
                return;
            }
        }
        let Some((range, peer)) = next else { return self.pause(cx) };
        self.move_past(cx, range);
        CompareOp::begin(cx, range, peer);
    }

    /// The first range from the cursor on that can be checked, and the holder to compare it with.
    fn next_range(&self, cx: &Context<'_>) -> Option<(KeyRange, NodeId)> {
        let (cursor, partitions) = (self.cursor?, cx.view.layout()?.partitions);
        let current = cursor.partition(partitions);
        let ids = || cx.partitions.iter().map(Partition::id);
        let mut order = ids().filter(|&id| id >= current).chain(ids());
        let (partition, peer) = order.find_map(|id| Some((id, next_holder(cx, id)?)))?;
        let start = if partition == current { cursor } else { partition.tokens(partitions).0 };
        let limit = cx.repairs.range_keys.min(CONTENT_CHECK_KEYS_MAX);
        Some((KeyRange { partition, start, end: None, limit }, peer))
    }

    /// Sets the cursor to the end of a range. A range that cannot be checked waits for the next
    /// pass.
    fn move_past(&mut self, cx: &Context<'_>, range: KeyRange) {
        let Some(layout) = cx.view.layout() else { return };
        let (_, last) = range.partition.tokens(layout.partitions);
        self.cursor = Some(range.end.unwrap_or(Token(last.0.wrapping_add(1))));
    }

    fn pause(&mut self, cx: &Context<'_>) {
        let pause_ms = if self.hurried_passes > 0 { Some(HURRIED_PAUSE_MS) } else { self.pause_ms };
        self.deadline = pause_ms.map(|pause_ms| cx.now.mono.plus_ms(pause_ms));
    }
}

/// The holder after this one, if the partition could be repaired now. The holders form a cycle, so
/// if only some are wrong, one of those compares itself with one that is right.
fn next_holder(cx: &Context<'_>, partition: PartitionId) -> Option<NodeId> {
    cx.partitions.able_to(Duty::BeSource, partition)?;
    let holders = cx.view.holders(partition);
    let own = holders.iter().position(|&node| cx.view.is_me(node))?;
    (holders.len() > 1 && holders.iter().all(|&node| cx.view.reaches(node)))
        .then(|| holders[(own + 1) % holders.len()])
}
