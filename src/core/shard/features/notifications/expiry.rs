//! The event `expired`. Expiry is not a write, so every replica keeps a timer for each key that
//! will become absent, and the first reachable one of the replica set publishes the event.
//!
//! Unlike the purge schedule, this one is exact: every put moves or cancels the timer of its token.
//! So a put that finds its timer due has replaced an expired value, which is announced then.

use std::collections::BTreeMap;

use super::Notifier;
use crate::api::Cause;
use crate::hash::{Key, Token};
use crate::limits::{EXPIRED_RECORDS_MAX, EXPIRY_CHECK_MS};
use crate::marks::sometimes;
use crate::redis::notifications::KeyEvent;
use crate::seq::Seq;
use crate::shard::calls::{Context, Reader};
use crate::shard::replica::partition::schedule::Schedule;
use crate::shard::replica::{Lookup, Record};
use crate::time::Mono;

#[derive(Debug, Default)]
pub(crate) struct Expiries {
    /// When each token's key becomes absent, in milliseconds since the Unix epoch.
    due: Schedule,
    /// Tokens that are due, and whose records are being read from disk.
    cold: BTreeMap<Token, u64>,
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
            self.due.contains(key.token)
                || self.cold.contains_key(&key.token)
                || !self.puts.is_empty()
        };
        if !key.bucket.is_internal() && (absent_at_ms.is_some() || has_timer()) {
            let is_fresh = matches!(record.cause, Cause::Led | Cause::Write)
                && record.object.dots().any(|dot| record.dots.contains(&dot));
            self.puts.push(Put { key: key.clone(), absent_at_ms, is_fresh });
        }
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
    for Put { key, absent_at_ms, is_fresh } in puts {
        let expiries = expiries(notifier, cx.now.unix_ms).expect("it had puts");
        let before = expiries.due.time_of(key.token).or_else(|| expiries.cold.remove(&key.token));
        expiries.due.remove(key.token);
        let was_due = before.is_some_and(|at_ms| at_ms <= unix_ms);
        let is_news = |&at_ms: &u64| at_ms > unix_ms || is_fresh && before != Some(at_ms);
        if let Some(at_ms) = absent_at_ms.filter(is_news) {
            expiries.due.insert(key.token, at_ms);
        }
        if was_due {
            publish(cx, notifier, Seq(0), key);
        }
    }
}

/// Examines one slice of the keys whose timers are due, and plans the next check.
pub(super) fn on_timer(cx: &mut Context<'_>, notifier: &mut Notifier) {
    let now = cx.now;
    for _ in 0..EXPIRED_RECORDS_MAX {
        let Some(token) = expiries(notifier, cx.now.unix_ms)
            .and_then(|expiries| expiries.due.take_due(now.unix_ms))
        else {
            break;
        };
        examine(cx, notifier, token);
    }
    let Some(expiries) = expiries(notifier, cx.now.unix_ms) else { return };
    // The interval is capped, because the wall clock may jump.
    let left_ms = |at_ms: u64| at_ms.saturating_sub(now.unix_ms).clamp(1, EXPIRY_CHECK_MS);
    expiries.next_check = expiries.due.earliest().map(|at_ms| now.mono.plus_ms(left_ms(at_ms)));
}

/// Resumes with a token whose record was just read from disk.
pub(crate) fn on_fetched(cx: &mut Context<'_>, notifier: &mut Notifier, token: Token) {
    on_puts(cx, notifier);
    if expiries(notifier, cx.now.unix_ms)
        .is_some_and(|expiries| expiries.cold.remove(&token).is_some())
    {
        examine(cx, notifier, token);
    }
}

/// Reads the key of a token that is due, since a timer knows only the token.
fn examine(cx: &mut Context<'_>, notifier: &mut Notifier, token: Token) {
    if !is_publisher(cx, token) {
        return;
    }
    let (mut found, unix_ms) = (Vec::new(), cx.now.unix_ms);
    cx.table.page(token, token, 1, &mut found);
    for entry in found {
        let (read, depends_on) = cx.loader.read(cx.table, &entry, Reader::Notifications);
        let expiries = expiries(notifier, cx.now.unix_ms).expect("it had a timer");
        match read {
            Some((key, Lookup::Found(object))) => match object.absent_at_ms() {
                Some(at_ms) if at_ms > unix_ms => expiries.due.insert(token, at_ms),
                Some(_) => publish(cx, notifier, depends_on, key),
                None => {}
            },
            Some((_, Lookup::Cold)) => drop(expiries.cold.insert(token, unix_ms)),
            Some((_, Lookup::Absent | Lookup::Unknown)) | None => {}
        }
    }
}

fn publish(cx: &Context<'_>, notifier: &mut Notifier, depends_on: Seq, key: Key) {
    if is_publisher(cx, key.token) {
        sometimes!("an expired key was announced");
        notifier.push(depends_on, KeyEvent::expired(key));
    }
}

/// Whether this node is the first replica of a token that it can reach.
fn is_publisher(cx: &Context<'_>, token: Token) -> bool {
    let Some(layout) = cx.view.layout() else { return false };
    let mut replicas = layout.replica_set(token.partition(layout.partitions)).iter().copied();
    replicas.find(|&node| cx.view.is_me(node) || cx.view.reaches(node)) == cx.view.me()
}
