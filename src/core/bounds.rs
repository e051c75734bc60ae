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

    // Layouts.

    // Request ids and retries.

    // Expiry, siblings and clocks.

    // Convergent types, connections and leases.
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
