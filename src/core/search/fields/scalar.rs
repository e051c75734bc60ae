//! Encodes the values of fields as bytes that sort as the values do, so that every comparison is a
//! range of bytes.
//!
//! | kind | bytes after the kind |
//! | --- | --- |
//! | object | none |
//! | number | sign, exponent, decimal digits, terminator; its spelling if that is unusual |
//! | date | microseconds since 1970; its spelling |
//! | text | the text; of a long one the beginning, a zero byte and a hash |
//!
//! A string that is a number or a date counts as one, because a hash holds only strings.

use std::ops::Range;

use crate::limits::FIELD_TEXT_BYTES_MAX;
use crate::search::analyzer::{text_hash, truncated};

const SECOND_US: i64 = 1_000_000;
const DAY_US: i64 = 86_400 * SECOND_US;
/// The longest number or date, in bytes. A longer one is text.
const SPELLING_BYTES_MAX: usize = 64;
/// The largest exponent that is shown as zeros.
const ZEROS_MAX: i16 = 40;
/// The signs of a number.
const NEGATIVE: u8 = 0;
const ZERO: u8 = 1;
const POSITIVE: u8 = 2;

/// A range of encoded values.
pub type Span = Range<Vec<u8>>;

/// What a field holds, in the order of sorting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Object,
    Number,
    Date,
    Text,
}

/// The number 0.`digits` times ten to the `exponent`. The digits have no zero at either end.
struct Decimal {
    is_negative: bool,
    digits: String,
    exponent: i16,
}

impl Kind {
    pub const ALL: [Self; 4] = [Self::Object, Self::Number, Self::Date, Self::Text];

    pub(crate) fn of(value: &[u8]) -> Self {
        let kind = value.first().and_then(|&byte| Self::ALL.get(usize::from(byte)));
        kind.copied().unwrap_or(Self::Text)
    }

    /// All values of this kind.
    pub(crate) fn span(self) -> Span {
        vec![self as u8]..vec![self as u8 + 1]
    }
}

/// All numbers, dates and texts.
pub fn scalars() -> Span {
    Kind::Number.span().start..Kind::Text.span().end
}

/// Encodes a JSON number.
pub(crate) fn of_number(text: &str) -> Vec<u8> {
    Decimal::parse(text).map_or_else(|| of_text(text), |number| number.encode())
}

/// Encodes a string.
pub(crate) fn of_string(text: &str) -> Vec<u8> {
    if let Some(number) = Decimal::parse(text) {
        let spelling = if number.spelling() == text { "" } else { text };
        [&number.encode(), spelling.as_bytes()].concat()
    } else if let Some(period) = period(text) {
        [&instant(period.start), text.as_bytes()].concat()
    } else {
        of_text(text)
    }
}

pub(crate) fn of_text(text: &str) -> Vec<u8> {
    let mut value = vec![Kind::Text as u8];
    value.extend(truncated(text, FIELD_TEXT_BYTES_MAX).bytes());
    if text.len() > FIELD_TEXT_BYTES_MAX {
        // The padding tells it by its length from any short text.
        value.resize(FIELD_TEXT_BYTES_MAX + 2, 0);
        value.extend(text_hash(text).to_be_bytes());
    }
    value
}

/// Only this value.
pub(crate) fn exactly(value: Vec<u8>) -> Span {
    let end = [&value[..], &[0]].concat();
    value..end
}

/// The values that go on from `start` with UTF-8.
pub(crate) fn beginning_with(start: Vec<u8>) -> Span {
    let end = [&start[..], &[0xff]].concat();
    start..end
}

/// The numbers that equal this one, however they are spelled.
pub(crate) fn number_span(text: &str) -> Option<Span> {
    Decimal::parse(text).map(|number| beginning_with(number.encode()))
}

/// The dates within this month, day, minute or second.
pub(crate) fn date_span(text: &str) -> Option<Span> {
    period(text).map(|period| instant(period.start)..instant(period.end))
}

/// The dates within this year.
pub(crate) fn year_span(text: &str) -> Option<Span> {
    let month = |month| date_span(&format!("{text}-{month}")).filter(|_| text.len() == 4);
    Some(month("01")?.start..month("12")?.end)
}

/// An encoded value as it was written. A long text ends in three dots.
pub(crate) fn shown(value: &[u8]) -> String {
    let text = |from: usize| String::from_utf8_lossy(value.get(from..).unwrap_or_default());
    match Kind::of(value) {
        Kind::Object => String::new(),
        Kind::Number => match Decimal::decode(value) {
            Some((number, length)) if length == value.len() => number.spelling(),
            Some((_, length)) => text(length).into_owned(),
            None => String::new(),
        },
        Kind::Date => text(9).into_owned(),
        Kind::Text if value.len() > 1 + FIELD_TEXT_BYTES_MAX => {
            let kept = String::from_utf8_lossy(&value[1..=FIELD_TEXT_BYTES_MAX]);
            format!("{}...", kept.trim_end_matches('\0'))
        }
        Kind::Text => text(1).into_owned(),
    }
}

impl Decimal {
    /// Reads a number as JSON writes it. So `007` is none.
    fn parse(text: &str) -> Option<Self> {
        let size = text.strip_prefix('-').unwrap_or(text);
        (text.len() <= SPELLING_BYTES_MAX && is_digits(size.get(..1)?)).then_some(())?;
        let (mantissa, power) = size.split_once(['e', 'E']).unwrap_or((size, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, "0"));
        let is_padded = whole.len() > 1 && whole.starts_with('0');
        (is_digits(whole) && is_digits(fraction) && !is_padded).then_some(())?;
        let all = [whole, fraction].concat();
        let digits = all.trim_start_matches('0');
        let shift = i16::try_from(digits.len()).ok()? - i16::try_from(fraction.len()).ok()?;
        let exponent = power.parse::<i16>().ok().filter(|it| (-999..=999).contains(it))? + shift;
        let digits = digits.trim_end_matches('0').to_owned();
        Some(Self { is_negative: size.len() < text.len(), digits, exponent })
    }

    fn encode(&self) -> Vec<u8> {
        if self.digits.is_empty() {
            return vec![Kind::Number as u8, ZERO];
        }
        let (sign, mask) = if self.is_negative { (NEGATIVE, 0xff) } else { (POSITIVE, 0) };
        let exponent = (self.exponent.cast_unsigned() ^ 0x8000).to_be_bytes();
        let size = exponent.into_iter().chain(self.digits.bytes()).chain([0]);
        [Kind::Number as u8, sign].into_iter().chain(size.map(|byte| byte ^ mask)).collect()
    }

    /// The number at the start of a value, and its length there.
    fn decode(value: &[u8]) -> Option<(Self, usize)> {
        let is_negative = *value.get(1)? == NEGATIVE;
        if value[1] == ZERO {
            return Some((Self { is_negative, digits: String::new(), exponent: 0 }, 2));
        }
        let mut size = value[2..].iter().map(|&byte| if is_negative { !byte } else { byte });
        let exponent = (u16::from_be_bytes([size.next()?, size.next()?]) ^ 0x8000).cast_signed();
        let digits: String = size.take_while(u8::is_ascii_digit).map(char::from).collect();
        let length = 5 + digits.len();
        Some((Self { is_negative, digits, exponent }, length))
    }

    fn spelling(&self) -> String {
        let (digits, places) = (&self.digits, usize::from(self.exponent.unsigned_abs()));
        let size = match self.exponent {
            _ if digits.is_empty() => return "0".to_owned(),
            exponent if !(-ZEROS_MAX..=ZEROS_MAX).contains(&exponent) => {
                let (first, rest) = digits.split_at(1);
                let point = if rest.is_empty() { "" } else { "." };
                format!("{first}{point}{rest}e{}", i32::from(exponent) - 1)
            }
            ..=0 => format!("0.{}{digits}", "0".repeat(places)),
            _ if places >= digits.len() => format!("{digits:0<places$}"),
            _ => format!("{}.{}", &digits[..places], &digits[places..]),
        };
        if self.is_negative { format!("-{size}") } else { size }
    }
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

fn instant(us: i64) -> Vec<u8> {
    [Kind::Date as u8].into_iter().chain((us.cast_unsigned() ^ 1 << 63).to_be_bytes()).collect()
}

/// The microseconds of an ISO 8601 month, day or time. A time without an offset is in UTC.
fn period(text: &str) -> Option<Range<i64>> {
    (text.len() <= SPELLING_BYTES_MAX && text.get(4..5)? == "-").then_some(())?;
    let (year, month) = (digits(text, 0..4, 9_999)?, digits(text, 5..7, 12).filter(|&it| it > 0)?);
    let whole = month_start(year, month)..month_start(year, month + 1);
    if text.len() == 7 {
        return Some(whole);
    }
    let day = digits(text, 8..10, 31).filter(|_| text.get(7..8) == Some("-"))?;
    let start = Some(whole.start + (day - 1) * DAY_US).filter(|start| whole.contains(start))?;
    if text.len() == 10 {
        return Some(start..start + DAY_US);
    }
    let time = text[10..].strip_prefix(['T', 't', ' '])?;
    let (time, zone) = time.split_at(time.find(['Z', 'z', '+', '-']).unwrap_or(time.len()));
    let (within, length) = time_of_day(time)?;
    let start = start + within - offset(zone)?;
    Some(start..start + length)
}

/// The start of `10:30`, `10:30:05` or `10:30:05.25`, and its length.
fn time_of_day(text: &str) -> Option<(i64, i64)> {
    (text.get(2..3)? == ":").then_some(())?;
    let minute = (60 * digits(text, 0..2, 23)? + digits(text, 3..5, 59)?) * 60 * SECOND_US;
    if text.len() == 5 {
        return Some((minute, 60 * SECOND_US));
    }
    let second = digits(text, 6..8, 60).filter(|_| text.get(5..6) == Some(":"))?;
    let (mut start, mut length) = (minute + second * SECOND_US, SECOND_US);
    if text.len() > 8 {
        for digit in text[8..].strip_prefix('.').filter(|it| is_digits(it))?.bytes().take(6) {
            length /= 10;
            start += i64::from(digit - b'0') * length;
        }
    }
    Some((start, length))
}

fn offset(zone: &str) -> Option<i64> {
    let minutes = match zone.len() {
        _ if matches!(zone, "" | "Z" | "z") => return Some(0),
        _ if !zone.starts_with(['+', '-']) => return None,
        3 => 0,
        5 => digits(zone, 3..5, 59)?,
        6 if zone.get(3..4) == Some(":") => digits(zone, 4..6, 59)?,
        _ => return None,
    };
    let us = (60 * digits(zone, 1..3, 23)? + minutes) * 60 * SECOND_US;
    Some(if zone.starts_with('-') { -us } else { us })
}

fn digits(text: &str, at: Range<usize>, max: i64) -> Option<i64> {
    text.get(at).filter(|it| is_digits(it))?.parse().ok().filter(|&number| number <= max)
}

/// The start of a month from 1 to 13. Years are counted from March, so that leap days come last.
fn month_start(year: i64, month: i64) -> i64 {
    let (year, month) = if month > 2 { (year, month - 3) } else { (year - 1, month + 9) };
    let leap_days = year.div_euclid(4) - year.div_euclid(100) + year.div_euclid(400);
    (365 * year + leap_days + (153 * month + 2) / 5 - 719_468) * DAY_US
}
