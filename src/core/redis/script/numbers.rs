//! Prints the numbers of scripts.

pub(super) use crate::redis::numbers::double::printing_steps;
use crate::redis::numbers::double::{print, split_exponent};

/// The significant digits with which Lua prints a number.
const LUA_DIGITS: usize = 14;

/// A number as `tostring` prints it, which is C's `%.14g`.
pub(super) fn as_in_lua(number: f64) -> String {
    print(number, LUA_DIGITS)
}

/// A number as the argument of a command or as a reply: the shortest text that reads back as it.
pub(super) fn exactly(number: f64) -> String {
    if !number.is_finite() {
        return as_in_lua(number);
    }
    let shortest = format!("{number:e}");
    let (digits, exponent) = split_exponent(&shortest);
    if (-6..21).contains(&exponent) { number.to_string() } else { format!("{digits}e{exponent:+}") }
}
