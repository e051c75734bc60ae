//! The pages that the commands of one entry read and write. Each is stored once for all of them.

use super::directory::Directory;
use super::workspace::{Effects, Workspace};
use crate::api::collection::Kind;
use crate::api::collection::paged::{
    Generation, Head, Miss, PageId, PageSource, Paged, StoredPage,
};
use crate::api::{Fault, Reply};
use crate::causality::{Dot, Entry};
use crate::hash::{Key, PartitionId};
use crate::limits::{HIT_COLLECTION_BYTES_MAX, WHOLE_COLLECTION_BYTES_MAX};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::redis::eval::{Effect, Stop};

/// The bytes of a collection that are copied in one step.
const STEP_BYTES: usize = 8;

impl Workspace {
    /// A page as the commands so far have left it. `store` has the state before the entry.
    pub(crate) fn page(
        &self,
        store: &mut PageSource<'_>,
        id: PageId,
    ) -> Result<Option<StoredPage>, Miss> {
        self.pages.get(&id).map_or_else(|| store(id), |page| Ok(page.clone()))
    }

    /// Writes pages, and with `None` deletes them.
    pub(super) fn put_pages(
        &mut self,
        pages: impl IntoIterator<Item = (PageId, Option<StoredPage>)>,
    ) {
        let size = |page: Option<&StoredPage>| {
            size_of::<Key>() + page.map_or(0, |page| page.bytes().len())
        };
        for (id, page) in pages {
            self.bytes += size(page.as_ref());
            self.bytes -= self.pages.insert(id, page).map_or(0, |old| size(old.as_ref()));
        }
    }

    /// Like [`Workspace::commit`], for effects that may concern paged collections.
    pub(super) fn commit_with_pages(
        &mut self,
        store: &mut PageSource<'_>,
        mut effects: Effects,
    ) -> Result<Vec<(PartitionId, Dot)>, Stop> {
        self.check_room(&effects)?;
        let (mut pages, mut owners, mut garbage) = (Vec::new(), Vec::new(), Vec::new());
        for (seq, (key, effect)) in (self.last().seq + 1..).zip(&mut effects) {
            *effect = match std::mem::replace(effect, Effect::DELETE) {
                Effect::StoreInPages { collection, expiry_ms } => {
                    let kind = collection.kind();
                    let mut sealed =
                        collection.seal(Generation::of_key(Dot { seq, ..self.last() }));
                    sometimes!("a collection was written in pages");
                    sometimes!(
                        "a range of pages was left to the collector",
                        !sealed.detached.is_empty()
                    );
                    pages.append(&mut sealed.pages);
                    garbage.append(&mut sealed.detached);
                    Effect::Store { kind, payload: sealed.head, expiry_ms, keeps_value: false }
                }
                other @ (Effect::Delete { .. } | Effect::Store { .. }) => other,
            };
            if let Effect::Store { kind, payload, .. } = effect
                && let Some(Head { generation, .. }) = Head::decode(*kind, payload)
                && self
                    .value(key)
                    .and_then(Head::of)
                    .is_none_or(|head| head.generation != generation)
            {
                if planted(Bug::RenameKeepsPageOwner) && pages.is_empty() {
                    continue;
                }
                owners.push((generation, key.clone()));
            }
        }
        Directory::add(self, store, &owners, &garbage)?;
        if !pages.is_empty() {
            self.put_pages(pages);
        }
        Ok(self.apply_all(effects))
    }
}

/// Reads a key, with each paged collection in its inline form, or for search as an excerpt.
pub(crate) fn read_contents(
    workspace: &mut Workspace,
    store: &mut PageSource<'_>,
    key: &Key,
    is_for_search: bool,
) -> Result<Reply, Stop> {
    let mut read = super::read(workspace, key);
    for entry in read.siblings.iter_mut().filter(|entry| Head::of(entry).is_some()) {
        let mut paged = Paged::open(Kind::of(entry), entry.payload.clone(), workspace.page_bytes);
        let bytes = paged.bytes();
        if is_for_search && bytes > HIT_COLLECTION_BYTES_MAX {
            workspace.steps += (HIT_COLLECTION_BYTES_MAX / STEP_BYTES) as u64;
            entry.payload = paged.excerpt(&mut |id| workspace.page(store, id))?;
            continue;
        }
        if bytes > WHOLE_COLLECTION_BYTES_MAX {
            return Err(Fault::collection_too_large(paged.kind(), bytes).into());
        }
        if !workspace.budget.admit_read(0, bytes)? {
            return Err(Stop::Cold);
        }
        workspace.steps += (bytes / STEP_BYTES) as u64;
        entry.payload = paged.inline(&mut |id| workspace.page(store, id))?;
    }
    Ok(Reply::Read(read))
}

/// Deletes some stale names, if a key holds a sorted set with any. Returns whether it has written
/// the key, or `None` if it waits for pages.
pub(crate) fn drop_stale_names(
    workspace: &mut Workspace,
    store: &mut PageSource<'_>,
    key: &Key,
) -> Option<bool> {
    let is_due =
        |entry: &&Entry| Head::of(entry).is_some_and(|head| head.has_stale_names(Kind::of(entry)));
    // The write would replace siblings that no client has seen.
    let value = workspace.value(key).filter(|_| workspace.object(key).entries.len() == 1);
    let Some(Entry { payload, expiry_ms, .. }) = value.filter(is_due).cloned() else {
        return Some(false);
    };
    let mut collection = Box::new(Paged::open(Kind::SortedSet, payload, workspace.page_bytes));
    if let Err(miss) = collection.drop_stale_names(&mut |id| workspace.page(store, id)) {
        return (miss != Miss::Cold).then_some(false);
    }
    sometimes!("the collector deleted stale names");
    let effect = Effect::StoreInPages { collection, expiry_ms };
    // A full node accepts this write too, because the walk as a whole frees space.
    let refusal = workspace.room.refusal.take();
    let result = workspace.commit_with_pages(store, [(key.clone(), effect)].into());
    workspace.room.refusal = refusal;
    Some(result.is_ok())
}
