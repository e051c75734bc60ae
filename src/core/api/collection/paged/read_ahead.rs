//! Asks for the pages ahead of a command that walks through a tree, pair by pair.
//!
//! A command runs again whenever it has met a cold page. If each miss loads a multiple of what the
//! command has read, all its runs together take linear time.

use super::page::Child;
use super::{PageSource, Paged, Path};
use crate::api::collection::Tree;

/// A command that has read fewer pages is not taken for a walk.
const WALK_PAGES_MIN: usize = 6;
const GROWTH: usize = 8;

impl Paged {
    /// `path` leads to a cold page. The operation has failed already, so no result matters here.
    #[cold]
    pub(super) fn read_ahead(&mut self, source: &mut PageSource<'_>, tree: Tree, path: &Path) {
        let is_due = !self.has_read_ahead && self.pages.len() >= WALK_PAGES_MIN;
        let Some(is_forward) = self.direction(path).filter(|_| is_due) else { return };
        self.has_read_ahead = true;
        let &(parent, index) = path.last().expect("a cold page has a parent");
        let Child { pairs, bytes, .. } = self.page(parent).as_child(0, 0);
        let count = GROWTH * self.pages.len() * (pairs * self.page_bytes).div_ceil(bytes.max(1));
        let (start, length) = (self.rank_of(path), self.page(parent).child(index).pairs);
        let first = if is_forward { start } else { (start + length).saturating_sub(count) };
        let _ = self.visit_tree(source, tree, first..first + count, &mut |_, _| {});
        // The leaves of the next miss can be named only once their parents are there.
        for &(number, _) in path {
            let level = self.page(number).level - 1;
            for child in self.page(number).children().filter(|_| level > 0).collect::<Vec<_>>() {
                let _ = self.load(source, child, level);
            }
        }
    }

    /// Whether the command has come from the page before the cold one, or from the one after it.
    fn direction(&self, path: &Path) -> Option<bool> {
        for &(number, index) in path.iter().rev() {
            let page = self.page(number);
            let is_loaded = |it: usize| {
                it < page.len() && self.pages.below.contains_key(&page.child(it).number)
            };
            let is_forward = index.checked_sub(1).is_some_and(is_loaded);
            if is_forward != is_loaded(index + 1) {
                return Some(is_forward);
            }
            if (1..page.len() - 1).contains(&index) {
                break;
            }
        }
        None
    }
}
