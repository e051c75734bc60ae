//! The WAL thread: group commit, with one write and one fsync for all shards and the control plane.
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
//! With more nodes or shards, the same puts arrive in more and smaller batches. So the delay is
//! repeated while batches keep coming, which they do not for a lone client.
//!
//! If writes are acknowledged before the fsync, the hand-over (a wake-up each way) costs more than
//! the write. A shard then drives the WAL itself, provided the WAL is free and nothing is queued.
//! With `always` it does so only if it [may fsync inline](super::inline_fsync).
//!
//! Invariant: only the thread that holds the WAL takes queued messages, so each shard's batches
//! stay in order.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use peerage_core::cluster::ControlRecord;
use peerage_core::config::Durability;
use peerage_core::hash::PartitionId;
use peerage_core::shard::{Seq, ShardId};
use peerage_core::store::{DiskOp, Event, IoId, Recovered, Wal, WalBatch, WalConfig, WalError};

use super::wal_driver::{WalDisk, WalDriver};
use crate::data_dir::files::{DiskResult, Files};
use crate::fault_injection::Injection;
use crate::os::clock::Clock;
use crate::shared::Shared;

/// The next group starts at this percentage of the largest recent group. It is below 100 because
/// clients may have left, and a steady stream must not make groups keep growing.
const GATHERED_PERCENT: usize = 90;
/// The decay of the largest recent group size after each later group, in percent.
const REMEMBERED_PERCENT: usize = 97;
/// The maximum commit delay, as a multiple of the last group's duration.
const GATHERING_TIMES: u32 = 2;
/// Added to that multiple for each other replica, because clients also wait for its WAL.
const GATHERING_TIMES_PER_REPLICA: u32 = 3;
/// The absolute cap on one commit delay: a client's round trip within one data centre.
const GATHERING_MAX: Duration = Duration::from_millis(1);
/// A group gets at most one delay for every two peers or shards, and at most this many.
const DELAYS_MAX: usize = 6;

/// The WAL thread's mailbox.
#[derive(Debug, Default)]
pub(crate) struct WalQueue {
    waiting: Mutex<Waiting>,
    wakeup: Condvar,
    /// The thread has exited, so posted messages are dropped. Read and set under the lock.
    is_closed: AtomicBool,
    /// The duration of the last WAL fsync, in microseconds.
    sync_us: AtomicU64,
    /// The WAL, while its thread runs. Lock order: `driver` before `waiting`.
    driver: Mutex<Option<WalDriver>>,
}

#[derive(Debug, Default)]
struct Waiting {
    queued: Vec<WalMessage>,
    /// The number of puts in `queued`.
    puts: usize,
    /// The number of puts that the thread is waiting for; 0 = any message wakes it.
    wanted: usize,
    /// The thread must wake even if there are no messages.
    is_woken: bool,
}

/// Estimates how many puts to wait for before the next group.
#[derive(Debug, Default)]
struct Expected {
    /// The decaying maximum of recent group sizes, in hundredths of a put.
    largest: usize,
}

#[derive(Debug)]
pub(crate) enum WalMessage {
    Batch(ShardId, WalBatch),
    Control(Vec<(Seq, ControlRecord)>),
    Done(IoId, DiskResult),
    /// Signals when everything queued before this is durable.
    Finish(Sender<()>),
}

impl Waiting {
    fn is_enough(&self) -> bool {
        !self.queued.is_empty() && self.puts >= self.wanted
    }

    /// Queues a message that holds `puts` puts. Returns whether to wake the thread.
    fn add(&mut self, item: WalMessage, puts: usize) -> bool {
        let was_enough = self.is_enough();
        self.queued.push(item);
        self.puts += puts;
        !was_enough && self.is_enough()
    }

    /// Takes all messages, and returns how many puts they hold.
    fn take(&mut self, queued: &mut Vec<WalMessage>) -> usize {
        queued.append(&mut self.queued);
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

impl WalQueue {
    /// Submits one turn's puts. `may_sync` allows the calling shard to fsync them inline.
    pub(crate) fn put(&self, shared: &Shared, shard: ShardId, batch: WalBatch, may_sync: bool) {
        let may_write = may_sync || shared.config.durability != Durability::Always;
        let left = if may_write { self.write(shared, shard, batch) } else { Some(batch) };
        if let Some(batch) = left {
            self.post(WalMessage::Batch(shard, batch));
        }
    }

    /// Writes a batch on the calling thread. Returns it unwritten if another thread holds the WAL
    /// or messages are already queued.
    fn write(&self, shared: &Shared, shard: ShardId, batch: WalBatch) -> Option<WalBatch> {
        let Ok(mut driver) = self.driver.try_lock() else { return Some(batch) };
        let Some(driver) = driver.as_mut() else { return Some(batch) };
        if !self.waiting().queued.is_empty() {
            return Some(batch);
        }
        if driver.drive_for(shared, shard, batch) {
            self.wake();
        }
        None
    }

    /// The duration of the last WAL fsync, in microseconds.
    pub(crate) fn sync_us(&self) -> u64 {
        self.sync_us.load(Ordering::Relaxed)
    }

    /// Records the duration of an fsync.
    pub(crate) fn record_sync(&self, took_us: u64) {
        self.sync_us.store(took_us, Ordering::Relaxed);
    }

    /// Queues control plane records, in order.
    pub(crate) fn put_control(&self, records: Vec<(Seq, ControlRecord)>) {
        self.post(WalMessage::Control(records));
    }

    /// Returns a receiver that is signalled once everything queued so far is fsynced and the WAL is
    /// idle.
    pub(crate) fn finish(&self) -> Receiver<()> {
        let (sender, receiver) = mpsc::channel();
        self.post(WalMessage::Finish(sender));
        receiver
    }

    /// Wakes the thread to drive the WAL, or to notice that the node has stopped.
    pub(crate) fn wake(&self) {
        self.waiting().is_woken = true;
        self.wakeup.notify_one();
    }

    fn post(&self, item: WalMessage) {
        let puts = if let WalMessage::Batch(_, batch) = &item { batch.puts() } else { 0 };
        let rings = {
            let mut waiting = self.waiting();
            if self.is_closed.load(Ordering::Relaxed) {
                // Dropping the message disconnects any receiver that waits for its reply.
                return;
            }
            waiting.add(item, puts)
        };
        if rings {
            self.wakeup.notify_one();
        }
    }

    /// Closes the queue when the thread exits, which disconnects all waiters.
    fn close(&self) {
        if let Some(driver) = self.driver().take() {
            driver.leave();
        }
        let mut waiting = self.waiting();
        self.is_closed.store(true, Ordering::Relaxed);
        waiting.queued.clear();
    }

    /// Blocks until `puts` puts are queued, the thread is woken, or the timeout passes. Returns
    /// whether another delay is worthwhile: puts are still lacking, and several batches have come.
    fn gather(&self, puts: usize, max_wait: Duration) -> bool {
        let mut waiting = self.waiting();
        waiting.wanted = puts;
        let before = waiting.queued.len();
        let is_short = |waiting: &mut Waiting| !waiting.is_enough() && !waiting.is_woken;
        let waited = self.wakeup.wait_timeout_while(waiting, max_wait, is_short);
        let (mut waiting, wait) = waited.unwrap_or_else(PoisonError::into_inner);
        waiting.wanted = 0;
        wait.timed_out() && waiting.queued.len() >= before + 2
    }

    /// Blocks until a message is queued, the thread is woken, the timeout passes, or the node
    /// stops.
    fn wait(&self, shared: &Shared, max_wait: Option<Duration>) {
        let mut waiting = self.waiting();
        while waiting.queued.is_empty() && !waiting.is_woken && !shared.has_ended() {
            let Some(max_wait) = max_wait else {
                waiting = self.wakeup.wait(waiting).unwrap_or_else(PoisonError::into_inner);
                continue;
            };
            let waited = self.wakeup.wait_timeout(waiting, max_wait);
            waiting = waited.unwrap_or_else(PoisonError::into_inner).0;
            break;
        }
        waiting.is_woken = false;
    }

    fn driver(&self) -> MutexGuard<'_, Option<WalDriver>> {
        self.driver.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A WAL that has finished recovery.
pub(crate) struct OpenWal {
    wal: Wal,
    disk: WalDisk,
    /// The recovered state.
    pub(crate) recovered: Recovered,
}

impl OpenWal {
    /// Opens and recovers a WAL. Blocks until that is done.
    pub(crate) fn open(config: WalConfig, files: Files, clock: Clock) -> Result<Self, WalError> {
        let mut wal = Wal::new(config);
        files.check_access();
        let (watched, mut disk) = (files.clone(), WalDisk::new(files));
        loop {
            wal.pump(clock.now(), &mut disk);
            if let Some(error) = watched.unreadable() {
                return Err(error);
            }
            let Some((id, result)) = disk.done.pop_front() else {
                unreachable!("a recovering WAL waits for its disk");
            };
            wal.on_io(clock.now(), id, result);
            crate::memory::release_to_os();
            let mut recovered = None;
            for event in wal.take_events() {
                match event {
                    Event::Recovered(found) => recovered = Some(found),
                    Event::Notice(text) => tracing::info!("{text}"),
                    Event::Fatal(error) => return Err(error),
                    Event::Note { .. } | Event::ControlDurable { .. } | Event::Stored { .. } => {
                        unreachable!("a WAL reports nothing before recovery")
                    }
                }
            }
            if let Some(recovered) = recovered {
                return Ok(Self { wal, disk, recovered: *recovered });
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

/// Serves the WAL until the node ends. Blocks.
pub(crate) fn run(shared: &Arc<Shared>, open: OpenWal, elsewhere: Sender<(IoId, DiskOp)>) {
    *shared.wal.driver() = Some(WalDriver::new(open.wal, open.disk, elsewhere));
    let (mut queued, mut expected) = (Vec::new(), Expected::default());
    while !shared.has_ended() {
        let began = shared.clock.mono();
        let (puts, max_wait) = {
            let mut driver = shared.wal.driver();
            let driver = driver.as_mut().expect("only this thread removes the driver");
            let puts = shared.wal.waiting().take(&mut queued);
            if !driver.drive(shared, &mut queued) {
                break;
            }
            (puts, driver.max_wait(shared.clock))
        };
        let expected = expected.after(puts);
        if expected > 1 && shared.config.durability == Durability::Always {
            let took = Duration::from_micros(shared.clock.mono().0 - began.0);
            let times = GATHERING_TIMES + GATHERING_TIMES_PER_REPLICA * other_replicas(shared);
            let senders = shared.view.borrow().members.len() + shared.shards.len() - 1;
            for _ in 0..(senders / 2).clamp(1, DELAYS_MAX) {
                if !shared.wal.gather(expected, (took * times).min(GATHERING_MAX)) {
                    break;
                }
            }
        }
        shared.wal.wait(shared, max_wait);
    }
    shared.wal.close();
}

/// The size of a replica set, minus one.
fn other_replicas(shared: &Shared) -> u32 {
    let view = shared.view.borrow();
    let replicas =
        view.layout.as_ref().map_or(1, |layout| layout.replica_set(PartitionId(0)).len());
    u32::try_from(replicas.saturating_sub(1)).expect("replica sets are short")
}

/// Runs the WAL's slow maintenance I/O until the node stops. Blocks.
pub(crate) fn run_maintenance(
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
        shared.wal.post(WalMessage::Done(id, result));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_thread_wakes_for_the_first_message_or_the_expected_number_of_puts() {
        let mut waiting = Waiting::default();
        let item = || WalMessage::Control(Vec::new());
        assert!(waiting.add(item(), 0));
        assert!(!waiting.add(item(), 5), "the thread knows already");
        assert_eq!(waiting.take(&mut Vec::new()), 5);
        waiting.wanted = 3;
        let rings: Vec<bool> = [2, 0, 1, 1].map(|puts| waiting.add(item(), puts)).into();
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

    #[test]
    fn a_delay_is_not_repeated_without_new_batches() {
        let queue = WalQueue::default();
        for _ in 0..3 {
            queue.put_control(Vec::new());
        }
        assert!(!queue.gather(9, Duration::ZERO));
    }

    /// Regression: a node that refused its cluster took half a minute to exit, waiting for a WAL
    /// thread that had exited between the request and the reply.
    #[test]
    fn waiting_for_a_stopped_wal_returns_at_once() {
        let queue = WalQueue::default();
        let before = queue.finish();
        queue.close();
        assert_eq!(before.try_recv(), Err(mpsc::TryRecvError::Disconnected));
        assert_eq!(queue.finish().try_recv(), Err(mpsc::TryRecvError::Disconnected));
    }
}
