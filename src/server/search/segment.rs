//! What is kept in memory about one immutable tantivy segment: its columns, and which of its
//! documents recent searches could see.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use peerage_core::api::search::Embedder;
use peerage_core::api::search::vectors::Metric;
use peerage_core::hash::{BucketId, PartitionId, Token};
use peerage_core::search::protocol::Scope;
use peerage_core::search::{Inventory, Slot, key_id};
use tantivy::columnar::ColumnValues;
use tantivy::schema::{Field, IndexRecordOption};
use tantivy::{DocId, DocSet, SegmentReader, TERMINATED, Term};

use super::columns::Columns;
use super::engine::{DIGEST, Fields, slot_number, slot_of};
use super::graph::{self, GraphSlot, Order};
use super::neighbours::Sketches;
use super::snapshot::Limit;
use super::vectors::{VectorId, Vectors};

/// The number of scopes whose visible documents are remembered: coordinators choose different ones.
const SCOPES_CACHED: usize = 4;

type Column = Arc<dyn ColumnValues<u64>>;

/// One segment, with the deletes of the last commit.
#[derive(Clone)]
pub(super) struct Segment {
    pub(super) reader: SegmentReader,
    key: Field,
    slots: Column,
    pub(super) tokens: Column,
    marks: Column,
    /// The digest of each document's key.
    digests: Column,
    /// When the siblings before a value have expired, in Unix milliseconds.
    starts: Column,
    /// Unix milliseconds; 0 = never.
    expiries: Column,
    /// The number of words plus one; 0 = the value is not UTF-8.
    lengths: Column,
    pub(super) hashes: Column,
    /// The hashes of the texts that are embedded.
    pub(super) embedded: Column,
    /// 1 = the text is only the beginning of its collection.
    cuts: Column,
    /// 1 = some of its fields are not indexed.
    exceeds: Column,
    pub(super) columns: Arc<Columns>,
    pub(super) sketches: Arc<Sketches>,
    /// The graph of each semantic bucket that has enough vectors here.
    pub(super) graphs: BTreeMap<BucketId, GraphSlot>,
    /// Whether the graphs of the sketches have been ordered, and those of the buckets.
    is_ordered: Arc<[AtomicBool; 2]>,
    /// 0 = the value gets no vector; else one plus the number of its embedder.
    embedders: Column,
    /// Documents that may still lack their vector.
    unembedded: Arc<Mutex<Vec<DocId>>>,
    /// The live documents that are not UTF-8.
    binary: Vec<DocId>,
    /// The live documents with fields beyond the limits.
    pub(super) beyond_limits: Vec<DocId>,
    cache: Arc<Mutex<Vec<Arc<Visible>>>>,
    loaded_bytes: usize,
}

/// The documents of a segment that a scope includes: live, unexpired, and text.
pub(super) struct Visible {
    bucket: BucketId,
    partitions: Vec<PartitionId>,
    prefixes: Vec<Bytes>,
    /// The times at which the same documents have expired, in Unix milliseconds.
    valid: std::ops::Range<u64>,
    pub(super) documents: Vec<bool>,
    pub(super) count: u64,
    pub(super) words: u64,
    pub(super) skipped: u64,
    pub(super) beyond_limits: u64,
    /// One of them whose text is cut.
    pub(super) cut: Option<DocId>,
}

impl Segment {
    pub(super) fn new(reader: &SegmentReader, fields: &Fields) -> tantivy::Result<Self> {
        let column = |name| reader.fast_fields().u64(name).map(|it| it.first_or_default_col(0));
        let (lengths, embedders) = (column("length")?, column("embedder")?);
        let (exceeds, mut terms) = (column("exceeds")?, 0);
        for field in [fields.words, fields.stems] {
            terms += reader.inverted_index(field)?.terms().num_terms();
        }
        let unembedded: Vec<DocId> =
            reader.doc_ids_alive().filter(|&doc| embedders.get_val(doc) != 0).collect();
        let (slots, mut embedded) = (column("slot")?, BTreeMap::<BucketId, usize>::new());
        for &doc in &unembedded {
            *embedded.entry(slot_of(slots.get_val(doc)).1).or_default() += 1;
        }
        embedded.retain(|_, count| graph::is_worthwhile(*count));
        let graph_bytes: usize = embedded.values().map(|&count| graph::memory_bytes(count)).sum();
        Ok(Self {
            reader: reader.clone(),
            key: fields.key,
            slots,
            tokens: column("token")?,
            marks: column("mark")?,
            digests: column(DIGEST)?,
            cuts: column("cut")?,
            starts: column("start")?,
            expiries: column("expiry")?,
            hashes: column("hash")?,
            unembedded: Arc::new(Mutex::new(unembedded)),
            binary: reader.doc_ids_alive().filter(|&doc| lengths.get_val(doc) == 0).collect(),
            beyond_limits: reader
                .doc_ids_alive()
                .filter(|&doc| exceeds.get_val(doc) != 0)
                .collect(),
            embedded: column("embedded")?,
            exceeds,
            columns: Arc::default(),
            sketches: Arc::new(Sketches::new(reader, fields)?),
            graphs: embedded.into_keys().map(|bucket| (bucket, GraphSlot::default())).collect(),
            is_ordered: Arc::default(),
            lengths,
            embedders,
            cache: Arc::default(),
            // Columns, field norms and cached scopes by document; the dictionaries by term.
            loaded_bytes: 48 * reader.max_doc() as usize + 12 * terms + graph_bytes,
        })
    }

    pub(super) fn is(&self, reader: &SegmentReader) -> bool {
        self.reader.segment_id() == reader.segment_id()
    }

    /// The same segment in a later commit.
    pub(super) fn with_deletes_of(mut self, reader: &SegmentReader) -> Self {
        if self.reader.num_docs() != reader.num_docs() {
            self.reader = reader.clone();
            self.binary.retain(|&doc| !reader.is_deleted(doc));
            self.beyond_limits.retain(|&doc| !reader.is_deleted(doc));
            self.cache = Arc::default();
        }
        self
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let listed = self.unembedded().capacity() + self.binary.len() + self.beyond_limits.len();
        self.loaded_bytes
            + self.columns.memory_bytes()
            + self.sketches.memory_bytes()
            + size_of::<DocId>() * listed
    }

    pub(super) fn unembedded(&self) -> MutexGuard<'_, Vec<DocId>> {
        self.unembedded.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn partition(&self, doc: DocId) -> PartitionId {
        slot_of(self.slots.get_val(doc)).0
    }

    /// Adds the keys of the slot with this term.
    pub(super) fn add_inventory(&self, slot: &Term, keys: &mut Inventory) -> tantivy::Result<()> {
        let index = self.reader.inverted_index(slot.field())?;
        let Some(mut postings) = index.read_postings(slot, IndexRecordOption::Basic)? else {
            return Ok(());
        };
        while postings.doc() != TERMINATED {
            let doc = postings.doc();
            if !self.reader.is_deleted(doc) {
                let [token, mark] = [&self.tokens, &self.marks].map(|it| it.get_val(doc));
                keys.insert(key_id(Token(token), mark), self.digests.get_val(doc));
            }
            postings.advance();
        }
        Ok(())
    }

    /// The slot of each document.
    pub(super) fn slots(&self) -> impl Iterator<Item = Slot> {
        self.reader.doc_ids_alive().map(|doc| slot_of(self.slots.get_val(doc)))
    }

    /// The number of live values that are not UTF-8.
    pub(super) fn skipped(&self) -> usize {
        self.binary.len()
    }

    /// The vector of a document, if it gets one.
    pub(super) fn vector_id(&self, doc: DocId) -> Option<VectorId> {
        let number = usize::try_from(self.embedders.get_val(doc)).ok()?.checked_sub(1)?;
        Some(VectorId::new(*Embedder::ALL.get(number)?, self.embedded.get_val(doc)))
    }

    pub(super) fn id(&self) -> String {
        self.reader.segment_id().uuid_string()
    }

    /// The graphs that can be built and have not been ordered yet. Those of semantic buckets need
    /// `vectors`, which is `None` while any are being made.
    pub(super) fn take_orders(&self, vectors: Option<&Vectors>) -> Vec<Order> {
        let is_new = |part: usize| !self.is_ordered[part].swap(true, Ordering::Relaxed);
        let mut orders = Vec::new();
        if is_new(0) {
            orders.extend(self.sketches.orders(&self.id()));
        }
        let Some(vectors) = vectors.filter(|_| self.unembedded().is_empty() && is_new(1)) else {
            return orders;
        };
        let order = |(&bucket, slot): (&BucketId, &GraphSlot)| {
            let own = self.reader.doc_ids_alive();
            let own = own.filter(|&doc| slot_of(self.slots.get_val(doc)).1 == bucket);
            let ids = own.filter_map(|doc| Some((doc, self.vector_id(doc)?)));
            let points = ids.map(|(doc, id)| Some(vectors.get(id)?.point(doc)));
            let points = points.collect::<Option<Vec<_>>>().filter(|all| !all.is_empty())?;
            let name = (self.id(), bucket.0.into());
            Some(Order { slot: slot.clone(), name, metric: Metric::Cosine, points })
        };
        orders.extend(self.graphs.iter().filter_map(order));
        orders
    }

    /// O(documents), unless the scope was seen recently and no document has expired since.
    pub(super) fn visible(&self, scope: &Scope, limit: Limit) -> tantivy::Result<Arc<Visible>> {
        let fits = |visible: &&Arc<Visible>| {
            visible.bucket == scope.bucket
                && visible.valid.contains(&scope.unix_ms)
                && visible.partitions == scope.partitions
                && visible.prefixes == scope.prefixes
        };
        let cache = || self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(visible) = cache().iter().find(fits) {
            return Ok(Arc::clone(visible));
        }
        limit.check()?;
        let visible = Arc::new(self.scan(scope, self.with_prefixes(&scope.prefixes)?.as_deref()));
        let mut cache = cache();
        cache.truncate(SCOPES_CACHED - 1);
        cache.insert(0, Arc::clone(&visible));
        Ok(visible)
    }

    /// For each document, whether its key begins with one of the prefixes; `None` without any.
    fn with_prefixes(&self, prefixes: &[Bytes]) -> tantivy::Result<Option<Vec<bool>>> {
        if prefixes.is_empty() {
            return Ok(None);
        }
        let index = self.reader.inverted_index(self.key)?;
        let mut found = vec![false; self.reader.max_doc() as usize];
        for prefix in prefixes {
            let mut keys = index.terms().range().ge(prefix).into_stream()?;
            while keys.advance() && keys.key().starts_with(prefix) {
                let mut postings =
                    index.read_postings_from_terminfo(keys.value(), IndexRecordOption::Basic)?;
                while postings.doc() != TERMINATED {
                    found[postings.doc() as usize] = true;
                    postings.advance();
                }
            }
        }
        Ok(Some(found))
    }

    fn scan(&self, scope: &Scope, has_prefix: Option<&[bool]>) -> Visible {
        let first_slot = slot_number((PartitionId(0), scope.bucket));
        let mut wanted =
            vec![false; scope.partitions.iter().max().map_or(0, |id| usize::from(id.0) + 1)];
        for id in &scope.partitions {
            wanted[usize::from(id.0)] = true;
        }
        let mut visible = Visible {
            bucket: scope.bucket,
            partitions: scope.partitions.clone(),
            prefixes: scope.prefixes.clone(),
            valid: 0..u64::MAX,
            documents: vec![false; self.reader.max_doc() as usize],
            count: 0,
            words: 0,
            skipped: 0,
            beyond_limits: 0,
            cut: None,
        };
        let may_expire = self.expiries.max_value() != 0;
        let [may_be_later, may_be_cut] = [&self.starts, &self.cuts].map(|it| it.max_value() != 0);
        for doc in 0..self.reader.max_doc() {
            let partition = usize::try_from(self.slots.get_val(doc).wrapping_sub(first_slot));
            let is_wanted = partition.is_ok_and(|partition| wanted.get(partition) == Some(&true));
            let is_foreign = has_prefix.is_some_and(|documents| !documents[doc as usize]);
            if !is_wanted || is_foreign || self.reader.is_deleted(doc) {
                continue;
            }
            let start_ms = if may_be_later { self.starts.get_val(doc) } else { 0 };
            if start_ms > scope.unix_ms {
                visible.valid.end = visible.valid.end.min(start_ms);
                continue;
            }
            visible.valid.start = visible.valid.start.max(start_ms);
            match if may_expire { self.expiries.get_val(doc) } else { 0 } {
                0 => {}
                at if at > scope.unix_ms => visible.valid.end = visible.valid.end.min(at),
                at => {
                    visible.valid.start = visible.valid.start.max(at);
                    continue;
                }
            }
            match self.lengths.get_val(doc).checked_sub(1) {
                Some(words) => {
                    visible.documents[doc as usize] = true;
                    visible.count += 1;
                    visible.cut =
                        visible.cut.or((may_be_cut && self.cuts.get_val(doc) != 0).then_some(doc));
                    visible.words += words;
                    visible.beyond_limits += self.exceeds.get_val(doc);
                }
                None => visible.skipped += 1,
            }
        }
        visible
    }
}

impl Visible {
    pub(super) fn contains(&self, doc: DocId) -> bool {
        self.documents[doc as usize]
    }
}
