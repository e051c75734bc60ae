//! The counters that one shard thread publishes for `/metrics`.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use peerage_core::api::Reply;
use peerage_core::turn::Worker;
use peerage_core::wire::Throttle;
use peerage_core::wire::stats::Tally;

/// Written only by its shard's thread, and aligned so that no two share a cache line.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(crate) struct ShardMetrics {
    pub(super) read_repairs: AtomicU64,
    pub(super) synced: AtomicU64,
    pub(super) content_repairs: AtomicU64,
    pub(super) open_intents: AtomicU64,
    pub(super) spanning_commits: AtomicU64,
    pub(super) spanning_conflicts: AtomicU64,
    pub(super) spanning_aborts: AtomicU64,
    pub(super) hedges: AtomicU64,
    pub(super) expired: AtomicU64,
    pub(super) corrupt_records: AtomicU64,
    pub(super) degraded: Tally,
    pub(super) sibling_reads: Tally,
    pub(super) sibling_writes: Tally,
    pub(super) throttle_waiting: AtomicU64,
    pub(super) throttle_in_flight: AtomicU64,
    pub(super) throttle_waits: AtomicU64,
    pub(super) throttle_waited_us: AtomicU64,
    pub(super) throttle_refusals: AtomicU64,
    /// Failed requests by error code. Only a failure or a scrape takes the lock.
    faults: Mutex<BTreeMap<&'static str, u64>>,
}

impl ShardMetrics {
    /// Publishes the core's counters.
    pub(crate) fn publish(&self, worker: &Worker) {
        let counters = worker.counters();
        self.corrupt_records.store(worker.corrupt_records(), Ordering::Relaxed);
        self.read_repairs.store(counters.read_repairs, Ordering::Relaxed);
        self.synced.store(counters.synced, Ordering::Relaxed);
        self.content_repairs.store(worker.shard().content_repairs(), Ordering::Relaxed);
        self.open_intents.store(worker.shard().open_intents() as u64, Ordering::Relaxed);
        let spanning = worker.shard().spanning_counts();
        self.spanning_commits.store(spanning.commits, Ordering::Relaxed);
        self.spanning_conflicts.store(spanning.conflicts, Ordering::Relaxed);
        self.spanning_aborts.store(spanning.aborts, Ordering::Relaxed);
        self.hedges.store(counters.hedges, Ordering::Relaxed);
        self.expired.store(counters.expired, Ordering::Relaxed);
    }

    pub(crate) fn publish_throttle(&self, throttle: &Throttle) {
        let counts = throttle.counts();
        self.throttle_waiting.store(throttle.waiting() as u64, Ordering::Relaxed);
        self.throttle_in_flight.store(throttle.in_flight() as u64, Ordering::Relaxed);
        self.throttle_waits.store(counts.waits, Ordering::Relaxed);
        self.throttle_waited_us.store(counts.waited_us, Ordering::Relaxed);
        self.throttle_refusals.store(counts.refusals, Ordering::Relaxed);
    }

    /// Counts what is notable about a reply to a client.
    pub(crate) fn on_reply(&self, reply: &Reply) {
        if matches!(reply, Reply::Read(read) if read.siblings.len() > 1) {
            self.sibling_reads.add(1);
        } else if reply.written().is_some_and(|written| written.siblings > 1) {
            self.sibling_writes.add(1);
        } else if let Reply::Fault(fault) = reply {
            let mut faults = self.faults.lock().unwrap_or_else(PoisonError::into_inner);
            *faults.entry(fault.code()).or_default() += 1;
        } else if let Reply::Degraded(reply) = reply {
            self.degraded.add(1);
            self.on_reply(reply);
        }
    }

    pub(super) fn add_faults_to(&self, totals: &mut BTreeMap<&'static str, u64>) {
        for (code, count) in &*self.faults.lock().unwrap_or_else(PoisonError::into_inner) {
            *totals.entry(code).or_default() += count;
        }
    }
}
