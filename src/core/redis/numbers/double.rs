//! 64-bit floats as text, by the rules of C's `strtod` and `printf`.

#![allow(
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    clippy::cast_precision_loss,
    clippy::cast_sign_loss,
    reason = "Redis converts between doubles and integers as C does"
)]

use super::long_double::{parse_exponent, split_sign};
use crate::api::collection::Score;
use crate::redis::{Refusal, error};

/// The exponent of the smallest subnormal number.
const EXPONENT_MIN: i64 = -1_074;
/// Bits of the significand.
const PRECISION: i64 = 53;
/// Redis prints every digit of an integer up to this one.
const EXACT_INTEGER_MAX: f64 = (1_u64 << 62) as f64;

/// Parses a score or a weight.
pub(crate) fn parse_score(text: &[u8]) -> Option<Score> {
    if let Some(integer) = super::integer(text) {
        return Score::new(integer as f64);
    }
    Score::new(parse(text).filter(|parsed| parsed.is_in_range)?.number)
}

/// Parses a bound of a range of scores. Here Redis ignores leading blanks and whatever follows a
/// zero byte, takes nothing as 0, and accepts a number that is out of range.
pub(crate) fn parse_bound(text: &[u8]) -> Option<Score> {
    let text = text.split(|&byte| byte == 0).next()?;
    let blanks = text.iter().take_while(|byte| matches!(byte, b' ' | b'\t'..=b'\r')).count();
    if text.is_empty() { Some(Score::ZERO) } else { Score::new(parse(&text[blanks..])?.number) }
}

/// The steps for parsing a number.
pub(crate) fn parsing_steps(text: &[u8]) -> u64 {
    8 + text.len() as u64
}

/// The fewest digits that parse back as the score, with an exponent where Redis 7.2 has one.
pub(crate) fn print_score(score: Score) -> String {
    let number = score.number();
    if number.abs() <= EXACT_INTEGER_MAX && (number as i64 as f64).to_bits() == number.to_bits() {
        return itoa::Buffer::new().format(number as i64).to_owned();
    }
    if number.is_infinite() || (0.001..10_000.0).contains(&number.abs()) {
        return number.to_string();
    }
    let shortest = format!("{number:e}");
    let (digits, exponent) = split_exponent(&shortest);
    let last_place = exponent + 1 - digits.bytes().filter(u8::is_ascii_digit).count() as i32;
    if (-6..=7).contains(&last_place) {
        number.to_string()
    } else {
        format!("{digits}e{exponent:+}")
    }
}

/// Appends what [`print_score`] returns.
#[inline]
pub(crate) fn put_score(out: &mut Vec<u8>, score: Score) {
    if is_small_integer(score.number()) {
        out.extend_from_slice(itoa::Buffer::new().format(score.number() as i64).as_bytes());
    } else {
        out.extend_from_slice(print_score(score).as_bytes());
    }
}

/// C's `%g` with this many significant digits, which are at least 14.
pub(crate) fn print(number: f64, precision: usize) -> String {
    if is_small_integer(number) {
        return itoa::Buffer::new().format(number as i64).to_owned();
    }
    if !number.is_finite() {
        let sign = if number.is_sign_negative() { "-" } else { "" };
        return format!("{sign}{}", if number.is_nan() { "nan" } else { "inf" });
    }
    let rounded = format!("{number:.*e}", precision - 1);
    let (digits, exponent) = split_exponent(&rounded);
    let trimmed = |text: &str| {
        if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { text }
            .to_owned()
    };
    if (-4..precision as i32).contains(&exponent) {
        trimmed(&format!("{number:.*}", (precision as i32 - 1 - exponent) as usize))
    } else {
        format!("{}e{exponent:+03}", trimmed(digits))
    }
}

/// The steps for printing a number.
pub(crate) fn printing_steps(number: f64) -> usize {
    match number.abs() {
        _ if is_small_integer(number) => 16,
        1e-30..1e30 => 32,
        _ => 96,
    }
}

fn is_small_integer(number: f64) -> bool {
    number.abs() < 1e14 && (number as i64 as f64).to_bits() == number.to_bits()
}

pub(crate) fn split_exponent(text: &str) -> (&str, i32) {
    let (digits, exponent) = text.split_once('e').expect("it was printed with an exponent");
    (digits, exponent.parse().expect("an exponent is an integer"))
}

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hexadecimal_scores_are_rounded_to_the_nearest_even_number() {
        for (text, bits) in [
            ("0x1.00000000000008", Some(0x3ff0_0000_0000_0000)),
            ("0x1.00000000000008000000001", Some(0x3ff0_0000_0000_0001)),
            ("0x1.00000000000018", Some(0x3ff0_0000_0000_0002)),
            ("-0X.8P2", Some(0xc000_0000_0000_0000)),
            ("0x1.1p-1075", Some(1)),
            ("0x1p-1075", None),
            ("0x1.fffffffffffff8p1023", None),
            ("0x1p99999999999", None),
        ] {
            assert_eq!(
                parse_score(text.as_bytes()).map(|it| it.number().to_bits()),
                bits,
                "{text}"
            );
        }
    }

    /// The texts are replies of Redis 7.2.11.
    #[test]
    fn scores_are_printed_as_in_redis_7_2() {
        let texts = "19.99 -0 inf -inf 100000000000000000 4611686018427387904 5e+18 1e+21 0.000001 \
            9223372036854776000 123456789012345670000000 1.2345678901234568e+24 1e-7 1.2345e-4 \
            0.0012345678 1234.12345678 12345.123456 1.23451234567e+4 -1.5e-300 5e-324";
        for text in texts.split(' ') {
            assert_eq!(print_score(parse_score(text.as_bytes()).unwrap()), text);
        }
    }

    #[test]
    fn only_a_timeout_of_zero_is_without_end() {
        let texts = ["0", "0.0001", "1.5", "-1", "inf", ""];
        let expected = [Some(0), Some(1), Some(1_500), None, None, None];
        assert_eq!(texts.map(|text| timeout_ms(text.as_bytes()).ok()), expected);
    }
}
