//! The system clock. No other code reads the time.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use peerage_core::time::{Mono, Now};

/// The clocks of one process. Cheap to copy; all copies agree.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    start: Instant,
}

impl Clock {
    /// Clocks whose monotonic time starts with the current millisecond. So its last digits are the
    /// microseconds of the wall clock, which scripts see.
    #[expect(
        clippy::disallowed_methods,
        reason = "the shell reads the clock, here and nowhere else"
    )]
    pub(crate) fn start() -> Self {
        let unix = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
        let (now, begun) = (Instant::now(), Duration::new(0, unix.subsec_nanos() % 1_000_000));
        Self { start: now.checked_sub(begun).unwrap_or(now) }
    }

    /// The current monotonic and wall-clock time.
    #[expect(
        clippy::disallowed_methods,
        reason = "the shell reads the clock, here and nowhere else"
    )]
    pub(crate) fn now(self) -> Now {
        let unix = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
        Now { mono: self.mono(), unix_ms: u64::try_from(unix.as_millis()).unwrap_or(u64::MAX) }
    }

    /// The current monotonic time.
    pub(crate) fn mono(self) -> Mono {
        Mono(u64::try_from(self.start.elapsed().as_micros()).unwrap_or(u64::MAX))
    }

    /// Converts `at` to an instant for Tokio's timers.
    pub(crate) fn instant(self, at: Mono) -> tokio::time::Instant {
        tokio::time::Instant::from_std(self.start + Duration::from_micros(at.0))
    }
}
