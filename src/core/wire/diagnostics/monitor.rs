//! MONITOR: the commands that the clients of a node send, in the format of Redis.
//!
//! Every thread appends to the queue of each monitor, and the monitor's own thread empties it. The
//! rules for credentials are those of the slow log (`excerpt.rs`).

use std::fmt::Write as _;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use bytes::BytesMut;

use super::excerpt::{Excerpt, SECRET};
use crate::api::databases;
use crate::limits::{MONITORED_COMMAND_BYTES_MAX, SUBSCRIBER_BYTES_MAX};
use crate::redis::Arguments;
use crate::redis::commands::{Command, Control};
use crate::time::{Mono, Now};
use crate::wire::{Call, Codec, Connection};

/// The administrative commands, which Redis does not show either.
const HIDDEN: [Control; 3] = [Control::Config, Control::Monitor, Control::Slowlog];

/// The monitors of a node.
#[derive(Debug, Default)]
pub(in crate::wire) struct Monitors {
    is_used: AtomicBool,
    queues: Mutex<Vec<Weak<Queue>>>,
}

/// Commands are queued until this is dropped.
#[derive(Debug)]
pub(in crate::wire) struct Monitor(Arc<Queue>);

#[derive(Debug)]
struct Queue {
    began: Now,
    /// `None` once it has overflowed.
    lines: Mutex<Option<String>>,
}

impl Monitors {
    #[inline]
    pub(in crate::wire) fn is_used(&self) -> bool {
        self.is_used.load(Relaxed)
    }

    pub(in crate::wire) fn add(&self, began: Now) -> Monitor {
        let queue = Arc::new(Queue { began, lines: Mutex::new(Some(String::new())) });
        let mut queues = self.queues.lock().unwrap_or_else(PoisonError::into_inner);
        queues.push(Arc::downgrade(&queue));
        self.is_used.store(true, Relaxed);
        Monitor(queue)
    }

    fn show(&self, now: Mono, line: &str) {
        let mut queues = self.queues.lock().unwrap_or_else(PoisonError::into_inner);
        queues.retain(|queue| queue.upgrade().inspect(|it| it.push(now, line)).is_some());
        self.is_used.store(!queues.is_empty(), Relaxed);
    }
}

impl Queue {
    fn push(&self, now: Mono, line: &str) {
        let unix_us = self.began.unix_ms * 1_000 + now.0.saturating_sub(self.began.mono.0);
        let mut lines = self.lines.lock().unwrap_or_else(PoisonError::into_inner);
        lines.take_if(|lines| lines.len() + line.len() > SUBSCRIBER_BYTES_MAX);
        if let Some(lines) = &mut *lines {
            let _ = write!(lines, "+{}.{:06} {line}\r\n", unix_us / 1_000_000, unix_us % 1_000_000);
        }
    }
}

impl Monitor {
    /// Returns `false` if commands were lost.
    pub(in crate::wire) fn drain(&self, out: &mut BytesMut) -> bool {
        let mut queued = self.0.lines.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(lines) = queued.as_mut().map(std::mem::take) else { return false };
        drop(queued);
        out.extend_from_slice(lines.as_bytes());
        true
    }
}

impl Connection {
    #[inline]
    pub(in crate::wire) fn is_monitored(&self) -> bool {
        self.counters.as_ref().is_some_and(|it| it.activity.monitors.is_used())
    }

    /// Shows the monitors a call that was just decoded. Of other protocols they see only the keys.
    #[cold]
    pub(in crate::wire) fn show_to_monitors(&mut self, call: &Call, now: Mono) {
        let words = if let Codec::Resp(decoder) = &mut self.codec {
            decoder.take_monitored()
        } else if let Excerpt::Words(words) = &call.excerpt {
            Some(quoted(&mut words.shown().iter().map(|word| &word[..])))
        } else {
            None
        };
        let (Some(words), Some(counters)) = (words, &self.counters) else { return };
        let bucket = call.requests().first().and_then(|request| request.op.bucket());
        // A Redis command belongs to the selected database, whichever buckets it reaches.
        let is_resp = matches!(self.codec, Codec::Resp(_));
        let bucket = bucket.filter(|_| !is_resp).unwrap_or(self.session.bucket);
        let database = (0..).zip(databases()).find(|(_, id)| **id == bucket);
        let database = database.map_or(bucket.0, |(number, _)| number);
        let addr = self.remote.map_or_else(|| String::from("?:0"), |addr| addr.to_string());
        counters.activity.monitors.show(now, &format!("[{database} {addr}]{words}"));
    }
}

/// What monitors see of a Redis command that was accepted.
#[cold]
pub(in crate::wire) fn words_of(command: &Command, arguments: Arguments<'_>) -> Option<String> {
    let is_secret = SECRET.into_iter().any(|control| command.is(control));
    let word = |index| if is_secret && index > 0 { b"(redacted)" } else { arguments.at(index) };
    let is_hidden = HIDDEN.into_iter().any(|control| command.is(control));
    (!is_hidden).then(|| quoted(&mut (0..arguments.len()).map(word)))
}

fn quoted(words: &mut dyn Iterator<Item = &[u8]>) -> String {
    let (mut line, mut room) = (String::new(), MONITORED_COMMAND_BYTES_MAX);
    for word in words {
        line.push_str(" \"");
        for &byte in word.iter().take(room) {
            match byte {
                b'\'' => line.push('\''),
                0x07 => line.push_str("\\a"),
                0x08 => line.push_str("\\b"),
                _ => line.extend(byte.escape_ascii().map(char::from)),
            }
        }
        let Some(left) = room.checked_sub(word.len().max(1)) else {
            return line + "... (truncated)\"";
        };
        room = left;
        line.push('"');
    }
    line
}
