//! Reads the text of a paged collection for the index, from this replica's own records.
//!
//! An attempt reads the head and its pages in one step, so it sees one state of the store. Records
//! that it finds cold are fetched and kept, and then it is repeated. A put drops the kept copy.

use std::collections::{BTreeMap, BTreeSet};

use super::feed::IndexFeed;
use crate::api::collection::Kind;
use crate::api::collection::paged::{Head, Miss, Paged, read_page};
use crate::api::convergent::chunks::{chunk_key, members_in, searchable};
use crate::api::convergent::spans::{Size, is_split};
use crate::causality::Object;
use crate::hash::{BucketId, Key, PartitionId, Token};
use crate::limits::{COLLECTION_PAGE_BYTES, HIT_COLLECTION_BYTES_MAX, PAGE_KEYS_MAX};
use crate::search::Feed;
use crate::shard::calls::{Context, Reader};
use crate::shard::consensus::page_key;
use crate::shard::replica::{Duty, Lookup};
use crate::shard::replication::convergent::chunks::loader::stored_numbers;
use crate::time::Mono;

/// Maximum concurrent disk reads for one text.
const COLD_READS_MAX: usize = 16;
/// The time that a text may take, in milliseconds.
const TIMEOUT_MS: u64 = 10_000;

/// A text that waits for records from the disk.
#[derive(Debug)]
pub(super) struct TextRead {
    partition: PartitionId,
    /// The index that has asked, and the key in its source.
    index: BucketId,
    key: Key,
    pub(super) deadline: Mono,
    /// The records that are on their way, and those that must be asked for after them.
    fetching: BTreeSet<Key>,
    wanted: BTreeSet<Key>,
    kept: BTreeMap<Key, Lookup>,
}

/// Answers a request of the index, now or later, with one [`Feed::Text`].
pub(super) fn begin(cx: &mut Context<'_>, feed: &mut IndexFeed, partition: PartitionId, key: &Key) {
    let deadline = cx.now.mono.plus_ms(TIMEOUT_MS);
    let (fetching, wanted, kept) = Default::default();
    let (index, key) = (key.bucket, key.moved_to(feed.source(key.bucket)));
    TextRead { partition, index, key, deadline, fetching, wanted, kept }.attempt(cx, feed);
}

/// Takes the records of a token in the step in which they arrived from the disk.
pub(crate) fn on_fetched(cx: &mut Context<'_>, feed: &mut IndexFeed, token: Token) {
    for mut read in std::mem::take(&mut feed.texts) {
        let arrived: Vec<Key> = read.fetching.extract_if(.., |key| key.token == token).collect();
        for key in arrived {
            read.fetch(cx, key);
        }
        while read.fetching.len() < COLD_READS_MAX
            && let Some(key) = read.wanted.pop_first()
        {
            read.fetch(cx, key);
        }
        if read.fetching.is_empty() {
            read.attempt(cx, feed);
        } else {
            feed.texts.push(read);
        }
    }
}

/// Fails the reads that have taken too long.
pub(super) fn on_timer(cx: &mut Context<'_>, feed: &mut IndexFeed) {
    let now = cx.now.mono;
    for read in feed.texts.extract_if(.., |read| read.deadline <= now).collect::<Vec<_>>() {
        feed.push(Feed::Text(read.partition, read.key.moved_to(read.index), None));
    }
}

impl TextRead {
    pub(super) fn on_put(&mut self, key: &Key) {
        self.kept.remove(key);
    }

    fn attempt(mut self, cx: &mut Context<'_>, feed: &mut IndexFeed) {
        let document = match self.object(cx) {
            Err(Miss::Cold) => return feed.texts.push(self),
            result => result.ok().map(|object| feed.document(self.index, &self.key, &object)),
        };
        feed.push(Feed::Text(self.partition, self.key.moved_to(self.index), document));
    }

    /// The key's object, with an excerpt in place of each head. A document index gets the
    /// whole collection instead, unless that is too large.
    fn object(&mut self, cx: &mut Context<'_>) -> Result<Object, Miss> {
        let layout = cx
            .view
            .layout()
            .filter(|_| cx.partitions.able_to(Duty::ServeReads, self.partition).is_some());
        let tokens = self.partition.tokens(layout.ok_or(Miss::Damaged)?.partitions);
        let mut object = self.record(cx, self.key.clone())?;
        if is_split(&object) {
            return self.object_of_chunks(cx, object);
        }
        let takes_whole = self.index != self.key.bucket;
        for entry in object.entries.iter_mut().filter(|entry| Head::of(entry).is_some()) {
            let records = &mut |id| {
                let mut page = self.record(cx, page_key(tokens, id))?;
                Ok(page.entries.pop().map(|newest| newest.payload))
            };
            let mut source = |id| read_page(records, id);
            let head = entry.payload.clone();
            let mut paged = Paged::open(Kind::of(entry), head, COLLECTION_PAGE_BYTES);
            entry.payload = if takes_whole && paged.bytes() <= HIT_COLLECTION_BYTES_MAX {
                paged.inline(&mut source)?
            } else {
                paged.excerpt(&mut source)?
            };
        }
        Ok(object)
    }

    /// The same for a split convergent collection.
    fn object_of_chunks(&mut self, cx: &mut Context<'_>, head: Object) -> Result<Object, Miss> {
        let head = cx
            .partitions
            .able_to(Duty::ServeReads, self.partition)
            .ok_or(Miss::Damaged)?
            .fill_context(self.key.token, head);
        let (mut next, mut members, mut size) = (Some(0), Vec::new(), Size::default());
        while let Some(from) = next.filter(|_| !size.exceeds(HIT_COLLECTION_BYTES_MAX)) {
            let numbers;
            (numbers, next) = stored_numbers(cx.table, &self.key, from, PAGE_KEYS_MAX);
            // Ask for all the cold ones before giving up.
            let chunks: Vec<_> = numbers
                .iter()
                .map(|&number| self.record(cx, chunk_key(&self.key, number)))
                .collect();
            let chunks = chunks.into_iter().collect::<Result<Vec<_>, _>>()?.into_iter();
            let found = members_in(&head, chunks, |number| {
                number >= from && next.is_none_or(|end| number < end)
            });
            size = size.plus(Size::of(&found));
            members.extend(found);
        }
        let entries = searchable(&head, members).into_iter().collect();
        Ok(Object { entries, ..Object::default() })
    }

    fn record(&mut self, cx: &mut Context<'_>, key: Key) -> Result<Object, Miss> {
        let lookup = match self.kept.get(&key) {
            Some(kept) => kept.clone(),
            None if self.fetching.len() < COLD_READS_MAX => {
                cx.loader.get(cx.table, &key, Reader::SearchTexts).0
            }
            None => {
                self.wanted.insert(key);
                return Err(Miss::Cold);
            }
        };
        match lookup {
            Lookup::Found(object) => Ok(object),
            Lookup::Absent => Ok(Object::default()),
            Lookup::Unknown => {
                cx.repairs.add_corrupt(cx.now.mono, key.token, Some(&key));
                Err(Miss::Damaged)
            }
            Lookup::Cold => {
                self.fetching.insert(key);
                Err(Miss::Cold)
            }
        }
    }

    fn fetch(&mut self, cx: &mut Context<'_>, key: Key) {
        match cx.loader.get(cx.table, &key, Reader::SearchTexts).0 {
            Lookup::Cold => drop(self.fetching.insert(key)),
            lookup @ (Lookup::Found(_) | Lookup::Absent | Lookup::Unknown) => {
                self.kept.insert(key, lookup);
            }
        }
    }
}
