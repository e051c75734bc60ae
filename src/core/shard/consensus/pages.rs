//! The records that hold the pages of collections. Only the log writes them, and only its leader
//! reads them for requests, from its own store. Every replica reads them for its search index.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::env::Env;
use crate::api::collection::paged::{Miss, PageId, Patched};
use crate::causality::{ActorExt, Object};
use crate::hash::{Key, Token};
use crate::marks::sometimes;
use crate::planted::{ExtraBug, planted};
use crate::shard::calls::{COLD_READS_MAX, Fetch};
use crate::shard::protocol::{PAGE_BUCKET, spread};
use crate::shard::replica::is_in_index;

/// The most that a leader keeps of the pages that its requests have loaded.
const KEPT_BYTES_MAX: usize = 32 * 1024;

/// Pages by their ids; `None` is one that does not exist.
pub(super) type Pages = BTreeMap<PageId, Option<Bytes>>;

/// The pages that one request has found cold. It keeps them, so that it cannot miss them again.
#[derive(Debug, Default)]
pub(super) struct ColdPages {
    wanted: BTreeSet<PageId>,
    loaded: Pages,
    /// The bytes that were loaded.
    pub(super) bytes: usize,
    /// Whether it waits for the repair of a corrupt page.
    pub(super) awaits_repair: bool,
}

impl ColdPages {
    pub(super) fn is_waiting(&self) -> bool {
        !self.wanted.is_empty()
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

    /// Keeps a few pages that a request has loaded. Once they are too many, it starts again.
    pub(super) fn keep(&mut self, request: &Self) {
        if (1..=KEPT_BYTES_MAX).contains(&request.bytes) {
            self.share(request);
            if self.bytes > KEPT_BYTES_MAX {
                *self = Self::default();
            }
        }
    }

    /// Takes the pages that another has loaded.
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

/// The stored pages that the requests of one round have read.
#[derive(Debug, Default)]
pub(super) struct ReadPages(BTreeMap<PageId, Patched>);

impl ReadPages {
    pub(super) fn read(
        &mut self,
        env: &mut Env<'_, '_>,
        cold: &mut ColdPages,
        id: PageId,
    ) -> Result<Option<Bytes>, Miss> {
        if let Some(read) = self.0.get(&id) {
            return Ok(Some(read.page.clone()));
        }
        let read = Patched::read(&mut |id| cold.read(env, id), id)?;
        Ok(read.map(|read| self.0.entry(id).or_insert(read).page.clone()))
    }

    /// The records that store the pages which the round has written.
    pub(super) fn records(&self, env: &mut Env<'_, '_>, written: Pages) -> Pages {
        if written.is_empty() || !env.cx.view.has_level_4() {
            return written;
        }
        let mut records = Pages::new();
        for (id, page) in written {
            if let Some(patch_id) = id.patch() {
                // A small page is not worth a second entry in the index.
                let large = page.as_ref().filter(|page| page.len() > env.page_bytes / 8);
                if let Some(patch) = large.and_then(|page| self.0.get(&id)?.patch_to(page)) {
                    sometimes!("a change of a page was written as a patch");
                    records.insert(patch_id, Some(patch));
                    continue;
                }
                let token = env.page_key(patch_id).token;
                if is_in_index(env.cx.table, token) && !planted(ExtraBug::PatchOutlivesPage) {
                    records.insert(patch_id, None);
                }
            }
            records.insert(id, page);
        }
        records
    }
}

pub(crate) fn page_key(tokens: (Token, Token), id: PageId) -> Key {
    spread(tokens, Key::new(PAGE_BUCKET, id.encode()))
}

impl Env<'_, '_> {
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
            Fetch::Found(mut object) => Fetch::Found(object.entries.pop().map(|it| it.payload)),
            Fetch::Waiting => Fetch::Waiting,
            Fetch::Corrupt => Fetch::Corrupt,
        }
    }
}
