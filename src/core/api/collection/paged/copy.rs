//! Lets a backup keep a copy of the pages of a collection, and read the collection from that copy.
//!
//! A parent names the version of each child, so a copy that has a page has everything below it.

use bytes::Bytes;

use super::page::Page;
use super::{Head, Miss, PageId, Paged, StoredPage};
use crate::api::collection::parts::{Part, Position, Reader};
use crate::api::collection::{Kind, shown};
use crate::causality::{Dot, Entry};
use crate::limits::{COLLECTION_PAGE_BYTES, COLLECTION_PART_BYTES};
use crate::time::Hlc;

/// One version of a page.
#[derive(Clone, Copy, Debug)]
pub struct PageVersion {
    id: PageId,
    version: u32,
}

impl PageVersion {
    /// The anchor that a head names. A convergent collection has none.
    pub fn of_head(kind: Kind, head: &[u8]) -> Option<Self> {
        let Head { generation, version, .. } = Head::decode(kind, head)?;
        Some(Self { id: generation.anchor(), version }).filter(|it| it.id != PageId::FIRST)
    }

    /// The name under which `SNAPSHOT_PAGE` finds the page.
    pub fn name(self) -> Bytes {
        self.id.encode()
    }

    /// The number of the page within its collection.
    pub fn number(self) -> u64 {
        self.id.number
    }

    /// The write of the collection that last changed the page.
    pub fn version(self) -> u32 {
        self.version
    }

    /// The numbers of the pages directly below the stored page with this number.
    pub fn numbers_below(number: u64, stored: Bytes) -> Vec<u64> {
        let page = StoredPage::decode(PageId { number, ..PageId::FIRST }, stored);
        page.pages().flat_map(Page::children).map(|child| child.number).collect()
    }

    /// The pages directly below this one; `None` if `stored` is not this version.
    pub fn children(self, stored: Bytes) -> Option<Vec<Self>> {
        let page = StoredPage::decode(self.id, stored);
        let version = match page.anchor() {
            Some(anchor) => anchor.roots.first()?.2,
            None => page.node()?.1,
        };
        let children = page.pages().flat_map(Page::children);
        let children: Vec<Self> = children
            .map(|it| Self { id: PageId { number: it.number, ..self.id }, version: it.version })
            .collect();
        (version == self.version).then_some(children)
    }
}

/// Reads a part as `GET_PART` does, from pages that are found by their numbers. Returns its JSON
/// text and the next cursor, or `None` if a page is missing or wrong. The first cursor is empty.
pub fn part_of_copy(
    (kind, head): (Kind, &[u8]),
    cursor: &[u8],
    pages: &mut dyn FnMut(u64) -> Option<Bytes>,
) -> Option<(Bytes, Option<Bytes>)> {
    let source = &mut |id: PageId| -> Result<Option<StoredPage>, Miss> {
        Ok(pages(id.number).map(|stored| StoredPage::decode(id, stored)))
    };
    let reader = Reader {
        paged: Paged::open(kind, Bytes::copy_from_slice(head), COLLECTION_PAGE_BYTES),
        head: Head::decode(kind, head)?,
        source,
        bytes: COLLECTION_PART_BYTES,
        may_repeat: false,
    };
    let Part { payload, next } = reader.read(Position::decode(cursor)).ok()??;
    let entry = Entry { tag: kind.tag(), ..Entry::register(Dot::default(), Hlc(0), payload) };
    Some((shown(&entry), next.map(|it| it.encode())))
}
