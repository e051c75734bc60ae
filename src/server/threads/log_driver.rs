//! The log with its disk, as whoever holds it drives it: the log thread, or a shard.
//!
//! What clients wait for is done at once; slow work on other files (segments being prepared,
//! compaction) goes to a thread of its own. Where replies do not wait for syncs, a shard does not
//! either: it leaves them to the log thread. Elsewhere it comes only if it
//! [may wait](super::inline_fsync), and then does all that are due.

use std::collections::VecDeque;
use std::sync::PoisonError;
use std::sync::mpsc::Sender;
use std::time::Duration;

use super::control::ControlMail;
use super::log::LogMail;
use super::shard::Mail;
use crate::config::Durability;
use crate::server::Failure;
use crate::server::data_dir::files::{DiskResult, Files};
use crate::server::os::clock::Clock;
use crate::server::shared::Shared;
use crate::shard::ShardId;
use crate::store::{Disk, DiskOp, Event, FileName, IoId, Log, LogBatch};
use crate::time::Mono;

/// While the log is busy its status is shown this often, in milliseconds: it is a sum over all
/// segments.
const STATUS_MS: u64 = 20;

/// The disk of the log.
#[derive(Debug)]
pub(in crate::server) struct LogDisk {
    files: Files,
    pub(in crate::server) done: VecDeque<(IoId, DiskResult)>,
    /// Where everything else goes; `None` = it is done at once too.
    elsewhere: Option<Sender<(IoId, DiskOp)>>,
    /// Syncs that are due, and wait for somebody who may wait for them.
    syncs: Vec<(IoId, DiskOp)>,
}

/// The log and its disk, which one thread at a time drives.
#[derive(Debug)]
pub(in crate::server) struct LogSeat {
    log: Log,
    disk: LogDisk,
    /// Who waits until the log is at rest.
    finishing: Vec<Sender<()>>,
    /// When the log thread looks again by itself; `None` = when its bell rings.
    next_look: Option<Mono>,
    /// When the status is shown again.
    status_due: Mono,
    /// How soon the next segment is needed, as the files were told.
    need_percent: u8,
}

impl LogDisk {
    /// A disk that does everything at once.
    pub(in crate::server) fn new(files: Files) -> Self {
        Self { files, done: VecDeque::new(), elsewhere: None, syncs: Vec::new() }
    }

    /// Its files.
    pub(in crate::server) fn files(&self) -> Files {
        self.files.clone()
    }

    /// Does the syncs that are due.
    fn sync(&mut self, shared: &Shared) {
        for (id, sync) in self.syncs.drain(..) {
            let began = shared.clock.mono();
            self.done.push_back((id, self.files.perform(sync)));
            shared.log.note_sync(shared.clock.mono().0 - began.0);
        }
    }
}

impl Disk for LogDisk {
    fn submit(&mut self, id: IoId, op: DiskOp) {
        let urgent = match &op {
            // Only what is appended to is written under this name, the first time too.
            DiskOp::Write { file, .. } | DiskOp::Sync { file } => {
                matches!(file, FileName::Segment(_))
            }
            DiskOp::List
            | DiskOp::Create { .. }
            | DiskOp::Reserve { .. }
            | DiskOp::Read { .. }
            | DiskOp::Rename { .. }
            | DiskOp::Remove { .. }
            | DiskOp::SyncDir
            | DiskOp::Space => false,
        };
        match &self.elsewhere {
            Some(elsewhere) if !urgent => {
                // The other thread is gone only when the node has ended.
                let _ = elsewhere.send((id, op));
            }
            Some(_) if matches!(op, DiskOp::Sync { .. }) => self.syncs.push((id, op)),
            Some(_) | None => self.done.push_back((id, self.files.perform(op))),
        }
    }
}

impl LogSeat {
    /// A log that is open, and the thread that does its slow work.
    pub(in crate::server) fn new(
        log: Log,
        mut disk: LogDisk,
        elsewhere: Sender<(IoId, DiskOp)>,
    ) -> Self {
        disk.elsewhere = Some(elsewhere);
        let (finishing, next_look, status_due) = (Vec::new(), None, Mono::default());
        Self { log, disk, finishing, next_look, status_due, need_percent: 100 }
    }

    /// Gives the log what came for it, the oldest first, and does what can be done now, syncs too.
    /// Returns whether the node goes on.
    pub(in crate::server) fn drive(&mut self, shared: &Shared, letters: &mut Vec<LogMail>) -> bool {
        self.disk.sync(shared);
        for letter in letters.drain(..) {
            match letter {
                LogMail::Batch(from, batch) => self.log.hand(from, batch),
                LogMail::Control(records) => {
                    for (seq, record) in records {
                        self.log.hand_control(seq, record);
                    }
                }
                LogMail::Done(id, result) => self.disk.done.push_back((id, result)),
                LogMail::Finish(sender) => self.finishing.push(sender),
            }
        }
        let goes_on = self.advance(shared, true);
        self.show(shared, self.log.is_idle());
        if self.log.is_at_rest() {
            for sender in self.finishing.drain(..) {
                let _ = sender.send(());
            }
        }
        goes_on
    }

    /// Lets a shard write its batch. Returns whether the log thread has something to do now that
    /// it does not know of.
    pub(in crate::server) fn drive_for(
        &mut self,
        shared: &Shared,
        shard: ShardId,
        batch: LogBatch,
    ) -> bool {
        self.log.hand(shard, batch);
        // A node that cannot go on says so to all of its threads.
        self.advance(shared, shared.config.durability == Durability::Always);
        self.show(shared, false);
        let due = self.log.deadline();
        let is_sooner = due.is_some_and(|at| self.next_look.is_none_or(|look| at < look));
        if is_sooner {
            self.next_look = due;
        }
        is_sooner || !self.disk.syncs.is_empty() || !self.finishing.is_empty()
    }

    /// For how long the log thread may sleep; `None` = until its bell rings.
    pub(in crate::server) fn patience(&mut self, clock: Clock) -> Option<Duration> {
        self.next_look = self.log.deadline();
        self.next_look.map(|at| Duration::from_micros(at.0.saturating_sub(clock.mono().0)))
    }

    /// The log thread ends, and waits for nobody: what is being made is finished at once.
    pub(in crate::server) fn leave(self) {
        self.disk.files.need(100);
    }

    /// Shows the status, now or when it is time.
    fn show(&mut self, shared: &Shared, now: bool) {
        let mono = shared.clock.mono();
        if now || mono >= self.status_due {
            show(shared, &self.log);
            self.status_due = mono.plus_ms(STATUS_MS);
        }
    }

    /// Does what can be done at once, with the syncs or without, and hands out what follows.
    fn advance(&mut self, shared: &Shared, may_sync: bool) -> bool {
        loop {
            if !self.finishing.is_empty() {
                // Who stops in order leaves nothing to the memory of the system.
                self.log.flush();
            }
            self.log.pump(shared.clock.now(), &mut self.disk);
            if !deliver(shared, &mut self.log) {
                return false;
            }
            if may_sync {
                self.disk.sync(shared);
            }
            let Some((id, result)) = self.disk.done.pop_front() else { break };
            self.log.on_io(shared.clock.now(), id, result);
        }
        // Whoever waits for the end waits for the segment too.
        let need = if self.finishing.is_empty() { self.log.need_percent() } else { 100 };
        if need != self.need_percent {
            self.need_percent = need;
            self.disk.files.need(need);
        }
        true
    }
}

/// Hands out what the log tells; returns whether the node goes on.
fn deliver(shared: &Shared, log: &mut Log) -> bool {
    let events = log.take_events();
    if events.is_empty() {
        return true;
    }
    for event in events {
        match event {
            Event::Note { shard, note } => {
                shared.shards[usize::from(shard.0)].post(Mail::Logged(note), 0);
            }
            Event::ControlDurable { upto } => {
                shared.control.post(ControlMail::Durable(upto), 0);
            }
            Event::Stored { lsn } => shared.control.post(ControlMail::Stored(lsn), 0),
            Event::Notice(text) => tracing::info!(node = %shared.name, "{text}"),
            Event::Fatal(error) => {
                let text = format!("the log cannot go on: {error}");
                shared.fail(Failure { text, exit_code: 1 });
                return false;
            }
            Event::Recovered(_) => unreachable!("a log is recovered before its thread starts"),
        }
    }
    true
}

/// Lets others see what the log holds and has done.
fn show(shared: &Shared, log: &Log) {
    let status = log.status();
    let figure = |bytes: usize| u64::try_from(bytes).unwrap_or(u64::MAX);
    shared.stats.gauges.set([
        status.segments,
        status.file_bytes,
        status.live_bytes,
        status.appended_bytes,
        status.moved_bytes,
        status.compactions,
        u64::from(status.is_compacting),
        status.syncs,
        status.sidecars_due,
        status.surveyed_bytes,
        status.scrubs,
        status.damaged_regions,
        u64::from(status.full),
        status.records,
        figure(shared.memory.budget.total),
        figure(shared.memory.clients()),
        figure(shared.memory.stores()),
    ]);
    *shared.stats.log_status.lock().unwrap_or_else(PoisonError::into_inner) = status;
}
