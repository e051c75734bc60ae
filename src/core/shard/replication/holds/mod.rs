//! Orders plain reads and writes with transactions on several keys, which they would bypass.
//!
//! A majority of the replicas locks each key of such a transaction (`replica/partition/locks.rs`).
//! So every quorum has a replica that knows the lock, and that replica holds back its answer.
//!
//! * A quorum read, scan or count waits, because the transaction may have committed already.
//! * A write is stored at once, and ordered after the transaction. Its reply waits, or its client
//!   could go on to read the old value of a key that the transaction has yet to lock.
//! * Requests at `one` and `local` never wait. A replica does not know the level of a write, so it
//!   answers [`Nack::Locked`] when the write is durable, and acknowledges it when the key is free.
//!
//! A replica that has lost its disk still acknowledges writes, although it has lost its locks too.
//! It treats every key as locked until it has recovered them.
//!
//! `acks.rs` is the side of the write's leader, and `recovery.rs` reads the ledger after a start.
//! `preemption.rs` limits how long a write waits for a transaction that only reads.
//! `blame.rs` names the lock in errors.

mod acks;
pub(crate) mod blame;
pub(crate) mod preemption;
pub(crate) mod recovery;

use std::collections::BTreeSet;
use std::mem;

use crate::api::Cause;
use crate::api::deadline::Deadline;
use crate::causality::NodeId;
use crate::hash::{Key, PartitionId};
use crate::limits::{PRE_READ_TIMEOUT_MS, SCAN_TIMEOUT_MS};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::held::{Held, HeldRequest, Wait, Waits};
use crate::shard::calls::{Context, refuse_message};
use crate::shard::protocol::{CallId, Message, Nack, PageOf, Seq};
use crate::shard::replica::{Duty, Keys, Partition};
pub(crate) use acks::LockedReplicas;

/// The most requests that wait at one shard. Further reads are refused, and writes time out.
const HELD_MAX: usize = 16 * 1024;
/// Time between two looks at the waiting requests, in milliseconds.
const POLL_MS: u64 = 20;
/// How long a request waits before the log is asked for its state, in milliseconds. This replica
/// may have missed the end of the lock.
const INQUIRY_MS: u64 = 200;

/// Whether a quorum read of these keys must wait at this replica, for a lock or a tentative write.
#[inline]
pub(crate) fn delays_read(owned: &Partition, keys: Keys) -> bool {
    let is_hidden = matches!(keys, Keys::At(token) if owned.tentative.hides(token));
    is_hidden
        || owned.locks.cover(keys) && owned.may(Duty::ServeReads) && !planted(Bug::ReadPassesIntent)
}

/// Returns a request for a quorum read, unless it has to wait.
#[inline]
pub(crate) fn unless_locked(cx: &mut Context<'_>, from: NodeId, read: Message) -> Option<Message> {
    let wait = keys_of(&read).and_then(|(partition, keys)| {
        let owned = cx.partitions.owned(partition).filter(|owned| delays_read(owned, keys))?;
        Wait::new(owned, keys, !owned.locks.is_unread)
    });
    let Some(wait) = wait else { return Some(read) };
    sometimes!("a read waited for an intent");
    // Only a count carries no timeout.
    let left_ms = read.left_ms().unwrap_or(SCAN_TIMEOUT_MS);
    hold(cx, from, HeldRequest::Read(Box::new(read)), [wait].into(), left_ms);
    None
}

/// What the acknowledgement of a write that is stored in this step must wait for.
#[inline]
pub(crate) fn wait_of_write(cx: &Context<'_>, partition: PartitionId, key: &Key) -> Option<Wait> {
    let owned = cx.partitions.owned(partition)?;
    let may_lack_locks = owned.may_lack_locks();
    if planted(Bug::WritePassesIntent) {
        return None;
    }
    if owned.locks.is_empty() && !may_lack_locks
        || key.bucket.is_internal()
        || cx.view.is_convergent(key.bucket)
    {
        return None;
    }
    Wait::new(owned, Keys::At(key.token), !may_lack_locks)
}

/// Like `wait_of_write`, for an item from another replica. A strict read awaits its repair like a
/// write.
#[inline]
pub(crate) fn wait_of_merge(
    cx: &Context<'_>,
    partition: PartitionId,
    key: &Key,
    cause: Cause,
) -> Option<Wait> {
    wait_of_write(cx, partition, key)
        .filter(|wait| cause == Cause::Write || cause == Cause::ReadRepair && wait.has_lock())
}

/// Acknowledges a put to `node` once the `waits` are over.
pub(crate) fn ack_later(
    cx: &mut Context<'_>,
    node: NodeId,
    call: CallId,
    waits: Waits,
    depends_on: Seq,
    left_ms: u32,
) {
    sometimes!("the acknowledgement of a write waited for an intent", waits[0].has_lock());
    hold(cx, node, HeldRequest::Ack(call, depends_on), waits, left_ms);
}

/// Sends the acknowledgements whose keys are free, and returns the reads that may run.
pub(crate) fn release(cx: &mut Context<'_>) -> Vec<(NodeId, Message)> {
    let (now, mut reads) = (cx.now.mono, Vec::new());
    for mut held in mem::take(&mut cx.held.queue) {
        let is_owned = held.advance(cx.partitions);
        if !held.waits.is_empty()
            && held.preempts_at.take_if(|due| *due <= now).is_some()
            && let HeldRequest::Read(read) = &held.request
            && let Some((partition, Keys::At(token))) = keys_of(read)
        {
            preemption::request(cx, partition, vec![token], held.deadline);
        }
        match held.request {
            _ if held.deadline.has_passed(now) => {}
            HeldRequest::Read(read) if !is_owned => {
                refuse_message(cx, held.from, &read, Nack::NotOwner);
            }
            HeldRequest::Ack(..) if !is_owned => {}
            _ if !held.waits.is_empty() => {
                blame::notify(cx, &mut held);
                cx.held.queue.push(held);
            }
            // A crash must not take back the vote that has ended a guard.
            HeldRequest::Ack(call, put) => {
                cx.ack(put.max(cx.partitions.newest), held.from, call, None);
            }
            HeldRequest::Read(mut read) => {
                read.set_left_ms(held.deadline.left_ms(now));
                reads.push((held.from, *read));
            }
        }
    }
    cx.held.deadline.take_if(|_| cx.held.queue.is_empty());
    reads
}

/// Asks the logs for which requests have waited long. Returns whether [`release`] is due.
pub(crate) fn on_timer(cx: &mut Context<'_>) -> bool {
    let now = cx.now.mono;
    if cx.held.deadline.is_none_or(|due| due > now) {
        return false;
    }
    cx.held.deadline = Some(now.plus_ms(POLL_MS));
    let patience_ms = INQUIRY_MS + 2 * cx.latency.round_trips.longest_ms();
    let is_late = |held: &&Held| now.ms_since(held.since) >= patience_ms;
    if now >= cx.held.next_inquiry && cx.held.queue.first().is_some_and(|held| is_late(&held)) {
        cx.held.next_inquiry = now.plus_ms(patience_ms);
        let waits = cx.held.queue.iter().take_while(is_late).flat_map(|held| &held.waits);
        let mut awaited = BTreeSet::new();
        awaited.extend(waits.map(|wait| (wait.partition, wait.has_lock())));
        for (partition, has_lock) in awaited {
            if has_lock {
                cx.partitions.awaiting_barrier.push(partition);
            } else {
                recovery::read_ledger(cx, partition);
            }
        }
    }
    true
}

/// Whether background work must leave these keys alone for now. The log is then asked for its
/// state, because an idle one would never say that an entry with a lock has failed.
pub(crate) fn postpones(cx: &mut Context<'_>, partition: PartitionId, keys: Keys) -> bool {
    let is_locked = cx.partitions.owned(partition).is_some_and(|owned| owned.locks.cover(keys));
    if is_locked && !cx.partitions.awaiting_barrier.contains(&partition) {
        cx.partitions.awaiting_barrier.push(partition);
        cx.held.deadline.get_or_insert(cx.now.mono.plus_ms(POLL_MS));
    }
    is_locked
}

#[cold]
fn hold(cx: &mut Context<'_>, from: NodeId, request: HeldRequest, waits: Waits, left_ms: u32) {
    let since = cx.now.mono;
    if cx.held.queue.len() < HELD_MAX {
        let deadline = Deadline::after(since, left_ms);
        // A write goes ahead without a pre-read that had only the short timeout.
        let blocks_write = left_ms > PRE_READ_TIMEOUT_MS
            && matches!(&request, HeldRequest::Read(read)
                if matches!(**read, Message::Read { write: Some(_), .. }));
        let preempts_at = blocks_write.then(|| preemption::due(cx, deadline));
        let next_notice = since.plus_ms(blame::NOTICE_MS.min((left_ms / 2).into()));
        cx.held.queue.push(Held {
            from,
            request,
            waits,
            since,
            next_notice,
            deadline,
            preempts_at,
        });
        cx.held.deadline.get_or_insert(since.plus_ms(POLL_MS));
    } else if let HeldRequest::Read(read) = request {
        refuse_message(cx, from, &read, Nack::Overloaded);
    }
}

/// The keys that a message reads for a client. Repair never waits.
fn keys_of(read: &Message) -> Option<(PartitionId, Keys)> {
    let (partition, bucket, keys) = if let Message::Read { partition, key, .. } = read {
        (partition, key.bucket, Keys::At(key.token))
    } else if let Message::Count { partition, bucket, .. } = read {
        (partition, *bucket, Keys::Of(*bucket))
    } else if let Message::Page { partition, scan, of: PageOf::Bucket, .. } = read {
        (partition, scan.bucket, Keys::Of(scan.bucket))
    } else {
        return None;
    };
    (!bucket.is_internal()).then_some((*partition, keys))
}
