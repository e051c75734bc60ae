//! The keys that a leader has deleted lately, so that WATCH notices a key that came and went.
//!
//! A deleted key leaves no version to compare. So WATCH of an absent key notes the position of the
//! log instead, and EXEC fails if the key was deleted after it, or if the leader cannot tell.

use std::collections::VecDeque;

use crate::causality::Dot;
use crate::hash::Token;
use crate::limits::LOG_DELETIONS_MAX;

/// The fewest deletes that a log remembers, however many partitions there are.
const DELETIONS_MIN: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct Deletions {
    /// Every delete after this dot is listed.
    since: Dot,
    /// The numbers of their dots, oldest first, and their keys.
    keys: VecDeque<(u64, Token)>,
    capacity: usize,
}

impl Deletions {
    /// For a leader that continues after the dot `since`, in a ring of so many partitions.
    pub(crate) fn new(since: Dot, partitions: u16) -> Self {
        let capacity = (LOG_DELETIONS_MAX / usize::from(partitions)).max(DELETIONS_MIN);
        Self { since, keys: VecDeque::new(), capacity }
    }

    pub(super) fn record(&mut self, dot: Dot, token: Token) {
        if self.keys.len() >= self.capacity
            && let Some((seq, _)) = self.keys.pop_front()
        {
            self.since.seq = seq;
        }
        self.keys.push_back((dot.seq, token));
    }

    /// Forgets the deletes after a dot, whose entry was withdrawn.
    pub(crate) fn truncate(&mut self, last: Dot) {
        while self.keys.pop_back_if(|(seq, _)| *seq > last.seq).is_some() {}
        self.since.seq = self.since.seq.min(last.seq);
    }

    /// Whether a key may have been deleted after the log was at `position`.
    pub(super) fn may_include(&self, token: Token, position: Dot) -> bool {
        let seq = if position.actor == self.since.actor { position.seq } else { 0 };
        let mut later = self.keys.iter().rev().take_while(|(other, _)| *other > seq);
        seq < self.since.seq || later.any(|(_, other)| *other == token)
    }
}
