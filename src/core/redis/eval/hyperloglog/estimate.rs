//! The number of distinct elements that the registers of a sketch indicate.
//!
//! It uses only the operations that IEEE 754 rounds exactly, in a fixed order, so the result is the
//! same on every machine. Source: the improved raw estimator of Ertl, "New cardinality estimation
//! algorithms for HyperLogLog sketches", 2017.

use std::f64::consts::LOG2_E;

use super::sketch::RANK_MAX;

/// The estimate for registers that hold at most 63.
#[expect(clippy::cast_possible_truncation, reason = "the cast saturates")]
pub(super) fn estimate(registers: &[u8]) -> i64 {
    let mut histogram = [0_u32; 64];
    for &rank in registers {
        histogram[usize::from(rank)] += 1;
    }
    let total = f64::from(histogram.iter().sum::<u32>());
    let with_rank = |rank: u8| f64::from(histogram[usize::from(rank)]);
    let saturated = total * tau((total - with_rank(RANK_MAX)) / total);
    let used = (1..RANK_MAX).rev().fold(saturated, |sum, rank| (sum + with_rank(rank)) * 0.5);
    let sum = used + total * sigma(with_rank(0) / total);
    (LOG2_E / 2.0 * total * total / sum).round() as i64
}

/// The correction for this share of empty registers.
fn sigma(share: f64) -> f64 {
    if share >= 1.0 {
        return f64::INFINITY;
    }
    let (mut power, mut weight) = (share, 0.5);
    series(share, || {
        (power, weight) = (power * power, weight * 2.0);
        power * weight
    })
}

/// The correction for this share of registers that are not saturated.
fn tau(share: f64) -> f64 {
    if share <= 0.0 {
        return 0.0;
    }
    let (mut root, mut weight) = (share, 1.0);
    let sum = series(1.0 - share, || {
        (root, weight) = (root.sqrt(), weight * 0.5);
        -((1.0 - root) * (1.0 - root) * weight)
    });
    sum / 3.0
}

/// Adds terms until one no longer changes the sum. Both series get there within 30 terms.
fn series(mut sum: f64, mut term: impl FnMut() -> f64) -> f64 {
    loop {
        let next = sum + term();
        if next.to_bits() == sum.to_bits() {
            return sum;
        }
        sum = next;
    }
}
