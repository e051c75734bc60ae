//! The latest records that may have lost context to the partition's clock.
//!
//! Such a record means the same under the current clock, but less under an earlier one: a
//! tombstone that is gone no longer says what it had deleted. A page, which is sent with the clock
//! of its start, therefore ends before it.

use std::collections::VecDeque;

use crate::causality::Object;
use crate::hash::Token;

/// A page that misses more tokens than these between two batches ends where it is.
const TOKENS_MAX: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct Stripped {
    count: u64,
    /// Newest first.
    latest: VecDeque<Token>,
}

impl Stripped {
    /// Notes that `stored` is about to be replaced by a stripped object.
    #[inline(always)]
    pub(super) fn note(&mut self, token: Token, stored: &Object) {
        if !stored.ctx.is_empty() {
            self.count += 1;
            self.latest.truncate(TOKENS_MAX - 1);
            self.latest.push_front(token);
        }
    }

    pub(crate) fn count(&self) -> u64 {
        self.count
    }

    /// The tokens since an earlier [`Self::count`], unless some are forgotten.
    pub(crate) fn since(&self, count: u64) -> Option<impl Iterator<Item = Token>> {
        let new = usize::try_from(self.count.checked_sub(count)?).ok()?;
        (new <= self.latest.len()).then(|| self.latest.iter().copied().take(new))
    }
}
