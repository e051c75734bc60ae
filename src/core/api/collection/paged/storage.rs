//! Opens a stored collection, and turns a changed one into its value and pages.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::page::{Growth, Page};
use super::{FIRST_PAGE, Generation, Head, Loaded, Miss, PageId, PageSource, Paged, root};
use crate::api::collection::trees::TREES_MAX;
use crate::api::collection::{Kind, Tree, members, put_part};
use crate::encoding::{put_varint, varint};

/// The page that holds the roots.
#[derive(Serialize, Deserialize)]
struct Anchor<'a> {
    next_page: u64,
    /// The stored form of each root, with the version of the head.
    #[serde(borrow)]
    roots: [&'a [u8]; TREES_MAX],
}

/// What storing a collection in pages writes.
#[derive(Debug, Default)]
pub(crate) struct Sealed {
    /// The value of its key.
    pub(crate) head: Bytes,
    /// The pages to write, and with `None` to delete.
    pub(crate) pages: Vec<(PageId, Option<Bytes>)>,
    /// The pages to delete later, with everything below them.
    pub(crate) detached: Vec<PageId>,
}

impl Paged {
    /// Opens a stored value, which may be inline or a head. An empty payload is a new collection.
    pub(crate) fn open(kind: Kind, payload: Bytes, page_bytes: usize) -> Self {
        let head = Head::decode(kind, &payload);
        let mut paged = Self {
            kind,
            head: head.unwrap_or_default(),
            has_pages: head.is_some(),
            payload: Some(payload.clone()),
            page_bytes,
            pages: BTreeMap::new(),
            first_new: FIRST_PAGE,
            next_page: FIRST_PAGE,
            freed: Vec::new(),
            detached: Vec::new(),
            changed_bytes: 0,
            has_read_ahead: false,
        };
        let mut rest = if head.is_some() { Bytes::new() } else { payload };
        for tree in (0..TREES_MAX).map(Tree) {
            let Some(page) = take_leaf(kind, &mut rest) else { break };
            paged.head.lengths[tree.0] = page.len();
            paged.head.bytes += page.bytes();
            paged.pages.insert(root(tree), Loaded { page, is_changed: false });
        }
        paged
    }

    /// Makes an inline collection count as changed, so that it gets pages if it needs them.
    pub(crate) fn into_new(self) -> Self {
        Self { payload: None, ..self }
    }

    /// The stored value, if nothing has changed.
    pub(crate) fn unchanged(&self) -> Option<&Bytes> {
        self.payload.as_ref()
    }

    /// Whether it is to be stored in pages, if an inline value may have so many bytes. One that has
    /// pages keeps them, so that the cursors of its scans stay valid.
    pub(crate) fn needs_pages(&self, value_bytes_max: u64) -> bool {
        self.has_pages
            || self.bytes() > self.inline_bytes_max()
            || self.bytes() as u64 > value_bytes_max
    }

    /// Its inline form.
    pub(crate) fn inline(&mut self, source: &mut PageSource<'_>) -> Result<Bytes, Miss> {
        if self.has_stale_names() {
            return self.inline_by_score(source, 0..usize::MAX);
        }
        self.inline_part(source, self.head.lengths.map(|length| 0..length))
    }

    /// The inline form of the pairs with these ranks in each tree.
    pub(crate) fn inline_part(
        &mut self,
        source: &mut PageSource<'_>,
        ranks: [Range<usize>; TREES_MAX],
    ) -> Result<Bytes, Miss> {
        let (kind, mut payload, mut result) = (self.kind, Vec::new(), Ok(()));
        let used = ranks.iter().rposition(|ranks| !ranks.is_empty()).map_or(0, |last| last + 1);
        for (tree, ranks) in (0..used).map(Tree).zip(ranks) {
            if !matches!(kind, Kind::Hash | Kind::Set) {
                put_varint(&mut payload, self.clamp(tree, ranks.clone()).len() as u64);
            }
            let mut append = |leaf: &Page, cells: Range<usize>| {
                if kind == Kind::Set {
                    cells.for_each(|index| put_part(&mut payload, leaf.key(index)));
                } else {
                    payload.extend_from_slice(leaf.cells(cells));
                }
            };
            result = result.and(self.visit_tree(source, tree, ranks, &mut append));
        }
        result.map(|()| payload.into())
    }

    /// Stores it in pages. It takes the generation `fresh` if it has none yet.
    pub(crate) fn seal(mut self, fresh: Generation) -> Sealed {
        if let Some(head) = self.payload.take().filter(|_| self.has_pages) {
            return Sealed { head, ..Sealed::default() };
        }
        if !std::mem::replace(&mut self.has_pages, true) {
            self.head.generation = fresh;
            let trees: Vec<Tree> = self.roots().map(|(tree, _)| tree).collect();
            for tree in trees {
                self.finish(tree, Growth::Back);
            }
        }
        self.head.version = self.next_version();
        let Head { generation, version, .. } = self.head;
        let id = |&number: &u64| PageId { generation, number };
        let mut roots: [Bytes; TREES_MAX] = Default::default();
        for (tree, page) in self.roots().filter(|(_, page)| page.len() > 0) {
            roots[tree.0] = page.encode(version);
        }
        let anchor =
            Anchor { next_page: self.next_page, roots: roots.each_ref().map(|it| &it[..]) };
        let anchor = postcard::to_stdvec(&anchor).expect("it is encoded into memory");
        let changed = self.pages.range(FIRST_PAGE..).filter(|(_, loaded)| loaded.is_changed);
        let pages = changed
            .map(|(number, loaded)| (id(number), Some(loaded.page.encode(version))))
            .chain(self.freed.iter().map(|number| (id(number), None)))
            .chain([(generation.anchor(), (!self.is_empty()).then(|| anchor.into()))])
            .collect();
        Sealed { head: self.head.encode(), pages, detached: self.detached.iter().map(id).collect() }
    }

    pub(super) fn load_anchor(&mut self, source: &mut PageSource<'_>) -> Result<(), Miss> {
        let stored = source(self.head.generation.anchor())?.ok_or(Miss::Damaged)?;
        let (next_page, roots) = decode_anchor(&stored).ok_or(Miss::Damaged)?;
        let mut lengths = [0; TREES_MAX];
        for (tree, page, version) in &roots {
            lengths[tree.0] = if *version == self.head.version { page.pairs() } else { 0 };
        }
        if lengths != self.head.lengths {
            return Err(Miss::Damaged);
        }
        (self.first_new, self.next_page) = (next_page, next_page);
        let loaded = |(tree, page, _)| (root(tree), Loaded { page, is_changed: false });
        self.pages.extend(roots.into_iter().map(loaded));
        Ok(())
    }

    /// The roots that are loaded.
    pub(super) fn roots(&self) -> impl Iterator<Item = (Tree, &Page)> {
        (0..TREES_MAX)
            .filter_map(|tree| Some((Tree(tree), &self.pages.get(&root(Tree(tree)))?.page)))
    }

    pub(super) fn inline_bytes_max(&self) -> usize {
        2 * self.page_bytes
    }

    pub(super) fn next_version(&self) -> u32 {
        self.head.version.wrapping_add(1)
    }
}

/// The pages directly below a stored one, each with whether it is a leaf.
pub fn children(id: PageId, stored: Bytes) -> Vec<(PageId, bool)> {
    let pages: Vec<Page> = if id == id.generation.anchor() {
        decode_anchor(&stored).into_iter().flat_map(|it| it.1).map(|(_, page, _)| page).collect()
    } else {
        Page::decode(stored).into_iter().map(|(page, _)| page).collect()
    };
    let below = pages.iter().flat_map(|page| page.children().map(|it| (it, page.level == 1)));
    below.map(|(child, is_leaf)| (PageId { number: child.number, ..id }, is_leaf)).collect()
}

/// A root with its tree and its version.
type Root = (Tree, Page, u32);

/// The number of the next page, and the roots that are not empty.
pub(super) fn decode_anchor(stored: &Bytes) -> Option<(u64, Vec<Root>)> {
    let Anchor { next_page, roots } = postcard::from_bytes(stored).ok()?;
    let used = (0..).map(Tree).zip(roots).filter(|(_, root)| !root.is_empty());
    let decode = |(tree, root)| {
        let (page, version) = Page::decode(stored.slice_ref(root))?;
        (page.len() > 0).then_some((tree, page, version))
    };
    Some((next_page, used.map(decode).collect::<Option<_>>()?))
}

/// Takes the next tree from an inline payload.
fn take_leaf(kind: Kind, rest: &mut Bytes) -> Option<Page> {
    if rest.is_empty() {
        return None;
    }
    let mut cells = match kind {
        Kind::Hash => std::mem::take(rest),
        Kind::Set => {
            let mut cells = Vec::with_capacity(rest.len() + rest.len() / 4);
            for (name, value) in members(kind, &std::mem::take(rest)) {
                put_part(&mut cells, name);
                put_part(&mut cells, value);
            }
            cells.into()
        }
        Kind::String | Kind::List | Kind::SortedSet | Kind::Stream => {
            let (count, start) = varint(rest)?;
            *rest = rest.slice(start..);
            return Some(Page::parse(0, rest, usize::try_from(count).ok()?));
        }
    };
    Some(Page::parse(0, &mut cells, usize::MAX))
}
