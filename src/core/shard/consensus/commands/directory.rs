//! The directory of a partition's pages, and the log's side of their garbage collection.
//!
//! A plain write or an expiry can remove the head of a collection without the log. So the directory
//! names the key that owns each generation, and the collector (`collector.rs`) has the leader check
//! those keys. A generation that no version names becomes garbage, which later entries delete from
//! the top down. The directory is a collection itself, whose value is a page.

use bytes::Bytes;

use super::workspace::Workspace;
use crate::api::collection::paged::{
    Generation, Head, Miss, PageId, PageSource, Paged, Place, StoredPage,
};
use crate::api::collection::{Kind, Pair, Tree};
use crate::api::internal::Swept;
use crate::causality::Dot;
use crate::hash::Key;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::protocol::consensus::Sweep;
use crate::shard::protocol::encode;

/// The tree that maps the anchor of each generation to the key that owns it.
const OWNERS: Tree = Tree(0);
/// The tree of pages that are to be deleted with everything below them. Its values are empty.
const GARBAGE: Tree = Tree(1);

/// The most keys that one sweep request checks: when it names its keys, and when it does not.
pub(crate) const OWNERS_MAX: usize = 256;
const UNNAMED_OWNERS_MAX: usize = 32;
/// The pages that one request reads, and after how many deletions it stops.
const GARBAGE_READS_MAX: usize = 128;
const DELETIONS_MAX: usize = 1_024;

/// The anchor of a generation, and the key that owns it.
type Owner = (PageId, Key);

/// The open directory.
pub(super) struct Directory<'a> {
    trees: Paged,
    source: &'a mut PageSource<'a>,
    /// The pages that the collector deletes.
    deleted: Vec<PageId>,
}

impl Directory<'_> {
    /// Lets `work` change the directory. After an error nothing has changed.
    pub(super) fn update<R>(
        workspace: &mut Workspace,
        store: &mut PageSource<'_>,
        mut work: impl FnMut(&mut Directory<'_>) -> Result<R, Miss>,
    ) -> Result<R, Miss> {
        let source = &mut |id| workspace.page(store, id);
        let stored = source(PageId::DIRECTORY);
        let mut attempt = |value: Option<StoredPage>| {
            let payload = value.map(|page| page.bytes().clone());
            let trees = Paged::open(Kind::List, payload.unwrap_or_default(), workspace.page_bytes);
            let mut directory = Directory { trees, source: &mut *source, deleted: Vec::new() };
            work(&mut directory).map(|result| (result, directory.trees, directory.deleted))
        };
        let (result, mut trees, deleted) = match stored.and_then(&mut attempt) {
            // Starting again may leak pages, but keeps the partition's collections writable.
            Err(Miss::Damaged) => attempt(None)?,
            other => other?,
        };
        if trees.unchanged().is_none() {
            let is_empty = trees.is_empty();
            let payload = if trees.needs_pages(u64::MAX) {
                let next = Dot { seq: workspace.last().seq + 1, ..workspace.last() };
                let sealed = trees.seal(Generation::of_directory(next));
                workspace.put_pages(sealed.pages);
                sealed.head
            } else {
                trees.inline(&mut |_| Err(Miss::Cold))?
            };
            let value = (!is_empty).then(|| StoredPage::decode(PageId::DIRECTORY, payload));
            workspace.put_pages([(PageId::DIRECTORY, value)]);
        }
        workspace.put_pages(deleted.into_iter().map(|id| (id, None)));
        Ok(result)
    }

    /// Records the keys that now own some generations, and the pages that are no longer used.
    #[inline]
    pub(super) fn add(
        workspace: &mut Workspace,
        store: &mut PageSource<'_>,
        owners: &[(Generation, Key)],
        garbage: &[PageId],
    ) -> Result<(), Miss> {
        if owners.is_empty() && garbage.is_empty() {
            return Ok(());
        }
        Self::update(workspace, store, |directory| {
            owners
                .iter()
                .try_for_each(|(generation, key)| directory.set_owner(*generation, key))?;
            garbage.iter().try_for_each(|&id| directory.add_garbage(id))
        })
    }

    fn set_owner(&mut self, generation: Generation, key: &Key) -> Result<(), Miss> {
        self.put(OWNERS, &(generation.anchor().encode(), encode(key)))
    }

    fn add_garbage(&mut self, id: PageId) -> Result<(), Miss> {
        self.put(GARBAGE, &(id.encode(), Bytes::new()))
    }

    fn put(&mut self, tree: Tree, pair: &Pair) -> Result<(), Miss> {
        self.trees.put(self.source, tree, (Place::Key(&pair.0), (&pair.0, &pair.1))).map(drop)
    }

    /// Deletes some garbage. The inner pages below it become garbage in turn.
    fn delete_garbage(&mut self) -> Result<(), Miss> {
        let mut garbage = self.trees.range(self.source, GARBAGE, 0..GARBAGE_READS_MAX)?;
        // Cold pages are asked for all at once, and do not hold up the others.
        garbage.retain(|(name, _)| {
            PageId::decode(name).map(&mut *self.source) != Some(Err(Miss::Cold))
        });
        if garbage.is_empty() {
            return Err(Miss::Cold);
        }
        for (name, _) in garbage {
            if self.deleted.len() >= DELETIONS_MAX {
                break;
            }
            self.trees.remove(self.source, GARBAGE, &name)?;
            let Some(id) = PageId::decode(&name) else { continue };
            // What lies below a lost page cannot be found any more.
            let page = match (self.source)(id) {
                Err(Miss::Damaged) => None,
                page => page?,
            };
            for (child, is_leaf) in page.into_iter().flat_map(|page| page.children(id)) {
                if planted(Bug::CollectorSkipsLeaves) && is_leaf {
                    continue;
                }
                if is_leaf {
                    self.deleted.push(child);
                } else {
                    self.add_garbage(child)?;
                }
            }
            self.deleted.push(id);
        }
        sometimes!("the collector deleted pages");
        Ok(())
    }

    /// Some generations from a position on with their keys, and the position after them.
    fn owners(&mut self, from: &[u8], count: usize) -> Result<(Vec<Owner>, Option<Bytes>), Miss> {
        let start = self.trees.rank(self.source, OWNERS, from)?;
        let mut pairs = self.trees.range(self.source, OWNERS, start..start + count + 1)?;
        let next = pairs.split_off(count.min(pairs.len())).pop().map(|(name, _)| name);
        let owner = |(name, key): &Pair| PageId::decode(name).zip(postcard::from_bytes(key).ok());
        Ok((pairs.iter().filter_map(owner).collect(), next))
    }
}

/// Whether a sweep, which found no garbage, has dealt with a generation of this key.
pub(crate) fn has_checked(sweep: &Sweep, swept: &Swept, generation: Generation, key: &Key) -> bool {
    sweep.keys.contains(key) && {
        let name = generation.anchor().encode();
        name >= sweep.from && swept.next.as_ref().is_none_or(|next| name < *next)
    }
}

/// Deletes garbage if there is some, and otherwise checks the next owners. Returns `None` if the
/// sweep has gained keys that the next round must read. What the sweep saw of its keys must be made
/// permanent.
pub(crate) fn run_sweep(
    sweep: &mut Sweep,
    workspace: &mut Workspace,
    store: &mut PageSource<'_>,
    is_skipped: impl Fn(&Key) -> bool,
) -> Result<Option<Swept>, Miss> {
    let count = sweep.keys.len().clamp(UNNAMED_OWNERS_MAX, OWNERS_MAX);
    let found = Directory::update(workspace, store, |directory| {
        if directory.trees.len(GARBAGE) > 0 {
            directory.delete_garbage().map(|()| None)
        } else {
            directory.owners(&sweep.from, count).map(Some)
        }
    })?;
    let Some((mut owners, next)) = found else {
        return Ok(Some(Swept { next: Some(sweep.from.clone()), found_garbage: true }));
    };
    if sweep.keys.is_empty() && !owners.is_empty() {
        sweep.keys = owners.into_iter().map(|(_, key)| key).collect();
        return Ok(None);
    }
    // An owner that has changed since the keys were chosen waits for the next sweep.
    owners.retain(|(anchor, key)| {
        sweep.keys.contains(key) && !is_skipped(key) && !workspace.names(key, anchor.generation)
    });
    Directory::update(workspace, store, |directory| {
        owners.iter().try_for_each(|&(anchor, _)| {
            let owner = directory.trees.remove(directory.source, OWNERS, &anchor.encode())?;
            owner.map_or(Ok(()), |_| directory.add_garbage(anchor))
        })
    })?;
    let found_garbage = !owners.is_empty();
    Ok(Some(Swept {
        next: if found_garbage { Some(sweep.from.clone()) } else { next },
        found_garbage,
    }))
}

impl Workspace {
    /// Whether a version of a key that has not expired is a head of this generation.
    fn names(&self, key: &Key, generation: Generation) -> bool {
        let versions =
            self.object(key).entries.iter().filter(|entry| !entry.is_expired(self.unix_ms));
        versions.filter_map(Head::of).any(|head| head.generation == generation)
    }
}
