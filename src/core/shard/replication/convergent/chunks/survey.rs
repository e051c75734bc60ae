//! Finds the collections that have chunks in a partition, when a shard takes it over. It walks the
//! index, and reads one chunk of each collection for the name of its key.

use crate::api::chunk_owner;
use crate::api::convergent::chunks::first_token;
use crate::hash::Token;
use crate::shard::calls::{Context, Reader};
use crate::shard::replica::Lookup;

/// The index entries of one slice.
const SLICE_ENTRIES: usize = 1_024;

#[derive(Debug)]
pub(super) struct Survey {
    next: Option<Token>,
    last: Token,
    /// Names the collection that the survey found last.
    found: Option<Token>,
}

impl Survey {
    pub(super) fn new((first, last): (Token, Token)) -> Self {
        Self { next: Some(first), last, found: None }
    }

    pub(super) fn is_done(&self) -> bool {
        self.next.is_none()
    }

    /// Examines one slice, up to the first record that is not in memory.
    pub(super) fn advance(&mut self, cx: &mut Context<'_>) {
        let Some(next) = self.next else { return };
        let mut entries = Vec::new();
        cx.table.page(next, self.last, SLICE_ENTRIES, &mut entries);
        for entry in &entries {
            let collection = first_token(entry.token);
            if collection.is_none() || collection == self.found {
                continue;
            }
            let Some((key, lookup)) = cx.loader.read(cx.table, entry, Reader::ChunkSweeper).0
            else {
                continue;
            };
            if lookup == Lookup::Cold {
                self.next = Some(entry.token);
                return;
            } else if let Some(owner) = chunk_owner(&key) {
                self.found = collection;
                cx.partitions.chunked.changed.push((owner, false));
            }
        }
        self.next = entries
            .last()
            .filter(|entry| entry.token < self.last)
            .map(|entry| Token(entry.token.0 + 1));
    }
}
