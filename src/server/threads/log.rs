//! The log thread: group commit, with one write and one fsync for all shards and the control plane.
//!
//! It takes everything queued and writes and fsyncs it as one group. More puts queue up meanwhile,
//! so groups grow with the load.
//!
//! Clients that are answered together send their next requests together. If the first were fsynced
//! alone, the rest would wait for that fsync, and the two halves would alternate with twice the
//! fsyncs. So after a group the thread briefly waits for nearly as many puts as the largest recent
//! groups had (a commit delay). The last group alone is a poor estimate: when a node coordinates
//! some writes and replicates others, large and small groups alternate.
//!
//! If writes are acknowledged before the fsync, the hand-over (a wake-up each way) costs more than
//! the write. A shard then drives the log itself, provided the log is free and nothing is queued.
//! With `always` it does so only if it [may fsync inline](super::inline_fsync).
//!
//! Invariant: only the thread that holds the log takes queued messages, so each shard's batches
//! stay in order.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::log_driver::{LogDisk, LogSeat};
use crate::cluster::ControlRecord;
use crate::config::Durability;
use crate::hash::PartitionId;
use crate::server::data_dir::files::{DiskResult, Files};
use crate::server::fault_injection::Injection;
use crate::server::os::clock::Clock;
use crate::server::shared::Shared;
use crate::shard::{Seq, ShardId};
use crate::store::{DiskOp, Event, IoId, Recovered, Wal, WalBatch, WalConfig, WalError};

/// The next group starts at this percentage of the largest recent group. It is below 100 because
/// clients may have left, and a steady stream must not make groups keep growing.
const GATHERED_PERCENT: usize = 90;
/// The decay of the largest recent group size after each later group, in percent.
const REMEMBERED_PERCENT: usize = 97;
/// The maximum commit delay, as a multiple of the last group's duration.
const GATHERING_TIMES: u32 = 2;
/// Added to that multiple for each other replica, because clients also wait for its log.
const GATHERING_TIMES_A_REPLICA: u32 = 3;
/// The absolute cap on the commit delay: a client's round trip within one data centre.
const GATHERING_MAX: Duration = Duration::from_millis(1);

/// The log thread's mailbox.
#[derive(Debug, Default)]
pub(crate) struct LogQueue {
    waiting: Mutex<Waiting>,
    bell: Condvar,
    /// The thread has exited, so posted messages are dropped. Read and set under the lock.
    is_closed: AtomicBool,
    /// The duration of the last log fsync, in microseconds.
    sync_us: AtomicU64,
    /// The log, while its thread runs. Lock order: `seat` before `waiting`.
    seat: Mutex<Option<LogSeat>>,
}

#[derive(Debug, Default)]
struct Waiting {
    letters: Vec<LogMail>,
    /// The number of puts in `letters`.
    puts: usize,
    /// The number of puts that the thread is waiting for; 0 = any message wakes it.
    wanted: usize,
    /// The thread must wake even if there are no messages.
    is_rung: bool,
}

/// Estimates how many puts to wait for before the next group.
#[derive(Debug, Default)]
struct Expected {
    /// The decaying maximum of recent group sizes, in hundredths of a put.
    largest: usize,
}

#[derive(Debug)]
pub(in crate::server) enum LogMail {
    Batch(ShardId, WalBatch),
    Control(Vec<(Seq, ControlRecord)>),
    Done(IoId, DiskResult),
    /// Signals when everything queued before this is durable.
    Finish(Sender<()>),
}

impl Waiting {
    fn is_enough(&self) -> bool {
        !self.letters.is_empty() && self.puts >= self.wanted
    }

    /// Queues a message that holds `puts` puts. Returns whether to wake the thread.
    fn add(&mut self, letter: LogMail, puts: usize) -> bool {
        let was_enough = self.is_enough();
        self.letters.push(letter);
        self.puts += puts;
        !was_enough && self.is_enough()
    }

    /// Takes all messages, and returns how many puts they hold.
    fn take(&mut self, letters: &mut Vec<LogMail>) -> usize {
        letters.append(&mut self.letters);
        std::mem::take(&mut self.puts)
    }
}

impl Expected {
    /// Records a group of `puts` puts, and returns how many to wait for next. There is no wait
    /// after a single put, which may come from the only client.
    fn after(&mut self, puts: usize) -> usize {
        self.largest = (100 * puts).max(self.largest * REMEMBERED_PERCENT / 100);
        if puts > 1 { self.largest * GATHERED_PERCENT / 10_000 } else { 0 }
    }
}

impl LogQueue {
    /// Submits one turn's puts. `may_sync` allows the calling shard to fsync them inline.
    pub(crate) fn put(&self, shared: &Shared, shard: ShardId, batch: WalBatch, may_sync: bool) {
        let may_write = may_sync || shared.config.durability != Durability::Always;
        let left = if may_write { self.write(shared, shard, batch) } else { Some(batch) };
        if let Some(batch) = left {
            self.post(LogMail::Batch(shard, batch));
        }
    }

    /// Writes a batch on the calling thread. Returns it unwritten if another thread holds the log
    /// or messages are already queued.
    fn write(&self, shared: &Shared, shard: ShardId, batch: WalBatch) -> Option<WalBatch> {
        let Ok(mut seat) = self.seat.try_lock() else { return Some(batch) };
        let Some(seat) = seat.as_mut() else { return Some(batch) };
        if !self.waiting().letters.is_empty() {
            return Some(batch);
        }
        if seat.drive_for(shared, shard, batch) {
            self.wake();
        }
        None
    }

    /// The duration of the last log fsync, in microseconds.
    pub(crate) fn sync_us(&self) -> u64 {
        self.sync_us.load(Ordering::Relaxed)
    }

    /// Records the duration of an fsync.
    pub(in crate::server) fn note_sync(&self, took_us: u64) {
        self.sync_us.store(took_us, Ordering::Relaxed);
    }

    /// Queues control plane records, in order.
    pub(crate) fn put_control(&self, records: Vec<(Seq, ControlRecord)>) {
        self.post(LogMail::Control(records));
    }

    /// Returns a receiver that is signalled once everything queued so far is fsynced and the log is
    /// idle.
    pub(crate) fn finish(&self) -> Receiver<()> {
        let (sender, receiver) = mpsc::channel();
        self.post(LogMail::Finish(sender));
        receiver
    }

    /// Wakes the thread to drive the log, or to notice that the node has stopped.
    pub(crate) fn wake(&self) {
        self.waiting().is_rung = true;
        self.bell.notify_one();
    }

    fn post(&self, letter: LogMail) {
        let puts = if let LogMail::Batch(_, batch) = &letter { batch.puts() } else { 0 };
        let rings = {
            let mut waiting = self.waiting();
            if self.is_closed.load(Ordering::Relaxed) {
                // Dropping the message disconnects any receiver that waits for its reply.
                return;
            }
            waiting.add(letter, puts)
        };
        if rings {
            self.bell.notify_one();
        }
    }

    /// Closes the queue when the thread exits, which disconnects all waiters.
    fn close(&self) {
        if let Some(seat) = self.seat().take() {
            seat.leave();
        }
        let mut waiting = self.waiting();
        self.is_closed.store(true, Ordering::Relaxed);
        waiting.letters.clear();
    }

    /// Blocks until `puts` puts are queued, the thread is woken, or the timeout passes.
    fn gather(&self, puts: usize, patience: Duration) {
        let mut waiting = self.waiting();
        waiting.wanted = puts;
        let is_short = |waiting: &mut Waiting| !waiting.is_enough() && !waiting.is_rung;
        let waited = self.bell.wait_timeout_while(waiting, patience, is_short);
        waited.unwrap_or_else(PoisonError::into_inner).0.wanted = 0;
    }

    /// Blocks until a message is queued, the thread is woken, the timeout passes, or the node
    /// stops.
    fn wait(&self, shared: &Shared, patience: Option<Duration>) {
        let mut waiting = self.waiting();
        while waiting.letters.is_empty() && !waiting.is_rung && !shared.has_ended() {
            let Some(patience) = patience else {
                waiting = self.bell.wait(waiting).unwrap_or_else(PoisonError::into_inner);
                continue;
            };
            let waited = self.bell.wait_timeout(waiting, patience);
            waiting = waited.unwrap_or_else(PoisonError::into_inner).0;
            break;
        }
        waiting.is_rung = false;
    }

    fn seat(&self) -> MutexGuard<'_, Option<LogSeat>> {
        self.seat.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A log that has finished recovery.
pub(crate) struct OpenLog {
    log: Wal,
    disk: LogDisk,
    /// The recovered state.
    pub(crate) recovered: Recovered,
}

impl OpenLog {
    /// Opens and recovers a log. Blocks until that is done.
    pub(crate) fn open(config: WalConfig, files: Files, clock: Clock) -> Result<Self, WalError> {
        let mut log = Wal::new(config);
        files.check_access();
        let (watched, mut disk) = (files.clone(), LogDisk::new(files));
        loop {
            log.pump(clock.now(), &mut disk);
            if let Some(error) = watched.unreadable() {
                return Err(error);
            }
            let Some((id, result)) = disk.done.pop_front() else {
                unreachable!("a log that is being recovered waits for its disk");
            };
            log.on_io(clock.now(), id, result);
            let mut recovered = None;
            for event in log.take_events() {
                match event {
                    Event::Recovered(found) => recovered = Some(found),
                    Event::Notice(text) => tracing::info!("{text}"),
                    Event::Fatal(error) => return Err(error),
                    Event::Note { .. } | Event::ControlDurable { .. } | Event::Stored { .. } => {
                        unreachable!("a log tells of nothing before it is recovered")
                    }
                }
            }
            if let Some(recovered) = recovered {
                return Ok(Self { log, disk, recovered: *recovered });
            }
        }
    }

    /// The files, for the readers.
    pub(crate) fn files(&self) -> Files {
        self.disk.files()
    }

    /// Takes the recovered state.
    pub(crate) fn take_recovered(&mut self) -> Recovered {
        std::mem::take(&mut self.recovered)
    }
}

/// Serves the log until the node ends. Blocks.
pub(crate) fn run(shared: &Arc<Shared>, open: OpenLog, elsewhere: Sender<(IoId, DiskOp)>) {
    *shared.log.seat() = Some(LogSeat::new(open.log, open.disk, elsewhere));
    let (mut letters, mut expected) = (Vec::new(), Expected::default());
    while !shared.has_ended() {
        let began = shared.clock.mono();
        let (puts, patience) = {
            let mut seat = shared.log.seat();
            let seat = seat.as_mut().expect("nobody else takes the log away");
            let puts = shared.log.waiting().take(&mut letters);
            if !seat.drive(shared, &mut letters) {
                break;
            }
            (puts, seat.patience(shared.clock))
        };
        let expected = expected.after(puts);
        if expected > 1 && shared.config.durability == Durability::Always {
            let took = Duration::from_micros(shared.clock.mono().0 - began.0);
            let times = GATHERING_TIMES + GATHERING_TIMES_A_REPLICA * other_replicas(shared);
            shared.log.gather(expected, (took * times).min(GATHERING_MAX));
        }
        shared.log.wait(shared, patience);
    }
    shared.log.close();
}

/// The size of a replica set, minus one.
fn other_replicas(shared: &Shared) -> u32 {
    let view = shared.view.borrow();
    let row = view.layout.as_ref().map_or(1, |layout| layout.row(PartitionId(0)).len());
    u32::try_from(row.saturating_sub(1)).expect("rows are short")
}

/// Runs the log's slow maintenance I/O until the node stops. Blocks.
pub(crate) fn run_elsewhere(
    shared: &Arc<Shared>,
    files: &Files,
    work: &Receiver<(IoId, DiskOp)>,
    mut injection: Injection,
) {
    while let Ok((id, op)) = work.recv() {
        if shared.has_ended() {
            return;
        }
        let before = injection.skipped();
        let instead = injection.instead(&op, &shared.debug_writes);
        if let Some(file) = injection.skipped().filter(|_| before != injection.skipped()) {
            tracing::warn!(node = %shared.name, "{file} is left empty by debug fault injection");
        }
        let result = instead.map_or_else(|| files.perform(op), Ok);
        if shared.stop_if_unreadable(files) {
            return;
        }
        shared.log.post(LogMail::Done(id, result));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bell_rings_for_the_first_letter_or_for_as_many_puts_as_are_waited_for() {
        let mut waiting = Waiting::default();
        let letter = || LogMail::Control(Vec::new());
        assert!(waiting.add(letter(), 0));
        assert!(!waiting.add(letter(), 5), "the thread knows already");
        assert_eq!(waiting.take(&mut Vec::new()), 5);
        waiting.wanted = 3;
        let rings: Vec<bool> = [2, 0, 1, 1].map(|puts| waiting.add(letter(), puts)).into();
        assert_eq!(rings, [false, false, true, false]);
        assert_eq!(waiting.take(&mut Vec::new()), 4);
    }

    /// Regression: judged by the last group alone, a small group disabled the next delay, and three
    /// nodes made 50 % more fsyncs.
    #[test]
    fn a_large_group_is_expected_again_after_a_small_one_but_not_for_ever() {
        let mut expected = Expected::default();
        assert_eq!([40, 10, 40, 1].map(|puts| expected.after(puts)), [36, 34, 36, 0]);
        let later: Vec<usize> = (0..100).map(|_| expected.after(10)).collect();
        assert_eq!(later.last(), Some(&9));
    }

    /// Regression: a node that refused its cluster took half a minute to exit, waiting for a log
    /// thread that had exited between the request and the reply.
    #[test]
    fn whoever_waits_for_a_log_that_has_ended_hears_of_it_at_once() {
        let queue = LogQueue::default();
        let before = queue.finish();
        queue.close();
        assert_eq!(before.try_recv(), Err(mpsc::TryRecvError::Disconnected));
        assert_eq!(queue.finish().try_recv(), Err(mpsc::TryRecvError::Disconnected));
    }
}
