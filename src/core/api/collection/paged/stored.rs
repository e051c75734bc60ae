//! A page as it is stored, together with its decoded form, so that it is parsed only once.

use std::sync::Arc;

use bytes::Bytes;

use super::PageId;
use super::page::Page;
use crate::api::collection::trees::TREES_MAX;
use crate::api::collection::{Tree, take_part, take_varint};
use crate::encoding::put_varint;

/// The most bytes that the varints of an anchor take.
const ANCHOR_VARINT_BYTES: usize = 10 + 5 * TREES_MAX;

/// Immutable, and cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoredPage(Arc<(Bytes, Contents)>);

/// The cells of these pages are slices of the stored bytes.
#[derive(Debug, PartialEq, Eq)]
enum Contents {
    /// A page below the roots, with its version.
    Node(Page, u32),
    Anchor(Anchor),
    /// The value of the directory, or a malformed page.
    Other,
}

/// The page that holds the roots.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Anchor {
    pub(super) next_page: u64,
    /// The roots that are not empty, each with its tree and the version of the head.
    pub(super) roots: Vec<(Tree, Page, u32)>,
}

impl StoredPage {
    pub(crate) fn decode(id: PageId, stored: Bytes) -> Self {
        let contents = if id == PageId::DIRECTORY {
            None
        } else if id == id.generation.anchor() {
            Anchor::decode(&stored).map(Contents::Anchor)
        } else {
            Page::decode(stored.clone()).map(|(page, version)| Contents::Node(page, version))
        };
        Self(Arc::new((stored, contents.unwrap_or(Contents::Other))))
    }

    pub(super) fn of_node(mut page: Page, version: u32) -> Self {
        let mut stored = Vec::with_capacity(page.stored_bytes());
        page.encode(version, &mut stored);
        let stored = Bytes::from(stored);
        page.share(&stored, stored.len());
        Self(Arc::new((stored, Contents::Node(page, version))))
    }

    pub(super) fn of_anchor(mut anchor: Anchor) -> Self {
        let bytes: usize = anchor.roots.iter().map(|(_, page, _)| page.stored_bytes()).sum();
        let mut stored = Vec::with_capacity(bytes + ANCHOR_VARINT_BYTES);
        put_varint(&mut stored, anchor.next_page);
        let ends: [usize; TREES_MAX] = std::array::from_fn(|tree| {
            if let Some((_, page, version)) = anchor.roots.iter().find(|it| it.0 == Tree(tree)) {
                put_varint(&mut stored, page.stored_bytes() as u64);
                page.encode(*version, &mut stored);
            } else {
                stored.push(0);
            }
            stored.len()
        });
        let stored = Bytes::from(stored);
        for (tree, page, _) in &mut anchor.roots {
            page.share(&stored, ends[tree.0]);
        }
        Self(Arc::new((stored, Contents::Anchor(anchor))))
    }

    pub(crate) fn bytes(&self) -> &Bytes {
        &self.0.0
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.bytes().len() + self.pages().map(Page::index_bytes).sum::<usize>()
    }

    /// The pages directly below it, each with whether it is a leaf. `id` is its own.
    pub(crate) fn children(&self, id: PageId) -> Vec<(PageId, bool)> {
        let below = self.pages().flat_map(|page| page.children().map(|it| (it, page.level == 1)));
        below.map(|(child, is_leaf)| (PageId { number: child.number, ..id }, is_leaf)).collect()
    }

    pub(super) fn node(&self) -> Option<(&Page, u32)> {
        if let Contents::Node(page, version) = &self.0.1 { Some((page, *version)) } else { None }
    }

    pub(super) fn anchor(&self) -> Option<&Anchor> {
        if let Contents::Anchor(anchor) = &self.0.1 { Some(anchor) } else { None }
    }

    pub(super) fn pages(&self) -> impl Iterator<Item = &Page> {
        let roots = self.anchor().map_or(&[][..], |anchor| &anchor.roots);
        roots.iter().map(|(_, page, _)| page).chain(self.node().map(|(page, _)| page))
    }
}

impl Anchor {
    fn decode(stored: &Bytes) -> Option<Self> {
        let rest = &mut &stored[..];
        let (next_page, mut roots) = (take_varint(rest)?, Vec::new());
        for tree in (0..TREES_MAX).map(Tree) {
            if let root @ [_, ..] = take_part(rest)? {
                let decoded = Page::decode(stored.slice_ref(root));
                let (page, version) = decoded.filter(|(page, _)| page.len() > 0)?;
                roots.push((tree, page, version));
            }
        }
        Some(Self { next_page, roots })
    }
}

/// The pages directly below a stored one, each with whether it is a leaf.
pub fn children(id: PageId, stored: Bytes) -> Vec<(PageId, bool)> {
    StoredPage::decode(id, stored).children(id)
}

#[cfg(test)]
mod tests {
    use super::super::page::Child;
    use super::*;

    #[test]
    fn the_stored_form_of_an_anchor_is_fixed() {
        let mut root = Page::default();
        root.level = 1;
        root.insert_child(0, b"k", Child { number: 7, version: 2, pairs: 3, bytes: 260 });
        let anchor = Anchor { next_page: 300, roots: vec![(Tree(1), root, 9)] };
        let child = b"\x07\0\0\0\0\0\x02\0\0\0\x03\0\0\0\0\0\x04\x01\0\0\0\0";
        let expected = [&b"\xac\x02\0\x1e\x01\x09\0\0\0\x01k\x16"[..], child, &[0; 4]].concat();
        assert_eq!(StoredPage::of_anchor(anchor.clone()).bytes(), &expected);
        assert_eq!(Anchor::decode(&expected.into()), Some(anchor));
    }
}
