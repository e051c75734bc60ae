//! What a replica may believe while its keys are compared with those of other members.
//!
//! Once a range of the partition has been merged with what the others hold, this replica knows of
//! its keys whatever they knew when the comparison began. That must count from then on: a message
//! that was under way for long could else bring back what they had seen deleted, and no clock would
//! ever tell (the mistake `nofill` of the model of partition clocks). Above that range it must not
//! count yet: an object that was missed here would be taken for a deleted one.

use std::collections::BTreeSet;
use std::mem;

use crate::causality::VersionVector;
use crate::hash::{Key, Token};
use crate::planted::{Bug, planted};

/// A comparison of all keys of a partition that is under way.
#[derive(Debug, Default)]
pub(in crate::shard) struct Comparison {
    /// What the others knew of every key when it began.
    known: VersionVector,
    /// The first token that was not merged yet.
    from: Token,
    /// Whether there is none.
    is_done: bool,
    /// Keys that were put since the range that is being compared was listed.
    touched: BTreeSet<Key>,
}

impl Comparison {
    /// Another member, whose keys will be read from now on, knows this much of them.
    pub(in crate::shard) fn learn(&mut self, known: &VersionVector) {
        self.known.join(known);
    }

    /// What is known of every key of this token, beside the clock of the partition.
    pub(in crate::shard) fn known_of(&self, token: Token) -> Option<&VersionVector> {
        let counts = self.is_merged(token) || planted(Bug::ComparedTooEarly);
        counts.then_some(&self.known)
    }

    /// A key was put.
    pub(in crate::shard) fn touch(&mut self, key: &Key) {
        if !self.is_merged(key.token) {
            self.touched.insert(key.clone());
        }
    }

    /// The next range is about to be listed.
    pub(super) fn begin_range(&mut self) {
        self.touched.clear();
    }

    /// Everything below `from` is merged. Returns the keys there that were put meanwhile: they may
    /// hold what the others had seen deleted.
    pub(in crate::shard) fn end_range(&mut self, from: Option<Token>) -> Vec<Key> {
        self.is_done = from.is_none();
        self.from = from.unwrap_or(self.from);
        let touched = mem::take(&mut self.touched);
        touched.into_iter().filter(|key| self.is_merged(key.token)).collect()
    }

    fn is_merged(&self, token: Token) -> bool {
        self.is_done || token < self.from
    }
}
