//! Finds the consensus logs that do not answer although a majority of their replicas is reachable.
//!
//! A failed request proves little, because its timeout may have been short or this process paused.
//! It only makes its log a suspect. The shard probes one suspect at a time with a barrier, and any
//! reply from a log clears it. So a busy log is never stalled, and a stall ends without clients.

use std::collections::BTreeSet;

use super::log::REQUEST_ROUND_TRIPS;
use crate::api::Fault;
use crate::hash::PartitionId;
use crate::limits::WRITE_TIMEOUT_MS;
use crate::shard::calls::Context;
use crate::shard::calls::log_requests::{Continuation, submit};
use crate::shard::protocol::consensus::{Job, Task};
use crate::shard::view::Quorum;
use crate::time::Mono;

/// The time between the first and the last failed probe of a stalled log, in milliseconds.
const FAILING_MS_MIN: u64 = 2_000;

#[derive(Debug, Default)]
pub(crate) struct Stalls {
    suspects: BTreeSet<PartitionId>,
    /// The suspect whose probes fail, and when the first and the last one did.
    failing: Option<(PartitionId, Mono, Mono)>,
    is_probing: bool,
    /// When the next probe is sent.
    pub(super) due: Option<Mono>,
}

impl Stalls {
    #[inline]
    pub(super) fn on_reply(&mut self, partition: PartitionId) {
        if !self.suspects.is_empty() {
            self.clear(partition);
        }
    }

    pub(super) fn on_fault(&mut self, partition: PartitionId, fault: &Fault) {
        if is_silence(fault) {
            self.suspects.insert(partition);
        }
    }

    /// Schedules a probe if one is needed, and returns whether a log is stalled.
    pub(crate) fn review(&mut self, now: Mono) -> bool {
        self.schedule(now);
        self.failing.is_some_and(|(_, first, last)| last.ms_since(first) >= FAILING_MS_MIN)
    }

    pub(super) fn on_timer(&mut self, cx: &mut Context<'_>) {
        if self.due.take().is_none() {
            return;
        }
        while let Some(partition) =
            self.failing.map(|failing| failing.0).or(self.suspects.first().copied())
        {
            if Quorum::majority(cx.view.replicas(partition)).is_reachable(cx.view) {
                let distance_ms = REQUEST_ROUND_TRIPS * cx.latency.round_trips.longest_ms();
                let distance_ms = u32::try_from(distance_ms).expect("round trips are bounded");
                let target = (partition, WRITE_TIMEOUT_MS + distance_ms);
                submit(
                    cx,
                    target,
                    Job::internal(Task::Barrier, 1),
                    Continuation::Probed(partition),
                );
                self.is_probing = true;
                return;
            }
            self.clear(partition);
        }
    }

    /// After a failure the next probe waits for a review, so that quick refusals cause no loop.
    pub(super) fn on_probe_end(
        &mut self,
        partition: PartitionId,
        fault: Option<&Fault>,
        now: Mono,
    ) {
        self.is_probing = false;
        if fault.is_some_and(is_silence) && self.suspects.contains(&partition) {
            self.failing.get_or_insert((partition, now, now)).2 = now;
        } else {
            self.clear(partition);
            self.schedule(now);
        }
    }

    fn schedule(&mut self, now: Mono) {
        self.due = (!self.is_probing && !self.suspects.is_empty()).then_some(now);
    }

    fn clear(&mut self, partition: PartitionId) {
        self.suspects.remove(&partition);
        self.failing.take_if(|failing| failing.0 == partition);
    }
}

/// Whether a fault says that the log did not get to a request, instead of turning it down.
fn is_silence(fault: &Fault) -> bool {
    fault.is_unavailable() || matches!(fault, Fault::OutcomeUnknown { .. } | Fault::TimedOut)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_is_stalled_only_while_repeated_probes_fail_and_it_answers_nobody() {
        let (mut stalls, log, at) = (Stalls::default(), PartitionId(3), |ms| Mono(0).plus_ms(ms));
        stalls.on_fault(log, &Fault::DiskFull);
        assert_eq!((stalls.review(at(0)), stalls.due), (false, None));
        stalls.on_fault(log, &Fault::TimedOut);
        assert_eq!((stalls.review(at(0)), stalls.due), (false, Some(at(0))));
        stalls.on_probe_end(log, Some(&Fault::TimedOut), at(60_000));
        assert!(!stalls.review(at(90_000)), "the process may have been paused");
        stalls.on_probe_end(log, Some(&Fault::TimedOut), at(92_000));
        stalls.on_reply(PartitionId(4));
        assert!(stalls.review(at(92_000)));
        stalls.on_reply(log);
        assert_eq!((stalls.review(at(92_000)), stalls.due), (false, None));
    }
}
