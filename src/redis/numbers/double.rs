//! 64-bit floats as text, by the rules of C's `strtod` and `printf`.

#![allow(
    clippy::cast_possible_truncation,
    clippy::cast_precision_loss,
    clippy::cast_sign_loss,
    reason = "Redis converts between doubles and integers as C does"
)]

use super::long_double::{parse_exponent, split_sign};
use crate::redis::{Refusal, error};

/// The exponent of the smallest subnormal number.
const EXPONENT_MIN: i64 = -1_074;
/// Bits of the significand.
const PRECISION: i64 = 53;

/// Parses the timeout of a blocking command, which is in seconds. 0 = no timeout. The result may be
/// as large as 2^63.
pub(crate) fn timeout_ms(text: &[u8]) -> Result<u64, Refusal> {
    let seconds = parse(text).ok_or_else(|| error("timeout is not a float or out of range"))?;
    let ms = seconds.number * 1_000.0;
    // In Redis a timeout that overflows becomes negative, and one just below 0 becomes 0.
    if !(-1.0..=i64::MAX as f64).contains(&ms) {
        return Err(error("timeout is negative"));
    }
    Ok(ms.ceil() as u64)
}

/// What `strtod` makes of a text.
struct Parsed {
    number: f64,
    /// False if the number has overflowed to an infinity or underflowed to zero.
    is_in_range: bool,
}

/// Parses a decimal or hexadecimal number or an infinity, but no NaN.
fn parse(text: &[u8]) -> Option<Parsed> {
    let text = str::from_utf8(text).ok()?.to_ascii_lowercase();
    let (is_negative, unsigned) = split_sign(&text);
    let (number, digits) = if let Some(hexadecimal) = unsigned.strip_prefix("0x") {
        let (digits, exponent) = hexadecimal.split_once('p').unwrap_or((hexadecimal, "0"));
        let magnitude = parse_hexadecimal(digits, parse_exponent(exponent)?)?;
        (if is_negative { -magnitude } else { magnitude }, digits)
    } else {
        (text.parse().ok()?, unsigned.split_once('e').map_or(unsigned, |(digits, _)| digits))
    };
    let is_exact = unsigned.starts_with("inf") || digits.bytes().all(|it| b"0.".contains(&it));
    let is_in_range = is_exact || number.is_finite() && number != 0.0;
    (!number.is_nan()).then_some(Parsed { number, is_in_range })
}

/// The number nearest to `digits * 2^exponent`.
fn parse_hexadecimal(digits: &str, mut exponent: i64) -> Option<f64> {
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    if whole.is_empty() && fraction.is_empty() {
        return None;
    }
    exponent -= 4 * i64::try_from(fraction.len()).ok()?;
    let mut significand = 0_u128;
    for digit in whole.chars().chain(fraction.chars()) {
        let digit = u128::from(digit.to_digit(16)?);
        if significand >> 64 == 0 {
            significand = significand << 4 | digit;
        } else {
            // Later digits matter only for breaking a tie.
            (significand, exponent) = (significand | u128::from(digit > 0), exponent + 4);
        }
    }
    let Some(logarithm) = significand.checked_ilog2() else { return Some(0.0) };
    let unit = (i64::from(logarithm) + 1 + exponent - PRECISION).max(EXPONENT_MIN);
    let shift = (unit - exponent).min(127);
    let rounded = if shift > 0 {
        (significand + (1 << (shift - 1)) - 1 + (significand >> shift & 1)) >> shift
    } else {
        significand << -shift
    };
    // The leading bit of a normal number carries into the exponent field.
    let bits = (((unit - EXPONENT_MIN) as u128) << (PRECISION - 1)) + rounded;
    Some(f64::from_bits(bits.min(f64::INFINITY.to_bits().into()) as u64))
}
