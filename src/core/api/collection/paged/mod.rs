//! A collection of any size: up to six counted B+trees whose pages are records of their own.
//!
//! The key holds only a [`Head`]. The roots share one page, the anchor, so the pages can still be
//! found after a plain write has replaced the head. Pages change in place, and a parent names the
//! version of each child, so a lost or stale page is noticed. A small collection has no pages: it
//! is stored inline, and is a single leaf for each tree here.
//!
//! A page goes when it is empty; neighbours are never merged. Source: Sen and Tarjan, "Deletion
//! Without Rebalancing in Multiway Search Trees", 2009.
//!
//! Pages are small, so a list needs no special head for its two ends, and one structure serves all
//! types.
//!
//! | where | what |
//! | --- | --- |
//! | here | loading pages, and finding and reading pairs |
//! | `changes` | inserting and removing pairs |
//! | `storage` | from a stored value to the trees and back |
//! | `read_ahead` | asking for the cold pages that a walk will need |
//! | `salvage` | reading what is left of broken trees |
//! | `excerpt` | the part that search reads |
//! | `copy` | the pages that a continuous backup keeps |
//! | `stale_names` | what a large removal leaves in a sorted set |
//! | `field_ttls` | the TTLs of the fields of a hash |
//! | `travel` | the pages that a transaction across partitions fetches and writes |
//! | `head`, `page`, `patch` | the stored forms |
//! | `stored`, `loaded`, `buffer` | pages in memory: shared, and within one transaction |

mod buffer;
mod changes;
mod copy;
mod excerpt;
mod field_ttls;
mod head;
mod loaded;
mod page;
mod patch;
mod read_ahead;
pub(super) mod salvage;
mod stale_names;
mod storage;
mod stored;
#[cfg(test)]
pub(crate) mod tests;
mod travel;

use std::ops::Range;

use bytes::Bytes;
use smallvec::SmallVec;

use super::trees::TREES_MAX;
use super::{Kind, Pair, Tree};
pub use copy::{PageVersion, part_of_copy};
pub(crate) use head::{Changes, Generation};
pub use head::{Head, PageId};
use loaded::{Loaded, LoadedPages, root};
use page::{Child, Page};
pub use patch::Patched;
pub(crate) use patch::{next_patch, read_page};
pub(crate) use stored::StoredPage;
pub use stored::children;
pub(crate) use travel::{PageRecords, PageWrites, pages_for_reader};

/// The number of the first page below the roots. The anchor is 0, and the roots follow it.
const FIRST_PAGE: u64 = 1 + TREES_MAX as u64;
/// A longer range loads all its pages first, so that a cold one wastes no copying.
const LONG_RANGE_PAIRS: usize = 4_096;

/// Reads a page; `None` if there is no such record.
pub(crate) type PageSource<'a> = dyn FnMut(PageId) -> Result<Option<StoredPage>, Miss> + 'a;
/// Reads the record of a page or of a patch.
pub(crate) type RecordSource<'a> = dyn FnMut(PageId) -> Result<Option<Bytes>, Miss> + 'a;
/// A borrowed key and value.
pub(crate) type Cell<'a> = (&'a [u8], &'a [u8]);

/// Why an operation was not carried out. It has changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Miss {
    /// A page is lost, or is not the one that its parent names.
    Damaged,
    /// A page is not in memory yet.
    Cold,
    /// The source gives out no more pages.
    Limit,
}

/// One collection, with the pages that have been loaded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Paged {
    kind: Kind,
    /// Up to date except for its version. The generation counts only if it `has_pages`.
    head: Head,
    /// Whether it was stored in pages.
    has_pages: bool,
    /// The stored value, until something changes.
    payload: Option<Bytes>,
    /// The size at which a page is split.
    page_bytes: usize,
    /// Empty until the anchor is loaded.
    pages: LoadedPages,
    /// The first number that the stored collection has not used, and the first that is unused now.
    first_new: u64,
    next_page: u64,
    /// The stored pages to delete.
    freed: Vec<u64>,
    /// The stored inner pages to delete with everything below them.
    detached: Vec<u64>,
    /// About the bytes of the pages that have changed.
    changed_bytes: usize,
    has_read_ahead: bool,
}

/// Where a pair is, or would be.
#[derive(Clone, Copy)]
pub(crate) enum Place<'a> {
    Key(&'a [u8]),
    Rank(usize),
}

/// The pages from a root to a leaf, each with the index of a cell.
type Path = SmallVec<[(u64, usize); 6]>;

impl Paged {
    pub(crate) fn kind(&self) -> Kind {
        self.kind
    }

    /// Its head, if it is stored in pages.
    pub(crate) fn head(&self) -> Option<&Head> {
        self.has_pages.then_some(&self.head)
    }

    pub(crate) fn len(&self, tree: Tree) -> usize {
        self.head.lengths[tree.0]
    }

    /// Whether it has nothing but stale fields, if anything.
    pub(crate) fn is_empty(&self) -> bool {
        let stale = self.head.summary.stale;
        self.head.lengths == [0; TREES_MAX] || stale > 0 && stale == self.len(Tree(0))
    }

    /// About the length of its inline form.
    pub(crate) fn bytes(&self) -> usize {
        self.head.inline_bytes(self.kind)
    }

    pub(crate) fn mean_pair_bytes(&self) -> usize {
        self.head.bytes / self.head.lengths.iter().sum::<usize>().max(1)
    }

    /// The number of keys that are less than this one.
    pub(crate) fn rank(
        &mut self,
        source: &mut PageSource<'_>,
        tree: Tree,
        key: &[u8],
    ) -> Result<usize, Miss> {
        let path = self.descend(source, tree, Place::Key(key))?;
        Ok(self.rank_of(&path))
    }

    pub(crate) fn get(
        &mut self,
        source: &mut PageSource<'_>,
        tree: Tree,
        place: Place<'_>,
    ) -> Result<Option<Pair>, Miss> {
        let path = self.descend(source, tree, place)?;
        Ok(self.cell_at(&path, place).map(|(leaf, index)| leaf.pair(index)))
    }

    pub(crate) fn value(
        &mut self,
        source: &mut PageSource<'_>,
        tree: Tree,
        key: &[u8],
    ) -> Result<Option<Bytes>, Miss> {
        let path = self.descend(source, tree, Place::Key(key))?;
        Ok(self.cell_at(&path, Place::Key(key)).map(|(leaf, index)| leaf.value(index)))
    }

    /// The pairs with these ranks, as far as they exist. It asks for all cold pages that it can.
    pub(crate) fn range(
        &mut self,
        source: &mut PageSource<'_>,
        tree: Tree,
        ranks: Range<usize>,
    ) -> Result<Vec<Pair>, Miss> {
        let count = self.clamp(tree, ranks.clone()).len();
        if count > LONG_RANGE_PAIRS {
            self.visit_tree(source, tree, ranks.clone(), &mut |_, _| {})?;
        }
        let mut pairs = Vec::with_capacity(count);
        let mut read = |leaf: &Page, cells: Range<usize>| leaf.append_pairs(cells, &mut pairs);
        self.visit_tree(source, tree, ranks, &mut read)?;
        Ok(pairs)
    }

    /// The rank after the pairs that begin within `bytes` bytes from the rank `start` on.
    pub(crate) fn rank_after_bytes(
        &mut self,
        source: &mut PageSource<'_>,
        tree: Tree,
        (start, bytes): (usize, usize),
    ) -> Result<usize, Miss> {
        if start >= self.len(tree) {
            return Ok(self.len(tree));
        }
        let path = self.descend(source, tree, Place::Rank(start))?;
        let before = path.iter().map(|&(number, index)| self.page(number).weight(0..index).1);
        let (mut number, mut rank, mut left) = (root(tree), 0, before.sum::<usize>() + bytes);
        loop {
            let (page, mut index) = (self.page(number), 0);
            while index < page.len()
                && let (count, size) = page.weight(index..index + 1)
                && size < left
            {
                (index, rank, left) = (index + 1, rank + count, left - size);
            }
            if index == page.len() {
                return Ok(rank);
            }
            let Some(level) = page.level.checked_sub(1) else { return Ok(rank + 1) };
            let child = page.child(index);
            self.load(source, child, level)?;
            number = child.number;
        }
    }

    fn visit_tree(
        &mut self,
        source: &mut PageSource<'_>,
        tree: Tree,
        ranks: Range<usize>,
        read: &mut dyn FnMut(&Page, Range<usize>),
    ) -> Result<(), Miss> {
        let ranks = self.clamp(tree, ranks);
        if ranks.is_empty() {
            return Ok(());
        }
        self.load_root(source, tree)?;
        self.visit(source, root(tree), ranks, read)
    }

    /// Calls `read` with the cells of each leaf that lie in `ranks`, which count within the page.
    fn visit(
        &mut self,
        source: &mut PageSource<'_>,
        number: u64,
        ranks: Range<usize>,
        read: &mut dyn FnMut(&Page, Range<usize>),
    ) -> Result<(), Miss> {
        let level = self.page(number).level;
        if level == 0 {
            read(self.page(number), ranks);
            return Ok(());
        }
        let mut result = Ok(());
        for (_, child, within) in self.overlapping(number, ranks) {
            let loaded = self.load(source, child, level - 1);
            match loaded.and_then(|()| self.visit(source, child.number, within, read)) {
                Ok(()) => {}
                Err(Miss::Cold) => result = Err(Miss::Cold),
                Err(miss) => return Err(miss),
            }
        }
        result
    }

    /// The children of a page that hold some of `ranks`, each with its index and its part of them.
    fn overlapping(&self, number: u64, ranks: Range<usize>) -> Vec<(usize, Child, Range<usize>)> {
        let (page, mut left, mut found) = (self.page(number), ranks.len(), Vec::new());
        let (mut index, mut start) = page.locate(ranks.start);
        while left > 0 {
            let child = page.child(index);
            let count = left.min(child.pairs - start);
            found.push((index, child, start..start + count));
            (index, start, left) = (index + 1, 0, left - count);
        }
        found
    }

    fn descend(
        &mut self,
        source: &mut PageSource<'_>,
        tree: Tree,
        mut place: Place<'_>,
    ) -> Result<Path, Miss> {
        self.load_root(source, tree)?;
        let (mut path, mut number) = (Path::new(), root(tree));
        let mut page = self.page(number);
        loop {
            let index = match &mut place {
                Place::Key(key) => page.search(key),
                Place::Rank(rank) if page.level == 0 => page.len().min(*rank),
                Place::Rank(rank) => {
                    let index;
                    (index, *rank) = page.locate(*rank);
                    index
                }
            };
            path.push((number, index));
            let Some(level) = page.level.checked_sub(1) else { return Ok(path) };
            let child = page.child(index);
            number = child.number;
            if let Some(loaded) = self.pages.below.get(&number).filter(|it| it.fits(child, level)) {
                page = &loaded.page;
                continue;
            }
            if let Err(miss) = self.load(source, child, level) {
                if miss == Miss::Cold {
                    self.read_ahead(source, tree, &path);
                }
                return Err(miss);
            }
            page = self.page(number);
        }
    }

    fn rank_of(&self, path: &Path) -> usize {
        path.iter().map(|&(number, index)| self.page(number).weight(0..index).0).sum()
    }

    /// The cell at the end of a path, if that is the one for `place`.
    fn cell_at(&self, path: &Path, place: Place<'_>) -> Option<(&Page, usize)> {
        let &(number, index) = path.last()?;
        let leaf = Some(self.page(number)).filter(|leaf| index < leaf.len())?;
        let is_other = matches!(place, Place::Key(key) if key != leaf.key(index));
        (!is_other).then_some((leaf, index))
    }

    #[inline]
    fn load_root(&mut self, source: &mut PageSource<'_>, tree: Tree) -> Result<(), Miss> {
        if self.has_pages && self.pages.roots.is_empty() {
            self.load_anchor(source)?;
        }
        self.pages.root(tree);
        Ok(())
    }

    /// Loads a page of this level, and checks it against what its parent says.
    fn load(&mut self, source: &mut PageSource<'_>, child: Child, level: u8) -> Result<(), Miss> {
        if let Some(loaded) = self.pages.below.get(&child.number) {
            return if loaded.fits(child, level) { Ok(()) } else { Err(Miss::Damaged) };
        }
        if child.number < FIRST_PAGE {
            return Err(Miss::Damaged);
        }
        let stored = source(PageId { generation: self.head.generation, number: child.number })?;
        let (page, version) = stored.as_ref().and_then(StoredPage::node).ok_or(Miss::Damaged)?;
        if page.level != level || page.len() == 0 || page.as_child(child.number, version) != child {
            return Err(Miss::Damaged);
        }
        let loaded = Loaded { page: page.clone(), is_changed: false };
        self.pages.below.insert(child.number, Box::new(loaded));
        Ok(())
    }

    #[inline]
    fn page(&self, number: u64) -> &Page {
        &self.pages.get(number).expect("a page is loaded before it is read").page
    }

    fn clamp(&self, tree: Tree, ranks: Range<usize>) -> Range<usize> {
        let end = ranks.end.min(self.len(tree));
        ranks.start.min(end)..end
    }
}
