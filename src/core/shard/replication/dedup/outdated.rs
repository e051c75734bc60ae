//! Plain writes that are too old to win against the log (`causality/backdating.rs`).
//!
//! A retry spreads the first attempt with its old timestamp. A write of the log may have missed it
//! and still outrank it, and nothing records what that write had seen. So a replica that knows of
//! such a write, or of a round that may make one, does not count for the plain write. Every
//! majority has such a replica, and the outcome stays unknown.
//!
//! A new write is as old if its leader has started with a slow clock, and has yet to learn cluster
//! time. That leader cannot make the check, and may be the only replica that knows of the round. So
//! no other replica counts for such a write, whatever it knows of the log.

use crate::api::{Fault, RequestId, Subcode};
use crate::causality::{Dot, Entry, Object, backdated};
use crate::hash::{Key, PartitionId};
use crate::marks::sometimes;
use crate::shard::calls::Context;
use crate::shard::protocol::{ReplicaItem, Stamp};
use crate::time::Hlc;

/// Fails if the leader of a new value has an outdated attempt of it: `done`, or among those `held`.
pub(crate) fn check(
    cx: &Context<'_>,
    partition: PartitionId,
    key: &Key,
    held: &Object,
    request_id: RequestId,
    done: Option<Stamp>,
) -> Result<(), Fault> {
    let replaced = done.map(|stamp| Hlc::from_unix_ms(stamp.at_ms));
    let written = newest_attempt(held, request_id).or(replaced);
    if written.is_none_or(|written| !may_lose(cx, partition, key, held.winner(), written)) {
        return Ok(());
    }
    let detail = format!("{} another write, which may have missed it", Subcode::Outdated);
    Err(Fault::OutcomeUnknown { request_id, detail })
}

/// Whether a replicated write is outdated here. A logged batch must be completed at any age.
#[inline]
pub(crate) fn is_outdated(
    cx: &Context<'_>,
    partition: PartitionId,
    item: &ReplicaItem,
    held: &Object,
) -> bool {
    let ReplicaItem { key, object, dots, stamp } = item;
    let (written, rival, is_new) = match stamp {
        Some(stamp) if stamp.in_logged_batch => return false,
        Some(stamp) if stamp.id.is_given() => {
            let owned = cx.partitions.owned(partition);
            let is_known = owned.is_some_and(|owned| owned.clock().contains(stamp.dot));
            (newest_attempt(object, stamp.id), held.winner(), !is_known)
        }
        Some(_) | None => {
            let is_missed = |it: &&Entry| it.is_backdated() && !object.ctx.covers(it.dot);
            (new_value(object, dots), held.winner().filter(is_missed), true)
        }
    };
    // A change of expiry keeps the timestamp of its value, however old that is.
    let is_renewal = |entry: &Entry| dots.contains(&entry.dot) && entry.origin().is_some();
    written.is_some_and(|written| {
        is_new
            && written < backdated(Hlc::from_unix_ms(cx.now.unix_ms))
            && !object.entries.iter().any(is_renewal)
            && cx.view.orders_writes(key)
            || may_lose(cx, partition, key, rival, written)
    })
}

/// The timestamp of the plain value that a write with these `dots` has stored.
#[inline]
fn new_value(object: &Object, dots: &[Dot]) -> Option<Hlc> {
    let entry = object.entries.iter().find(|entry| dots.contains(&entry.dot))?;
    (!entry.dot.actor.is_log() && !entry.is_part()).then_some(entry.hlc)
}

fn newest_attempt(object: &Object, id: RequestId) -> Option<Hlc> {
    object.entries.iter().filter(|entry| entry.rid == id.mark()).map(|entry| entry.hlc).max()
}

#[inline]
fn may_lose(
    cx: &Context<'_>,
    partition: PartitionId,
    key: &Key,
    rival: Option<&Entry>,
    written: Hlc,
) -> bool {
    let outranks = |winner: &Entry| winner.is_backdated() && winner.hlc > written;
    let now = cx.clocks.write.common_time(Hlc::from_unix_ms(cx.own_now.unix_ms), cx.now.mono);
    let may_lose = cx.view.replicas(partition).len() > 1
        && (rival.is_some_and(outranks)
            || written < backdated(now)
                && cx
                    .partitions
                    .owned(partition)
                    .is_some_and(|owned| owned.has_open_round(key.token)));
    sometimes!("a write was too old to be ordered with the log", may_lose);
    may_lose
}
