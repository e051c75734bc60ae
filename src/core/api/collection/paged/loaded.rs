//! The pages of one collection that a transaction has loaded, by their numbers.

use std::collections::BTreeMap;

use super::FIRST_PAGE;
use super::page::{Child, Page};
use crate::api::collection::Tree;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct LoadedPages {
    /// By tree. Every operation starts here, and an inline collection has nothing else.
    pub(super) roots: Vec<Loaded>,
    pub(super) below: BTreeMap<u64, Box<Loaded>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Loaded {
    pub(super) page: Page,
    pub(super) is_changed: bool,
}

impl Loaded {
    /// Whether a parent describes this page. A damaged tree can name one page in several places.
    #[inline]
    pub(super) fn fits(&self, child: Child, level: u8) -> bool {
        self.is_changed || self.page.level == level && self.page.pairs() == child.pairs
    }
}

impl LoadedPages {
    pub(super) fn len(&self) -> usize {
        self.roots.iter().filter(|root| root.page.len() > 0).count() + self.below.len()
    }

    #[inline]
    pub(super) fn get(&self, number: u64) -> Option<&Loaded> {
        match tree_of(number) {
            Some(tree) => self.roots.get(tree),
            None => self.below.get(&number).map(Box::as_ref),
        }
    }

    #[inline]
    pub(super) fn get_mut(&mut self, number: u64) -> Option<&mut Loaded> {
        match tree_of(number) {
            Some(tree) => self.roots.get_mut(tree),
            None => self.below.get_mut(&number).map(Box::as_mut),
        }
    }

    /// The root of a tree, which is created if necessary.
    #[inline]
    pub(super) fn root(&mut self, tree: Tree) -> &mut Page {
        if self.roots.len() <= tree.0 {
            self.roots.resize_with(tree.0 + 1, Loaded::default);
        }
        &mut self.roots[tree.0].page
    }
}

/// The number under which the root of a tree is held in memory.
pub(super) fn root(tree: Tree) -> u64 {
    1 + tree.0 as u64
}

#[inline]
fn tree_of(number: u64) -> Option<usize> {
    if (1..FIRST_PAGE).contains(&number) { usize::try_from(number - 1).ok() } else { None }
}
