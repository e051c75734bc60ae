//! Tells this node's search index about the partitions of a shard and about every change to them.
//!
//! The feed is one queue in the order of the puts, and an item leaves it when its put is durable.
//! Only partitions that the shard may answer for are fed; the index walks the others once they are.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::shown::document;
use super::texts::{self, TextRead};
use crate::api::chunk_owner;
use crate::api::search::fields::FieldChoice;
use crate::api::search::schema::IndexSchema;
use crate::causality::{Object, PartitionClock};
use crate::cluster::Layout;
use crate::hash::{BucketId, Key, PartitionId};
use crate::ordering::CollectMap;
use crate::search::protocol::PageRequest;
use crate::search::{Ask, Document, Feed, Indexing, Job};
use crate::shard::calls::{Context, Event, Next, Operation};
use crate::shard::protocol::{Message, PageOf, Seq};
use crate::shard::replica::{Duty, Partition, Record, has_records};
use crate::shard::replication::full_page;
use crate::time::Mono;

/// The time that a page may take, in milliseconds.
const PAGE_TIMEOUT_MS: u32 = 10_000;
/// How often partitions are checked while some are not ready, in milliseconds.
const RECHECK_MS: u64 = 250;

/// The jobs of one shard for the index.
#[derive(Debug, Default)]
pub(crate) struct IndexFeed {
    /// The layout of the last update.
    layout: Option<Arc<Layout>>,
    /// The buckets that have an index, and the document indexes.
    buckets: BTreeMap<BucketId, Indexing>,
    /// The partitions that are fed; none if no bucket has an index.
    partitions: BTreeSet<PartitionId>,
    /// Each item with the put that must be durable first. It also waits for those before it.
    queue: VecDeque<(Seq, Job)>,
    /// The reads of texts in progress. The index bounds their number.
    pub(super) texts: Vec<TextRead>,
    asks: Vec<Job>,
    recheck_at: Option<Mono>,
}

/// A page that is being read for the index.
#[derive(Debug)]
pub(crate) struct PageOp {
    request: PageRequest,
    deadline: Mono,
}

impl IndexFeed {
    /// Whether the feed needs to see puts.
    pub(crate) fn is_active(&self) -> bool {
        !self.partitions.is_empty() || !self.texts.is_empty()
    }

    pub(crate) fn on_put(&mut self, seq: Seq, record: Record) {
        let Record { key, partition, object, dots, .. } = record;
        self.texts.iter_mut().for_each(|read| read.on_put(&key));
        if self.partitions.contains(&partition) {
            let owner = chunk_owner(&key);
            let shown = owner.as_ref().unwrap_or(&key);
            let indexes = self.buckets.iter().filter(|&(&id, indexing)| {
                indexing.source(id) == shown.bucket && indexing.choice.covers(&shown.bytes)
            });
            let documents = indexes.map(|(&id, _)| match &owner {
                Some(_) => {
                    Document { has_head: true, ..self.document(id, shown, &Object::default()) }
                }
                None => self.document(id, shown, &object),
            });
            self.queue.push_back((seq, Job::Change(partition, dots, documents.collect())));
        }
    }

    /// The clock of a partition gained events that no record carries.
    pub(crate) fn on_adopted(&mut self, seq: Seq, id: PartitionId, clock: PartitionClock) {
        if self.partitions.contains(&id) {
            self.queue.push_back((seq, Job::Clock(id, clock)));
        }
    }

    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.texts.iter().map(|read| read.deadline).chain(self.recheck_at).min()
    }

    /// What the index with the id `index` is told of a stored key.
    pub(super) fn document(&self, index: BucketId, key: &Key, object: &Object) -> Document {
        let rule = self.layout.as_ref().and_then(|layout| layout.buckets.rule(key));
        document(key.moved_to(index), object, rule, self.schema(index).map(|it| it.kind))
    }

    /// The bucket whose keys an index has.
    pub(super) fn source(&self, index: BucketId) -> BucketId {
        self.buckets.get(&index).map_or(index, |indexing| indexing.source(index))
    }

    fn schema(&self, index: BucketId) -> Option<&IndexSchema> {
        self.buckets.get(&index)?.choice.schema.as_deref()
    }

    /// Queues what was read from the store, behind the changes that it reflects.
    pub(super) fn push(&mut self, feed: Feed) {
        self.queue.push_back((Seq(0), Job::Feed(feed)));
    }

    pub(super) fn ask(&mut self, ask: Ask) {
        self.asks.push(Job::Ask(ask));
    }

    pub(crate) fn take(&mut self, durable: Seq) -> Vec<Job> {
        let ready = self.queue.iter().take_while(|(seq, _)| *seq <= durable).count();
        if ready == 0 && self.asks.is_empty() {
            return Vec::new();
        }
        let feed = self.queue.drain(..ready).map(|(_, job)| job);
        feed.chain(self.asks.drain(..)).collect()
    }
}

/// Opens and closes slots of the index, so that it has those of the indexed buckets in the
/// partitions that are ready. O(partitions) if some bucket has an index.
pub(crate) fn update(cx: &mut Context<'_>, feed: &mut IndexFeed) {
    let Some((layout, me)) = cx.view.layout().zip(cx.view.me()) else { return };
    let buckets = layout.extension.indexes.enabled().map(|(id, settings)| {
        let (choice, rules) = (layout.field_choice(id).into(), layout.buckets.digest_of_rules(id));
        (id, Indexing { settings, choice, rules })
    });
    let documents = layout.extension.documents.iter().filter_map(|(source, _, index)| {
        let (schema, rules) = (index.schema(source).ok()?, layout.buckets.digest_of_rules(source));
        let (settings, choice) = (schema.settings(), FieldChoice::of_schema(schema).into());
        Some((index.id(), Indexing { settings, choice, rules }))
    });
    let buckets: BTreeMap<_, _> = buckets.chain(documents).collect_map();
    let old = &*feed;
    // A future replica is fed while it receives its copy, so that it can search once it serves.
    let ids = (0..layout.partitions).map(PartitionId).take_while(|_| !buckets.is_empty());
    let held: Vec<PartitionId> =
        ids.filter(|&id| cx.partitions.belongs_here(id) && layout.holds(me, id)).collect();
    let ready = || {
        held.iter()
            .filter_map(|&id| cx.partitions.owned(id).filter(|owned| owned.may(Duty::ServeReads)))
    };
    let partitions: BTreeSet<PartitionId> = ready().map(Partition::id).collect();
    let mut updates = Vec::new();
    for partition in ready() {
        let (id, newest) = (partition.id(), partition.newest());
        let was_fed = old.partitions.contains(&id);
        if !was_fed {
            updates.push((newest, Job::Clock(id, partition.clock().clone())));
        }
        for (&bucket, indexing) in &buckets {
            if !was_fed || old.buckets.get(&bucket) != Some(indexing) {
                // A corrupt record is not counted, and may be of any bucket that existed.
                let source = indexing.source(bucket);
                let is_new = old.layout.as_ref().is_some_and(|old| !old.buckets.exists(source));
                let is_empty = cx.table.count(id, source) == 0
                    && (is_new || !has_records(cx.table, id.tokens(layout.partitions)));
                let recovered = (newest == Seq(0)).then(|| partition.clock().digest());
                let (slot, indexing) = ((id, bucket), indexing.clone());
                updates
                    .push((newest, Job::Feed(Feed::Open { slot, indexing, is_empty, recovered })));
            }
        }
    }
    for &id in &old.partitions {
        let is_gone =
            |bucket: &&BucketId| !partitions.contains(&id) || !buckets.contains_key(bucket);
        let gone = old.buckets.keys().filter(is_gone);
        updates.extend(gone.map(|&bucket| (Seq(0), Job::Feed(Feed::Close((id, bucket))))));
    }
    let is_waiting = held.len() > partitions.len();
    (feed.buckets, feed.partitions) = (buckets, partitions);
    feed.layout = cx.view.get().and_then(|view| view.layout.clone());
    feed.queue.extend(updates);
    feed.recheck_at = is_waiting.then(|| cx.now.mono.plus_ms(RECHECK_MS));
}

/// Ends reads that take too long, and looks for partitions that have become ready if that is due.
pub(crate) fn on_timer(cx: &mut Context<'_>, feed: &mut IndexFeed) {
    texts::on_timer(cx, feed);
    if feed.recheck_at.is_some_and(|at| at <= cx.now.mono) {
        update(cx, feed);
    }
}

/// Reads a page for the index, as a page of a scan is read.
pub(super) fn read_page(cx: &mut Context<'_>, feed: &IndexFeed, request: PageRequest) {
    let scan = full_page(feed.source(request.bucket), request.from, true);
    let id = cx.operations.open();
    let (call, partition, left_ms) =
        (cx.operations.call(id, 0), request.partition, PAGE_TIMEOUT_MS);
    let message = Message::Page { call, partition, scan, of: PageOf::Bucket, left_ms };
    cx.send_local(Seq(0), message);
    let operation = PageOp { request, deadline: cx.now.mono.plus_ms(u64::from(left_ms)) };
    cx.wait(id, Some(Box::new(operation)));
}

impl Operation for PageOp {
    type Owner = IndexFeed;

    fn wake(&self) -> Mono {
        self.deadline
    }

    fn step(
        self: Box<Self>,
        cx: &mut Context<'_>,
        feed: &mut IndexFeed,
        event: Event,
    ) -> Next<Self> {
        let page = match event {
            Event::Answer(by, Message::PageReply { items, next, refusal, .. })
                if cx.view.is_me(by.from) =>
            {
                let documents = items
                    .iter()
                    .map(|(key, object)| feed.document(self.request.bucket, key, object));
                refusal.is_none().then(|| (documents.collect(), next))
            }
            Event::Timer => None,
            Event::Answer(..) | Event::ViewChange | Event::RingChange => return Some(self),
        };
        // The page is durable by now.
        feed.push(Feed::Page(self.request, page));
        None
    }
}
