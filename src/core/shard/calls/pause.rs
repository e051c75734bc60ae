//! The pause in which transactions across partitions drain, so that a backup finds its cut.

use crate::api::CutStep;
use crate::limits::SPANNING_TIMEOUT_MS;
use crate::time::Mono;

/// The longest pause, in milliseconds.
const PAUSE_MS_MAX: u64 = SPANNING_TIMEOUT_MS / 4;
const POLL_MS: u64 = 10;

/// A period in which a coordinator begins no transaction across partitions. The gap before the next
/// pause is at least as long as this pause.
#[derive(Debug, Default)]
pub(crate) struct Pause {
    start: Mono,
    end: Mono,
}

impl Pause {
    /// When to ask again, if a transaction must wait.
    pub(crate) fn next_poll(&self, now: Mono) -> Option<Mono> {
        (now < self.end).then(|| now.plus_ms(POLL_MS))
    }

    pub(crate) fn on_step(&mut self, step: CutStep, now: Mono) {
        match step {
            CutStep::Align(_) if now >= self.end.plus_ms(self.end.ms_since(self.start)) => {
                *self = Self { start: now, end: now.plus_ms(PAUSE_MS_MAX) };
            }
            CutStep::Confirm(_) => self.end = self.end.min(now),
            CutStep::Align(_) | CutStep::Unchanged(_) | CutStep::Barrier | CutStep::Repair => {}
        }
    }
}
