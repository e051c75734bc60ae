//! The follower's copy of a large collection, from which it computes differences.
//!
//! The chain has every page that the copy has. Forgetting a page is therefore always safe: if it is
//! needed again, it is recorded whole. Pages are forgotten once no other page refers to them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use peerage_core::api::collection::paged::PageVersion;

use crate::tools::backup::directory::pages::{PageFile, Pages};
use crate::tools::backup::keys::take_number;

/// The number of the page that holds the roots.
const ANCHOR: u64 = 0;

#[derive(Default)]
pub(super) struct CollectionCopy {
    /// The name of its anchor. A convergent collection has none, and its pages form no tree.
    pub(super) anchor: Vec<u8>,
    pub(super) pages: Pages,
    /// The children of each inner page, and the number of parents of each child.
    children: BTreeMap<u64, Vec<u64>>,
    parents: BTreeMap<u64, u32>,
    /// The pages without a parent. Children are stored first, so one may still come.
    orphans: BTreeSet<u64>,
}

impl CollectionCopy {
    pub(super) fn new(anchor: &[u8]) -> Self {
        Self { anchor: anchor.into(), ..Self::default() }
    }

    /// Stores the page of a record.
    pub(super) fn apply(&mut self, file: &mut PageFile, body: &[u8]) -> io::Result<()> {
        let number = take_number(&mut &*body).unwrap_or(ANCHOR);
        match file.apply(&mut self.pages, body)? {
            // Earlier releases forgot nothing, so their records may build on a forgotten page.
            None => self.forget(file, number),
            Some(_) if self.anchor.is_empty() => {}
            Some(page) => {
                self.set_children(number, PageVersion::numbers_below(number, page.into()));
                if number != ANCHOR && !self.parents.contains_key(&number) {
                    self.orphans.insert(number);
                }
            }
        }
        Ok(())
    }

    /// Forgets the pages that are no longer in the tree.
    pub(super) fn sweep(&mut self, file: &mut PageFile) {
        while let Some(number) = self.orphans.pop_first() {
            self.forget(file, number);
        }
    }

    fn forget(&mut self, file: &mut PageFile, number: u64) {
        file.forget(&mut self.pages, number..=number);
        self.set_children(number, Vec::new());
    }

    fn set_children(&mut self, number: u64, children: Vec<u64>) {
        for &child in &children {
            *self.parents.entry(child).or_default() += 1;
            self.orphans.remove(&child);
        }
        for child in self.children.remove(&number).unwrap_or_default() {
            let parents = self.parents.get_mut(&child).expect("every child has been counted");
            *parents -= 1;
            if *parents == 0 {
                self.parents.remove(&child);
                self.orphans.insert(child);
            }
        }
        if !children.is_empty() {
            self.children.insert(number, children);
        }
    }
}
