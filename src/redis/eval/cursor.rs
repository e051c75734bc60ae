//! A command's access to a list, a sorted set or a stream.
//!
//! Handlers reach the trees only through these methods. Each counts towards the work limit, and
//! so may fail.

use std::ops::Range;

use bytes::Bytes;

use super::Meter;
use crate::api::Fault;
use crate::api::collection::{Pair, Tree, Trees};

/// The steps for finding one key or rank.
const SEEK_STEPS: u64 = 16;

/// An open collection. One that does not exist has empty trees.
pub(super) struct Cursor<'a> {
    trees: &'a mut Trees,
    meter: Meter,
    is_changed: bool,
}

impl<'a> Cursor<'a> {
    pub(super) fn new(trees: &'a mut Trees, meter: Meter) -> Self {
        Self { trees, meter, is_changed: false }
    }

    pub(super) fn is_changed(&self) -> bool {
        self.is_changed
    }

    /// Whether the key exists.
    pub(super) fn exists(&self) -> bool {
        self.trees.pairs() > 0
    }

    pub(super) fn len(&self, tree: Tree) -> usize {
        self.trees.len(tree)
    }

    /// The number of keys that are less than this one.
    pub(super) fn rank(&mut self, tree: Tree, key: &[u8]) -> Result<usize, Fault> {
        Ok(self.find(tree, key)?.unwrap_or_else(|rank| rank))
    }

    pub(super) fn get(&mut self, tree: Tree, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        let Ok(rank) = self.find(tree, key)? else { return Ok(None) };
        Ok(self.at(tree, rank)?.map(|(_, value)| value))
    }

    pub(super) fn at(&mut self, tree: Tree, rank: usize) -> Result<Option<Pair>, Fault> {
        self.meter.spend(SEEK_STEPS)?;
        Ok(self.trees.range(tree, rank..rank.saturating_add(1)).next().cloned())
    }

    /// The pairs with these ranks, as far as they exist.
    pub(super) fn range(&mut self, tree: Tree, ranks: Range<usize>) -> Result<Vec<Pair>, Fault> {
        let pairs = self.trees.range(tree, ranks);
        self.meter.spend(SEEK_STEPS)?;
        self.meter.visit(pairs.len())?;
        Ok(pairs.cloned().collect())
    }

    /// Adds a key or replaces its value. Returns the old value.
    pub(super) fn insert(
        &mut self,
        tree: Tree,
        key: Bytes,
        value: Bytes,
    ) -> Result<Option<Bytes>, Fault> {
        let old = self.remove(tree, &key)?;
        let rank = self.rank(tree, &key)?;
        self.insert_at(tree, rank, (key, value))?;
        Ok(old)
    }

    /// Removes a key, and returns its value.
    pub(super) fn remove(&mut self, tree: Tree, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        let Ok(rank) = self.find(tree, key)? else { return Ok(None) };
        Ok(self.remove_range(tree, rank..rank + 1)?.pop().map(|(_, value)| value))
    }

    /// Adds a pair before the one at `rank`, or at the end.
    pub(super) fn insert_at(&mut self, tree: Tree, rank: usize, pair: Pair) -> Result<(), Fault> {
        self.spend_on_move(tree, rank)?;
        self.trees.insert_at(tree, rank, pair);
        self.is_changed = true;
        Ok(())
    }

    /// Removes the pairs with these ranks, as far as they exist, and returns them.
    pub(super) fn remove_range(
        &mut self,
        tree: Tree,
        ranks: Range<usize>,
    ) -> Result<Vec<Pair>, Fault> {
        self.spend_on_move(tree, ranks.start)?;
        let removed = self.trees.remove_range(tree, ranks);
        self.is_changed |= !removed.is_empty();
        self.meter.visit(removed.len())?;
        Ok(removed)
    }

    fn find(&mut self, tree: Tree, key: &[u8]) -> Result<Result<usize, usize>, Fault> {
        self.meter.spend(SEEK_STEPS)?;
        self.meter.spend_on(key.len())?;
        Ok(self.trees.find(tree, key))
    }

    /// A change moves the pairs between it and the nearer end.
    fn spend_on_move(&self, tree: Tree, rank: usize) -> Result<(), Fault> {
        let moved = rank.min(self.len(tree).saturating_sub(rank));
        self.meter.spend(SEEK_STEPS + moved as u64 / 16)
    }
}
