//! Bounds the recursion of decoders. Two bytes make a level of a recursive type, so without a bound
//! a small frame could overflow the stack.

use std::cell::Cell;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

/// Decodes the contents of a recursive variant, unless it lies within `DEPTH_MAX` others.
pub(super) fn within<'de, const DEPTH_MAX: usize, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    thread_local! {
        /// Derived code cannot pass it on as a parameter. It is 0 between two decodings.
        static DEPTH: Cell<usize> = const { Cell::new(0) };
    }
    let depth = DEPTH.get();
    if depth >= DEPTH_MAX {
        return Err(D::Error::custom("a value is nested too deeply"));
    }
    DEPTH.set(depth + 1);
    let contents = T::deserialize(deserializer);
    DEPTH.set(depth);
    contents
}

/// Decodes the contents of a variant that never contains another one of its kind.
pub(super) fn once<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    within::<1, D, T>(deserializer)
}
