//! The keys and pages that one attempt has fetched, and those that it still needs.
//!
//! Two partitions may use the same generation for different collections, and the evaluator names a
//! page only by its id. So each head gets an *alias* in place of its generation while it is here.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::api::collection::paged::{Generation, Head, Miss, PageId, StoredPage};
use crate::api::{Fault, Read};
use crate::causality::Dot;
use crate::hash::{Key, PartitionId};
use crate::limits::{SCRIPT_KEYS_MAX, SPANNING_READ_BYTES_MAX};
use crate::redis::aborted;
use crate::redis::eval::Stored;
use crate::redis::transaction::too_many_script_keys;
use crate::shard::protocol::steps::{Fetched, KeyValue, Version, Wanted};

#[derive(Debug, Default)]
pub(super) struct Fetches {
    pub(super) partitions: u16,
    pub(super) keys: BTreeMap<Key, FetchedKey>,
    /// The results of `Wanted::Reads`.
    pub(super) reads: BTreeMap<Key, Read>,
    pages: BTreeMap<(PartitionId, PageId), Option<StoredPage>>,
    /// The key and the real generation for each alias.
    aliases: BTreeMap<Generation, (Key, Generation)>,
    needs: BTreeMap<PartitionId, Need>,
    /// The first key that each run has missed.
    pub(super) misses: Vec<Key>,
    pub(super) bytes: usize,
    /// The latest time that a leader has reported.
    pub(super) unix_ms: u64,
}

#[derive(Debug)]
pub(super) struct FetchedKey {
    /// Empty if the key was [skipped](Fetches::skip).
    pub(super) version: Version,
    pub(super) value: Option<KeyValue>,
}

/// What is still to come from one partition. The keys come first.
#[derive(Debug, Default)]
struct Need {
    keys: BTreeSet<Key>,
    pages: BTreeSet<PageId>,
    /// The keys of those pages.
    owners: BTreeSet<Key>,
}

impl FetchedKey {
    pub(super) fn stored(&self) -> Option<Stored> {
        self.value
            .as_ref()
            .map(|value| Stored::new(value.kind, value.payload.clone(), value.expiry_ms))
    }
}

impl Fetches {
    pub(super) fn new(partitions: u16, keys: impl Iterator<Item = Key>) -> Self {
        let mut fetches = Self { partitions, ..Self::default() };
        keys.for_each(|key| fetches.want(key));
        fetches
    }

    /// Leaves out the partitions that have only `unread` keys, and returns them.
    pub(super) fn skip(&mut self, unread: &BTreeSet<Key>) -> Vec<PartitionId> {
        let mut skipped = Vec::new();
        for (partition, need) in self.needs.extract_if(.., |_, need| need.keys.is_subset(unread)) {
            for key in need.keys {
                self.keys.insert(key, FetchedKey { version: Version::new(), value: None });
            }
            skipped.push(partition);
        }
        skipped
    }

    pub(super) fn partition(&self, key: &Key) -> PartitionId {
        key.token.partition(self.partitions)
    }

    pub(super) fn values(&self) -> impl Iterator<Item = (&Key, Option<Stored>)> {
        self.keys.iter().map(|(key, fetched)| (key, fetched.stored()))
    }

    /// The writes that made the keys what they are.
    pub(super) fn events(&self) -> Vec<(PartitionId, Dot)> {
        let events = self.keys.iter().flat_map(|(key, fetched)| {
            fetched
                .version
                .iter()
                .filter(|dot| dot.seq > 0)
                .map(move |&dot| (self.partition(key), dot))
        });
        events.collect()
    }

    pub(super) fn is_complete(&self) -> bool {
        self.needs.is_empty()
    }

    /// The number of keys that the attempt has or needs.
    pub(super) fn key_count(&self) -> usize {
        self.keys.len() + self.needs.values().map(|need| need.keys.len()).sum::<usize>()
    }

    pub(super) fn needed_in(&self, partition: PartitionId) -> impl Iterator<Item = &Key> {
        self.needs.get(&partition).into_iter().flat_map(|need| &need.keys)
    }

    /// Asks for the keys that a script has missed. All but the first are guesses.
    pub(super) fn want_missing(&mut self, keys: Vec<Key>) -> Result<(), Fault> {
        let room = SCRIPT_KEYS_MAX.saturating_sub(self.keys.len());
        if room == 0 {
            return Err(too_many_script_keys());
        }
        for (index, key) in keys.into_iter().take(room).enumerate() {
            let key = key.detached();
            self.misses.extend((index == 0).then(|| key.clone()));
            self.want(key);
        }
        Ok(())
    }

    fn want(&mut self, key: Key) {
        self.needs.entry(self.partition(&key)).or_default().keys.insert(key);
    }

    /// The keys and the request of the next read in each partition that has something to give.
    pub(super) fn next_reads(&self, of_keys: &Wanted) -> Vec<(PartitionId, Vec<Key>, Wanted)> {
        let read = |(&partition, need): (&PartitionId, &Need)| {
            if need.keys.is_empty() {
                let pages = Wanted::Pages(need.pages.iter().copied().collect());
                (partition, need.owners.iter().cloned().collect(), pages)
            } else {
                (partition, need.keys.iter().cloned().collect(), of_keys.clone())
            }
        };
        self.needs.iter().map(read).collect()
    }

    /// Takes the answer to a read. Returns `false` if it has pages of another version of a key.
    pub(super) fn add(&mut self, partition: PartitionId, fetched: Fetched) -> Result<bool, Fault> {
        self.unix_ms = self.unix_ms.max(fetched.unix_ms);
        let Some(mut need) = self.needs.remove(&partition) else { return Ok(true) };
        if need.keys.is_empty() {
            let known = need.owners.iter().map(|key| &self.keys[key].version);
            if !known.eq(fetched.keys.iter().map(|(version, _)| version)) {
                return Ok(false);
            }
        }
        for (key, read) in need.keys.iter().zip(fetched.reads) {
            self.bytes += read.siblings.iter().map(|entry| entry.payload.len()).sum::<usize>();
            self.reads.insert(key.clone(), read);
        }
        for (version, value) in fetched.keys {
            let Some(key) = need.keys.pop_first() else { break };
            self.bytes += key.bytes.len() + value.as_ref().map_or(0, |value| value.payload.len());
            let value = value.map(|value| self.with_alias(&key, value));
            self.keys.insert(key, FetchedKey { version, value });
        }
        for (id, page) in fetched.pages {
            need.pages.remove(&id);
            self.bytes += page.as_ref().map_or(0, Bytes::len);
            self.pages.insert((partition, id), page.map(|bytes| StoredPage::decode(id, bytes)));
        }
        if !need.keys.is_empty() || !need.pages.is_empty() {
            self.needs.insert(partition, need);
        }
        if self.bytes > SPANNING_READ_BYTES_MAX {
            return Err(aborted(format!(
                "a transaction across partitions may read at most {SPANNING_READ_BYTES_MAX} bytes; \
                 work in parts, or give its keys one {{tag}}"
            )));
        }
        Ok(true)
    }

    fn with_alias(&mut self, key: &Key, mut value: KeyValue) -> KeyValue {
        if let Some(mut head) = Head::decode(value.kind, &value.payload) {
            let alias = Generation::of_random([0, self.aliases.len() as u64]);
            self.aliases.insert(alias, (key.clone(), head.generation));
            head.generation = alias;
            value.payload = head.encode();
        }
        value
    }

    /// The real generation for an alias, if its pages lie in this partition.
    pub(super) fn generation_in(
        &self,
        partition: PartitionId,
        alias: Generation,
    ) -> Option<Generation> {
        let (owner, generation) = self.aliases.get(&alias)?;
        (self.partition(owner) == partition).then_some(*generation)
    }

    /// A page by its alias. One that has not been fetched is added to `cold`.
    pub(super) fn page(
        &self,
        id: PageId,
        cold: &mut BTreeSet<PageId>,
    ) -> Result<Option<StoredPage>, Miss> {
        let (owner, generation) = self.aliases.get(&id.generation).ok_or(Miss::Damaged)?;
        let name = (self.partition(owner), PageId { generation: *generation, ..id });
        self.pages.get(&name).cloned().ok_or_else(|| {
            cold.insert(id);
            Miss::Cold
        })
    }

    /// Asks for the pages that [`Self::page`] has found cold.
    pub(super) fn want_pages(&mut self, cold: BTreeSet<PageId>) {
        for id in cold {
            let (owner, generation) = self.aliases[&id.generation].clone();
            let need = self.needs.entry(self.partition(&owner)).or_default();
            need.pages.insert(PageId { generation, ..id });
            need.owners.insert(owner);
        }
    }
}
