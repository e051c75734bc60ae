//! Finds the writes that have too little time left for an entry that crosses sites.
//!
//! A write can be refused until it is proposed. After that, its deadline leaves the outcome
//! unknown. Within one site nothing is reserved beyond the coordinator's margin.

use super::Waiter;
use crate::time::Mono;

/// The round trips between a proposal and its replies: one to accept it, and one to apply it.
const ENTRY_ROUND_TRIPS: u64 = 2;
/// The longest allowance for the work of busy replicas, in milliseconds.
const WORK_MS_MAX: u64 = 100;

impl Waiter {
    /// Whether this is a write whose entry would probably be confirmed after its deadline.
    pub(crate) fn is_too_late_to_propose(&self, now: Mono, round_trip_ms: u64) -> bool {
        if round_trip_ms == 0 || !self.job.task.is_write() {
            return false;
        }
        let entry_ms = ENTRY_ROUND_TRIPS * round_trip_ms + round_trip_ms.min(WORK_MS_MAX);
        // Near replicas may suffice, so a short timeout loses at most its last third. A
        // coordinator's retry has done its waiting before it arrived.
        let reserve_ms = if self.job.is_retry && self.job.has_node_id() {
            entry_ms
        } else {
            let waited_ms = u64::from(self.caller.waited_ms) + now.ms_since(self.caller.arrived);
            entry_ms.min(waited_ms / 2)
        };
        self.caller.deadline.is_within(now, reserve_ms)
    }
}
