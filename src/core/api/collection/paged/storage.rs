//! Opens a stored collection, and turns a changed one into its value and pages.

use std::ops::Range;

use bytes::Bytes;

use super::page::{Growth, Page};
use super::stored::{Anchor, StoredPage};
use super::{FIRST_PAGE, Generation, Head, Loaded, LoadedPages, Miss, PageId, PageSource, Paged};
use crate::api::collection::hash::{FIELDS, Summary};
use crate::api::collection::trees::TREES_MAX;
use crate::api::collection::{Kind, Tree, members, put_part};
use crate::encoding::{put_varint, varint};

/// What storing a collection in pages writes.
#[derive(Debug, Default)]
pub(crate) struct Sealed {
    /// The value of its key.
    pub(crate) head: Bytes,
    /// The pages to write, and with `None` to delete.
    pub(crate) pages: Vec<(PageId, Option<StoredPage>)>,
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
            pages: LoadedPages::default(),
            first_new: FIRST_PAGE,
            next_page: FIRST_PAGE,
            freed: Vec::new(),
            detached: Vec::new(),
            changed_bytes: 0,
            has_read_ahead: false,
        };
        let mut rest = if head.is_some() { Bytes::new() } else { payload };
        let mut has_counts = !matches!(kind, Kind::Hash | Kind::Set);
        if let Some((summary, trees)) = Summary::split(kind, &rest) {
            (paged.head.summary, has_counts) = (summary, true);
            rest = rest.slice_ref(trees);
        }
        for tree in (0..TREES_MAX).map(Tree) {
            let Some(page) = take_leaf(kind, has_counts, &mut rest) else { break };
            paged.head.lengths[tree.0] = page.len();
            paged.head.bytes += page.bytes();
            paged.pages.roots.push(Loaded { page, is_changed: false });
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
        if self.stale_fields() > 0 {
            let pairs = self.range(source, FIELDS, 0..usize::MAX)?;
            return self.inline_fields(source, pairs, false);
        }
        if let (Kind::Hash, [root]) = (self.kind, &self.pages.roots[..])
            && root.page.level == 0
        {
            return Ok(Bytes::copy_from_slice(root.page.cells(0..root.page.len())));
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
        let has_counts = !matches!(kind, Kind::Hash | Kind::Set) || used > 1;
        if used > 1 {
            self.head.summary.put(&mut payload);
        }
        for (tree, ranks) in (0..used).map(Tree).zip(ranks) {
            if has_counts {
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
            for tree in (0..self.pages.roots.len()).map(Tree) {
                self.finish(tree, Growth::Back);
            }
        }
        self.head.version = self.next_version();
        let Head { generation, version, .. } = self.head;
        let id = |&number: &u64| PageId { generation, number };
        let exists = !self.is_empty();
        let LoadedPages { roots, below } = self.pages;
        let mut pages = Vec::with_capacity(below.len() + self.freed.len() + 1);
        for (number, loaded) in below.into_iter().filter(|(_, loaded)| loaded.is_changed) {
            pages.push((id(&number), Some(StoredPage::of_node(loaded.page, version))));
        }
        pages.extend(self.freed.iter().map(|number| (id(number), None)));
        let roots = (0..).map(Tree).zip(roots).map(|(tree, root)| (tree, root.page, version));
        let roots = roots.filter(|(_, page, _)| page.len() > 0).collect();
        let anchor = Anchor { next_page: self.next_page, roots };
        pages.push((generation.anchor(), exists.then(|| StoredPage::of_anchor(anchor))));
        Sealed { head: self.head.encode(), pages, detached: self.detached.iter().map(id).collect() }
    }

    pub(super) fn load_anchor(&mut self, source: &mut PageSource<'_>) -> Result<(), Miss> {
        let stored = source(self.head.generation.anchor())?.ok_or(Miss::Damaged)?;
        let Anchor { next_page, roots } = stored.anchor().ok_or(Miss::Damaged)?;
        let mut lengths = [0; TREES_MAX];
        for (tree, page, version) in roots {
            lengths[tree.0] = if *version == self.head.version { page.pairs() } else { 0 };
        }
        if lengths != self.head.lengths {
            return Err(Miss::Damaged);
        }
        (self.first_new, self.next_page) = (*next_page, *next_page);
        for (tree, page, _) in roots {
            self.pages.root(*tree).clone_from(page);
        }
        Ok(())
    }

    pub(super) fn inline_bytes_max(&self) -> usize {
        2 * self.page_bytes
    }

    pub(super) fn next_version(&self) -> u32 {
        self.head.version.wrapping_add(1)
    }
}

/// Takes the next tree from an inline payload, which may have the number of its pairs first.
fn take_leaf(kind: Kind, has_count: bool, rest: &mut Bytes) -> Option<Page> {
    if rest.is_empty() {
        return None;
    }
    if has_count {
        let (count, start) = varint(rest)?;
        *rest = rest.slice(start..);
        return Some(Page::parse(0, rest, usize::try_from(count).ok()?));
    }
    let mut cells = std::mem::take(rest);
    if kind == Kind::Set {
        let mut with_values = Vec::with_capacity(cells.len() + cells.len() / 4);
        for (name, value) in members(kind, &cells) {
            put_part(&mut with_values, name);
            put_part(&mut with_values, value);
        }
        cells = with_values.into();
    }
    Some(Page::parse(0, &mut cells, usize::MAX))
}
