//! Natural numbers of any size, with just the operations that `long_double.rs` needs.

use std::cmp::Ordering;

/// Digits in base 2^32, least significant first, without leading zeros.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Natural(Vec<u32>);

impl Natural {
    pub(super) fn new(number: u128) -> Self {
        let bytes = number.to_le_bytes();
        Self(bytes.as_chunks().0.iter().map(|digit| u32::from_le_bytes(*digit)).collect()).trimmed()
    }

    pub(super) fn is_zero(&self) -> bool {
        self.0.is_empty()
    }

    /// The number of binary digits.
    pub(super) fn bits(&self) -> i64 {
        let lower = i64::try_from(self.0.len()).expect("a length fits 63 bits") - 1;
        self.0.last().map_or(0, |top| lower * 32 + i64::from(top.ilog2()) + 1)
    }

    /// Sets it to `self * factor + addend`. The factor is not 0.
    pub(super) fn multiply_add(&mut self, factor: u32, addend: u32) {
        let mut carry = addend;
        for digit in &mut self.0 {
            (*digit, carry) = split(u64::from(*digit) * u64::from(factor) + u64::from(carry));
        }
        if carry > 0 {
            self.0.push(carry);
        }
    }

    /// Multiplies by a power of 10. An exponent below 1 changes nothing.
    pub(super) fn times_ten_to(mut self, exponent: i64) -> Self {
        for _ in 0..exponent / 9 {
            self.multiply_add(1_000_000_000, 0);
        }
        for _ in 0..exponent % 9 {
            self.multiply_add(10, 0);
        }
        self
    }

    /// Multiplies by a power of 2. An exponent below 1 changes nothing.
    pub(super) fn times_two_to(mut self, exponent: i64) -> Self {
        if exponent > 0 && !self.is_zero() {
            self.multiply_add(1 << (exponent % 32), 0);
            self.0.splice(..0, (0..exponent / 32).map(|_| 0));
        }
        self
    }

    pub(super) fn plus(mut self, other: &Self) -> Self {
        self.0.resize(self.0.len().max(other.0.len()) + 1, 0);
        let mut carry = 0;
        for (index, digit) in self.0.iter_mut().enumerate() {
            let other = other.0.get(index).copied().unwrap_or(0);
            (*digit, carry) = split(u64::from(*digit) + u64::from(other) + u64::from(carry));
        }
        self.trimmed()
    }

    /// Subtracts a number that is not larger.
    pub(super) fn minus(mut self, other: &Self) -> Self {
        let mut borrow = 0;
        for (index, digit) in self.0.iter_mut().enumerate() {
            let other = other.0.get(index).copied().unwrap_or(0);
            let (low, high) = split((1 << 32) + u64::from(*digit) - u64::from(other) - borrow);
            (*digit, borrow) = (low, u64::from(1 - high));
        }
        self.trimmed()
    }

    pub(super) fn compare(&self, other: &Self) -> Ordering {
        let digits = || self.0.iter().rev().cmp(other.0.iter().rev());
        self.0.len().cmp(&other.0.len()).then_with(digits)
    }

    /// The quotient, which must be below 2^127, rounded to the nearest number, ties to even.
    pub(super) fn divide_rounding(mut self, divisor: &Self) -> u128 {
        let mut quotient = 0;
        for shift in (0..=self.bits() - divisor.bits()).rev() {
            let part = divisor.clone().times_two_to(shift);
            if self.compare(&part).is_ge() {
                self = self.minus(&part);
                quotient |= 1 << shift;
            }
        }
        match self.times_two_to(1).compare(divisor) {
            Ordering::Less => quotient,
            Ordering::Equal => quotient + quotient % 2,
            Ordering::Greater => quotient + 1,
        }
    }

    pub(super) fn into_decimal(mut self) -> String {
        let mut groups = Vec::new();
        while !self.is_zero() {
            let mut rest = 0;
            for digit in self.0.iter_mut().rev() {
                let both = rest << 32 | u64::from(*digit);
                (*digit, rest) = (split(both / 1_000_000_000).0, both % 1_000_000_000);
            }
            groups.push(format!("{rest:09}"));
            self = self.trimmed();
        }
        groups.reverse();
        let digits = groups.concat();
        let digits = digits.trim_start_matches('0');
        String::from(if digits.is_empty() { "0" } else { digits })
    }

    fn trimmed(mut self) -> Self {
        while self.0.pop_if(|top| *top == 0).is_some() {}
        self
    }
}

/// The low and the high half.
fn split(number: u64) -> (u32, u32) {
    let half = |half: u64| u32::try_from(half).expect("half of 64 bits is 32 bits");
    (half(number & u64::from(u32::MAX)), half(number >> 32))
}
