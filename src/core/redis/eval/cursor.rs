//! A command's access to a collection.
//!
//! Handlers reach the trees only through these methods. Each counts towards the work limit, and so
//! may fail. One that lacks a page does not: it finds and changes nothing, and dooms the run.

use std::ops::Range;

use bytes::Bytes;

use super::{BulkBudget, Meter};
use crate::api::Fault;
use crate::api::collection::paged::{Cell, Changes, Miss, PageSource, Paged, Place};
use crate::api::collection::sorted_set::{BY_NAME, BY_SCORE, Member};
use crate::api::collection::{Kind, Pair, Tree};
use crate::planted::{Bug, planted};

/// The steps for finding one key or rank, and for changing a pair there.
pub(super) const SEEK_STEPS: u64 = 16;
pub(super) const CHANGE_STEPS: u64 = 16;
/// The bytes of a page that are loaded in one step, and the steps for looking it up.
const PAGE_BYTES_PER_STEP: usize = 8;
const PAGE_STEPS: u64 = 24;

/// The pages that one run can read.
#[derive(Default)]
pub(super) struct Loader<'k> {
    /// Without one, every page is cold.
    pub(super) source: Option<&'k mut PageSource<'k>>,
    /// Set once an operation has lacked a page.
    pub(super) miss: Option<Miss>,
    pub(super) budget: BulkBudget,
}

/// An open collection. One that does not exist has empty trees.
pub(super) struct Cursor<'a> {
    pub(super) trees: &'a mut Paged,
    pub(super) source: &'a mut PageSource<'a>,
    pub(super) miss: &'a mut Option<Miss>,
    budget: &'a mut BulkBudget,
    pub(super) meter: Meter,
    /// The longest key or value that a pair may have.
    pub(super) part_bytes_max: u64,
    pub(super) is_changed: bool,
}

impl Loader<'_> {
    /// Runs `work` on a cursor whose pages are paid for.
    pub(super) fn with_cursor<R>(
        &mut self,
        trees: &mut Paged,
        (meter, part_bytes_max): (Meter, u64),
        work: impl FnOnce(&mut Cursor<'_>) -> R,
    ) -> R {
        let (Self { source, miss, budget }, paying) = (self, meter.clone());
        let source = &mut |id| {
            let page = source.as_mut().map_or(Err(Miss::Cold), |source| source(id));
            let bytes = page.iter().flatten().map(|it| it.bytes().len()).sum::<usize>();
            let paid = paying.spend(PAGE_STEPS + (bytes / PAGE_BYTES_PER_STEP) as u64);
            if paid.is_ok() { page } else { Err(Miss::Limit) }
        };
        work(&mut Cursor { trees, source, miss, budget, meter, part_bytes_max, is_changed: false })
    }
}

impl Cursor<'_> {
    /// Whether the key exists.
    pub(super) fn exists(&self) -> bool {
        !self.trees.is_empty()
    }

    pub(super) fn len(&self, tree: Tree) -> usize {
        self.trees.len(tree)
    }

    /// How ranks have moved, if it is stored in pages.
    pub(super) fn changes(&self) -> Option<Changes> {
        self.trees.head().map(|head| head.changes)
    }

    /// The number of keys that are less than this one.
    pub(super) fn rank(&mut self, tree: Tree, key: &[u8]) -> Result<usize, Fault> {
        self.run((SEEK_STEPS, key.len()), |trees, source| trees.rank(source, tree, key))
    }

    pub(super) fn get(&mut self, tree: Tree, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        self.run((SEEK_STEPS, key.len()), |trees, source| trees.value(source, tree, key))
    }

    /// Whether a pair of the first tree is an element, and not a stale name or field.
    pub(super) fn is_live(&mut self, name: &[u8], value: &Bytes) -> Result<bool, Fault> {
        if !self.trees.has_stale_names() || planted(Bug::StaleNameCounts) {
            return Ok(!self.is_stale_field(name)?);
        }
        let member = Member::of(BY_NAME, &(Bytes::copy_from_slice(name), value.clone()));
        Ok(self.get(BY_SCORE, &member.pair(BY_SCORE).0)?.is_some())
    }

    /// The value of a member of a hash, set or sorted set.
    pub(super) fn member(&mut self, name: &[u8]) -> Result<Option<Bytes>, Fault> {
        let Some(value) = self.get(BY_NAME, name)? else { return Ok(None) };
        Ok(self.is_live(name, &value)?.then_some(value))
    }

    /// The names and values of the members with these ranks, in no particular order.
    pub(super) fn members(&mut self, ranks: Range<usize>) -> Result<Vec<Pair>, Fault> {
        if !self.trees.has_stale_names() {
            return self.range(BY_NAME, ranks);
        }
        let pairs = self.range(BY_SCORE, ranks)?;
        Ok(pairs.iter().map(|pair| Member::of(BY_SCORE, pair).pair(BY_NAME)).collect())
    }

    pub(super) fn at(&mut self, tree: Tree, rank: usize) -> Result<Option<Pair>, Fault> {
        self.run((SEEK_STEPS, 0), |trees, source| trees.get(source, tree, Place::Rank(rank)))
    }

    /// The pairs with these ranks, as far as they exist.
    pub(super) fn range(&mut self, tree: Tree, ranks: Range<usize>) -> Result<Vec<Pair>, Fault> {
        let count = ranks.end.min(self.len(tree)).saturating_sub(ranks.start);
        self.meter.afford(count)?;
        if !self.admit(count, count * self.trees.mean_pair_bytes())? {
            return Ok(Vec::new());
        }
        let pairs = self.run((SEEK_STEPS, 0), |trees, source| trees.range(source, tree, ranks))?;
        self.meter.visit(pairs.len())?;
        Ok(pairs)
    }

    pub(super) fn all(&mut self, tree: Tree) -> Result<Vec<Pair>, Fault> {
        self.range(tree, 0..usize::MAX)
    }

    /// The inline form of the whole collection.
    pub(super) fn inline(&mut self) -> Result<Bytes, Fault> {
        if !self.admit(0, self.trees.bytes())? {
            return Ok(Bytes::new());
        }
        self.run((SEEK_STEPS, self.trees.bytes()), Paged::inline)
    }

    /// Whether so much may be read now. If not, the run is doomed, as by a cold page.
    fn admit(&mut self, elements: usize, bytes: usize) -> Result<bool, Fault> {
        let is_admitted = self.trees.head().is_none() || self.budget.admit_read(elements, bytes)?;
        if !is_admitted {
            *self.miss = Some(Miss::Cold);
        }
        Ok(is_admitted)
    }

    /// Adds a key or replaces its value. Returns the old value.
    pub(super) fn insert(
        &mut self,
        tree: Tree,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
    ) -> Result<Option<Bytes>, Fault> {
        let cell = (key.as_ref(), value.as_ref());
        self.write(cell, |it, source| it.put(source, tree, (Place::Key(cell.0), cell)))
    }

    /// Adds a key without a value unless it exists. Returns whether it did.
    pub(super) fn insert_key(&mut self, tree: Tree, key: Bytes) -> Result<bool, Fault> {
        Ok(self.get(tree, &key)?.is_none() && self.insert(tree, key, Bytes::new())?.is_none())
    }

    /// Removes a key, and returns its value.
    pub(super) fn remove(&mut self, tree: Tree, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        let old = self.run((CHANGE_STEPS, key.len()), |it, source| it.remove(source, tree, key))?;
        self.is_changed |= old.is_some();
        Ok(old)
    }

    /// Adds a pair to a tree without keys, before the one at `rank` or at the end.
    pub(super) fn insert_at(&mut self, tree: Tree, rank: usize, pair: &Pair) -> Result<(), Fault> {
        let cell = (&pair.0[..], &pair.1[..]);
        self.write(cell, |trees, source| trees.insert_at(source, tree, (rank, cell)))
    }

    /// Replaces a pair of a tree without keys.
    pub(super) fn replace_at(&mut self, tree: Tree, rank: usize, pair: &Pair) -> Result<(), Fault> {
        let cell = (&pair.0[..], &pair.1[..]);
        self.write(cell, |it, source| it.put(source, tree, (Place::Rank(rank), cell))).map(drop)
    }

    /// Removes the pairs with these ranks, as far as they exist, without reading them.
    pub(super) fn remove_range(&mut self, tree: Tree, ranks: Range<usize>) -> Result<(), Fault> {
        let before = self.len(tree);
        self.run((CHANGE_STEPS, 0), |trees, source| trees.remove_range(source, tree, ranks))?;
        self.is_changed |= self.len(tree) < before;
        Ok(())
    }

    /// The same, but returns them.
    pub(super) fn take_range(
        &mut self,
        tree: Tree,
        ranks: Range<usize>,
    ) -> Result<Vec<Pair>, Fault> {
        let pairs = self.range(tree, ranks.clone())?;
        self.remove_range(tree, ranks)?;
        Ok(pairs)
    }

    fn write<R: Default>(
        &mut self,
        (key, value): Cell<'_>,
        operation: impl FnOnce(&mut Paged, &mut PageSource<'_>) -> Result<R, Miss>,
    ) -> Result<R, Fault> {
        let (bytes, max) = (key.len().max(value.len()) as u64, self.part_bytes_max);
        if bytes > max && bytes - max > self.framing_bytes() {
            return Err(Fault::ValueTooLarge { bytes, max });
        }
        self.is_changed = true;
        self.run((CHANGE_STEPS, 2 * (key.len() + value.len())), operation)
    }

    /// What a pair may have beside the longest element: its score, or the other fields of an entry.
    fn framing_bytes(&self) -> u64 {
        if self.trees.kind() == Kind::SortedSet {
            size_of::<u64>() as u64
        } else if self.trees.kind() == Kind::Stream {
            self.part_bytes_max / 256
        } else {
            0
        }
    }

    /// Pays steps and bytes for an operation, and runs it.
    pub(super) fn run<R: Default>(
        &mut self,
        (steps, bytes): (u64, usize),
        operation: impl FnOnce(&mut Paged, &mut PageSource<'_>) -> Result<R, Miss>,
    ) -> Result<R, Fault> {
        self.meter.spend(steps)?;
        self.meter.spend_on(bytes)?;
        operation(self.trees, self.source).or_else(|miss| {
            if miss != Miss::Limit {
                *self.miss = Some(miss).max(*self.miss);
            }
            self.meter.spend(0).map(|()| R::default())
        })
    }
}
