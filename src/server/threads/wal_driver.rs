//! The WAL driver: runs the WAL's disk operations on the thread that holds the WAL, which is the
//! WAL thread or a shard.
//!
//! Operations that clients wait for run immediately. Slow maintenance I/O (segment preallocation,
//! compaction) goes to a separate thread. If replies do not wait for fsyncs, a shard leaves the
//! fsyncs to the WAL thread. Otherwise a shard drives the WAL only if it [may
//! block](super::inline_fsync), and then runs all due fsyncs.

use std::collections::VecDeque;
use std::sync::PoisonError;
use std::sync::atomic::Ordering;
use std::sync::mpsc::Sender;
use std::time::Duration;

use peerage_core::config::Durability;
use peerage_core::shard::ShardId;
use peerage_core::store::{Disk, DiskOp, Event, FileName, IoId, Wal, WalBatch};
use peerage_core::time::Mono;

use super::control::ControlMail;
use super::shard::Mail;
use super::wal::WalMessage;
use crate::Failure;
use crate::data_dir::files::{DiskResult, Files};
use crate::os::clock::Clock;
use crate::shared::Shared;

/// The status refresh interval while the WAL is busy, in milliseconds. The status is a sum over all
/// segments, so it is not recomputed for every group.
const STATUS_MS: u64 = 20;

/// The disk of the WAL.
#[derive(Debug)]
pub(crate) struct WalDisk {
    files: Files,
    pub(crate) done: VecDeque<(IoId, DiskResult)>,
    /// The queue of the maintenance I/O thread; `None` = run all operations immediately.
    elsewhere: Option<Sender<(IoId, DiskOp)>>,
    /// Due fsyncs, deferred until a thread that may block drives the WAL.
    syncs: Vec<(IoId, DiskOp)>,
}

/// The WAL and its disk, which one thread at a time drives.
#[derive(Debug)]
pub(crate) struct WalDriver {
    wal: Wal,
    disk: WalDisk,
    /// Waiters to signal once the WAL is idle and fsynced.
    finishing: Vec<Sender<()>>,
    /// The WAL thread's next timer; `None` = it sleeps until it is woken.
    next_timer: Option<Mono>,
    /// When the status is next published.
    status_due: Mono,
    /// The urgency of the next segment, as last passed to the files.
    need_percent: u8,
}

impl WalDisk {
    /// A disk that runs every operation immediately.
    pub(crate) fn new(files: Files) -> Self {
        Self { files, done: VecDeque::new(), elsewhere: None, syncs: Vec::new() }
    }

    pub(crate) fn files(&self) -> Files {
        self.files.clone()
    }

    /// Runs the due fsyncs.
    fn sync(&mut self, shared: &Shared) {
        for (id, sync) in self.syncs.drain(..) {
            let began = shared.clock.mono();
            shared.health.set_disk_busy(Some(began));
            shared.stats.gauges.fsyncs().begin(began);
            self.done.push_back((id, self.files.perform(sync)));
            shared.health.set_disk_busy(None);
            let ended = shared.clock.mono();
            shared.stats.gauges.fsyncs().end(ended);
            let took_us = ended.0 - began.0;
            shared.wal.record_sync(took_us);
            shared.stats.fsyncs.observe(took_us);
        }
    }
}

impl Disk for WalDisk {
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

impl WalDriver {
    /// Wraps a recovered WAL; `elsewhere` feeds the maintenance I/O thread.
    pub(crate) fn new(wal: Wal, mut disk: WalDisk, elsewhere: Sender<(IoId, DiskOp)>) -> Self {
        disk.elsewhere = Some(elsewhere);
        let (finishing, next_timer, status_due) = (Vec::new(), None, Mono::default());
        Self { wal, disk, finishing, next_timer, status_due, need_percent: 100 }
    }

    /// Hands the queued messages to the WAL in order, and runs all ready operations, including
    /// fsyncs. Returns false after a fatal error.
    pub(crate) fn drive(&mut self, shared: &Shared, queued: &mut Vec<WalMessage>) -> bool {
        self.disk.sync(shared);
        for item in queued.drain(..) {
            match item {
                WalMessage::Batch(from, batch) => self.wal.submit(from, batch),
                WalMessage::Control(records) => {
                    for (seq, record) in records {
                        self.wal.submit_control(seq, record);
                    }
                }
                WalMessage::Done(id, result) => self.disk.done.push_back((id, result)),
                WalMessage::Finish(sender) => self.finishing.push(sender),
            }
        }
        let continues = self.advance(shared, true);
        self.publish_status(shared, self.wal.is_idle());
        if self.wal.is_synced() {
            for sender in self.finishing.drain(..) {
                let _ = sender.send(());
            }
        }
        continues
    }

    /// Writes a shard's batch on the shard's thread. Returns whether the WAL thread must be woken
    /// for new work.
    pub(crate) fn drive_for(&mut self, shared: &Shared, shard: ShardId, batch: WalBatch) -> bool {
        self.wal.submit(shard, batch);
        // The result can be ignored: a fatal error stops all threads.
        self.advance(shared, shared.config.durability == Durability::Always);
        self.publish_status(shared, false);
        let due = self.wal.deadline();
        let is_sooner = due.is_some_and(|at| self.next_timer.is_none_or(|look| at < look));
        if is_sooner {
            self.next_timer = due;
        }
        is_sooner || !self.disk.syncs.is_empty() || !self.finishing.is_empty()
    }

    /// How long the WAL thread may sleep; `None` = until it is woken.
    pub(crate) fn max_wait(&mut self, clock: Clock) -> Option<Duration> {
        self.next_timer = self.wal.deadline();
        self.next_timer.map(|at| Duration::from_micros(at.0.saturating_sub(clock.mono().0)))
    }

    /// Called when the WAL thread exits: lifts the throttle, so a file being created finishes at
    /// once.
    pub(crate) fn leave(self) {
        self.disk.files.need(100);
    }

    /// Publishes the status if it is due or `now` is set.
    fn publish_status(&mut self, shared: &Shared, now: bool) {
        let mono = shared.clock.mono();
        if now || mono >= self.status_due {
            publish_status(shared, &self.wal);
            self.status_due = mono.plus_ms(STATUS_MS);
        }
    }

    /// Runs all ready operations, fsyncs only if `may_sync`, and delivers the resulting events.
    fn advance(&mut self, shared: &Shared, may_sync: bool) -> bool {
        loop {
            if !self.finishing.is_empty() {
                // A graceful shutdown leaves nothing in the page cache only.
                self.wal.flush();
            }
            let now = shared.clock.now();
            // Writes to the active segment run inside this call.
            shared.health.set_disk_busy(Some(now.mono));
            self.wal.pump(now, &mut self.disk);
            shared.health.set_disk_busy(None);
            if !deliver(shared, &mut self.wal) {
                return false;
            }
            if may_sync {
                self.disk.sync(shared);
            }
            let Some((id, result)) = self.disk.done.pop_front() else { break };
            self.wal.on_io(shared.clock.now(), id, result);
        }
        // Shutdown waits for the segment being prepared, so it is urgent.
        let need = if self.finishing.is_empty() { self.wal.need_percent() } else { 100 };
        if need != self.need_percent {
            self.need_percent = need;
            self.disk.files.need(need);
        }
        true
    }
}

/// Delivers the WAL's events; returns false after a fatal error.
fn deliver(shared: &Shared, wal: &mut Wal) -> bool {
    let events = wal.take_events();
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

/// Publishes the WAL's status and the memory gauges.
fn publish_status(shared: &Shared, wal: &Wal) {
    let status = wal.status();
    shared.memory.parts.wal_work.store(wal.working_bytes(), Ordering::Relaxed);
    shared.memory.wal.store(wal.memory_bytes(), Ordering::Relaxed);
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
        figure(shared.memory.budget().total),
        figure(shared.memory.clients()),
        figure(shared.memory.stores()),
    ]);
    *shared.stats.log_status.lock().unwrap_or_else(PoisonError::into_inner) = status;
}
