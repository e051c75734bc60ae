//! The event `expired`. Every replica keeps a timer for each key that will become absent.
//!
//! When a timer is due, the first reachable replica has the consensus log read the key. The leader
//! deletes it if it has expired, and announces that (`consensus/commands/workspace.rs`). So a
//! replica that has missed a renewal reports nothing. Every replica asks again while it still has
//! the value, so an event survives the failure of the first.
//!
//! Unlike the purge schedule, this one is exact: every put moves or cancels the timer of its token.
//! So a plain write that finds its timer due has replaced an expired value before the log could,
//! and its leader announces that. If both do, the receivers drop the second event.
//!
//! In a convergent bucket, or one with a weaker level, the first reachable replica publishes the
//! event by itself.

use std::collections::{BTreeMap, BTreeSet};

use super::Notifier;
use crate::api::Cause;
use crate::hash::{Key, Token};
use crate::limits::{EXPIRED_RECORDS_MAX, EXPIRY_CHECK_MS};
use crate::marks::sometimes;
use crate::redis::notifications::KeyEvent;
use crate::seq::Seq;
use crate::shard::calls::{Context, Reader, log_requests};
use crate::shard::replica::partition::schedule::Schedule;
use crate::shard::replica::{Lookup, Record};
use crate::shard::view::announces_expiry_by_log;
use crate::time::Mono;

/// The pause before a replica asks the log about an expired value that it still has, in
/// milliseconds.
const RETRY_MS: u64 = 1_000;
/// The keys that a shard asks about at a time, so that a mass expiry leaves the logs to clients.
const ASKED_MAX: usize = 512;

#[derive(Debug, Default)]
pub(crate) struct Expiries {
    /// When each token's key becomes absent, in milliseconds since the Unix epoch.
    due: Schedule,
    /// Tokens that were due and may still have their value, with the time of its expiry. Each is in
    /// `cold`, or in `due` for the next attempt.
    overdue: BTreeMap<Token, u64>,
    /// Those whose records are being read from disk.
    cold: BTreeSet<Token>,
    asked: BTreeMap<Token, Mono>,
    /// The puts that the timers do not reflect yet.
    puts: Vec<Put>,
    next_check: Option<Mono>,
    /// Whether the timers from before the start have been looked at.
    has_started: bool,
}

#[derive(Debug)]
struct Put {
    key: Key,
    absent_at_ms: Option<u64>,
    /// Whether the put comes straight from a write, and not from a repair or a copy.
    is_fresh: bool,
    /// Whether it is a plain write that this replica has led.
    is_own: bool,
    is_purge: bool,
}

impl Expiries {
    pub(super) fn new(expiring: impl Iterator<Item = (Token, u64)>) -> Self {
        let mut expiries = Self::default();
        expiring.for_each(|(token, at_ms)| expiries.due.insert(token, at_ms));
        expiries
    }

    /// Notes a record that was put.
    pub(crate) fn stage(&mut self, record: &Record) {
        let (key, absent_at_ms) = (&record.key, record.object.absent_at_ms());
        let has_timer = || {
            self.due.contains(key.token) || self.cold.contains(&key.token) || !self.puts.is_empty()
        };
        if !key.bucket.is_internal() && (absent_at_ms.is_some() || has_timer()) {
            let is_fresh = matches!(record.cause, Cause::Led | Cause::Write)
                && record.object.dots().any(|dot| record.dots.contains(&dot));
            let is_own =
                record.cause == Cause::Led && !record.dots.iter().any(|dot| dot.actor.is_log());
            let is_purge = record.cause == Cause::Expiry;
            self.puts.push(Put { key: key.clone(), absent_at_ms, is_fresh, is_own, is_purge });
        }
    }

    fn forget(&mut self, token: Token) {
        self.due.remove(token);
        self.overdue.remove(&token);
        self.cold.remove(&token);
        self.asked.remove(&token);
    }

    pub(super) fn has_work(&self) -> bool {
        !self.puts.is_empty()
    }

    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.due.earliest().map(|_| self.next_check.unwrap_or_default())
    }

    /// The memory of the timers, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.due.memory_bytes()
    }
}

fn expiries(notifier: &mut Notifier, unix_ms: u64) -> Option<&mut Expiries> {
    let expiries = notifier.expiries.as_mut()?;
    if !std::mem::replace(&mut expiries.has_started, true) {
        // What expired before the start was announced by the previous process or another replica.
        while expiries.due.take_due(unix_ms).is_some() {}
    }
    Some(expiries)
}

/// Moves the timers of the keys that were put.
pub(super) fn on_puts(cx: &Context<'_>, notifier: &mut Notifier) {
    let unix_ms = cx.now.unix_ms;
    let Some(puts) =
        expiries(notifier, cx.now.unix_ms).map(|expiries| std::mem::take(&mut expiries.puts))
    else {
        return;
    };
    for Put { key, absent_at_ms, is_fresh, is_own, is_purge } in puts {
        let expiries = expiries(notifier, cx.now.unix_ms).expect("it had puts");
        let before = expiries.overdue.get(&key.token).copied().or(expiries.due.time_of(key.token));
        if absent_at_ms == before {
            continue;
        }
        expiries.forget(key.token);
        if let Some(at_ms) = absent_at_ms.filter(|&at_ms| at_ms > unix_ms || is_fresh) {
            expiries.due.insert(key.token, at_ms);
        }
        let Some(at_ms) = before.filter(|&at_ms| at_ms <= unix_ms) else { continue };
        // A purge comes first only if the log has been unavailable for a minute.
        let is_source = if uses_log(cx, &key) && !is_purge {
            is_own
        } else {
            cx.view.is_first_replica(key.token)
        };
        if is_source {
            publish(notifier, Seq(0), key, at_ms);
        }
    }
}

/// Examines one slice of the keys whose timers are due, and plans the next check.
pub(super) fn on_timer(cx: &mut Context<'_>, notifier: &mut Notifier) {
    let now = cx.now;
    if let Some(expiries) = expiries(notifier, now.unix_ms)
        && expiries.next_check.is_none_or(|at| at <= now.mono)
    {
        expiries.asked.retain(|_, until| now.mono < *until);
    }
    for _ in 0..EXPIRED_RECORDS_MAX {
        let Some(expiries) = expiries(notifier, now.unix_ms) else { return };
        let Some(at_ms) = expiries.due.earliest().filter(|_| expiries.asked.len() < ASKED_MAX)
        else {
            break;
        };
        let Some(token) = expiries.due.take_due(now.unix_ms) else { break };
        let at_ms = *expiries.overdue.entry(token).or_insert(at_ms);
        // The other replicas give the first one time, and read nothing meanwhile.
        if cx.view.is_first_replica(token) || at_ms + RETRY_MS <= now.unix_ms {
            examine(cx, notifier, token);
        } else {
            expiries.due.insert(token, at_ms + RETRY_MS);
        }
    }
    let Some(expiries) = expiries(notifier, now.unix_ms) else { return };
    // The interval is capped, because the wall clock may jump.
    let left_ms = |at_ms: u64| at_ms.saturating_sub(now.unix_ms).clamp(1, EXPIRY_CHECK_MS);
    let next = expiries.due.earliest().map(|at_ms| now.mono.plus_ms(left_ms(at_ms)));
    // Frequent turns must not put off the check of `asked` for ever.
    let planned = expiries.next_check.filter(|&at| now.mono < at);
    expiries.next_check = next.map(|next| planned.map_or(next, |at| at.min(next)));
}

/// Resumes with a token whose record was just read from disk.
pub(crate) fn on_fetched(cx: &mut Context<'_>, notifier: &mut Notifier, token: Token) {
    on_puts(cx, notifier);
    if expiries(notifier, cx.now.unix_ms).is_some_and(|expiries| expiries.cold.remove(&token)) {
        examine(cx, notifier, token);
    }
}

/// Reads the key of a token that is due, since a timer knows only the token.
fn examine(cx: &mut Context<'_>, notifier: &mut Notifier, token: Token) {
    let (mut found, now) = (Vec::new(), cx.now);
    cx.table.page(token, token, 1, &mut found);
    let due_ms = expiries(notifier, now.unix_ms).and_then(|it| it.overdue.remove(&token));
    for entry in found {
        let (read, depends_on) = cx.loader.read(cx.table, &entry, Reader::Notifications);
        let expiries = expiries(notifier, now.unix_ms).expect("it had a timer");
        match read {
            Some((key, Lookup::Found(object))) => match object.absent_at_ms() {
                Some(at_ms) if at_ms > now.unix_ms => expiries.due.insert(token, at_ms),
                Some(at_ms) if uses_log(cx, &key) => {
                    expiries.overdue.insert(token, at_ms);
                    expiries.due.insert(token, now.unix_ms + RETRY_MS);
                    if log_requests::delete_if_expired(cx, key).is_ok() {
                        expiries.asked.insert(token, now.mono.plus_ms(RETRY_MS));
                    }
                }
                Some(at_ms) if cx.view.is_first_replica(token) => {
                    publish(notifier, depends_on, key, at_ms);
                }
                Some(_) | None => {}
            },
            Some((_, Lookup::Cold)) => {
                expiries.overdue.extend(due_ms.map(|at_ms| (token, at_ms)));
                expiries.cold.insert(token);
            }
            Some((_, Lookup::Absent | Lookup::Unknown)) | None => {}
        }
    }
}

fn publish(notifier: &mut Notifier, depends_on: Seq, key: Key, at_ms: u64) {
    sometimes!("an expired key was announced");
    notifier.push(depends_on, KeyEvent::expired(key, at_ms));
}

fn uses_log(cx: &Context<'_>, key: &Key) -> bool {
    cx.view.layout().is_some_and(|layout| announces_expiry_by_log(layout, key.bucket))
}
