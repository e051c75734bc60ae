//! Per-segment Bloom filters over tokens, at twenty bits per write (Bloom, 1970).
//!
//! A tombstone must be kept while another segment may hold an older record of its key. Without the
//! filters, one old, untouched segment would keep every tombstone alive forever. A false positive
//! only keeps a tombstone a little longer, and there are no false negatives. Tombstones are not
//! added to the filter: a newer tombstone hides everything that an older one hides, and need not
//! hide the older tombstone itself.

use crate::hash::Token;
use crate::store::format::codec::{to_u64, to_usize};

/// Bits per record. With seven probes the false-positive rate is 1 in 5,000. It must be low because
/// every segment is checked, and there may be hundreds.
const BITS_PER_RECORD: usize = 20;
const PROBES: u64 = 7;

/// A Bloom filter of the tokens written in a segment.
#[derive(Clone, Debug, Default)]
pub(in crate::store) struct Filter {
    words: Vec<u64>,
}

impl Filter {
    pub(in crate::store) fn of(tokens: &[Token]) -> Self {
        let bits = (tokens.len() * BITS_PER_RECORD).max(1);
        let mut filter = Self { words: vec![0; bits.div_ceil(64)] };
        for &token in tokens {
            for bit in filter.bits(token) {
                filter.words[to_usize(bit / 64)] |= 1 << (bit % 64);
            }
        }
        filter
    }

    /// The memory that it takes.
    pub(in crate::store) fn bytes(&self) -> usize {
        size_of_val(self.words.as_slice())
    }

    /// Whether the segment may hold a record of this token.
    pub(in crate::store) fn may_hold(&self, token: Token) -> bool {
        self.bits(token).all(|bit| self.words[to_usize(bit / 64)] & (1 << (bit % 64)) != 0)
    }

    /// The bit positions for a token. Keys with the same `{tag}` share a slot, so their tokens
    /// share their top bits; the multiplication mixes in the remaining bits.
    fn bits(&self, token: Token) -> impl Iterator<Item = u64> + use<> {
        let count = to_u64(self.words.len() * 64);
        let one = token.0.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(32);
        let other = one.wrapping_mul(0xbf58_476d_1ce4_e5b9).rotate_left(29) | 1;
        // Multiply and shift instead of dividing, which would dominate the cost. A filter has fewer
        // than 2^32 bits.
        let place = move |hash: u64| ((hash >> 32) * count) >> 32;
        (0..PROBES).map(move |probe| place(one.wrapping_add(probe.wrapping_mul(other))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_filter_has_no_false_negatives_and_few_false_positives() {
        let token = |number: u64| Token(number.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 14);
        let held: Vec<Token> = (0..10_000).map(token).collect();
        let filter = Filter::of(&held);
        assert!(held.iter().all(|&token| filter.may_hold(token)));
        let claimed = (10_000..110_000).filter(|&number| filter.may_hold(token(number))).count();
        assert!(claimed < 50, "{claimed} of 100,000");
        assert!(!Filter::of(&[]).may_hold(Token(1)));
    }
}
