//! Purges expired values, and garbage-collects tombstones once the partition clock covers them.
//!
//! Reads hide expired values. Some time later, each replica independently removes them by its own
//! clock, if that is trusted. A key is also examined when it expires, so that counts leave it out.
//! A purge may first have to wait for other replicas and their clocks (`horizon.rs`).
//!
//! This is not a delete and mints no dot. The partition clock still covers the removed
//! entry, so a replica that still holds it drops it at the next merge. Only the expired version is
//! removed; a later write of the key has its own dot and survives. The exception is a value from
//! the log that an expired overwrite hid: it is removed too, and that removal gets a dot.
//!
//! Invariants: a key with an expiry is examined no later than needed, under the same rules as any
//! other input, so never while a batch has locked it. The schedule is derived from the table, so it
//! is rebuilt at startup. Source: ours, after the deletes of `DottedDB`.

use std::collections::BTreeSet;

use super::expired::ExpiredKeys;
use super::horizon::{Horizon, idle_metadata, idle_since_ms};
use super::schedule::Schedule;
use crate::causality::{Entry, Object};
use crate::hash::{Key, PartitionId, Token};
use crate::limits::{EXPIRED_KEPT_MS, EXPIRED_RECORDS_MAX, EXPIRY_CHECK_MS, UNDURABLE_BYTES_MAX};
use crate::marks::sometimes;
use crate::shard::Context;
use crate::shard::table::{Lookup, Record, Records, Table};
use crate::time::{Mono, Now};

/// Pause between slices when more tokens are due than one slice handles.
const SLICE_PAUSE_MS: u64 = 2;
/// The longest pause before a token that has become the earliest is noticed.
const RECHECK_MS: u64 = 500;
/// Pause between checks while the clock is not trusted.
const CLOCK_PAUSE_MS: u64 = 500;

/// The purge schedule: tokens whose keys have an expiry or a collectable context.
#[derive(Debug, Default)]
pub(in crate::shard) struct ExpirySchedule {
    /// When to examine each token, in milliseconds since the Unix epoch.
    due: Schedule,
    /// Tokens whose records are being read from disk.
    cold: BTreeSet<Token>,
    /// When to next check the wall clock; `None` means as soon as anything is scheduled.
    next_check: Option<Mono>,
    /// The time of the earliest token at the last check, and when to check for an earlier one.
    planned: (u64, Mono),
    /// Tokens that are due after this time wait for their expiry, and not yet for their purge.
    last_purge_ms: u64,
    /// The latest time at which a token was postponed.
    postponed_ms: u64,
    pub(in crate::shard) expired: ExpiredKeys,
}

impl ExpirySchedule {
    /// Schedules the earliest expiry of a record that was written or found at startup.
    pub(in crate::shard) fn track(&mut self, Record { key, partition, object, .. }: &Record) {
        self.expired.remove_key(key);
        if let Some(expiry_ms) = object.expiries().min() {
            self.schedule_expiry(key.token, expiry_ms);
        }
        if object.entries.iter().any(Entry::is_metadata) {
            self.schedule_metadata(key.token, object, 0);
            if !object.has_value() {
                self.expired.insert(key.token, (*partition, key.bucket), 0);
            }
        }
    }

    /// Schedules the purge of the metadata that is due after `unix_ms`.
    fn schedule_metadata(&mut self, token: Token, object: &Object, unix_ms: u64) {
        let times = idle_metadata(object).into_iter().map(|it| idle_since_ms(it) + EXPIRED_KEPT_MS);
        if let Some(at_ms) = times.filter(|&at_ms| at_ms > unix_ms).min() {
            self.schedule(token, at_ms);
        }
    }

    /// Schedules a value that expires at `expiry_ms`.
    pub(in crate::shard) fn schedule_expiry(&mut self, token: Token, expiry_ms: u64) {
        self.due.insert(token, expiry_ms);
    }

    /// Schedules a token to be examined no later than `unix_ms`.
    pub(in crate::shard) fn schedule(&mut self, token: Token, unix_ms: u64) {
        self.due.insert(token, unix_ms);
        self.last_purge_ms = self.last_purge_ms.max(unix_ms);
    }

    /// Unschedules a token after a delete was put, unless another key has it too. Otherwise deleted
    /// keys would take memory for as long as their TTLs.
    pub(super) fn on_deleted<T: Table>(&mut self, table: &mut T, token: Token) {
        if !self.due.contains(token) {
            return;
        }
        let mut found = Vec::new();
        table.page(token, token, 1, &mut found);
        let is_gone = match found.as_slice() {
            [] => true,
            [only] => matches!(table.read(only).0, Some((_, Lookup::Absent))),
            [..] => false,
        };
        if is_gone {
            self.due.remove(token);
        }
    }

    /// For each token that has not expired, a time no later than its expiry.
    pub(in crate::shard) fn expiries(&self) -> impl Iterator<Item = (Token, u64)> {
        self.due.iter().filter(|(token, _)| !self.expired.contains(*token))
    }

    /// The memory that the schedule takes, in bytes.
    pub(in crate::shard) fn memory_bytes(&self) -> usize {
        self.due.memory_bytes() + self.expired.memory_bytes()
    }

    /// A lower bound on the time of the next purge, in milliseconds since the Unix epoch.
    pub(in crate::shard) fn earliest_ms(&self) -> Option<u64> {
        let kept_ms = |at_ms| if at_ms > self.last_purge_ms { EXPIRED_KEPT_MS } else { 0 };
        self.due.earliest().map(|at_ms| at_ms.saturating_add(kept_ms(at_ms)))
    }

    fn postpone(&mut self, token: Token, unix_ms: u64, delay_ms: u64) {
        self.postponed_ms = self.postponed_ms.max(unix_ms);
        self.schedule(token, unix_ms.saturating_add(delay_ms));
    }

    /// If the wall clock has gone back, examines again what was judged or postponed by it.
    fn follow_clock(&mut self, unix_ms: u64) {
        let mut tokens = self.expired.take_doubtful(unix_ms);
        if unix_ms.saturating_add(RECHECK_MS) < self.postponed_ms {
            let near = self.due.iter().filter(|&(_, at_ms)| at_ms <= self.last_purge_ms);
            tokens.extend(near.map(|(token, _)| token));
            self.postponed_ms = 0;
        }
        for token in tokens {
            self.schedule(token, 0);
        }
    }

    fn take_due(&mut self, unix_ms: u64) -> Option<Token> {
        self.due.take_due(unix_ms)
    }

    /// When the next `Tick` is needed for purging.
    pub(in crate::shard) fn deadline(&self) -> Option<Mono> {
        let (next, (planned_ms, recheck)) = (self.next_check.unwrap_or_default(), self.planned);
        self.due.earliest().map(|at_ms| if at_ms < planned_ms { next.min(recheck) } else { next })
    }

    /// Schedules the next check. The interval is capped, because the wall clock may jump.
    fn plan_next_check(&mut self, now: Now) {
        self.planned = (self.due.earliest().unwrap_or(0), now.mono.plus_ms(RECHECK_MS));
        self.next_check = self.due.earliest().map(|at_ms| {
            let left_ms = at_ms.saturating_sub(now.unix_ms);
            now.mono.plus_ms(left_ms.clamp(SLICE_PAUSE_MS, EXPIRY_CHECK_MS))
        });
    }
}

/// Purges one slice of the tokens that are due.
pub(in crate::shard) fn on_timer<T: Table>(cx: &mut Context<'_, T>) {
    if cx.partitions.expiring.deadline().is_none_or(|deadline| deadline > cx.now.mono) {
        return;
    }
    cx.partitions.expiring.follow_clock(cx.now.unix_ms);
    if !cx.clocks.check.allows_purge(cx.now) {
        cx.partitions.expiring.planned.0 = 0;
        cx.partitions.expiring.next_check = Some(cx.now.mono.plus_ms(CLOCK_PAUSE_MS));
        return;
    }
    for _ in 0..EXPIRED_RECORDS_MAX {
        let Some(token) = cx.partitions.expiring.take_due(cx.now.unix_ms) else { break };
        purge_token(cx, token);
    }
    cx.partitions.expiring.plan_next_check(cx.now);
}

/// Resumes the purge of a token whose record was just read from disk.
pub(in crate::shard) fn on_fetched<T: Table>(cx: &mut Context<'_, T>, token: Token) {
    if cx.partitions.expiring.cold.remove(&token) {
        sometimes!("an expired value was read from the disk to be purged");
        purge_token(cx, token);
    }
}

fn purge_token<T: Table>(cx: &mut Context<'_, T>, token: Token) {
    if !cx.clocks.check.allows_purge(cx.now) {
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
    if !owned.is_ready() || cx.queues.parked.blocks(token) || is_full {
        sometimes!("a purge was postponed because its key was in use", owned.is_ready());
        return purge_later(cx, token);
    }
    let mut records = Records::new();
    for entry in found {
        let (key, object) = match cx.table.read(&entry).0 {
            Some((key, Lookup::Found(object))) => (key, object),
            Some((_, Lookup::Cold)) => {
                cx.partitions.expiring.cold.insert(token);
                continue;
            }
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
        let horizon = Horizon::of(cx, partition, (&key, &object));
        let owned = cx.partitions.owned_mut(partition).expect("it is owned, see above");
        match owned.purged(key.clone(), &object, &horizon) {
            // On a full disk, do not rewrite a value just to shrink its context.
            Some(record)
                if cx.table.is_full()
                    && record.removed.is_empty()
                    && !object.entries.is_empty() =>
            {
                purge_later(cx, token);
            }
            Some(record) => records.push(Box::new(record)),
            None => reschedule(cx, partition, (&key, &object), horizon.retry_ms),
        }
    }
    if !records.is_empty() {
        cx.counters.expired += count(&records);
        let is_hidden = |it: &&Record| has_only_expired(&it.object, cx.now.unix_ms);
        let hidden = records.iter().map(|it| &**it).find(is_hidden).map(|it| it.key.bucket);
        cx.partitions.store(cx.table, records, None);
        // A sibling that expired later stays, and must not count again until the next check.
        if let Some(bucket) = hidden {
            cx.partitions.expiring.expired.insert(token, (partition, bucket), cx.now.unix_ms);
        }
    }
}

/// Reschedules a record from which nothing can be removed yet.
fn reschedule<T: Table>(
    cx: &mut Context<'_, T>,
    partition: PartitionId,
    (key, object): (&Key, &Object),
    retry_ms: Option<u64>,
) {
    let (expiring, unix_ms) = (&mut cx.partitions.expiring, cx.now.unix_ms);
    for expiry_ms in object.expiries() {
        let purge_ms = expiry_ms.saturating_add(EXPIRED_KEPT_MS);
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
    if has_only_expired(object, unix_ms) {
        expiring.expired.insert(key.token, (partition, key.bucket), unix_ms);
    }
    if object.ctx.has_retry_markers() {
        cx.repairs.wake(cx.now.mono);
    }
    if let Some(owned) = cx.partitions.owned_mut(partition) {
        owned.track_garbage(key, object);
    }
}

fn has_only_expired(object: &Object, unix_ms: u64) -> bool {
    !object.entries.is_empty() && object.live_winner(unix_ms).is_none()
}

fn purge_later<T: Table>(cx: &mut Context<'_, T>, token: Token) {
    cx.partitions.expiring.postpone(token, cx.now.unix_ms, EXPIRY_CHECK_MS);
}

fn count(records: &[Box<Record>]) -> u64 {
    let removed: usize = records.iter().map(|record| record.removed.len()).sum();
    u64::try_from(removed).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_token_is_due_once_at_its_earliest_time() {
        let mut expiring = ExpirySchedule::default();
        let (one, other) = (Token(1), Token(2));
        for (token, expiry_ms) in [(one, 900), (one, 500), (one, 700), (other, 600)] {
            expiring.schedule_expiry(token, expiry_ms);
        }
        assert_eq!(expiring.take_due(499), None);
        assert_eq!(expiring.take_due(500), Some(one));
        assert_eq!(expiring.take_due(599), None, "later ones are noted when it is looked at");
        assert_eq!(expiring.take_due(600), Some(other));
        assert_eq!(expiring.deadline(), None);
    }

    #[test]
    fn a_token_that_a_fast_clock_postponed_is_due_when_the_clock_is_set_back() {
        let mut expiring = ExpirySchedule::default();
        expiring.schedule_expiry(Token(2), 900_000);
        expiring.postpone(Token(1), 600_000, EXPIRY_CHECK_MS);
        expiring.follow_clock(1_000);
        assert_eq!([(); 2].map(|()| expiring.take_due(1_000)), [Some(Token(1)), None]);
    }

    #[test]
    fn the_wall_clock_is_checked_periodically_because_it_may_jump() {
        let mut expiring = ExpirySchedule::default();
        assert_eq!(expiring.deadline(), None);
        expiring.schedule_expiry(Token(1), 3_600_000);
        assert_eq!(expiring.deadline(), Some(Mono(0)), "nothing is planned yet");
        let now = Now { mono: Mono(1_000_000), unix_ms: 0 };
        expiring.plan_next_check(now);
        assert_eq!(expiring.deadline(), Some(now.mono.plus_ms(EXPIRY_CHECK_MS)));
    }
}
