//! The records that hold the pages of collections. Only the log writes them, and only its leader
//! reads them for requests, from its own store. Every replica reads them for its search index.
//!
//! Pages are ordinary keys of an internal bucket, so replication, repair, compaction and ring
//! changes treat them like other records. A request that needs a page from disk waits for the page
//! and then runs again. A plain write can replace a collection's head, so the collector compares a
//! directory of the pages' owners with a majority's view of those keys (`commands/directory.rs`).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::env::Env;
use super::page_cache::WrittenPages;
use crate::api::collection::paged::{Miss, PageId, Patched, StoredPage, next_patch};
use crate::causality::Object;
use crate::hash::{Key, Token};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::{COLD_READS_MAX, Fetch};
use crate::shard::protocol::{PAGE_BUCKET, spread};
use crate::shard::replica::is_in_index;

/// The most bytes that a leader keeps of the pages that its requests have loaded.
const KEPT_BYTES_MAX: usize = 32 * 1024;

/// Pages by their ids; `None` is one that does not exist.
pub(super) type Pages = BTreeMap<PageId, Option<Bytes>>;

/// The pages that one request had to read from the disk. The request keeps them, so that they
/// cannot be evicted before it runs again.
#[derive(Debug, Default)]
pub(super) struct ColdPages {
    wanted: BTreeSet<PageId>,
    loaded: Pages,
    /// The bytes that were loaded.
    pub(super) bytes: usize,
    /// Whether the request waits for the repair of a corrupt page.
    pub(super) awaits_repair: bool,
    /// Whether the request has turned out to be a large read, which the leader announces.
    pub(super) is_large: bool,
}

impl ColdPages {
    pub(super) fn is_waiting(&self) -> bool {
        !self.wanted.is_empty()
    }

    /// A run has ended for lack of pages. If none is cold, its budget has held them back.
    pub(super) fn on_cold_run(&mut self) {
        self.is_large |= !self.is_waiting();
    }

    /// Reads the record of a page or a patch for a run, and notes it if it is cold.
    pub(super) fn read(
        &mut self,
        env: &mut Env<'_, '_>,
        id: PageId,
    ) -> Result<Option<Bytes>, Miss> {
        if let Some(page) = self.loaded.get(&id) {
            return Ok(page.clone());
        }
        let may_read = self.wanted.len() < COLD_READS_MAX;
        match if may_read { env.fetch_page(id) } else { Fetch::Waiting } {
            Fetch::Found(page) => Ok(page),
            Fetch::Corrupt if env.quorums.is_single() => Err(Miss::Damaged),
            Fetch::Corrupt | Fetch::Waiting => {
                self.wanted.insert(id);
                Err(Miss::Cold)
            }
        }
    }

    /// Takes the wanted pages that are in memory now. `reads` counts those that are on their way.
    pub(super) fn load(&mut self, env: &mut Env<'_, '_>, reads: &mut usize, bytes_max: usize) {
        let mut done = Vec::new();
        self.awaits_repair = false;
        for &id in &self.wanted {
            if *reads == COLD_READS_MAX || self.bytes > bytes_max {
                break;
            }
            match env.fetch_page(id) {
                Fetch::Found(page) => {
                    self.bytes += page.as_ref().map_or(0, Bytes::len);
                    self.loaded.insert(id, page);
                    done.push(id);
                }
                Fetch::Corrupt if env.quorums.is_single() => done.push(id),
                Fetch::Corrupt => (self.awaits_repair, env.is_stalled) = (true, true),
                Fetch::Waiting => *reads += 1,
            }
        }
        for id in &done {
            self.wanted.remove(id);
        }
    }

    /// Keeps a few pages that a request has loaded. Drops all kept pages once they exceed
    /// `KEPT_BYTES_MAX`.
    pub(super) fn keep(&mut self, request: &Self) {
        if (1..=KEPT_BYTES_MAX).contains(&request.bytes) {
            self.share(request);
            if self.bytes > KEPT_BYTES_MAX {
                *self = Self::default();
            }
        }
    }

    /// Takes the pages that `other` has loaded.
    pub(super) fn share(&mut self, other: &Self) {
        for (id, page) in &other.loaded {
            self.wanted.remove(id);
            if self.loaded.insert(*id, page.clone()).is_none() {
                self.bytes += size_of::<PageId>() + page.as_ref().map_or(0, Bytes::len);
            }
        }
    }

    /// Takes the pages that an entry writes, because the store has them only later.
    pub(super) fn on_written(&mut self, written: &Pages) {
        if self.wanted.is_empty() && self.loaded.is_empty() {
            return;
        }
        for (id, page) in written {
            if self.wanted.remove(id) || self.loaded.contains_key(id) {
                self.loaded.insert(*id, page.clone());
            }
        }
    }
}

pub(crate) fn page_key(tokens: (Token, Token), id: PageId) -> Key {
    spread(tokens, Key::new(PAGE_BUCKET, id.encode()))
}

impl Env<'_, '_> {
    /// A page as it was before the current round.
    pub(super) fn read_page(
        &mut self,
        cold: &mut ColdPages,
        id: PageId,
    ) -> Result<Option<StoredPage>, Miss> {
        if let Some(cached) = self.page_cache.get(self.partition, id) {
            return Ok(Some(cached.page.clone()));
        }
        let Some(read) = Patched::read(&mut |id| cold.read(self, id), id)? else { return Ok(None) };
        // A record may be a slice of a much larger buffer of the store.
        let own =
            if read.patch.is_empty() { Bytes::copy_from_slice(&read.page) } else { read.page };
        let (page, patch) = (StoredPage::decode(id, own), Bytes::copy_from_slice(&read.patch));
        self.page_cache.insert(self.partition, id, page.clone(), patch);
        Ok(Some(page))
    }

    /// Puts the pages that a round has written into the cache, and returns their records.
    pub(super) fn seal_pages(&mut self, written: WrittenPages) -> Pages {
        let mut records = Pages::new();
        for (id, page) in written {
            let (patch_id, bytes) = (id.patch(), page.as_ref().map(StoredPage::bytes));
            let patch = patch_id.and(bytes).and_then(|bytes| self.patch_to(id, bytes));
            sometimes!("a change of a page was written as a patch", patch.is_some());
            if patch.is_none() {
                records.insert(id, bytes.cloned());
            }
            if let Some(patch_id) = patch_id
                && (patch.is_some() || self.has_patch(patch_id))
            {
                records.insert(patch_id, patch.clone());
            }
            match page {
                Some(page) => {
                    self.page_cache.insert(self.partition, id, page, patch.unwrap_or_default());
                }
                None => self.page_cache.remove(self.partition, id),
            }
        }
        records
    }

    fn patch_to(&mut self, id: PageId, new: &[u8]) -> Option<Bytes> {
        // A small page is not worth a second entry in the index.
        let old =
            self.page_cache.get(self.partition, id).filter(|_| new.len() > self.page_bytes / 8)?;
        next_patch(&old.patch, old.page.bytes(), new)
    }

    fn has_patch(&mut self, patch_id: PageId) -> bool {
        let token = self.page_key(patch_id).token;
        if planted(Bug::PatchOutlivesPage) {
            return false;
        }
        is_in_index(self.cx.table, token)
    }

    pub(super) fn page_key(&self, id: PageId) -> Key {
        page_key(self.tokens(), id)
    }

    /// What a write of a page replaces. Only logs write pages, so their dots supersede the old
    /// record without reading it.
    pub(super) fn unread_page(&self) -> Object {
        let mut ctx = self.owned().clock().bases();
        ctx.retain(|actor, _| actor.is_log());
        Object { entries: Vec::new(), ctx }
    }

    pub(super) fn fetch_page(&mut self, id: PageId) -> Fetch<Option<Bytes>> {
        match self.fetch(&self.page_key(id), true) {
            // The entries are ordered by their dots, and so as the log wrote them.
            Fetch::Found(mut object) => {
                Fetch::Found(object.entries.pop().map(|entry| entry.payload))
            }
            Fetch::Waiting => Fetch::Waiting,
            Fetch::Corrupt => Fetch::Corrupt,
        }
    }
}
