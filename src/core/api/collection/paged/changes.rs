//! Inserts and removes pairs. An operation loads every page that it needs before it changes one.

use std::ops::Range;

use bytes::Bytes;

use super::page::{Child, Growth, Page};
use super::{Cell, Loaded, Miss, PageSource, Paged, Path, Place, root};
use crate::api::collection::Tree;
use crate::planted::{Bug, planted};

/// The bytes that the deletion of a page counts as.
const DELETION_BYTES: usize = 64;

impl Paged {
    /// Adds a pair before the one at `rank`, or at the end. Only for a tree without keys.
    pub(crate) fn insert_at(
        &mut self,
        source: &mut PageSource<'_>,
        tree: Tree,
        (rank, pair): (usize, Cell<'_>),
    ) -> Result<(), Miss> {
        let path = self.descend(source, tree, Place::Rank(rank))?;
        self.write(tree, &path, pair, false);
        Ok(())
    }

    /// Stores a pair in place of the one at `place`, if there is one, and returns the old value.
    pub(crate) fn put(
        &mut self,
        source: &mut PageSource<'_>,
        tree: Tree,
        (place, pair): (Place<'_>, Cell<'_>),
    ) -> Result<Option<Bytes>, Miss> {
        let path = self.descend(source, tree, place)?;
        let old = self.cell_at(&path, place).map(|(leaf, index)| leaf.value(index));
        self.write(tree, &path, pair, old.is_some());
        Ok(old)
    }

    /// Removes the pair with this key, and returns its value.
    pub(crate) fn remove(
        &mut self,
        source: &mut PageSource<'_>,
        tree: Tree,
        key: &[u8],
    ) -> Result<Option<Bytes>, Miss> {
        let path = self.descend(source, tree, Place::Key(key))?;
        let Some((leaf, index)) = self.cell_at(&path, Place::Key(key)) else { return Ok(None) };
        let old = leaf.value(index);
        if leaf.len() == 1 {
            let rank = self.rank_of(&path);
            self.remove_loaded(tree, rank..rank + 1);
            return Ok(Some(old));
        }
        let leaf = self.splice_leaf(&path, 1, None);
        self.update_ancestors(&path, leaf);
        if tree.0 == 0 {
            let (is_first, is_last) = self.reaches_ends(&path);
            self.head.changes.on_removal(1, is_first, is_last);
        }
        self.finish_removal(tree);
        Ok(Some(old))
    }

    /// Removes the pairs with these ranks, as far as they exist. It reads only the pages at the two
    /// ends of the range.
    pub(crate) fn remove_range(
        &mut self,
        source: &mut PageSource<'_>,
        tree: Tree,
        ranks: Range<usize>,
    ) -> Result<(), Miss> {
        let ranks = self.clamp(tree, ranks);
        if !ranks.is_empty() {
            let first = self.descend(source, tree, Place::Rank(ranks.start));
            self.descend(source, tree, Place::Rank(ranks.end - 1)).and(first)?;
            self.remove_loaded(tree, ranks);
        }
        Ok(())
    }

    /// About the bytes that storing it would write.
    pub(crate) fn written_bytes(&self) -> usize {
        let deletions = DELETION_BYTES * (self.freed.len() + self.detached.len());
        if self.has_pages { self.changed_bytes + deletions } else { self.bytes() }
    }

    fn write(&mut self, tree: Tree, path: &Path, cell: Cell<'_>, replaces: bool) {
        let (is_first, is_last) = self.reaches_ends(path);
        let growth = match (is_first, is_last) {
            (_, true) => Growth::Back,
            (true, false) => Growth::Front,
            (false, false) => Growth::Middle,
        };
        let leaf = self.splice_leaf(path, usize::from(replaces), Some(cell));
        let is_stale = path.len() > 2 && planted(Bug::TreeCountNotUpdated);
        let path = &path[usize::from(is_stale)..];
        if leaf.bytes <= self.page_bytes {
            self.update_ancestors(path, leaf);
        } else {
            for &(parent, index) in path.iter().rev().skip(1) {
                self.update_child(parent, index, growth);
            }
        }
        if tree.0 == 0 && !replaces {
            self.head.changes.on_insert(is_first, is_last);
        }
        self.finish(tree, growth);
    }

    /// Whether no pair lies before a path, and whether none lies at or after it.
    fn reaches_ends(&self, path: &Path) -> (bool, bool) {
        let is_last = path.iter().all(|&(number, index)| {
            let page = self.page(number);
            index + usize::from(page.level > 0) == page.len()
        });
        (path.iter().all(|&(_, index)| index == 0), is_last)
    }

    /// Replaces `removed` cells at the end of a path, and describes the leaf for its parent.
    fn splice_leaf(&mut self, path: &Path, removed: usize, cell: Option<Cell<'_>>) -> Child {
        let &(number, index) = path.last().expect("a path ends in a leaf");
        let version = self.next_version();
        self.change(number, |leaf| {
            leaf.splice(index..index + removed, cell);
            leaf.as_child(number, version)
        })
    }

    /// Updates the pages above a leaf that has changed, and is neither too large nor empty.
    fn update_ancestors(&mut self, path: &[(u64, usize)], mut child: Child) {
        for &(number, index) in path.iter().rev().skip(1) {
            child = self.change(number, |page| {
                page.set_child(index, child);
                page.as_child(number, child.version)
            });
        }
    }

    /// Removes pairs that exist. The paths to the first and the last of them are loaded.
    fn remove_loaded(&mut self, tree: Tree, ranks: Range<usize>) {
        if tree.0 == 0 {
            let is_last = ranks.end == self.len(tree);
            self.head.changes.on_removal(ranks.len(), ranks.start == 0, is_last);
        }
        self.cut(root(tree), ranks);
        self.finish_removal(tree);
    }

    fn finish_removal(&mut self, tree: Tree) {
        let top = root(tree);
        if self.page(top).len() == 0 {
            self.change(top, |page| *page = Page::default());
        }
        // A root with one small child takes its place.
        while self.page(top).len() == 1
            && let Some(child) = { self.page(top).children().next() }
            && let Some(Loaded { page, .. }) = self.pages.get(child.number)
            && (page.bytes() <= self.root_bytes_max() / 2 || page.level > 0 && page.len() == 1)
        {
            let page = page.clone();
            self.free(child.number);
            self.change(top, |root| *root = page);
        }
        self.finish(tree, Growth::Middle);
    }

    /// Removes the pairs with these ranks, which count within the page.
    fn cut(&mut self, number: u64, ranks: Range<usize>) {
        let Some(level) = self.page(number).level.checked_sub(1) else {
            return self.change(number, |leaf| leaf.splice(ranks, None));
        };
        let mut emptied: Option<Range<usize>> = None;
        for (index, child, within) in self.overlapping(number, ranks) {
            if within.len() == child.pairs {
                self.free_subtree(child.number, level);
                emptied = Some(emptied.map_or(index, |it| it.start)..index + 1);
            } else {
                self.cut(child.number, within);
                let child = self.describe(child.number);
                self.change(number, |page| page.set_child(index, child));
            }
        }
        if let Some(indexes) = emptied {
            self.change(number, |page| page.splice(indexes, None));
        }
    }

    /// Tells a page about its child at `index`, which has changed and may have to be split.
    fn update_child(&mut self, parent: u64, index: usize, growth: Growth) {
        let (number, bytes_max) = (self.page(parent).child(index).number, self.page_bytes);
        let rest = self.change(number, |page| page.split(bytes_max, growth));
        let child = self.describe(number);
        self.change(parent, |page| page.set_child(index, child));
        for (index, (separator, page)) in (index + 1..).zip(rest) {
            let child = self.add_page(page);
            self.change(parent, |page| page.insert_child(index, &separator, child));
        }
    }

    /// Moves a root that is too large down, and brings the head up to date.
    pub(super) fn finish(&mut self, tree: Tree, growth: Growth) {
        let top = root(tree);
        while self.page(top).bytes() > self.root_bytes_max()
            && (self.page(top).level == 0 || self.page(top).len() > 1)
        {
            let page = self.change(top, std::mem::take);
            let level = page.level + 1;
            let child = self.add_page(page);
            self.change(top, |root| {
                root.level = level;
                root.insert_child(0, &[], child);
            });
            self.update_child(top, 0, growth);
        }
        self.head.lengths[tree.0] = self.page(top).pairs();
        self.head.bytes = self.pages.roots.iter().map(|root| root.page.as_child(0, 0).bytes).sum();
        self.payload = None;
    }

    /// The roots share a page. Those of an inline collection are not split while it may stay so.
    fn root_bytes_max(&self) -> usize {
        if self.has_pages { self.page_bytes / 2 } else { self.inline_bytes_max() }
    }

    fn change<R>(&mut self, number: u64, change: impl FnOnce(&mut Page) -> R) -> R {
        let loaded = self.pages.get_mut(number).expect("a page is loaded before it changes");
        let counted = if loaded.is_changed { loaded.page.bytes() } else { 0 };
        let result = change(&mut loaded.page);
        self.changed_bytes = self.changed_bytes - counted + loaded.page.bytes();
        loaded.is_changed = true;
        result
    }

    /// What the parent of a changed page says about it.
    fn describe(&self, number: u64) -> Child {
        self.page(number).as_child(number, self.next_version())
    }

    fn add_page(&mut self, page: Page) -> Child {
        let number = self.next_page;
        self.next_page += 1;
        self.changed_bytes += page.bytes();
        self.pages.below.insert(number, Box::new(Loaded { page, is_changed: true }));
        self.describe(number)
    }

    /// Frees a page of this level with all below it. What is not loaded is left to the collector.
    fn free_subtree(&mut self, number: u64, level: u8) {
        if level > 0 && !self.pages.below.contains_key(&number) {
            return self.detached.push(number);
        }
        for child in self.free(number).iter().flat_map(Page::children) {
            self.free_subtree(child.number, level - 1);
        }
    }

    /// Frees one page, and returns it if it was loaded.
    fn free(&mut self, number: u64) -> Option<Page> {
        self.freed.extend((number < self.first_new).then_some(number));
        let Loaded { page, is_changed } = *self.pages.below.remove(&number)?;
        self.changed_bytes -= if is_changed { page.bytes() } else { 0 };
        Some(page)
    }
}
