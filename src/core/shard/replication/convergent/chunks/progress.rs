//! What a read of chunks has found so far, and what it asks for next.
//!
//! It reads the chunks of some named members, and then a range of chunks until it has enough. If
//! the collection is deleted or replaced meanwhile, the range begins again.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::counting::Counting;
use crate::api::Fault;
use crate::api::collection::Pair;
use crate::api::convergent::chunks::{chunk_of, members_in};
use crate::api::convergent::entries::shown_kind;
use crate::api::convergent::spans::{Size, Spans, estimate, is_split};
use crate::causality::{Dot, Entry, Object, PartitionClock, merge};
use crate::limits::{BATCH_BYTES_MAX, CONVERGENT_CHUNKS, PAGE_KEYS_MAX};
use crate::ordering::CollectMap;
use crate::redis::aborted;
use crate::shard::protocol::Selection;

/// The chunks in the first page of a range. Each further page has twice as many.
const FIRST_PAGE: usize = 8;

/// The answer of a replica, or the merge of several. All contexts are filled.
#[derive(Clone, Debug, Default)]
pub(super) struct Page {
    pub(super) head: Object,
    pub(super) chunks: BTreeMap<u16, Object>,
    pub(super) known: PartitionClock,
    /// The first chunk that the page does not cover; `None` if it covers all requested chunks.
    pub(super) next: Option<u16>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct GatherProgress {
    pub(super) head: Object,
    /// The chunks of the named members: those that are still to be read, and the others.
    unread: Vec<u16>,
    pub(super) chunks: BTreeMap<u16, Object>,
    chunk_bytes: usize,
    pub(super) range: Option<Range>,
    /// Set while the replicas' own counts may make it unnecessary to read the range.
    pub(super) counting: Option<Counting>,
    /// The events that some page reflects, and those that every page does.
    pub(super) seen: PartitionClock,
    pub(super) covered: Option<PartitionClock>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Range {
    first: u16,
    /// The range ends once it has this many members or bytes.
    enough: Size,
    /// Whether the members are only counted.
    pub(super) is_counting: bool,
    limit: usize,
    witness: Option<Dot>,
    pub(super) next: Option<u16>,
    pub(super) members: Vec<Pair>,
    pub(super) size: Size,
}

impl Page {
    /// Merges pages, up to the chunk that all of them have reached.
    pub(super) fn merged<'a>(pages: impl Iterator<Item = &'a Self> + Clone) -> Self {
        let next = pages.clone().filter_map(|page| page.next).min();
        let numbers = pages.clone().flat_map(|page| page.chunks.keys().copied());
        let numbers = numbers.filter(|&number| next.is_none_or(|next| number < next));
        let chunks = numbers.map(|number| (number, Object::default())).collect_map();
        let mut merged = Self { chunks, next, ..Self::default() };
        for page in pages {
            let absent = page.absent();
            for (number, chunk) in &mut merged.chunks {
                *chunk = merge(chunk, page.chunks.get(number).unwrap_or(&absent));
            }
            merged.head = merge(&merged.head, &page.head);
            merged.known.join(&page.known);
        }
        merged
    }

    pub(super) fn has(&self, (number, chunk): (&u16, &Object)) -> bool {
        self.chunks.get(number).into_iter().flat_map(Object::dots).eq(chunk.dots())
    }

    pub(super) fn has_all_of(&self, merged: &Self) -> bool {
        self.head.dots().eq(merged.head.dots()) && merged.chunks.iter().all(|chunk| self.has(chunk))
    }

    /// The object that this page implies for a chunk that it leaves out.
    fn absent(&self) -> Object {
        Object { entries: Vec::new(), ctx: self.known.bases() }
    }
}

impl Range {
    pub(super) fn new(first: u16, enough: Size) -> Self {
        Self {
            first,
            enough,
            is_counting: false,
            limit: if enough.members == i64::MAX { PAGE_KEYS_MAX } else { FIRST_PAGE },
            witness: None,
            next: Some(first),
            members: Vec::new(),
            size: Size::default(),
        }
    }

    /// A range of all members, which ends early if they take more than `bytes` bytes.
    pub(super) fn up_to(bytes: usize) -> Self {
        Self::new(0, Size::new(usize::MAX, bytes.saturating_add(1)))
    }

    fn selection(&self) -> Option<Selection> {
        let Self { size, enough, limit, .. } = *self;
        let from =
            self.next.filter(|_| size.members < enough.members && size.bytes < enough.bytes)?;
        Some(Selection::Range { from, limit })
    }

    fn take(&mut self, head: &Object, chunks: BTreeMap<u16, Object>, next: Option<u16>) {
        let spans = Spans::of(head);
        if self.witness.is_some_and(|dot| !spans.is_live(dot)) {
            *self = Self { is_counting: self.is_counting, ..Self::new(self.first, self.enough) };
            return;
        }
        self.witness = self.witness.or(spans.witness());
        let next = next.filter(|_| is_split(head));
        let read = self.next.unwrap_or(0)..next.unwrap_or(CONVERGENT_CHUNKS);
        let members = members_in(head, chunks.into_values(), |number| read.contains(&number));
        (self.size, self.next) = (self.size.plus(Size::of(&members)), next);
        self.limit = PAGE_KEYS_MAX.min(2 * self.limit);
        if !self.is_counting {
            self.members.extend(members);
        }
    }
}

/// The chunks of some members, in ascending order.
pub(super) fn chunks_of<'a>(names: impl IntoIterator<Item = &'a Bytes>) -> Vec<u16> {
    let numbers: BTreeSet<u16> = names.into_iter().map(|name| chunk_of(name)).collect();
    numbers.into_iter().collect()
}

impl GatherProgress {
    pub(super) fn new(unread: Vec<u16>, range: Option<Range>) -> Self {
        Self { unread, range, ..Self::default() }
    }

    /// Ends the range with the number of members on which these answers agree.
    pub(super) fn take_count(&mut self, pages: &[&Page], members: usize) {
        for page in pages {
            self.head = merge(&self.head, &page.head);
            self.seen.join(&page.known);
        }
        let estimated = shown_kind(&self.head).map(|kind| estimate(&self.head, kind));
        let [_, bytes] = estimated.unwrap_or_default().unsigned();
        let range = self.range.as_mut().expect("a count stands for a range");
        (range.size, range.next) = (Size::new(members, bytes), None);
    }

    /// The next page; `None` if the read is done.
    pub(super) fn selection(&self) -> Option<Selection> {
        if self.counting.is_some() {
            return Some(Selection::Count);
        }
        if self.unread.is_empty() {
            return self.range.as_ref()?.selection();
        }
        Some(Selection::Listed(self.unread.iter().take(PAGE_KEYS_MAX).copied().collect()))
    }

    pub(super) fn take(&mut self, mut page: Page) -> Result<(), Fault> {
        self.head = merge(&self.head, &page.head);
        self.seen.join(&page.known);
        self.covered = Some(self.covered.as_ref().unwrap_or(&page.known).common(&page.known));
        if let Some(range) = self.range.as_mut().filter(|_| self.unread.is_empty()) {
            range.take(&self.head, page.chunks, page.next);
            return Ok(());
        }
        let read =
            self.unread.partition_point(|&number| page.next.is_none_or(|next| number < next));
        for number in self.unread.drain(..read.min(PAGE_KEYS_MAX)) {
            let chunk = page.chunks.remove(&number).unwrap_or_else(|| page.absent());
            self.chunk_bytes += chunk.entries.iter().map(Entry::bytes).sum::<usize>();
            self.chunks.insert(number, chunk);
        }
        if self.chunk_bytes > BATCH_BYTES_MAX && self.chunks.len() > 1 {
            let text = "it names too many members of a convergent collection of this size; send \
                        them in several parts";
            return Err(aborted(String::from(text)));
        }
        Ok(())
    }
}
