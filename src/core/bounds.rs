//! The timeouts, windows and table sizes that could affect safety.
//!
//! Real outages outlast any timeout, and real loads fill any table, but a simulation is short. So a
//! simulated run may make these bounds tiny. At any value requests may fail, but no answer may be
//! wrong. Two rules ensure that:
//!
//! 1. Silence is no evidence. A timeout may cause a retry, an election or a refusal. It never makes
//!    a vote or an acknowledgement valid.
//! 2. What is forgotten is unknown. A table that is full or has expired refuses, or answers
//!    UNKNOWN. It never answers "not seen".
//!
//! Each bound says what happens beyond it. The bounds are not settings: only [`with`] changes them,
//! for a whole simulated run on its thread, and a real node never calls it.
//!
//! Source: the randomised knobs of `FoundationDB`.

use std::cell::Cell;
use std::time::Duration;

/// Declares each bound as `Variant = "name", smallest value, value in production;`.
macro_rules! bounds {
    ($($(#[doc = $about:literal])+ $bound:ident = $name:literal, $least:expr, $real:expr;)*) => {
        /// A bound. A name that ends in `_ms` is a time, and any other is a count.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Bound {
            $($(#[doc = $about])+ $bound,)*
        }

        impl Bound {
            /// Every bound.
            pub const ALL: &[Self] = &[$(Self::$bound),*];

            /// The bound's name in scenario files.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$bound => $name,)*
                }
            }

            /// What the bound limits, and what happens beyond it.
            pub const fn about(self) -> &'static str {
                match self {
                    $(Self::$bound => concat!($($about),+),)*
                }
            }
        }

        const LEAST: [u64; COUNT] = [$($least),*];
        const REAL: [u64; COUNT] = [$($real),*];
    };
}

bounds! {
    // Restored, cloned and lost disks.
    /// How long a starting node, which may be a clone, waits for silent members. Then it serves,
    /// unless it was started with `--restored`, and reports a rollback that it learns of later.
    RollbackCheck = "rollback_check_ms", 50, 2_000;
    /// How long a member may keep another's WAL position only in memory. If it crashes meanwhile,
    /// it cannot reveal a rollback by that much, which `--restored` does not rely on.
    PeerPositionsStored = "peer_positions_stored_ms", 200, 5_000;

    // Layouts.
    /// The layouts that a node keeps. One that has missed more skips the gap only on the word of a
    /// node that it can tell was not removed.
    LayoutsKept = "layouts_kept", 2, 32;

    // Request ids and retries.
    /// How long a replica remembers a client's request id, or its fence. The outcome of a write
    /// with an older id is unknown.
    RequestIdMs = "request_id_ms", 2_000, crate::limits::REQUEST_MEMORY_MS;
    /// How many request ids of clients a shard remembers. The oldest are forgotten first.
    RequestIds = "request_ids", 32, crate::limits::REQUESTS_REMEMBERED as u64;
    /// How long a replica remembers the id that a coordinator gave to a forwarded write. The
    /// outcome of a late write with an older id is unknown.
    ForwardedIdMs = "forwarded_id_ms", 1_000, crate::limits::FORWARDED_DEDUP_MS;
    /// How many such ids a shard remembers.
    ForwardedIds = "forwarded_ids", 32, crate::limits::FORWARDED_DEDUP_MAX as u64;
    /// The retry markers of one key. A further retry at `quorum` needs every replica.
    RetryMarkers = "retry_markers", 4, crate::limits::RETRY_MARKERS_MAX as u64;
    /// The age of a request id from which its leader asks the other replicas for an earlier
    /// attempt. A younger duplicate is removed by its retry marker.
    LateWriteMs = "late_write_ms", 200, 1_000;
    /// The replaced writes that a hint names. Anti-entropy brings the earlier ones.
    HintWrites = "hint_writes", 1, 32;
    /// How long a log stores the result of a request. The outcome of an older one is unknown.
    LogResultMs = "log_result_ms", 3_000, crate::limits::REQUEST_MEMORY_MS;
    /// The same for a write without a client's id, whose result is only in memory.
    LogRecentMs = "log_recent_ms", 700, crate::limits::LOG_RECENT_MS;

    // Expiry, siblings and clocks.
    /// How long an expired value is kept. Its purge then waits for the writes that a majority has.
    ExpiredKeptMs = "expired_kept_ms", 5_000, crate::limits::EXPIRED_KEPT_MS;
    /// How far the log backdates its values. An older plain write that it missed becomes a loser,
    /// and the outcome of its retries is unknown.
    BackdatingMs = "backdating_ms", 15_000, crate::limits::TIMEOUT_MS_MAX as u64;
    /// The context entries that a small value keeps after a rebuild. With more, it is rewritten
    /// without those that the partition's clock covers.
    ContextEntries = "context_entries", 1, 16;
    /// How long a purge waits for a write that a replica has reported, before it asks again.
    StabilityCheckMs = "stability_check_ms", 1_000, 60_000;

    // Convergent types, connections and leases.
    /// The starts of a node that a convergent counter keeps apart. Older ones are added up, but
    /// only after every replica has reported its resets.
    CounterRuns = "counter_runs", 2, 16;
    /// The earlier totals of a counter in a large convergent hash. An older delete of the hash is
    /// exact only if a replica has it together with the total that it saw.
    CounterTotals = "counter_totals", 2, 32;
    /// How long a shard uses its copy of the functions, before it reads them again.
    FunctionLeaseMs = "function_lease_ms", 10, 500;
    /// How long a publisher knows the subscriptions of a node. Then it sends every message there.
    SubscriptionLeaseMs = "subscription_lease_ms", 50, 1_000;
    /// How long a replica may take to renew the lease of tracked keys. Then all are invalidated.
    TrackingTimeoutMs = "tracking_timeout_ms", 400, crate::limits::TRACKING_TIMEOUT_MS;
    /// The transactions that may prepare at a leader. The youngest must start again.
    Permits = "permits", 2, 16_384;
    /// How long an unused permit outlasts the patience of its transaction, which then starts again.
    PermitMs = "permit_ms", 10, 120_000;
    /// The deletes and absent keys that a leader remembers for WATCH. Beyond them, EXEC fails.
    WatchedDeletes = "watched_deletes", 1, crate::limits::LOG_DELETIONS_MAX as u64;
    /// How long an unused snapshot stays open. A later read of it is refused.
    SnapshotIdleMs = "snapshot_idle_ms", 8_000, crate::limits::SNAPSHOT_IDLE_MS;
    /// How long an upload waits for its next part. A later part is refused.
    UploadIdleMs = "upload_idle_ms", 1_000, crate::limits::UPLOAD_IDLE_MS;
    /// How long a journal of the change feed is kept without a reader, who must then start again.
    JournalKeptMs = "journal_kept_ms", 5_000, crate::limits::JOURNAL_KEPT_MS;
    /// The entries of that journal that one poll examines, unless it comes from another journal.
    PollEntries = "poll_entries", 64, 65_536;
}

const COUNT: usize = Bound::ALL.len();

thread_local! {
    static CURRENT: Cell<[u64; COUNT]> = const { Cell::new(REAL) };
}

impl Bound {
    /// The value in production.
    pub const fn real(self) -> u64 {
        REAL[self as usize]
    }

    /// The smallest value that a simulation may choose.
    pub const fn least(self) -> u64 {
        LEAST[self as usize]
    }

    /// The value in force.
    #[inline]
    pub fn get(self) -> u64 {
        CURRENT.with(|values| values.as_array_of_cells()[self as usize].get())
    }

    /// The value in force of a count.
    #[inline]
    pub fn count(self) -> usize {
        usize::try_from(self.get()).unwrap_or(usize::MAX)
    }

    /// The value in force of a time.
    #[inline]
    pub fn duration(self) -> Duration {
        Duration::from_millis(self.get())
    }
}

/// Runs `act` with some bounds changed on this thread.
pub fn with<T>(changed: &[(Bound, u64)], act: impl FnOnce() -> T) -> T {
    let before = Restore(CURRENT.get());
    let mut values = before.0;
    for &(bound, value) in changed {
        values[bound as usize] = value;
    }
    CURRENT.set(values);
    act()
}

/// Restores the bounds on drop, even if the run panics.
struct Restore([u64; COUNT]);

impl Drop for Restore {
    fn drop(&mut self) {
        CURRENT.set(self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bound_is_small_only_during_its_run() {
        for &bound in Bound::ALL {
            assert!(bound.least() < bound.real(), "{} can be made smaller", bound.name());
            assert_eq!(with(&[(bound, bound.least())], || bound.get()), bound.least());
            assert_eq!(bound.get(), bound.real());
        }
    }
}
