//! The bounded queues between the shards and the index.
//!
//! Each bucket has its own, and they take turns, so a bucket that is written faster than it is
//! indexed holds up no other. Writes never wait for the index. A change that does not fit is
//! dropped, and a marker in its place makes the index compare that slot with the store.
//!
//! A fresh read joins the queue of its bucket, and so follows every change that is in the clocks
//! here when it arrives. Other requests overtake the changes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::Document;
use super::protocol::{Asker, Clocks, IndexRequest, PageRequest};
use crate::api::search::IndexSettings;
use crate::api::search::fields::FieldChoice;
use crate::causality::{Dots, PartitionClock};
use crate::hash::{BucketId, Key, PartitionId, Token};
use crate::limits::{INDEX_REQUESTS_MAX, INDEX_SLICE_BYTES, SEARCH_BUCKETS_MAX};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::time::Mono;

/// The keys of one bucket in one partition: the unit in which an index is built and searched.
pub type Slot = (PartitionId, BucketId);

/// What a shard hands to the index. News about durable data come in the order of its puts.
#[derive(Debug)]
pub enum Job {
    /// The whole clock of a partition. The dots of later changes keep it up to date.
    Clock(PartitionId, PartitionClock),
    /// A record was stored. It has a document for each index that has its key.
    Change(PartitionId, Dots, Vec<Document>),
    Feed(Feed),
    Ask(Ask),
}

/// News about one slot.
#[derive(Debug)]
pub enum Feed {
    /// From now on the shard feeds every change of a slot.
    Open {
        slot: Slot,
        indexing: Indexing,
        /// The slot has no keys.
        is_empty: bool,
        /// The digest of the partition's clock, if nothing was written since the node started.
        recovered: Option<u64>,
    },
    /// The node no longer answers for a slot.
    Close(Slot),
    Change(PartitionId, Document),
    /// Changes were dropped because the queue was full.
    Lost(Slot),
    /// A page of a walk, and where the next one begins; `None` = it could not be read.
    Page(PageRequest, Option<(Vec<Document>, Option<Token>)>),
    /// A key with the text of its paged collection; `None` = it could not be read.
    Text(PartitionId, Key, Option<Document>),
}

/// How a bucket is indexed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Indexing {
    pub(crate) settings: IndexSettings,
    pub(crate) choice: Arc<FieldChoice>,
    /// Identifies the rules by which the bucket merges siblings.
    pub(crate) rules: u64,
}

/// A request of a coordinator.
#[derive(Debug)]
pub struct Ask {
    pub(crate) asker: Asker,
    pub(crate) deadline: Mono,
    pub(crate) request: IndexRequest,
}

/// One slice of work: first the feed, then the requests.
#[derive(Debug, Default)]
pub struct Work {
    pub(super) feed: Vec<Feed>,
    pub(super) asks: Vec<Ask>,
}

/// The queues of one node.
#[derive(Debug, Default)]
pub struct Inbox {
    /// The events of all changes that have arrived.
    clocks: Clocks,
    queues: BTreeMap<BucketId, Queue>,
    bytes_max: usize,
    /// The requests that wait for no change.
    unordered: Vec<Ask>,
}

#[derive(Debug, Default)]
struct Queue {
    feed: VecDeque<Feed>,
    /// The number of items ever taken, which is the position of the first one in `feed`.
    taken: usize,
    bytes: usize,
    /// The partitions whose further changes a queued [`Feed::Lost`] absorbs.
    lost: BTreeSet<PartitionId>,
    /// Each with the position up to which the feed must be taken first.
    asks: Vec<(usize, Ask)>,
}

impl Indexing {
    /// The bucket whose keys it has, if its own id is `id`.
    pub(crate) fn source(&self, id: BucketId) -> BucketId {
        self.choice.schema.as_ref().map_or(id, |schema| schema.source)
    }
}

impl Feed {
    fn bucket(&self) -> BucketId {
        match self {
            Self::Open { slot, .. } | Self::Close(slot) | Self::Lost(slot) => slot.1,
            Self::Change(_, Document { key, .. }) | Self::Text(_, key, _) => key.bucket,
            Self::Page(request, _) => request.bucket,
        }
    }

    fn bytes(&self) -> usize {
        let documents = match self {
            Self::Change(_, document) => std::slice::from_ref(document),
            Self::Text(_, _, document) => document.as_slice(),
            Self::Page(_, Some((documents, _))) => documents,
            Self::Open { .. } | Self::Close(_) | Self::Lost(_) | Self::Page(_, None) => &[],
        };
        size_of::<Self>() + documents.iter().map(Document::bytes).sum::<usize>()
    }
}

impl Inbox {
    /// Queues that drop changes while they hold `bytes_max` bytes, except within the equal share
    /// that each bucket has beyond that. Other items are never dropped: the number of slots, walks
    /// and texts bounds them.
    pub fn new(bytes_max: usize) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    pub fn push(&mut self, job: Job) {
        match job {
            Job::Clock(partition, clock) => drop(self.clocks.insert(partition, clock)),
            Job::Change(partition, dots, documents) => {
                if let Some(clock) = self.clocks.get_mut(&partition) {
                    dots.into_iter().for_each(|dot| clock.add(dot));
                }
                for document in documents {
                    self.push_change(partition, document);
                }
            }
            Job::Feed(feed) => self.queues.entry(feed.bucket()).or_default().push(feed),
            Job::Ask(ask) => self.push_ask(ask),
        }
    }

    /// Takes a slice of each queue, and the requests that need no more of it.
    pub fn take(&mut self) -> Work {
        let mut work = Work { feed: Vec::new(), asks: std::mem::take(&mut self.unordered) };
        let slice_bytes = INDEX_SLICE_BYTES / self.queues.len().max(1);
        self.queues.retain(|_, queue| {
            queue.take(slice_bytes, &mut work);
            !queue.feed.is_empty()
        });
        work
    }

    pub fn is_empty(&self) -> bool {
        self.queues.is_empty() && self.unordered.is_empty()
    }

    /// The number of changes and other items that wait.
    pub fn backlog(&self) -> usize {
        self.queues.values().map(|queue| queue.feed.len()).sum()
    }

    pub fn bytes(&self) -> usize {
        self.queues.values().map(|queue| queue.bytes).sum()
    }

    pub(super) fn clocks(&self) -> &Clocks {
        &self.clocks
    }

    fn push_change(&mut self, partition: PartitionId, document: Document) {
        let (bucket, is_full) = (document.key.bucket, self.bytes() >= self.bytes_max);
        let queue = self.queues.entry(bucket).or_default();
        if queue.lost.contains(&partition) {
            return;
        }
        if !is_full || queue.bytes <= self.bytes_max / SEARCH_BUCKETS_MAX {
            return queue.push(Feed::Change(partition, document));
        }
        sometimes!("the queue of a search index overflowed");
        if !planted(Bug::IndexOverflowForgotten) {
            queue.lost.insert(partition);
            queue.push(Feed::Lost((partition, bucket)));
        }
    }

    fn push_ask(&mut self, mut ask: Ask) {
        let ordered: usize = self.queues.values().map(|queue| queue.asks.len()).sum();
        if ordered + self.unordered.len() >= INDEX_REQUESTS_MAX {
            // The coordinator takes the silence for an overload, and asks another replica.
            return;
        }
        let IndexRequest::Read(read) = &mut ask.request else { return self.unordered.push(ask) };
        read.wanted.retain(|id, wanted| {
            self.clocks.get(id).is_none_or(|clock| clock.lacks(wanted) > 0)
                && !planted(Bug::SearchIgnoresClocks)
        });
        match self.queues.get_mut(&read.scope.bucket).filter(|_| read.fresh) {
            Some(queue) => queue.asks.push((queue.taken + queue.feed.len(), ask)),
            None => self.unordered.push(ask),
        }
    }
}

impl Queue {
    fn push(&mut self, feed: Feed) {
        if let Feed::Open { slot, .. } = &feed {
            // It replaces what an earlier marker did, so later losses need a new one.
            self.lost.remove(&slot.0);
        }
        self.bytes += feed.bytes();
        self.feed.push_back(feed);
    }

    fn take(&mut self, slice_bytes: usize, work: &mut Work) {
        let bytes_left = self.bytes.saturating_sub(slice_bytes);
        while self.bytes > bytes_left
            && let Some(feed) = self.feed.pop_front()
        {
            if let Feed::Lost((partition, _)) = &feed {
                self.lost.remove(partition);
            }
            self.taken += 1;
            self.bytes -= feed.bytes();
            work.feed.push(feed);
        }
        let ready = self.asks.extract_if(.., |(after, _)| *after <= self.taken);
        work.asks.extend(ready.map(|(_, ask)| ask));
    }
}
