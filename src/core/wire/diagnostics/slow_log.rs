//! The slow log of a node: its newest commands that took longer than a threshold.
//!
//! A fast command only reads one atomic. Invariant: the entries take at most
//! [`SLOW_LOG_BYTES_MAX`], whatever the settings are.
//!
//! As in Redis, an entry has an id, the Unix time, the microseconds, up to 32 words of up to 128
//! bytes, and the client's address and name. The differences:
//!
//! * The time runs from the request to its reply. It includes waiting for replicas, for the disk,
//!   for earlier commands of the pipeline, and for a client that does not read its replies.
//! * `SLOWLOG WAITS` adds those waits as a seventh field. Client libraries reject an entry of
//!   `SLOWLOG GET` that has one.
//! * `EXEC` has the time of its whole transaction, and is followed by the keys. The commands of a
//!   script have no entries.
//! * A newline-JSON or HTTP request shows its command and keys. An HTTP client has the port 0.
//! * Blocking commands such as `BLPOP` are left out, and so are Redis commands that were refused
//!   before they ran.
//! * All arguments of `AUTH`, `HELLO` and `KV.SESSION` show as `(redacted)`.

use core::net::SocketAddr;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use super::excerpt::Words;
use super::waits::Waits;
use crate::limits::SLOW_LOG_BYTES_MAX;
use crate::redis::Value;

#[derive(Debug)]
pub(crate) struct SlowLog {
    /// A copy of the setting that needs no lock; `u64::MAX` = the log is off.
    threshold_us: AtomicU64,
    state: Mutex<State>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlowLogSettings {
    /// Commands that take at least so many microseconds are logged; negative = none.
    pub threshold_us: i64,
    pub entries_max: usize,
}

#[derive(Clone, Debug)]
pub(super) struct SlowCommand {
    pub(super) unix_s: u64,
    pub(super) duration_us: u64,
    pub(super) words: Words,
    pub(super) waits: Waits,
    pub(super) addr: Option<SocketAddr>,
    pub(super) name: Bytes,
}

#[derive(Debug, Default)]
struct State {
    settings: SlowLogSettings,
    /// With their ids, the newest first.
    entries: VecDeque<(u64, SlowCommand)>,
    bytes: usize,
    next_id: u64,
}

/// The defaults of Redis.
impl Default for SlowLogSettings {
    fn default() -> Self {
        Self { threshold_us: 10_000, entries_max: 128 }
    }
}

impl Default for SlowLog {
    fn default() -> Self {
        let log = Self { threshold_us: AtomicU64::default(), state: Mutex::default() };
        log.configure(|_| {});
        log
    }
}

impl SlowLog {
    pub(in crate::wire) fn is_slow(&self, duration_us: u64) -> bool {
        duration_us >= self.threshold_us.load(Relaxed)
    }

    pub(super) fn add(&self, command: SlowCommand) {
        let mut state = self.lock();
        let id = state.next_id;
        state.next_id += 1;
        state.bytes += command.memory_bytes();
        state.entries.push_front((id, command));
        state.trim();
    }

    /// The newest entries, as SLOWLOG GET or SLOWLOG WAITS returns them.
    pub(in crate::wire) fn newest(&self, count: usize, with_waits: bool) -> Vec<Value> {
        let entries: Vec<_> = self.lock().entries.iter().take(count).cloned().collect();
        entries.into_iter().map(|(id, command)| command.into_value(id, with_waits)).collect()
    }

    pub(in crate::wire) fn len(&self) -> usize {
        self.lock().entries.len()
    }

    /// Removes all entries. Ids are not used again.
    pub(in crate::wire) fn reset(&self) {
        let mut state = self.lock();
        (state.entries, state.bytes) = (VecDeque::new(), 0);
    }

    pub(in crate::wire) fn settings(&self) -> SlowLogSettings {
        self.lock().settings
    }

    pub(crate) fn configure(&self, change: impl FnOnce(&mut SlowLogSettings)) {
        let mut state = self.lock();
        change(&mut state.settings);
        let threshold_us = u64::try_from(state.settings.threshold_us).unwrap_or(u64::MAX);
        self.threshold_us.store(threshold_us, Relaxed);
        state.trim();
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn trim(&mut self) {
        while (self.entries.len() > self.settings.entries_max || self.bytes > SLOW_LOG_BYTES_MAX)
            && let Some((_, oldest)) = self.entries.pop_back()
        {
            self.bytes -= oldest.memory_bytes();
        }
    }
}

impl SlowCommand {
    fn memory_bytes(&self) -> usize {
        size_of::<(u64, Self)>() + self.words.memory_bytes() + self.name.len()
    }

    fn into_value(self, id: u64, with_waits: bool) -> Value {
        let number = |number: u64| Value::Integer(i64::try_from(number).unwrap_or(i64::MAX));
        let mut fields = vec![
            number(id),
            number(self.unix_s),
            number(self.duration_us),
            Value::Array(self.words.shown().into_iter().map(Value::Bulk).collect()),
            Value::Bulk(self.addr.map(|addr| addr.to_string()).unwrap_or_default().into()),
            Value::Bulk(self.name),
        ];
        fields.extend(with_waits.then(|| self.waits.into_value()));
        Value::Array(fields)
    }
}
