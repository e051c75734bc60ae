//! The score of a member of a sorted set.
//!
//! Scores are only compared, added and multiplied, which IEEE 754 defines for every machine.

use std::fmt;

const SIGN_BIT: u64 = 1 << 63;

/// A 64-bit float that is not NaN.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
pub struct Score(f64);

impl Score {
    pub(crate) const ZERO: Self = Self(0.0);
    pub(crate) const ONE: Self = Self(1.0);

    pub fn new(number: f64) -> Option<Self> {
        (!number.is_nan()).then_some(Self(number))
    }

    /// Parses the form in which it is displayed, or any other decimal number.
    pub fn parse(text: &[u8]) -> Option<Self> {
        Self::new(str::from_utf8(text).ok()?.parse().ok()?)
    }

    pub(crate) fn from_le_bytes(bytes: [u8; 8]) -> Option<Self> {
        Self::new(f64::from_le_bytes(bytes))
    }

    pub(crate) fn number(self) -> f64 {
        self.0
    }

    pub(crate) fn plus(self, other: Self) -> Option<Self> {
        Self::new(self.0 + other.0)
    }

    pub(crate) fn times(self, other: Self) -> Option<Self> {
        Self::new(self.0 * other.0)
    }

    /// An integer that is ordered as the scores are, and below the maximum. Both zeros have one.
    pub(crate) fn ordinal(self) -> u64 {
        if self.0 < 0.0 { !self.0.to_bits() } else { self.0.to_bits() | SIGN_BIT }
    }

    /// An ordinal that no score has, as in a damaged value, is read as zero.
    pub(super) fn from_ordinal(ordinal: u64) -> Self {
        let bits = if ordinal < SIGN_BIT { !ordinal } else { ordinal ^ SIGN_BIT };
        Self::new(f64::from_bits(bits)).unwrap_or(Self::ZERO)
    }
}

/// The fewest digits that parse back as the same score.
impl fmt::Display for Score {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0 == 0.0 || (1e-6..1e21).contains(&self.0.abs()) {
            write!(formatter, "{}", self.0)
        } else {
            write!(formatter, "{:e}", self.0)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ordinals_keep_the_order_and_the_value() {
        let texts = "-inf -1.7976931348623157e308 -2.5 -5e-324 0 5e-324 0.1 1 1e21 inf".split(' ');
        let scores: Vec<_> = texts.clone().filter_map(|it| Score::parse(it.as_bytes())).collect();
        assert!(scores.is_sorted_by(|low, high| low.ordinal() < high.ordinal()));
        assert!(scores.iter().map(|it| Score::from_ordinal(it.ordinal()).to_string()).eq(texts));
        assert_eq!(Score(-0.0).ordinal(), Score::ZERO.ordinal());
    }
}
