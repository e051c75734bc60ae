//! The bounded queue between the shards and the index.
//!
//! Writes never wait for the index. A change that does not fit is dropped, and a marker in its
//! place makes the index walk that partition again. Requests overtake queued changes unless they
//! are fresh: those wait for every change that was queued before them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;

use super::protocol::{Asker, IndexRequest, PageRequest};
use crate::api::collection::paged::Head;
use crate::api::collection::searchable;
use crate::api::convergent::entries::merged;
use crate::api::search::IndexSettings;
use crate::api::search::fields::FieldChoice;
use crate::causality::{Dots, Object, PartitionClock, later_expiry_ms};
use crate::hash::{BucketId, Key, PartitionId, Token};
use crate::limits::{INDEX_REQUESTS_MAX, INDEX_SLICE_BYTES};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::time::Mono;

/// The keys of one bucket in one partition: the unit in which an index is built and searched.
pub type Slot = (PartitionId, BucketId);

/// What a shard hands to the index.
#[derive(Debug)]
pub enum Job {
    Feed(Feed),
    Ask(Ask),
}

/// News about durable data, in the order in which each shard stored it.
#[derive(Debug)]
pub enum Feed {
    /// The whole clock of a partition. The dots of later changes keep it up to date.
    Clock(PartitionId, PartitionClock),
    /// From now on the shard feeds every change of a slot.
    Open {
        slot: Slot,
        settings: IndexSettings,
        choice: Arc<FieldChoice>,
        /// The slot has no keys.
        is_empty: bool,
        /// Nothing was written to the partition since the node started.
        is_untouched: bool,
    },
    /// The node no longer answers for a slot.
    Close(Slot),
    /// A record was stored. It has no document if its bucket has no index.
    Change { partition: PartitionId, dots: Dots, document: Option<Document> },
    /// Changes with these dots were dropped because the queue was full.
    Lost(PartitionId, PartitionClock),
    /// A page of a walk, and where the next one begins; `None` = it could not be read.
    Page(PageRequest, Option<(Vec<Document>, Option<Token>)>),
    /// A key with the text of its paged collection; `None` = it could not be read.
    Text(PartitionId, Key, Option<Document>),
}

/// Everything that a key holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Document {
    pub key: Key,
    /// Its distinct values, each with its expiry in Unix milliseconds, or 0. None = deleted.
    pub values: Vec<(Bytes, u64)>,
    /// Whether a value is a paged collection. Only [`Feed::Text`] brings the text of that.
    pub has_head: bool,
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

/// The queue of one node.
#[derive(Debug)]
pub struct Inbox {
    feed: VecDeque<Feed>,
    /// The number of items ever taken, which is the position of the first one in `feed`.
    taken: usize,
    bytes: usize,
    bytes_max: usize,
    /// The position of the queued [`Feed::Lost`] that absorbs further changes of each partition.
    markers: BTreeMap<PartitionId, usize>,
    /// Each with the position up to which the feed must be taken first.
    asks: Vec<(usize, Ask)>,
}

impl Document {
    pub(crate) fn new(key: Key, object: &Object) -> Self {
        let merged = merged(object);
        let entries = merged.as_ref().map_or(&object.entries[..], std::slice::from_ref);
        let mut values: Vec<(Bytes, u64)> = Vec::with_capacity(entries.len());
        for entry in entries.iter().filter(|it| !it.is_metadata() && !object.is_overwritten(it)) {
            let text = searchable(entry);
            let until_ms =
                merged.as_ref().map_or_else(|| object.expiry_ms_of(entry), |it| it.expiry_ms);
            match values.iter_mut().find(|(value, _)| *value == text) {
                // Equal siblings are one document, which lives as long as any of them.
                Some((_, expiry_ms)) => *expiry_ms = later_expiry_ms(*expiry_ms, until_ms),
                None => values.push((text, until_ms)),
            }
        }
        let has_head = entries.iter().any(|entry| Head::of(entry).is_some());
        Self { key, values, has_head }
    }

    fn bytes(&self) -> usize {
        let values: usize = self.values.iter().map(|(value, _)| value.len()).sum();
        size_of::<Self>() + self.key.bytes.len() + values
    }
}

impl Feed {
    fn bytes(&self) -> usize {
        let documents = match self {
            Self::Change { document, .. } | Self::Text(_, _, document) => document.as_slice(),
            Self::Page(_, Some((documents, _))) => documents,
            Self::Clock(..)
            | Self::Open { .. }
            | Self::Close(_)
            | Self::Lost(..)
            | Self::Page(_, None) => &[],
        };
        size_of::<Self>() + documents.iter().map(Document::bytes).sum::<usize>()
    }
}

impl Inbox {
    /// The number of changes and other items that wait.
    pub fn backlog(&self) -> usize {
        self.feed.len()
    }

    /// A queue that drops changes while it holds `bytes_max` bytes. Other items are never dropped:
    /// the number of slots, walks and texts bounds them.
    pub fn new(bytes_max: usize) -> Self {
        let (feed, markers) = (VecDeque::new(), BTreeMap::new());
        Self { feed, taken: 0, bytes: 0, bytes_max, markers, asks: Vec::new() }
    }

    pub fn push(&mut self, job: Job) {
        match job {
            Job::Feed(feed) => self.push_feed(feed),
            // The coordinator takes the silence for an overload, and asks another replica.
            Job::Ask(_) if self.asks.len() >= INDEX_REQUESTS_MAX => {}
            Job::Ask(ask) => {
                let is_ordered = match &ask.request {
                    IndexRequest::Clocks => true,
                    IndexRequest::Read(read) => read.fresh,
                    IndexRequest::Embed(..)
                    | IndexRequest::Describe { .. }
                    | IndexRequest::Rebuild => false,
                };
                self.asks.push((if is_ordered { self.end() } else { 0 }, ask));
            }
        }
    }

    /// Takes a slice of the feed, and the requests that need no more of it.
    pub fn take(&mut self) -> Work {
        let mut work = Work::default();
        let bytes_left = self.bytes.saturating_sub(INDEX_SLICE_BYTES);
        while self.bytes > bytes_left
            && let Some(feed) = self.feed.pop_front()
        {
            if let Feed::Lost(partition, _) = &feed
                && self.markers.get(partition) == Some(&self.taken)
            {
                self.markers.remove(partition);
            }
            self.taken += 1;
            self.bytes -= feed.bytes();
            work.feed.push(feed);
        }
        let taken = self.taken;
        work.asks
            .extend(self.asks.extract_if(.., |(after, _)| *after <= taken).map(|(_, ask)| ask));
        work
    }

    pub fn is_empty(&self) -> bool {
        self.feed.is_empty() && self.asks.is_empty()
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    fn push_feed(&mut self, feed: Feed) {
        match &feed {
            Feed::Change { partition, dots, .. }
                if self.bytes >= self.bytes_max || self.markers.contains_key(partition) =>
            {
                return self.drop_change(*partition, dots);
            }
            // These replace what an earlier marker did, so later losses need a new one.
            Feed::Clock(partition, _) | Feed::Open { slot: (partition, _), .. } => {
                self.markers.remove(partition);
            }
            Feed::Change { .. }
            | Feed::Close(_)
            | Feed::Lost(..)
            | Feed::Page(..)
            | Feed::Text(..) => {}
        }
        self.append(feed);
    }

    fn drop_change(&mut self, partition: PartitionId, dots: &Dots) {
        sometimes!("the queue of a search index overflowed");
        if planted(Bug::IndexOverflowForgotten) {
            return;
        }
        let end = self.end();
        let position = *self.markers.entry(partition).or_insert(end);
        if position == end {
            self.append(Feed::Lost(partition, PartitionClock::new()));
        }
        let Feed::Lost(_, lost) = &mut self.feed[position - self.taken] else {
            unreachable!("the position of a marker holds that marker");
        };
        for &dot in dots {
            lost.add(dot);
        }
    }

    fn append(&mut self, feed: Feed) {
        self.bytes += feed.bytes();
        self.feed.push_back(feed);
    }

    /// The position of the next item.
    fn end(&self) -> usize {
        self.taken + self.feed.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::causality::{Actor, Dot, Entry, NodeTag, Overwrite};
    use crate::time::Hlc;

    #[test]
    fn a_loser_expires_with_its_winner() {
        let dot = |seq| Dot { actor: Actor::new(NodeTag(1), 1), seq };
        let loser = Entry::register(dot(1), Hlc(1), Bytes::from("old"));
        let mut winner = Entry::register(dot(2), Hlc(2), Bytes::from("new"));
        winner.expiry_ms = 100;
        winner.mark_as(Overwrite::AllValues);
        let object = Object { entries: vec![loser, winner], ..Object::default() };
        let document = Document::new(Key::new(BucketId(0), Bytes::from("k")), &object);
        assert_eq!(document.values, [(Bytes::from("old"), 100), (Bytes::from("new"), 100)]);
    }

    #[test]
    fn an_overwritten_value_of_the_log_is_left_out() {
        let dot = |actor| Dot { actor, seq: 1 };
        let loser = Entry::register(dot(Actor::of_log(1)), Hlc(1), Bytes::from("old"));
        let mut winner = Entry::register(dot(Actor::new(NodeTag(1), 1)), Hlc(2), "new".into());
        winner.expiry_ms = 100;
        winner.mark_as(Overwrite::LogValues);
        let object = Object { entries: vec![loser, winner], ..Object::default() };
        assert_eq!(Document::new(Key::plain("k"), &object).values, [(Bytes::from("new"), 100)]);
    }
}
