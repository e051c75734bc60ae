//! The causal context that a replica may assume during a key-by-key comparison.
//!
//! Once a token range has been merged with the other replicas' data, its keys are covered by the
//! clocks that those replicas had when the comparison began. This must apply immediately. Otherwise
//! a long-delayed message could resurrect a value that they had seen deleted, and no clock would
//! ever reveal it (the `nofill` bug in the model of partition clocks). Beyond the merged range it
//! must not apply yet, or an object that this replica missed would look deleted.

use std::collections::BTreeSet;
use std::mem;

use crate::api::Cause;
use crate::causality::VersionVector;
use crate::hash::{Key, Token};
use crate::planted::{Bug, planted};

/// The progress of a full key comparison of one partition.
#[derive(Debug, Default)]
pub(crate) struct Comparison {
    /// The other replicas' clock bases at the start of the comparison.
    known: VersionVector,
    /// The first token that has not been merged yet.
    from: Token,
    /// Whether the whole partition has been merged.
    is_done: bool,
    /// Keys written since the current range was listed.
    touched: BTreeSet<Key>,
    /// The tokens and fingerprints of the keys that the comparison itself is about to write.
    copied: BTreeSet<(Token, u64)>,
}

impl Comparison {
    /// Adds the clock bases of a replica whose keys are about to be read.
    pub(crate) fn learn(&mut self, known: &VersionVector) {
        self.known.join(known);
    }

    /// The context that applies to this token's keys in addition to the partition clock.
    pub(crate) fn known_of(&self, token: Token) -> Option<&VersionVector> {
        if planted(Bug::ComparedTooEarly) {
            return Some(&self.known);
        }
        self.is_merged(token).then_some(&self.known)
    }

    /// Records a write to a key.
    pub(crate) fn touch(&mut self, key: &Key, cause: Cause) {
        let is_own = cause == Cause::Comparison && self.copied.remove(&(key.token, key.mark));
        if !is_own && !self.is_merged(key.token) {
            self.touched.insert(key.clone());
        }
    }

    /// Called before the next range is listed.
    pub(crate) fn begin_range(&mut self) {
        self.touched.clear();
        self.copied.clear();
    }

    /// The comparison is about to write this key with everything that the others know of it.
    pub(crate) fn expect_copy(&mut self, key: &Key) {
        self.copied.insert((key.token, key.mark));
    }

    /// Marks everything below `from` as merged. Returns the keys in that range that were written
    /// meanwhile, since they may hold values that the other replicas had seen deleted.
    pub(crate) fn end_range(&mut self, from: Option<Token>) -> Vec<Key> {
        self.is_done = from.is_none();
        self.from = from.unwrap_or(self.from);
        let touched = mem::take(&mut self.touched);
        touched.into_iter().filter(|key| self.is_merged(key.token)).collect()
    }

    fn is_merged(&self, token: Token) -> bool {
        self.is_done || token < self.from
    }
}
