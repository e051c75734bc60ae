//! Reads what is left of a collection whose pages are lost or of different versions.
//!
//! It trusts no count and no version. A hash, set or sorted set is found by the numbers of its
//! leaves, so it needs no inner page. A list or stream is found from its root, because a leaf shows
//! neither its place nor its tree, and may have been trimmed away.

use serde::{Deserialize, Serialize};

use super::page::Page;
use super::stored::{Anchor, StoredPage};
use super::{FIRST_PAGE, Miss, PageId, PageSource, Paged};
use crate::api::collection::{Kind, Pair, Tree};

/// The leaves that one step reads.
const LEAVES_MAX: usize = 16;
/// The page numbers that one step tries. So many are also tried beyond the last page found, because
/// the anchor may be older than that.
const NUMBERS_MAX: u64 = 4_096;

/// How far a salvage has come.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct SalvageCursor {
    /// The next page number, and the last one that was found.
    number: u64,
    found: u64,
    /// The cells that lead from the root to the next page.
    path: Vec<usize>,
}

/// One step of a salvage.
struct Step<'a, 's> {
    source: &'a mut PageSource<'s>,
    anchor: PageId,
    pairs: Vec<Pair>,
    leaves: usize,
    bytes_left: usize,
}

impl Paged {
    /// About `bytes` bytes of the pairs of a tree, and where to go on. A pair may come again, and
    /// the later one is then likely to be newer.
    pub(crate) fn salvage(
        &self,
        source: &mut PageSource<'_>,
        tree: Tree,
        (from, bytes): (SalvageCursor, usize),
    ) -> Result<(Vec<Pair>, Option<SalvageCursor>), Miss> {
        let anchor = self.head.generation.anchor();
        let mut step = Step { source, anchor, pairs: Vec::new(), leaves: 0, bytes_left: bytes };
        let Anchor { next_page: end, roots } =
            step.read(anchor.number)?.and_then(|it| it.anchor().cloned()).unwrap_or_default();
        let root = roots.into_iter().find(|it| it.0 == tree).map(|it| it.1).unwrap_or_default();
        let next = if matches!(self.kind, Kind::List | Kind::Stream) {
            step.walk(&root, &from.path)?.map(|path| SalvageCursor { path, ..from })
        } else {
            if from.number == 0 {
                step.take(&root);
            }
            step.enumerate(from, end)?
        };
        // The tree by score has no values.
        step.pairs.retain(|(_, value)| self.kind != Kind::SortedSet || !value.is_empty());
        Ok((step.pairs, next))
    }
}

impl Step<'_, '_> {
    /// Takes leaves in the order of their numbers. The anchor says that those end before `end`.
    fn enumerate(
        &mut self,
        mut from: SalvageCursor,
        end: u64,
    ) -> Result<Option<SalvageCursor>, Miss> {
        from.number = from.number.max(FIRST_PAGE);
        for _ in 0..NUMBERS_MAX {
            if from.number >= end.max(from.found).saturating_add(NUMBERS_MAX) {
                return Ok(None);
            }
            if self.is_full() {
                break;
            }
            if let Some(page) = self.page(from.number)? {
                self.take(&page);
                from.found = from.number;
            }
            from.number += 1;
        }
        Ok(Some(from))
    }

    /// Takes the leaves below a page from a path on, and returns the path at which it stopped.
    fn walk(&mut self, page: &Page, from: &[usize]) -> Result<Option<Vec<usize>>, Miss> {
        self.take(page);
        let (&first, mut below) = from.split_first().unwrap_or((&0, &[]));
        for (index, child) in page.children().enumerate().skip(first) {
            if self.is_full() {
                return Ok(Some(vec![index]));
            }
            if let Some(child) = self.page(child.number)?.filter(|it| it.level < page.level)
                && let Some(path) = self.walk(&child, below)?
            {
                return Ok(Some([vec![index], path].concat()));
            }
            below = &[];
        }
        Ok(None)
    }

    fn take(&mut self, page: &Page) {
        if page.level == 0 {
            self.pairs.extend((0..page.len()).map(|index| page.pair(index)));
            self.leaves += 1;
            self.bytes_left = self.bytes_left.saturating_sub(page.bytes());
        }
    }

    fn is_full(&self) -> bool {
        self.leaves >= LEAVES_MAX || self.bytes_left == 0
    }

    fn page(&mut self, number: u64) -> Result<Option<Page>, Miss> {
        Ok(self.read(number)?.and_then(|it| Some(it.node()?.0.clone())))
    }

    fn read(&mut self, number: u64) -> Result<Option<StoredPage>, Miss> {
        match (self.source)(PageId { number, ..self.anchor }) {
            Err(Miss::Damaged) => Ok(None),
            stored => stored,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use bytes::Bytes;
    use rand::rngs::Xoshiro256PlusPlus;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::api::collection::paged::Place;
    use crate::api::collection::paged::tests::Pages;

    /// Adds every second of 600 elements, and returns the new head.
    fn grow(pages: &mut Pages, kind: Kind, head: Bytes, first: usize) -> Bytes {
        let mut paged = Paged::open(kind, head, 96);
        for name in (first..600).step_by(2).map(name) {
            let pair = (&name[..], &name[..]);
            paged.put(&mut pages.source(), Tree(0), (Place::Key(&name), pair)).unwrap();
        }
        pages.store(paged)
    }

    fn name(number: usize) -> Bytes {
        format!("<{number:03}>").into()
    }

    fn salvaged(pages: &Pages, kind: Kind, head: Bytes) -> Vec<Bytes> {
        let paged = Paged::open(kind, head, 96);
        let (mut values, mut next) = (Vec::new(), Some(SalvageCursor::default()));
        while let Some(from) = next {
            let pairs;
            (pairs, next) = paged.salvage(&mut pages.source(), Tree(0), (from, 200)).unwrap();
            values.extend(pairs.into_iter().map(|it| it.1));
        }
        values
    }

    #[test]
    fn a_hash_whose_pages_are_of_two_states_yields_every_field_that_a_leaf_has() {
        let mut old = Pages::default();
        let head = grow(&mut old, Kind::Hash, Bytes::new(), 0);
        let mut new = old.clone();
        let head = grow(&mut new, Kind::Hash, head, 1);
        for seed in 0..20 {
            let (mut random, mut mixed) = (Xoshiro256PlusPlus::seed_from_u64(seed), old.clone());
            mixed.0.extend(new.0.clone().into_iter().filter(|_| random.random()));
            mixed.0.retain(|_, _| random.random_ratio(4, 5));
            let text: String = mixed.0.values().map(|it| String::from_utf8_lossy(it)).collect();
            let stored = (0..600).filter(|it| text.contains(&format!("<{it:03}>\x05<{it:03}>")));
            let found = BTreeSet::from_iter(salvaged(&mixed, Kind::Hash, head.clone()));
            assert!(found.len() > 200 && found.into_iter().eq(stored.map(name)), "seed {seed}");
        }
    }

    #[test]
    fn a_list_without_one_page_lacks_one_run_and_keeps_its_order() {
        let mut whole = Pages::default();
        let head = grow(&mut whole, Kind::List, Bytes::new(), 0);
        let all: Vec<Bytes> = (0..600).step_by(2).map(name).collect();
        assert_eq!(salvaged(&whole, Kind::List, head.clone()), all);
        for id in whole.0.keys().skip(1) {
            let mut pages = whole.clone();
            let (lost, _) = Page::decode(pages.0.remove(id).unwrap()).unwrap();
            let found = salvaged(&pages, Kind::List, head.clone());
            assert!(found.is_sorted() && found.len() + lost.pairs() == all.len(), "{id:?}");
        }
    }
}
