//! Monotonic time, wall-clock time, and the hybrid logical clock (HLC).

pub use peerage_core::time::{Hlc, HlcClock, Mono, Now, SKEW_MS_MAX};
