//! The arithmetic of INCRBYFLOAT, in integers, so that it is the same on every machine.
//!
//! Redis on x86-64 parses both numbers with `strtold`, adds them as 80-bit floats, and prints the
//! sum with 17 decimals and without trailing zeros. This file reproduces each of those roundings.

use num_bigint::BigUint;

use crate::api::Rejection;

/// Bits of the significand.
const PRECISION: i64 = 64;
/// The exponent of the smallest subnormal number.
const EXPONENT_MIN: i64 = -16_445;
/// Finite numbers are below 2 to this power.
const EXPONENT_END: i64 = 16_384;
/// Redis rejects a longer number.
const TEXT_BYTES_MAX: usize = 5 * 1024 - 1;
const DECIMALS: u8 = 17;

/// A finite number: `significand * 2^exponent`.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Float {
    is_negative: bool,
    significand: u128,
    exponent: i64,
}

/// The sum of two numbers, as Redis stores and returns it.
pub(crate) fn add(left: &[u8], right: &[u8]) -> Result<String, Rejection> {
    let (left, right) =
        Float::parse(left)?.zip(Float::parse(right)?).ok_or(Rejection::NotFinite)?;
    Ok(left.plus(right).ok_or(Rejection::NotFinite)?.print())
}

impl Float {
    /// Parses a decimal or hexadecimal number. `None` = it is an infinity.
    pub(crate) fn parse(text: &[u8]) -> Result<Option<Self>, Rejection> {
        let text = std::str::from_utf8(text).ok().filter(|text| text.len() <= TEXT_BYTES_MAX);
        let text = text.ok_or(Rejection::NotAFloat)?.to_ascii_lowercase();
        let (is_negative, text) = split_sign(&text);
        if text == "inf" || text == "infinity" {
            return Ok(None);
        }
        let number = parse_magnitude(text).ok_or(Rejection::NotAFloat)?;
        Ok(Some(Self { is_negative, ..number }))
    }

    /// The finite number of a sign that is farthest from zero.
    pub(crate) const fn largest(is_negative: bool) -> Self {
        Self { is_negative, significand: (1 << PRECISION) - 1, exponent: EXPONENT_END - PRECISION }
    }

    pub(crate) fn negated(self) -> Self {
        Self { is_negative: !self.is_negative, ..self }
    }

    /// The rounded sum; `None` if it is too large.
    pub(crate) fn plus(self, other: Self) -> Option<Self> {
        let (is_negative, sum, exponent) = self.exact_sum(other);
        Some(Self { is_negative, ..round(&sum, &one(), exponent)? })
    }

    pub(crate) fn is_below(self, other: Self) -> bool {
        let (is_negative, difference, _) = self.exact_sum(other.negated());
        is_negative && difference != BigUint::ZERO
    }

    /// The sign, the magnitude and the binary exponent of the sum.
    fn exact_sum(self, other: Self) -> (bool, BigUint, i64) {
        let exponent = self.exponent.min(other.exponent);
        let aligned = |it: Self| times_two_to(it.significand.into(), it.exponent - exponent);
        let (first, second) = (aligned(self), aligned(other));
        if self.is_negative == other.is_negative {
            (self.is_negative, first + second, exponent)
        } else if first >= second {
            (self.is_negative, first - second, exponent)
        } else {
            (other.is_negative, second - first, exponent)
        }
    }

    pub(crate) fn print(self) -> String {
        let scaled = times_ten_to(self.significand.into(), DECIMALS.into());
        let scaled = divide_rounding(
            &times_two_to(scaled, self.exponent),
            &times_two_to(one(), -self.exponent),
        );
        let sign = if self.is_negative && scaled != BigUint::ZERO { "-" } else { "" };
        let digits = format!("{scaled:0width$}", width = usize::from(DECIMALS) + 1);
        let (whole, fraction) = digits.split_at(digits.len() - usize::from(DECIMALS));
        let fraction = fraction.trim_end_matches('0');
        let point = if fraction.is_empty() { "" } else { "." };
        format!("{sign}{whole}{point}{fraction}")
    }
}

/// `None` = it is malformed, too large, or so small that it would round to zero.
fn parse_magnitude(text: &str) -> Option<Float> {
    let (radix, marker, text) = text.strip_prefix("0x").map_or((10, 'e', text), |it| (16, 'p', it));
    let (digits, exponent) = text.split_once(marker).unwrap_or((text, "0"));
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let exponent = parse_exponent(exponent).filter(|_| whole.len() + fraction.len() > 0)?;
    let digit = |digit: char| u8::try_from(digit.to_digit(radix)?).ok();
    let digits: Vec<u8> =
        whole.chars().chain(fraction.chars()).map(digit).collect::<Option<_>>()?;
    let number = BigUint::from_radix_be(&digits, radix)?;
    if number == BigUint::ZERO {
        return Some(Float::default());
    }
    let places = i64::try_from(fraction.len()).ok()?;
    let rounded = if radix == 16 {
        round(&number, &one(), exponent - 4 * places)
    } else {
        // Beyond this no digits bring the number back into range.
        let power = Some(exponent - places).filter(|power| power.abs() <= 11_000)?;
        round(&times_ten_to(number, power), &times_ten_to(one(), -power), 0)
    };
    rounded.filter(|number| number.significand > 0)
}

/// An exponent far out of range is cut to a million.
pub(super) fn parse_exponent(text: &str) -> Option<i64> {
    let (is_negative, digits) = split_sign(text);
    let next = |number: i64, digit: char| {
        Some((number * 10 + i64::from(digit.to_digit(10)?)).min(1_000_000))
    };
    let number = digits.chars().try_fold(0, next).filter(|_| !digits.is_empty())?;
    Some(if is_negative { -number } else { number })
}

pub(super) fn split_sign(text: &str) -> (bool, &str) {
    (text.starts_with('-'), text.strip_prefix(['-', '+']).unwrap_or(text))
}

/// The float nearest to `numerator / denominator * 2^scale`. `None` = it is too large.
fn round(numerator: &BigUint, denominator: &BigUint, scale: i64) -> Option<Float> {
    let scaled = |shift: i64| {
        (times_two_to(numerator.clone(), -shift), times_two_to(denominator.clone(), shift))
    };
    // The binary logarithm of the quotient, rounded down, is this or one less.
    let estimate = bits(numerator) - bits(denominator);
    let (top, bottom) = scaled(estimate);
    let logarithm = estimate - i64::from(top < bottom) + scale;
    if *numerator == BigUint::ZERO || logarithm < EXPONENT_MIN - 2 {
        return Some(Float::default());
    }
    let exponent = (logarithm + 1 - PRECISION).max(EXPONENT_MIN);
    let (top, bottom) = scaled(exponent - scale);
    let quotient = divide_rounding(&top, &bottom);
    let is_finite = bits(&quotient) + exponent <= EXPONENT_END;
    let significand = u128::try_from(quotient).expect("it has at most 65 bits");
    is_finite.then_some(Float { is_negative: false, significand, exponent })
}

/// The quotient, rounded to the nearest integer, with ties to the even one.
fn divide_rounding(dividend: &BigUint, divisor: &BigUint) -> BigUint {
    let quotient = dividend / divisor;
    let twice_rest = (dividend - &quotient * divisor) << 1_u8;
    let rounds_up = twice_rest > *divisor || twice_rest == *divisor && quotient.bit(0);
    quotient + u8::from(rounds_up)
}

/// A negative exponent changes nothing.
fn times_two_to(number: BigUint, exponent: i64) -> BigUint {
    number << exponent.max(0)
}

/// A negative exponent changes nothing.
fn times_ten_to(number: BigUint, exponent: i64) -> BigUint {
    number * BigUint::from(10_u8).pow(u32::try_from(exponent).unwrap_or(0))
}

fn bits(number: &BigUint) -> i64 {
    number.bits().cast_signed()
}

fn one() -> BigUint {
    BigUint::from(1_u8)
}
