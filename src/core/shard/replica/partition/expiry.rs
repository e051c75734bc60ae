//! When keys are examined for expiry, and how much may then be purged (`replication/expiry/`).

use std::collections::BTreeSet;

use super::expired::ExpiredKeys;
use super::schedule::Schedule;
use crate::api::collection::hash::next_field_expiry_ms;
use crate::api::convergent::runs::idle_resets;
use crate::bounds::Bound;
use crate::causality::{Dot, Entry, Object};
use crate::hash::Token;
use crate::limits::EXPIRY_CHECK_MS;
use crate::shard::replica::table::{Lookup, Record, Table};
use crate::time::{Mono, Now};

/// Pause between slices when more tokens are due than one slice handles.
const SLICE_PAUSE_MS: u64 = 2;

/// The longest pause before a token that has become the earliest is noticed.
const RECHECK_MS: u64 = 500;

/// The fields of a hash that expire within so many milliseconds may be removed by one write.
const FIELD_CHECK_MS: u64 = 100;

/// The purge schedule: tokens whose keys have an expiry or a collectable context.
#[derive(Debug, Default)]
pub(crate) struct ExpirySchedule {
    /// When to examine each token, in milliseconds since the Unix epoch.
    due: Schedule,
    /// When to next check the wall clock; `None` means as soon as anything is scheduled.
    next_check: Option<Mono>,
    /// The time of the earliest token at the last check, and when to check for an earlier one.
    planned: (u64, Mono),
    /// Whether the last check found the node unable to examine any token.
    is_paused: bool,
    /// Tokens that are due after this time wait for their expiry, and not yet for their purge.
    last_purge_ms: u64,
    /// The latest time at which a token was postponed.
    postponed_ms: u64,
    /// Tokens that are due by this time may have been postponed, and so have expired long before.
    overdue_until_ms: u64,
    /// The tokens that were postponed without being examined.
    skipped: BTreeSet<Token>,
    pub(crate) expired: ExpiredKeys,
}

impl ExpirySchedule {
    /// Schedules the earliest expiry of a record that was written or found at startup.
    #[inline(always)]
    pub(crate) fn track(&mut self, Record { key, partition, object, .. }: &Record) {
        self.expired.on_put(key, object);
        if let Some(expiry_ms) = object.expiries().min() {
            self.schedule_expiry(key.token, expiry_ms);
        }
        if let Some(expiry_ms) = object.entries.iter().filter_map(next_field_expiry_ms).min() {
            self.schedule_expiry(key.token, field_check_ms(expiry_ms));
        }
        if object.entries.iter().any(Entry::is_metadata) {
            self.schedule_metadata(key.token, object, 0);
            if !object.has_value() {
                self.expired.insert(key.token, (*partition, key.bucket), 0);
            }
        }
    }

    /// Schedules the purge of the metadata that is due after `unix_ms`.
    pub(crate) fn schedule_metadata(&mut self, token: Token, object: &Object, unix_ms: u64) {
        let times = idle_metadata(object)
            .into_iter()
            .map(|entry| idle_since_ms(entry) + Bound::ExpiredKeptMs.get());
        if let Some(at_ms) = times.filter(|&at_ms| at_ms > unix_ms).min() {
            self.schedule(token, at_ms);
        }
    }

    /// Schedules a value that expires at `expiry_ms`.
    pub(crate) fn schedule_expiry(&mut self, token: Token, expiry_ms: u64) {
        self.due.insert(token, expiry_ms);
    }

    /// Schedules a token to be examined no later than `unix_ms`.
    pub(crate) fn schedule(&mut self, token: Token, unix_ms: u64) {
        self.due.insert(token, unix_ms);
        self.last_purge_ms = self.last_purge_ms.max(unix_ms);
    }

    /// Unschedules a token after a delete was put, unless another key has it too. Otherwise deleted
    /// keys would take memory for as long as their TTLs.
    pub(crate) fn on_deleted(&mut self, table: &mut dyn Table, token: Token) {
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
            self.skipped.remove(&token);
        }
    }

    /// For each token that has not expired, a time no later than its expiry.
    pub(crate) fn expiries(&self) -> impl Iterator<Item = (Token, u64)> {
        self.due.iter().filter(|(token, _)| !self.expired.contains(*token))
    }

    /// The memory that the schedule takes, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.due.memory_bytes() + self.expired.memory_bytes()
    }

    /// A lower bound on the time at which the next purge is or was due, in milliseconds since the
    /// Unix epoch.
    pub(crate) fn earliest_ms(&self) -> Option<u64> {
        let kept_ms =
            |at_ms| if at_ms > self.last_purge_ms { Bound::ExpiredKeptMs.get() } else { 0 };
        let at_ms = self.due.earliest()?;
        Some(if at_ms > self.overdue_until_ms { at_ms.saturating_add(kept_ms(at_ms)) } else { 0 })
    }

    pub(crate) fn postpone(&mut self, token: Token, unix_ms: u64, delay_ms: u64) {
        self.postponed_ms = self.postponed_ms.max(unix_ms);
        let at_ms = unix_ms.saturating_add(delay_ms);
        self.overdue_until_ms = self.overdue_until_ms.max(at_ms);
        self.schedule(token, at_ms);
    }

    /// Postpones a token that could not be examined.
    pub(crate) fn skip(&mut self, token: Token, unix_ms: u64) {
        self.postpone(token, unix_ms, EXPIRY_CHECK_MS);
        self.skipped.insert(token);
    }

    /// If the wall clock has gone back, examines again what was judged or postponed by it.
    pub(crate) fn follow_clock(&mut self, unix_ms: u64) {
        let mut tokens = self.expired.take_doubtful(unix_ms);
        if unix_ms.saturating_add(RECHECK_MS) < self.postponed_ms {
            let near = self.due.iter().filter(|&(_, at_ms)| at_ms <= self.last_purge_ms);
            tokens.extend(near.map(|(token, _)| token));
            (self.postponed_ms, self.overdue_until_ms) = (0, 0);
        }
        for token in tokens {
            self.schedule(token, 0);
        }
    }

    pub(crate) fn take_due(&mut self, unix_ms: u64) -> Option<Token> {
        self.due.take_due(unix_ms).inspect(|token| _ = self.skipped.remove(token))
    }

    /// When the next `Tick` is needed for purging.
    pub(crate) fn deadline(&self) -> Option<Mono> {
        let (next, (planned_ms, recheck)) = (self.next_check.unwrap_or_default(), self.planned);
        self.due.earliest().map(|at_ms| if at_ms < planned_ms { next.min(recheck) } else { next })
    }

    /// Whether some token should have been examined by this time.
    pub(crate) fn is_overdue(&self, unix_ms: u64) -> bool {
        self.due.earliest().is_some_and(|at_ms| at_ms <= unix_ms)
    }

    /// The tokens that should have been examined by this time.
    pub(crate) fn overdue(&self, unix_ms: u64) -> impl Iterator<Item = Token> {
        self.due.due_by(unix_ms).chain(self.skipped.iter().copied())
    }

    /// Leaves all tokens due, and checks again at `until` or after [`Self::resume`].
    pub(crate) fn pause(&mut self, until: Mono) {
        (self.planned.0, self.next_check, self.is_paused) = (0, Some(until), true);
    }

    /// Ends a pause, because its reason may be gone.
    pub(crate) fn resume(&mut self) {
        if self.is_paused {
            self.next_check = None;
        }
    }

    /// Schedules the next check. The interval is capped, because the wall clock may jump.
    pub(crate) fn plan_next_check(&mut self, now: Now) {
        self.is_paused = false;
        self.planned = (self.due.earliest().unwrap_or(0), now.mono.plus_ms(RECHECK_MS));
        self.next_check = self.due.earliest().map(|at_ms| {
            let left_ms = at_ms.saturating_sub(now.unix_ms);
            now.mono.plus_ms(left_ms.clamp(SLICE_PAUSE_MS, EXPIRY_CHECK_MS))
        });
    }
}

#[derive(Debug, Default)]
pub(crate) struct Horizon {
    /// Values that have expired by this time may be purged.
    pub(crate) until_ms: u64,
    /// The dots of the metadata that may be purged, sorted.
    pub(crate) metadata: Vec<Dot>,
    /// If something cannot be purged yet: the pause before the next attempt, in milliseconds.
    pub(crate) retry_ms: Option<u64>,
}

impl Horizon {
    pub(crate) fn at(until_ms: u64) -> Self {
        Self { until_ms, ..Self::default() }
    }
}

/// When a hash is examined whose next field expires at `expiry_ms`.
pub(crate) fn field_check_ms(expiry_ms: u64) -> u64 {
    expiry_ms.div_ceil(FIELD_CHECK_MS).saturating_mul(FIELD_CHECK_MS)
}

/// The metadata that says nothing about the key's value.
pub(crate) fn idle_metadata(object: &Object) -> Vec<&Entry> {
    if object.has_value() { idle_resets(&object.entries) } else { object.entries.iter().collect() }
}

/// A reset is kept as long as an expired value, so that one check serves many.
pub(crate) fn idle_since_ms(entry: &Entry) -> u64 {
    if entry.is_reset() { entry.expiry_ms } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A change feed would otherwise take the value for purged, and not look for it at the next
    /// replica (seed 1283527273).
    #[test]
    fn a_postponed_purge_counts_as_overdue_until_it_is_done() {
        let mut expiring = ExpirySchedule::default();
        expiring.schedule(Token(2), 900_000);
        expiring.postpone(Token(1), 500_000, 30_000);
        assert_eq!(expiring.earliest_ms(), Some(0));
        assert_eq!(expiring.take_due(530_000), Some(Token(1)));
        assert_eq!(expiring.earliest_ms(), Some(900_000));
    }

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
