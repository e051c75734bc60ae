//! Numbers as Redis parses and prints them: counters, scores and timeouts.

pub(crate) mod double;
mod long_double;

pub(crate) use double::timeout_ms;
pub(crate) use long_double::{Float, add as add_floats};

use crate::api::Rejection;

/// Redis accepts only the shortest decimal form: no plus sign, no spaces, no leading zeros.
pub(crate) fn integer(text: &[u8]) -> Option<i64> {
    if !matches!(text, [b'0'] | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..]) {
        return None;
    }
    str::from_utf8(text).ok()?.parse().ok()
}

/// Adds to a counter. An absent one is 0.
pub(crate) fn increment(old: Option<&[u8]>, by: i64) -> Result<i64, Rejection> {
    let old = old.map_or(Some(0), integer).ok_or(Rejection::NotAnInteger)?;
    old.checked_add(by).ok_or(Rejection::Overflow)
}
