//! Stability checks: find the time up to which a replica has every write. Some purges must wait for
//! that time.
//!
//! A purge removes a version for all replicas. That must not happen to a value whose expiry another
//! site has extended or whose losers are elsewhere, nor to the reset of a counter that a replica
//! has not seen. A check notes the time and the clock. It is complete when enough replicas have
//! reported a clock that covers the noted one, and this replica has every event that they reported.

use super::dot_log::{ReplicaMask, bit};
use crate::bounds::Bound;
use crate::causality::PartitionClock;
use crate::marks::sometimes;
use crate::time::{Mono, Now};

/// The checks of one partition.
#[derive(Debug, Default)]
pub(crate) struct Stability {
    /// The checks that need a majority of each site, for expired values.
    pub(crate) of_majorities: Checks,
    /// The checks that need every holder, for the metadata of convergent values.
    pub(crate) of_all: Checks,
}

#[derive(Debug, Default)]
pub(crate) struct Checks {
    running: Option<Box<StabilityCheck>>,
    /// The start of the last complete check, in Unix milliseconds, and the clock then.
    pub(crate) stable_ms: u64,
    pub(crate) stable: PartitionClock,
}

#[derive(Debug)]
struct StabilityCheck {
    began: Now,
    ours: PartitionClock,
    /// The replicas that have reported a clock that covers `ours`, and the join of their clocks.
    answered: ReplicaMask,
    theirs: PartitionClock,
    heard: Mono,
}

impl Stability {
    /// Whether a check waits for the clock of the holder with this index.
    pub(crate) fn awaits(&self, holder: usize) -> bool {
        let checks = [&self.of_majorities.running, &self.of_all.running];
        checks.into_iter().flatten().any(|check| check.answered & bit(holder) == 0)
    }

    pub(crate) fn on_clock(&mut self, holder: usize, clock: &PartitionClock, now: Mono) {
        let checks = [&mut self.of_majorities.running, &mut self.of_all.running];
        for check in checks.into_iter().flatten() {
            if check.answered & bit(holder) == 0 && clock.lacks(&check.ours) == 0 {
                (check.answered, check.heard) = (check.answered | bit(holder), now);
                check.theirs.join(clock);
            }
        }
    }
}

impl Checks {
    /// Ends the running check if it is complete, or so old that a reported event may be lost.
    pub(crate) fn advance(
        &mut self,
        clock: &PartitionClock,
        now: Now,
        is_enough: impl Fn(ReplicaMask) -> bool,
    ) {
        let is_complete = |check: &StabilityCheck| clock.lacks(&check.theirs) == 0;
        let is_over = |check: &mut Box<StabilityCheck>| {
            is_enough(check.answered)
                && (is_complete(check)
                    || now.mono.ms_since(check.heard) > Bound::StabilityCheckMs.get())
        };
        let ended = self.running.take_if(is_over);
        let is_given_up = ended.as_deref().is_some_and(|check| !is_complete(check));
        sometimes!("a purge gave up waiting for a write that was reported", is_given_up);
        if let Some(check) = ended.filter(|check| is_complete(check)) {
            (self.stable_ms, self.stable) = (check.began.unix_ms, check.ours);
        }
        if self.stable_ms > now.unix_ms {
            self.stable_ms = 0;
        }
    }

    /// Starts a check, unless one is running.
    pub(crate) fn request(&mut self, clock: &PartitionClock, now: Now) {
        self.running.get_or_insert_with(|| {
            let (ours, theirs) = (clock.clone(), PartitionClock::new());
            Box::new(StabilityCheck { began: now, ours, answered: 0, theirs, heard: now.mono })
        });
    }

    /// How long the running check has lasted, in milliseconds.
    pub(crate) fn waited_ms(&self, now: Mono) -> u64 {
        self.running.as_ref().map_or(0, |check| now.ms_since(check.began.mono))
    }
}
