//! The evicted collections whose pages are about to be deleted, so that their space is not freed
//! twice.

use super::Weight;
use crate::api::collection::Kind;
use crate::api::collection::paged::Head;
use crate::causality::Object;
use crate::hash::Key;
use crate::limits::COLLECTION_PAGE_BYTES;
use crate::shard::consensus::page_key;
use crate::shard::replica::{Lookup, Table};
use crate::shard::view::ShardView;
use crate::time::Mono;

/// Time between two checks of the collections' anchors, in milliseconds.
const POLL_MS: u64 = 20;
/// Time after which pages are no longer expected to go, in milliseconds.
const TIMEOUT_MS: u64 = 30_000;
/// The pages below an anchor are expected to follow it at this rate.
const PAGES_PER_MS: u64 = 16;

/// The pages of the collections of one key.
#[derive(Clone, Debug, Default)]
pub(super) struct Pages {
    pub(super) weight: Weight,
    /// The key of the page that is deleted first; `None` once that page is gone, or if there are no
    /// pages.
    anchor: Option<Key>,
}

#[derive(Debug, Default)]
pub(super) struct Collecting {
    /// The pages of each evicted key, with the time until which they count as about to be freed.
    pages: Vec<(Pages, Mono)>,
    next_poll: Mono,
}

impl Pages {
    pub(super) fn of(view: &ShardView, key: &Key, object: &Object) -> Self {
        let partitions = view.layout().map_or(1, |layout| layout.partitions);
        let (tokens, mut pages) =
            (key.token.partition(partitions).tokens(partitions), Self::default());
        for entry in &object.entries {
            let Some(head) = Head::of(entry) else { continue };
            let bytes = head.inline_bytes(Kind::of(entry));
            let leaves = bytes.div_ceil(COLLECTION_PAGE_BYTES).min(head.lengths.iter().sum());
            pages.weight.add(Weight { keys: 1 + leaves as u64, bytes: bytes as u64 });
            pages.anchor = Some(page_key(tokens, head.generation.anchor()));
        }
        pages
    }
}

impl Collecting {
    pub(super) fn deadline(&self) -> Option<Mono> {
        (!self.pages.is_empty()).then_some(self.next_poll)
    }

    pub(super) fn push(&mut self, pages: Pages, now: Mono) {
        self.pages.extend(pages.anchor.is_some().then(|| (pages, now.plus_ms(TIMEOUT_MS))));
    }

    /// Forgets the pages that have gone, and returns their weight.
    pub(super) fn take_freed(&mut self, table: &mut dyn Table, now: Mono) -> Weight {
        let mut freed = Weight::default();
        if now < self.next_poll {
            return freed;
        }
        self.next_poll = now.plus_ms(POLL_MS);
        for (pages, until) in &mut self.pages {
            let is_gone = |key: &mut Key| {
                table.plain_event(key).is_none()
                    && match table.get(key).0 {
                        Lookup::Found(object) => object.entries.is_empty(),
                        Lookup::Absent | Lookup::Unknown => true,
                        Lookup::Cold => false,
                    }
            };
            if pages.anchor.take_if(is_gone).is_some() {
                *until = now.plus_ms(pages.weight.keys / PAGES_PER_MS);
            }
        }
        self.pages
            .extract_if(.., |page| page.1 <= now)
            .for_each(|(pages, _)| freed.add(pages.weight));
        freed
    }
}
