//! MONITOR: the commands that the clients of a node send, in the format of Redis.
//!
//! Every thread appends to the queue of each monitor, and the monitor's own thread empties it. The
//! rules for credentials are those of the slow log (`excerpt.rs`).
//!
//! A command is shown when it arrives. An EXEC or a script waits for its answer, which tells what
//! has run, and so do the later commands of its connection. All keep their time of arrival.

use std::collections::VecDeque;
use std::fmt::Write as _;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use bytes::BytesMut;

use super::Activity;
use super::excerpt::{Excerpt, SECRET};
use crate::api::transaction::Statement;
use crate::api::{Outcome, PlacedBucket, Reply, databases};
use crate::limits::SUBSCRIBER_BYTES_MAX;
use crate::redis::commands::{Command, Control};
use crate::redis::trace::quoted;
use crate::redis::{Arguments, Evaluated, Value};
use crate::time::{Mono, Now};
use crate::wire::call::Replies;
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

/// What monitors are to see of one command.
#[derive(Debug)]
pub(in crate::wire) struct Monitored {
    words: String,
    kind: Kind,
}

#[derive(Debug, PartialEq, Eq)]
enum Kind {
    Plain,
    Script,
    Exec(Vec<Statement>),
}

#[derive(Debug)]
struct Received {
    /// The number of its call on its connection.
    call: u64,
    at: Mono,
    database: u32,
    addr: String,
    command: Monitored,
}

/// The commands of a connection from its oldest unanswered EXEC or script on. The length of a
/// pipeline bounds them.
#[derive(Debug)]
pub(in crate::wire) struct HeldBack {
    activity: Arc<Activity>,
    commands: VecDeque<Received>,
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

    /// No other line comes between these.
    fn show(&self, now: Mono, lines: &[String]) {
        let mut queues = self.queues.lock().unwrap_or_else(PoisonError::into_inner);
        for line in lines {
            queues.retain(|queue| queue.upgrade().inspect(|it| it.push(now, line)).is_some());
        }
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
        let command = if let Codec::Resp(decoder) = &mut self.codec {
            decoder.take_monitored()
        } else if let Excerpt::Words(words) = &call.excerpt {
            let words = quoted(&mut words.shown().iter().map(|word| &word[..]));
            Some(Monitored { words, kind: Kind::Plain })
        } else {
            None
        };
        let (Some(command), Some(counters)) = (command, &self.counters) else { return };
        let bucket = call.requests().first().and_then(|request| request.op.bucket());
        // A Redis command belongs to the selected database, whichever buckets it reaches.
        let is_resp = matches!(self.codec, Codec::Resp(_));
        let bucket = bucket.filter(|_| !is_resp).unwrap_or(self.session.bucket);
        let database = (0..).zip(databases()).find(|(_, id)| **id == bucket);
        let database = database.map_or(bucket.0, |(number, _)| number);
        let addr = self.remote.map_or_else(|| String::from("?:0"), |addr| addr.to_string());
        let call = self.session.pending_calls().end - 1;
        let received = Received { call, at: now, database, addr, command };
        if let Some(held_back) = &mut self.held_back {
            held_back.commands.push_back(received);
        } else if received.command.kind == Kind::Plain {
            counters.activity.monitors.show(now, &received.lines(true, &[]));
        } else {
            let activity = Arc::clone(&counters.activity);
            self.held_back = Some(Box::new(HeldBack { activity, commands: [received].into() }));
        }
    }

    /// Shows what has waited for these replies to the oldest call.
    #[cold]
    pub(in crate::wire) fn show_answered(&mut self, replies: &Replies) {
        let Some(HeldBack { activity, commands }) = self.held_back.as_deref_mut() else { return };
        let oldest = self.session.pending_calls().start;
        let Some(answered) = commands.pop_front_if(|first| first.call <= oldest) else { return };
        let result = replies.as_slice().first().and_then(Evaluated::in_reply);
        let trace = result.map(|result| result.trace.as_slice()).unwrap_or_default();
        activity.monitors.show(answered.at, &answered.lines(may_have_run(replies), trace));
        while let Some(next) = commands.pop_front_if(|next| next.command.kind == Kind::Plain) {
            activity.monitors.show(next.at, &next.lines(true, &[]));
        }
        if commands.is_empty() {
            self.held_back = None;
        }
    }
}

impl Monitored {
    /// What monitors see of a Redis command that was accepted.
    pub(in crate::wire) fn of(command: &Command, arguments: Arguments<'_>) -> Option<Self> {
        let is_secret = SECRET.into_iter().any(|control| command.is(control));
        let word = |index| if is_secret && index > 0 { b"(redacted)" } else { arguments.at(index) };
        let is_hidden = HIDDEN.into_iter().any(|control| command.is(control));
        let kind = if command.is_script { Kind::Script } else { Kind::Plain };
        (!is_hidden).then(|| Self { words: quoted(&mut (0..arguments.len()).map(word)), kind })
    }

    /// An EXEC of these commands. None that can be queued has credentials.
    pub(in crate::wire) fn exec(queued: Vec<Statement>) -> Self {
        Self { words: String::new(), kind: Kind::Exec(queued) }
    }

    pub(in crate::wire) fn set_words(&mut self, arguments: Arguments<'_>) {
        self.words = all_words(arguments);
    }
}

impl Received {
    /// The lines of the command, and of the calls in `trace`.
    fn lines(&self, may_have_run: bool, trace: &[String]) -> Vec<String> {
        let Self { database, addr, command, .. } = self;
        let mut lines = Vec::new();
        let mut add = |words: &str, calls: Option<&String>| {
            lines.push(format!("[{database} {addr}]{words}"));
            for call in calls.map_or("", String::as_str).lines() {
                lines.push(format!("[{database} lua]{call}"));
            }
        };
        if let Kind::Exec(queued) = &command.kind {
            for (index, statement) in queued.iter().enumerate().filter(|_| may_have_run) {
                add(
                    &all_words(Arguments::of(statement, PlacedBucket::default())),
                    trace.get(index),
                );
            }
            add(&command.words, None);
        } else {
            add(&command.words, trace.first());
        }
        lines
    }
}

/// The commands of a connection that has closed may still run.
impl Drop for HeldBack {
    fn drop(&mut self) {
        for received in &self.commands {
            self.activity.monitors.show(received.at, &received.lines(true, &[]));
        }
    }
}

fn all_words(arguments: Arguments<'_>) -> String {
    quoted(&mut (0..arguments.len()).map(|index| arguments.at(index)))
}

/// Whether the commands of an EXEC have run, or their outcome is unknown.
fn may_have_run(replies: &Replies) -> bool {
    let is_abort = |reply: &Reply| {
        matches!(reply, Reply::Fault(fault) if fault.outcome() == Outcome::Refused)
            || Evaluated::in_reply(reply).is_some_and(|result| result.value == Value::NullArray)
    };
    !matches!(replies, Replies::None) && !replies.as_slice().iter().any(is_abort)
}
