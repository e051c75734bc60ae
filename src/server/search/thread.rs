//! The index thread: it drives the [`Indexer`], keeps the embedder busy, and publishes progress.
//!
//! Nothing that goes wrong here stops the node. An error or a panic discards the index, which is
//! then rebuilt from the store.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{self, Sender};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use peerage_core::limits::INDEX_QUEUE_BYTES_MAX;
use peerage_core::search::protocol::IndexAnswer;
use peerage_core::search::{Inbox, Indexer, Job, Outgoing, Work};
use peerage_core::shard::{Input, Message, SearchMessage};
use peerage_core::time::Mono;
use peerage_core::wire::IndexStatus;
use tantivy::DocAddress;

use super::embedder::{self, EmbedRequest, Report};
use super::engine::{Engine, text};
use super::graph::Builder;
use super::guarded;
use super::queries::Queries;
use super::segment::Segment;
use super::vectors::{VectorId, Vectors};
use crate::memory::Budget;
use crate::shared::Shared;
use crate::threads::shard::Mail;

/// The most texts that wait for the embedder.
const EMBEDDING_MAX: usize = 2_048;
/// The pause between two attempts to load a missing model, in milliseconds.
const MODEL_RETRY_MS: u64 = 2_000;
/// Unused vectors are dropped after the index has been current for this long, in milliseconds.
const SWEEP_MS: u64 = 600_000;
/// The pause between two attempts to write what a full disk has refused, in milliseconds.
const FLUSH_RETRY_MS: u64 = 1_000;
/// How long an orderly stop works on the queue before it gives the index up, in milliseconds.
const DRAIN_MS: u64 = 5_000;

/// What other threads hand to the index thread.
#[derive(Debug)]
pub(crate) struct IndexQueue {
    waiting: Mutex<(Inbox, Vec<Report>)>,
    wakeup: Condvar,
    is_stopping_in_order: AtomicBool,
    memory_bytes: AtomicUsize,
}

struct IndexThread<'a> {
    shared: &'a Arc<Shared>,
    indexer: Indexer<Engine>,
    queries: Queries,
    graphs: Builder,
    model_dir: PathBuf,
    /// The embedder's thread, once something had to be embedded.
    embedder: Option<(Sender<EmbedRequest>, JoinHandle<()>)>,
    /// The texts that the embedder has been given and has not returned.
    embedding: BTreeSet<VectorId>,
    model_bytes: usize,
    /// When to look next whether a model is needed and can be loaded.
    load_at: Mono,
    model_error: Option<String>,
    logged_error: Option<String>,
    sweep_at: Mono,
    flush_at: Mono,
}

impl IndexQueue {
    pub(crate) fn new(budget: Budget) -> Self {
        let inbox = Inbox::new(INDEX_QUEUE_BYTES_MAX.min(budget.stores / 8));
        Self {
            waiting: Mutex::new((inbox, Vec::new())),
            wakeup: Condvar::new(),
            is_stopping_in_order: AtomicBool::new(false),
            memory_bytes: AtomicUsize::new(0),
        }
    }

    /// Queues the jobs of a shard. It never waits for the index.
    pub(crate) fn push(&self, jobs: Vec<Job>) {
        if jobs.is_empty() {
            return;
        }
        let (inbox, _) = &mut *self.lock();
        let was_empty = inbox.is_empty();
        for job in jobs {
            inbox.push(job);
        }
        if was_empty && !inbox.is_empty() {
            self.wakeup.notify_one();
        }
    }

    /// The number of changes that wait for the index.
    pub(crate) fn backlog(&self) -> usize {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner).0.backlog()
    }

    /// The memory of the index, its queue, its vectors and the model.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.memory_bytes.load(Ordering::Relaxed)
    }

    /// Says that the log has been synced for an orderly stop, so the index is worth keeping.
    pub(crate) fn keep_at_stop(&self) {
        self.is_stopping_in_order.store(true, Ordering::SeqCst);
    }

    /// Makes the thread notice that the node has ended.
    pub(crate) fn wake(&self) {
        let _waiting = self.lock();
        self.wakeup.notify_one();
    }

    pub(super) fn report(&self, report: Report) {
        self.lock().1.push(report);
        self.wakeup.notify_one();
    }

    /// Waits for work until `deadline`; `None` = the node has ended.
    fn take(&self, shared: &Shared, deadline: Mono) -> Option<(Work, Vec<Report>)> {
        let left_us = deadline.0.saturating_sub(shared.clock.mono().0);
        let is_idle = |(inbox, reports): &mut (Inbox, Vec<Report>)| {
            inbox.is_empty() && reports.is_empty() && !shared.has_ended()
        };
        let woken =
            self.wakeup.wait_timeout_while(self.lock(), Duration::from_micros(left_us), is_idle);
        let (inbox, reports) = &mut *woken.unwrap_or_else(PoisonError::into_inner).0;
        (!shared.has_ended()).then(|| (inbox.take(), std::mem::take(reports)))
    }

    fn lock(&self) -> MutexGuard<'_, (Inbox, Vec<Report>)> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Runs the index in `folder` until the node ends. Blocks.
pub(crate) fn run(shared: &Arc<Shared>, folder: &Path, model_dir: PathBuf) {
    let ((mut engine, checkpoint), reporter) = (Engine::start(folder), Arc::clone(shared));
    engine.hurry = Some(Arc::new(move |texts| reporter.index.report(Report::Awaited(texts))));
    let now = shared.clock.mono();
    let mut thread = IndexThread {
        shared,
        indexer: Indexer::new(engine, checkpoint),
        queries: Queries::default(),
        graphs: Builder::default(),
        model_dir,
        embedder: None,
        embedding: BTreeSet::new(),
        model_bytes: 0,
        load_at: now,
        flush_at: now,
        model_error: None,
        logged_error: None,
        sweep_at: now.plus_ms(SWEEP_MS),
    };
    while let Some((work, reports)) = shared.index.take(shared, thread.deadline()) {
        let now = shared.clock.mono();
        if let Err(error) = guarded(|| thread.step(now, work, reports)) {
            thread.indexer.fail(now, error);
        }
        thread.publish();
    }
    if shared.index.is_stopping_in_order.load(Ordering::SeqCst)
        && let Err(error) = guarded(|| thread.save())
    {
        tracing::warn!("the search index will be rebuilt at the next start: {error}");
    }
    if let Some((requests, embedder)) = thread.embedder {
        drop(requests);
        // It catches the panics of the model, and has nothing else to report.
        let _ = embedder.join();
    }
}

/// Sends a message of the index to the shard that it is for.
pub(super) fn post(shared: &Shared, message: Message) {
    let mailbox = &shared.shards[shared.shard_of(&message)];
    mailbox.post(Mail::Messages(vec![Input::Peer { from: shared.identity.node, message }]), 1);
}

impl IndexThread<'_> {
    fn deadline(&mut self) -> Mono {
        let may_need_model =
            self.indexer.index().vectors.read().is_none() && self.indexer.progress().1 > 0;
        let others =
            self.indexer.deadline().into_iter().chain(may_need_model.then_some(self.load_at));
        let flush_at = self.indexer.index().overflow.is_waiting().then_some(self.flush_at);
        others.chain(flush_at).fold(self.sweep_at, Mono::min)
    }

    fn step(&mut self, now: Mono, work: Work, reports: Vec<Report>) -> Result<(), String> {
        for report in reports {
            self.on_report(now, report)?;
        }
        let mut outgoing = Vec::new();
        self.indexer.step(now, work, &mut outgoing);
        for next in outgoing {
            let message = match next {
                Outgoing::Answer(asker, answer) => SearchMessage::answer(asker, answer),
                Outgoing::Inquiry(inquiry) => {
                    self.queries.submit(self.shared, inquiry)?;
                    continue;
                }
                Outgoing::Page(request) => SearchMessage::page(request),
                Outgoing::Text(partition, key) => SearchMessage::text(partition, key),
                Outgoing::Embed(asker, embedder, text) => {
                    let Err(error) = self.request(EmbedRequest::Query(asker, embedder, text))
                    else {
                        continue;
                    };
                    SearchMessage::answer(asker, IndexAnswer::Embedded(Err(error)))
                }
            };
            post(self.shared, message);
        }
        if self.indexer.index().vectors.read().is_none() && self.load_at <= now {
            self.load_at = now.plus_ms(MODEL_RETRY_MS);
            if !self.indexer.is_semantic() {
                self.model_error = None;
            } else if let Err(error) = self.request(EmbedRequest::Load) {
                self.model_error = Some(error);
            }
        }
        if self.flush_at <= now {
            self.flush_at = now.plus_ms(FLUSH_RETRY_MS);
            // What cannot be written stays in memory.
            let _ = self.indexer.index().overflow.flush();
        }
        self.sweep(now);
        self.request_embeddings()?;
        self.order_graphs()
    }

    fn order_graphs(&mut self) -> Result<(), String> {
        let engine = self.indexer.index();
        let (vectors, segments) = (engine.vectors.read(), engine.segments());
        let complete = vectors.as_ref().filter(|_| self.embedding.is_empty());
        for order in segments.iter().flat_map(|segment| segment.take_orders(complete)) {
            let live = segments.iter().map(Segment::id).collect();
            self.graphs.submit(order, engine.folder().join("text/graphs"), live)?;
        }
        Ok(())
    }

    fn on_report(&mut self, now: Mono, report: Report) -> Result<(), String> {
        let engine = self.indexer.index();
        match report {
            Report::Loaded { model, dimensions } => {
                *engine.vectors.write() = Some(Vectors::open(engine.folder(), model, dimensions));
                self.model_error = None;
            }
            Report::Missing(error) => self.model_error = Some(error),
            Report::Vectors(new, model_bytes) => {
                self.model_bytes = model_bytes;
                for (id, _) in &new {
                    self.embedding.remove(id);
                }
                engine.vectors.write().as_mut().expect("vectors follow their model").extend(new);
            }
            Report::Awaited(mut texts) => {
                let ids = texts.keys().copied().collect();
                let has = |id| engine.vectors.read().as_ref().is_none_or(|it| it.contains(id));
                texts.retain(|&id, _| !has(id) && self.embedding.insert(id));
                self.request(EmbedRequest::Texts(texts.into_iter().collect()))?;
                self.request(EmbedRequest::Hurry(ids))?;
            }
            Report::Failed(error) => self.indexer.fail(now, error),
        }
        Ok(())
    }

    /// Gives the embedder more texts that lack a vector, once it has done half of what it had.
    fn request_embeddings(&mut self) -> Result<(), String> {
        let engine = self.indexer.index();
        let (vectors, commit) = (engine.vectors.read(), engine.last_commit());
        let Some((known, commit)) = vectors.as_ref().zip(commit) else { return Ok(()) };
        if self.embedding.len() > EMBEDDING_MAX / 2 {
            return Ok(());
        }
        let mut texts = BTreeMap::new();
        for (number, segment) in (0..).zip(&commit.segments) {
            let mut unembedded = segment.unembedded();
            while self.embedding.len() + texts.len() < EMBEDDING_MAX
                && let Some(doc) = unembedded.pop()
            {
                let id = segment.vector_id(doc).filter(|_| !segment.reader.is_deleted(doc));
                if let Some(id) =
                    id.filter(|&id| !known.contains(id) && !self.embedding.contains(&id))
                {
                    let stored = commit.embedded_text(DocAddress::new(number, doc));
                    texts.insert(id, stored.map_err(text)?);
                }
            }
        }
        drop(vectors);
        self.embedding.extend(texts.keys());
        if texts.is_empty() {
            Ok(())
        } else {
            self.request(EmbedRequest::Texts(texts.into_iter().collect()))
        }
    }

    fn request(&mut self, request: EmbedRequest) -> Result<(), String> {
        if self.embedder.is_none() {
            let (shared, folder) = (Arc::clone(self.shared), self.model_dir.clone());
            let (sender, requests) = mpsc::channel();
            let builder = std::thread::Builder::new().name("embedder".to_owned());
            let thread = builder.spawn(move || embedder::run(&shared, &folder, &requests));
            self.embedder = Some((sender, thread.map_err(text)?));
        }
        let (requests, _) = self.embedder.as_ref().expect("it was just started");
        requests.send(request).map_err(text)
    }

    /// Drops the vectors of deleted values. While a slot is behind, its vectors only look unused.
    fn sweep(&mut self, now: Mono) {
        let (current, all) = self.indexer.progress();
        let is_due = current == all && self.sweep_at <= now;
        if is_due || current < all {
            self.sweep_at = now.plus_ms(SWEEP_MS);
        }
        let engine = self.indexer.index();
        if is_due && let Some(vectors) = &mut *engine.vectors.write() {
            let segments = engine.segments().iter();
            vectors.sweep(segments.flat_map(|segment| {
                segment.reader.doc_ids_alive().filter_map(|doc| segment.vector_id(doc))
            }));
        }
    }

    fn publish(&mut self) {
        let error = self.indexer.error().map(|error| format!("it is being rebuilt after: {error}"));
        let (has_failed, lacks_model) = (error.is_some(), self.model_error.is_some());
        let error = error.or_else(|| self.model_error.clone());
        if let Some(error) = error.as_ref().filter(|_| error != self.logged_error) {
            tracing::warn!(node = %self.shared.name, "search index: {error}");
        }
        self.logged_error = error;
        let (current, partitions) = self.indexer.progress();
        let queued_bytes = self.shared.index.lock().0.bytes();
        let is_pending =
            queued_bytes > 0 || self.indexer.has_uncommitted() || self.indexer.awaits_texts();
        let engine = self.indexer.index();
        if current == partitions && !is_pending {
            engine.space.forget();
        }
        let memory_bytes = engine.memory_bytes() + self.model_bytes + queued_bytes;
        self.shared.index.memory_bytes.store(memory_bytes, Ordering::Relaxed);
        let segments = || engine.segments().iter();
        let skipped: usize = segments().map(Segment::skipped).sum();
        let documents: usize = segments().map(|segment| segment.reader.num_docs() as usize).sum();
        let waiting: usize = segments().map(|segment| segment.unembedded().len()).sum();
        self.shared.stats.gauges.search_index().set(IndexStatus {
            partitions,
            current,
            values: documents - skipped,
            skipped,
            unembedded: waiting + self.embedding.len(),
            is_pending,
            memory_bytes,
            has_failed,
            lacks_model,
            beyond_limits: segments().map(|segment| segment.beyond_limits.len()).sum(),
            lacks_space: engine.space.is_lacking() || engine.overflow.is_waiting(),
            queued_bytes,
        });
    }

    /// Indexes what is still queued, and keeps the index for the next start.
    fn save(&mut self) -> Result<(), String> {
        if let Some(vectors) = &mut *self.indexer.index().vectors.write() {
            vectors.save();
        }
        let until = self.shared.clock.mono().plus_ms(DRAIN_MS);
        while !self.shared.index.lock().0.is_empty() {
            let (now, work) = (self.shared.clock.mono(), self.shared.index.lock().0.take());
            if now > until {
                return Err("too many changes were waiting".to_owned());
            }
            self.indexer.step(now, work, &mut Vec::new());
        }
        let checkpoint = self.indexer.checkpoint(&self.shared.index.lock().0)?;
        self.indexer.index().stop(&checkpoint)
    }
}
