//! Purges expired values, and collects tombstones and long contexts once the clock covers them.
//!
//! Reads hide expired values, and strict ones have the log delete them (`read/expired.rs`). Some
//! time later, each replica independently removes the rest by cluster time, if its own clock is
//! trusted. A key is also examined when it expires, so that counts leave it out. A purge may first
//! have to wait for the writes of other replicas (`horizon.rs`). Only the log removes the expired
//! fields of a hash (`fields.rs`).
//!
//! This is not a delete and mints no dot. The partition clock still covers the removed
//! entry, so a replica that still holds it drops it at the next merge. Only the expired version is
//! removed; a later write of the key has its own dot and survives. The exceptions are losers
//! that expire with an overwrite, and convergent values (`partition/removals.rs`).
//!
//! Invariants: a key with an expiry is examined no later than needed, under the same rules as any
//! other input, so never while a batch has locked it. The schedule is derived from the table, so it
//! is rebuilt at startup. Source: adapted from the deletes of `DottedDB`.

mod fields;
pub(super) mod horizon;
mod losers;

use crate::bounds::Bound;
use crate::causality::{Dot, Object};
use crate::hash::{Key, PartitionId, Token};
use crate::limits::{EXPIRED_RECORDS_MAX, UNDURABLE_BYTES_MAX};
use crate::marks::sometimes;
use crate::shard::calls::{Context, Reader};
use crate::shard::replica::{Condition, Duty, Lookup, Record, Records};
use losers::LoserQuery;

/// Pause between checks while the node starts or its clock is not trusted.
const PAUSE_MS: u64 = 500;
/// Pause while a whole slice of keys waits for the answers of other replicas.
const QUERY_PAUSE_MS: u64 = 10;

/// Purges one slice of the tokens that are due.
pub(crate) fn on_timer(cx: &mut Context<'_>) {
    if cx.partitions.expiring.deadline().is_none_or(|deadline| deadline > cx.now.mono) {
        return;
    }
    cx.partitions.expiring.follow_clock(cx.now.unix_ms);
    // Tokens that were postponed one by one would still be counted after the start.
    let is_starting = cx.is(Condition::Starting) || cx.view.layout().is_none();
    if is_starting || !cx.clocks.check.allows_purge(cx.own_now) {
        cx.partitions.expiring.pause(cx.now.mono.plus_ms(PAUSE_MS));
        return;
    }
    if !cx.may(Duty::StoreValues)
        && cx.operations.iter::<LoserQuery>().count() >= EXPIRED_RECORDS_MAX
    {
        return cx.partitions.expiring.pause(cx.now.mono.plus_ms(QUERY_PAUSE_MS));
    }
    for _ in 0..EXPIRED_RECORDS_MAX {
        let Some(token) = cx.partitions.expiring.take_due(cx.now.unix_ms) else { break };
        purge_token(cx, token, &[]);
    }
    cx.partitions.expiring.plan_next_check(cx.now);
}

/// Resumes the purge of a token whose record was just read from disk.
pub(crate) fn on_fetched(cx: &mut Context<'_>, token: Token) {
    sometimes!("an expired value was read from the disk to be purged");
    purge_token(cx, token, &[]);
}

/// A lower bound on the time of the next purge, in milliseconds since the Unix epoch. A record that
/// is being read or awaits repair has left the schedule, and may have expired at any time.
pub(crate) fn earliest_purge_ms(cx: &Context<'_>) -> u64 {
    let is_complete = cx.loader.awaited(Reader::Expiry).is_empty()
        && cx.repairs.corrupt.is_empty()
        && cx.operations.iter::<LoserQuery>().next().is_none();
    if is_complete { cx.partitions.expiring.earliest_ms().unwrap_or(u64::MAX) } else { 0 }
}

/// `cleared` has the versions of a key for which a majority has just reported no unknown loser.
fn purge_token(cx: &mut Context<'_>, token: Token, cleared: &[Dot]) {
    if !cx.clocks.check.allows_purge(cx.own_now) {
        return cx.partitions.expiring.schedule(token, 0);
    }
    let Some(layout) = cx.view.layout() else { return purge_later(cx, token) };
    let partition = token.partition(layout.partitions);
    let mut found = Vec::new();
    cx.table.page(token, token, 1, &mut found);
    if found.is_empty() {
        return;
    }
    // The partition may come back to this node before its records are deleted.
    let Some(owned) = cx.partitions.owned(partition) else { return purge_later(cx, token) };
    let is_full = cx.table.undurable_bytes() > UNDURABLE_BYTES_MAX;
    // A rebuilding replica has no clock with which to cover removed versions.
    if !owned.may(Duty::Purge) || cx.queues.parked.blocks(token) || is_full {
        sometimes!("a purge was postponed because its key was in use", owned.may(Duty::Purge));
        return purge_later(cx, token);
    }
    let mut records = Records::new();
    for entry in found {
        let (key, object) = match cx.loader.read(cx.table, &entry, Reader::Expiry).0 {
            Some((key, Lookup::Found(object))) => (key, object),
            Some((_, Lookup::Cold)) => continue,
            Some((key, Lookup::Absent)) => {
                cx.partitions.expiring.expired.remove_key(&key);
                continue;
            }
            Some((_, Lookup::Unknown)) | None => {
                cx.partitions.expiring.expired.remove(token);
                continue;
            }
        };
        cx.partitions.chunked.on_examined(&key, &object);
        fields::examine(cx, &key, &object);
        if let Some(recent) = &mut cx.partitions.recent
            && object.expiries().any(|at_ms| at_ms <= cx.now.unix_ms)
            && !cx.partitions.expiring.expired.contains(token)
        {
            recent.on_change(&key, &[]);
        }
        let horizon = horizon::of(cx, partition, &key, &object, cleared);
        let owned = cx.partitions.owned_mut(partition).expect("it is owned, see above");
        match owned.purged(key.clone(), &object, &horizon) {
            // On a full disk, do not rewrite a value just to shrink its context.
            Some(record)
                if cx.is(Condition::DiskFull)
                    && record.removed.is_empty()
                    && !object.entries.is_empty() =>
            {
                purge_later(cx, token);
            }
            Some(record) => records.push(Box::new(record)),
            None => reschedule(cx, partition, &key, &object, horizon.retry_ms),
        }
    }
    if !records.is_empty() {
        cx.clocks.highest_purge_ms = cx.clocks.highest_purge_ms.max(cx.now.unix_ms);
        cx.counters.expired += count(&records);
        let is_hidden = |record: &&Record| record.object.has_only_expired(cx.now.unix_ms);
        let hidden =
            records.iter().map(|record| &**record).find(is_hidden).map(|record| record.key.bucket);
        cx.partitions.store(cx.table, records, None);
        // A sibling that expired later stays, and must not count again until the next check.
        if let Some(bucket) = hidden {
            cx.partitions.expiring.expired.insert(token, (partition, bucket), cx.now.unix_ms);
        }
    }
}

/// Reschedules a record from which nothing can be removed yet.
fn reschedule(
    cx: &mut Context<'_>,
    partition: PartitionId,
    key: &Key,
    object: &Object,
    retry_ms: Option<u64>,
) {
    let (expiring, unix_ms) = (&mut cx.partitions.expiring, cx.now.unix_ms);
    for expiry_ms in object.expiries() {
        let purge_ms = expiry_ms.saturating_add(Bound::ExpiredKeptMs.get());
        if expiry_ms > unix_ms {
            expiring.schedule_expiry(key.token, expiry_ms);
        } else if purge_ms > unix_ms {
            expiring.schedule(key.token, purge_ms);
        }
    }
    expiring.schedule_metadata(key.token, object, unix_ms);
    if let Some(delay_ms) = retry_ms {
        expiring.postpone(key.token, unix_ms, delay_ms);
    }
    if object.has_only_expired(unix_ms) {
        expiring.expired.insert(key.token, (partition, key.bucket), unix_ms);
    }
    if object.ctx.has_retry_markers() {
        cx.repairs.wake(cx.now.mono);
    }
    if let Some(owned) = cx.partitions.owned_mut(partition) {
        owned.track_garbage(key, object);
    }
}

fn purge_later(cx: &mut Context<'_>, token: Token) {
    cx.partitions.expiring.skip(token, cx.now.unix_ms);
}

fn count(records: &[Box<Record>]) -> u64 {
    let removed: usize = records.iter().map(|record| record.removed.len()).sum();
    u64::try_from(removed).unwrap_or(u64::MAX)
}
