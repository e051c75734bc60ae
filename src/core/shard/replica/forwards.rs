//! Duplicate detection for forwarded writes, so that none is executed twice.

use std::collections::BTreeMap;

use crate::causality::NodeId;
use crate::shard::protocol::CallId;

/// The call ids of recent `Forward` messages. Executing a duplicate would rewrite a value that may
/// have been replaced since.
#[derive(Debug, Default)]
pub(crate) struct Forwards {
    newer: Calls,
    older: Calls,
    /// The number of calls in `newer`.
    count: usize,
}

/// A sender numbers its operations consecutively, so each entry is a bitmap of 64 of them.
type Calls = BTreeMap<(u64, NodeId), u64>;

/// The bits of a call id that choose its place in a bitmap: the lowest of its operation number.
const PLACE_BITS: u64 = 63 << 16;

/// The fewest call ids to remember. Links never resend a delivered message, so a duplicate arrives
/// soon after the original.
const FORWARDS_REMEMBERED: usize = 65_536;

impl Forwards {
    /// Records a call, and returns whether it is new.
    pub(crate) fn is_news(&mut self, from: NodeId, call: CallId) -> bool {
        let key = (call.0 & !PLACE_BITS, from);
        let bit = 1_u64 << ((call.0 & PLACE_BITS) >> PLACE_BITS.trailing_zeros());
        let known = self.newer.entry(key).or_insert_with(|| self.older.remove(&key).unwrap_or(0));
        let is_new = *known & bit == 0;
        *known |= bit;
        self.count += 1;
        if self.count == FORWARDS_REMEMBERED {
            (self.older, self.count) = (std::mem::take(&mut self.newer), 0);
        }
        is_new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duplicate_is_found_until_enough_later_calls_have_arrived() {
        let (mut forwards, span) = (Forwards::default(), FORWARDS_REMEMBERED as u64);
        let mut is_news = |node, operation: u64, attempt: u64| {
            forwards.is_news(NodeId([node; 16]), CallId(operation << 16 | attempt))
        };
        assert!((0..span).all(|operation| is_news(1, operation, 0)));
        assert!(!is_news(1, 0, 0) && !is_news(1, 63, 0) && !is_news(1, span - 1, 0));
        assert!(is_news(2, 0, 0) && is_news(1, 0, 1));
        assert!((span..3 * span).all(|operation| is_news(1, operation, 0)));
        assert!(is_news(1, 0, 0));
    }
}
