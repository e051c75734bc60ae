//! The log driver: runs the log's disk operations on the thread that holds the log, which is the
//! log thread or a shard.
//!
//! Operations that clients wait for run immediately. Slow maintenance I/O (segment preallocation,
//! compaction) goes to a separate thread. If replies do not wait for fsyncs, a shard leaves the
//! fsyncs to the log thread. Otherwise a shard drives the log only if it [may
//! block](super::inline_fsync), and then runs all due fsyncs.

use std::collections::VecDeque;
use std::sync::PoisonError;
use std::sync::atomic::Ordering;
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
use crate::store::{Disk, DiskOp, Event, FileName, IoId, Wal, WalBatch};
use crate::time::Mono;

/// The status refresh interval while the log is busy, in milliseconds. The status is a sum over all
/// segments, so it is not recomputed for every group.
const STATUS_MS: u64 = 20;

/// The disk of the log.
#[derive(Debug)]
pub(in crate::server) struct LogDisk {
    files: Files,
    pub(in crate::server) done: VecDeque<(IoId, DiskResult)>,
    /// The queue of the maintenance I/O thread; `None` = run all operations immediately.
    elsewhere: Option<Sender<(IoId, DiskOp)>>,
    /// Due fsyncs, deferred until a thread that may block drives the log.
    syncs: Vec<(IoId, DiskOp)>,
}

/// The log and its disk, which one thread at a time drives.
#[derive(Debug)]
pub(in crate::server) struct LogSeat {
    log: Wal,
    disk: LogDisk,
    /// Waiters to signal once the log is idle and fsynced.
    finishing: Vec<Sender<()>>,
    /// The log thread's next timer; `None` = it sleeps until it is woken.
    next_look: Option<Mono>,
    /// When the status is next published.
    status_due: Mono,
    /// The urgency of the next segment, as last passed to the files.
    need_percent: u8,
}

impl LogDisk {
    /// A disk that runs every operation immediately.
    pub(in crate::server) fn new(files: Files) -> Self {
        Self { files, done: VecDeque::new(), elsewhere: None, syncs: Vec::new() }
    }

    pub(in crate::server) fn files(&self) -> Files {
        self.files.clone()
    }

    /// Runs the due fsyncs.
    fn sync(&mut self, shared: &Shared) {
        for (id, sync) in self.syncs.drain(..) {
            let began = shared.clock.mono();
            shared.health.set_disk_busy(Some(began));
            self.done.push_back((id, self.files.perform(sync)));
            shared.health.set_disk_busy(None);
            let took_us = shared.clock.mono().0 - began.0;
            shared.log.note_sync(took_us);
            shared.stats.fsyncs.observe(took_us);
        }
    }
}

impl Disk for LogDisk {
    fn submit(&mut self, id: IoId, op: DiskOp) {
        let urgent = match &op {
            // Only the active segment is written under this name; new files have a temporary one.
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
    /// Wraps a recovered log; `elsewhere` feeds the maintenance I/O thread.
    pub(in crate::server) fn new(
        log: Wal,
        mut disk: LogDisk,
        elsewhere: Sender<(IoId, DiskOp)>,
    ) -> Self {
        disk.elsewhere = Some(elsewhere);
        let (finishing, next_look, status_due) = (Vec::new(), None, Mono::default());
        Self { log, disk, finishing, next_look, status_due, need_percent: 100 }
    }

    /// Hands the queued messages to the log in order, and runs all ready operations, including
    /// fsyncs. Returns false after a fatal error.
    pub(in crate::server) fn drive(&mut self, shared: &Shared, letters: &mut Vec<LogMail>) -> bool {
        self.disk.sync(shared);
        for letter in letters.drain(..) {
            match letter {
                LogMail::Batch(from, batch) => self.log.hand(from, batch),
                LogMail::Control(records) => {
                    for (seq, record) in records {
                        self.log.submit_control(seq, record);
                    }
                }
                LogMail::Done(id, result) => self.disk.done.push_back((id, result)),
                LogMail::Finish(sender) => self.finishing.push(sender),
            }
        }
        let goes_on = self.advance(shared, true);
        self.show(shared, self.log.is_idle());
        if self.log.is_synced() {
            for sender in self.finishing.drain(..) {
                let _ = sender.send(());
            }
        }
        goes_on
    }

    /// Writes a shard's batch on the shard's thread. Returns whether the log thread must be woken
    /// for new work.
    pub(in crate::server) fn drive_for(
        &mut self,
        shared: &Shared,
        shard: ShardId,
        batch: WalBatch,
    ) -> bool {
        self.log.hand(shard, batch);
        // The result can be ignored: a fatal error stops all threads.
        self.advance(shared, shared.config.durability == Durability::Always);
        self.show(shared, false);
        let due = self.log.deadline();
        let is_sooner = due.is_some_and(|at| self.next_look.is_none_or(|look| at < look));
        if is_sooner {
            self.next_look = due;
        }
        is_sooner || !self.disk.syncs.is_empty() || !self.finishing.is_empty()
    }

    /// How long the log thread may sleep; `None` = until it is woken.
    pub(in crate::server) fn patience(&mut self, clock: Clock) -> Option<Duration> {
        self.next_look = self.log.deadline();
        self.next_look.map(|at| Duration::from_micros(at.0.saturating_sub(clock.mono().0)))
    }

    /// Called when the log thread exits: lifts the throttle, so a file being created finishes at
    /// once.
    pub(in crate::server) fn leave(self) {
        self.disk.files.need(100);
    }

    /// Publishes the status if it is due or `now` is set.
    fn show(&mut self, shared: &Shared, now: bool) {
        let mono = shared.clock.mono();
        if now || mono >= self.status_due {
            show(shared, &self.log);
            self.status_due = mono.plus_ms(STATUS_MS);
        }
    }

    /// Runs all ready operations, fsyncs only if `may_sync`, and delivers the resulting events.
    fn advance(&mut self, shared: &Shared, may_sync: bool) -> bool {
        loop {
            if !self.finishing.is_empty() {
                // A graceful shutdown leaves nothing in the page cache only.
                self.log.flush();
            }
            let now = shared.clock.now();
            // Writes to the active segment run inside this call.
            shared.health.set_disk_busy(Some(now.mono));
            self.log.pump(now, &mut self.disk);
            shared.health.set_disk_busy(None);
            if !deliver(shared, &mut self.log) {
                return false;
            }
            if may_sync {
                self.disk.sync(shared);
            }
            let Some((id, result)) = self.disk.done.pop_front() else { break };
            self.log.on_io(shared.clock.now(), id, result);
        }
        // Shutdown waits for the segment being prepared, so it is urgent.
        let need = if self.finishing.is_empty() { self.log.need_percent() } else { 100 };
        if need != self.need_percent {
            self.need_percent = need;
            self.disk.files.need(need);
        }
        true
    }
}

/// Delivers the log's events; returns false after a fatal error.
fn deliver(shared: &Shared, log: &mut Wal) -> bool {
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
                let text = format!("fatal log error: {error}");
                shared.fail(Failure { text, exit_code: 1 });
                return false;
            }
            Event::Recovered(_) => unreachable!("a log is recovered before its thread starts"),
        }
    }
    true
}

/// Publishes the log's status and the memory gauges.
fn show(shared: &Shared, log: &Wal) {
    let status = log.status();
    shared.memory.log.store(log.memory_bytes(), Ordering::Relaxed);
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
