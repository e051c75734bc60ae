//! The numbers of documents. An integer of 64 bits, signed or not, is exact; any other is a double.

use std::cmp::Ordering;
use std::fmt;

#[derive(Clone, Copy, Debug)]
pub(in crate::redis) enum Number {
    Integer(i128),
    /// It is finite.
    Float(f64),
}

impl Number {
    /// `None` unless the text is a number that a double can hold.
    pub(super) fn parse(text: &[u8]) -> Option<Self> {
        let text = str::from_utf8(text).ok()?;
        let exact = i128::from(i64::MIN)..=i128::from(u64::MAX);
        match text.parse() {
            Ok(integer) if exact.contains(&integer) && text != "-0" => Some(Self::Integer(integer)),
            _ => Self::finite(text.parse().ok()?),
        }
    }

    /// The finite double that is nearest to any other.
    pub(super) fn nearest(number: f64) -> Self {
        Self::Float(number.clamp(f64::MIN, f64::MAX))
    }

    fn finite(number: f64) -> Option<Self> {
        number.is_finite().then_some(Self::Float(number))
    }

    /// `None` if the result overflows. That of two integers must fit an `i64`.
    pub(in crate::redis) fn plus(self, other: Self) -> Option<Self> {
        self.combine(other, i128::checked_add, |left, right| left + right)
    }

    /// The same for a product.
    pub(in crate::redis) fn times(self, other: Self) -> Option<Self> {
        self.combine(other, i128::checked_mul, |left, right| left * right)
    }

    pub(in crate::redis) fn is_zero(self) -> bool {
        self.compare(Self::Integer(0)) == Some(Ordering::Equal)
    }

    pub(super) fn compare(self, other: Self) -> Option<Ordering> {
        if let (Self::Integer(left), Self::Integer(right)) = (self, other) {
            return Some(left.cmp(&right));
        }
        self.rounded().partial_cmp(&other.rounded())
    }

    fn combine(
        self,
        other: Self,
        integers: fn(i128, i128) -> Option<i128>,
        floats: fn(f64, f64) -> f64,
    ) -> Option<Self> {
        if let (Self::Integer(left), Self::Integer(right)) = (self, other) {
            return integers(left, right)
                .filter(|&it| i64::try_from(it).is_ok())
                .map(Self::Integer);
        }
        Self::finite(floats(self.rounded(), other.rounded()))
    }

    #[expect(clippy::cast_precision_loss, reason = "the other operand is a double")]
    fn rounded(self) -> f64 {
        match self {
            Self::Integer(integer) => integer as f64,
            Self::Float(float) => float,
        }
    }
}

/// A double has the fewest digits that identify it, and a fraction or an exponent. As in Redis, it
/// has an exponent below 1e-5 and from 1e16 on.
impl fmt::Display for Number {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Integer(integer) => write!(out, "{integer}"),
            Self::Float(float) if float != 0.0 && !(1e-5..1e16).contains(&float.abs()) => {
                write!(out, "{float:e}")
            }
            Self::Float(float) if float.fract() == 0.0 => write!(out, "{float}.0"),
            Self::Float(float) => write!(out, "{float}"),
        }
    }
}
