//! Time, as the tools read it and wait for it.

use std::fmt::Debug;
use std::time::Duration;

pub(crate) trait Clock: Debug + Send + Sync {
    /// Monotonic time since an arbitrary start.
    fn now(&self) -> Duration;

    /// Wall-clock time in milliseconds since the Unix epoch. It may jump.
    fn unix_ms(&self) -> u64;

    /// Blocks the calling thread.
    fn pause(&self, time: Duration);

    /// The time that has passed since an earlier result of [`Clock::now`].
    fn since(&self, earlier: Duration) -> Duration {
        self.now().saturating_sub(earlier)
    }
}
