//! Pages on their way between a leader and the coordinator of a transaction across partitions.

use std::collections::VecDeque;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::page::Child;
use super::{Generation, Head, Miss, PageId, PageSource, Paged, StoredPage};
use crate::limits::{COLLECTION_PAGE_BYTES, LOG_SLOT_BYTES};

/// The bytes of one reply after which it takes no page that was not asked for.
const GUESSED_BYTES_MAX: usize = 32 * COLLECTION_PAGE_BYTES;
/// A tree of up to so many bytes is sent whole, and a larger leaf only on request.
const SMALL_TREE_BYTES: usize = 4 * COLLECTION_PAGE_BYTES;

/// Whole pages; `None` is one that does not exist, or is to be deleted.
pub(crate) type PageRecords = Vec<(PageId, Option<Bytes>)>;

/// What a transaction does to the pages of one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PageWrites {
    pub(crate) pages: PageRecords,
    /// The pages to delete later, with everything below them.
    pub(crate) detached: Vec<PageId>,
}

impl PageWrites {
    /// Adds the changes of a collection, which takes the generation `fresh` if it has none yet.
    /// Returns its head.
    pub(crate) fn add(&mut self, collection: Paged, fresh: Generation) -> Bytes {
        let mut sealed = collection.seal(fresh);
        let pages = sealed.pages.into_iter();
        self.pages.extend(pages.map(|(id, page)| (id, page.map(|it| it.bytes().clone()))));
        self.detached.append(&mut sealed.detached);
        sealed.head
    }

    pub(crate) fn bytes(&self) -> usize {
        let contents: usize = self.pages.iter().flat_map(|(_, page)| page).map(Bytes::len).sum();
        contents + size_of::<PageId>() * (self.pages.len() + self.detached.len())
    }
}

impl Paged {
    /// Changes the generation under which the pages of a stored collection are found.
    pub(crate) fn set_generation(&mut self, generation: Generation) {
        self.head.generation = generation;
        self.payload = self.payload.is_some().then(|| self.head.encode());
    }
}

/// As many of the `wanted` pages as fit a reply, and those of each head that commands are likely to
/// need. A damaged page counts as absent, which its reader notices.
pub(crate) fn pages_for_reader(
    source: &mut PageSource<'_>,
    heads: impl Iterator<Item = Head>,
    wanted: &[PageId],
) -> Result<PageRecords, Miss> {
    let (mut records, mut bytes, mut result) = (PageRecords::new(), 0, Ok(()));
    for &id in wanted {
        let page = source(id);
        bytes += cost(&page);
        match page {
            Ok(page) => records.push((id, page.map(|it| it.bytes().clone()))),
            Err(Miss::Damaged) => records.push((id, None)),
            Err(miss) => result = Err(miss),
        }
        if bytes > LOG_SLOT_BYTES {
            break;
        }
    }
    result?;
    let mut guesses: VecDeque<_> = heads.map(|head| head.generation.anchor()).collect();
    while let Some(id) = guesses.pop_front().filter(|_| bytes < GUESSED_BYTES_MAX) {
        let page = source(id);
        bytes += cost(&page);
        if let Ok(Some(page)) = page {
            guesses.extend(likely_children(&page).map(|it| PageId { number: it.number, ..id }));
            records.push((id, Some(page.bytes().clone())));
        }
    }
    Ok(records)
}

fn cost(page: &Result<Option<StoredPage>, Miss>) -> usize {
    if let Ok(Some(page)) = page { page.bytes().len() } else { COLLECTION_PAGE_BYTES }
}

/// Queues and streams are used at their ends.
fn likely_children(stored: &StoredPage) -> impl Iterator<Item = Child> {
    stored.pages().flat_map(|page| {
        let is_small = page.as_child(0, 0).bytes <= SMALL_TREE_BYTES;
        let is_likely = move |(index, child): &(usize, Child)| {
            (is_small || *index == 0 || index + 1 == page.len())
                && (page.level > 1 || child.bytes <= SMALL_TREE_BYTES)
        };
        page.children().enumerate().filter(is_likely).map(|(_, child)| child)
    })
}
