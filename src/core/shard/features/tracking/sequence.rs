//! Puts numbered messages in order. After a lost one it yields nothing, so its lease times out.

use std::collections::BTreeMap;

/// How far a message may be ahead of a missing one.
const AHEAD_MAX: u64 = 32;

#[derive(Debug, Default)]
pub(super) struct Sequence<T> {
    /// The number of messages that were taken.
    pub(super) taken: u64,
    arrived: BTreeMap<u64, T>,
}

impl<T> Sequence<T> {
    pub(super) fn add(&mut self, number: u64, message: T) {
        if (self.taken..self.taken + AHEAD_MAX).contains(&number) {
            self.arrived.insert(number, message);
        }
    }

    pub(super) fn take(&mut self) -> Option<T> {
        self.arrived.remove(&self.taken).inspect(|_| self.taken += 1)
    }
}
