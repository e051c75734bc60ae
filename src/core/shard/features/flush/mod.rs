//! FLUSHDB and FLUSHALL. The shard that gets the request completes it, whatever its client does.
//!
//! At `strict` it takes effect at one instant (`atomic.rs`). This file has the *sweep*, for other
//! levels, convergent buckets and a cluster with a primary. A sweep scans its buckets page by page,
//! and deletes the keys of each page (`deletes.rs`) with ordinary requests at the client's level.
//! It is not atomic.
//!
//! When it finds its first key, the flush *begins*: it stores its markers (`unfinished.rs`), and
//! asks the replicas for the [`Cutoff`] of each partition. It then spares every string that is set
//! later. Nothing is spared in a partition that gave no cutoff.
//!
//! A delete that was refused is tried again. One whose outcome is unknown ends the flush, because a
//! second one could delete what a client wrote after seeing the key gone.

mod atomic;
mod deletes;
mod indexes;
mod unfinished;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;

use crate::api::access::scope::AccessScope;
use crate::api::deadline::Deadline;
use crate::api::flush::{Flush, FlushState};
use crate::api::{
    Command, Consistency, Fault, InternalReply, Op, Page, Reply, Request, Variation, WriteContext,
};
use crate::causality::Cutoff;
use crate::hash::{BucketId, Key, PartitionId, Token};
use crate::shard::calls::{Context, Event, Next, Operation, OperationId, Stragglers};
use crate::shard::protocol::survey::{Finding, Subject};
use crate::shard::protocol::{Message, Origin, overloaded};
use crate::shard::replication::full_page;
use crate::shard::replication::read::survey::{Question, Survey};
use crate::shard::view::Demand;
use crate::time::Mono;
use atomic::AtomicFlushOp;
use deletes::{Found, Planner, resolved};
use indexes::DropIndexesOp;
use unfinished::Marker;
pub(crate) use unfinished::UnfinishedFlushes;

/// The flushes that one shard runs at once. Further ones are refused.
const FLUSHES_MAX: usize = 256;
/// The keys of the first page, which is short because the flush begins only after it.
const FIRST_PAGE_KEYS: u32 = 16;
/// Deletes in flight; far fewer than may wait for the disk at a shard.
const DELETES_MAX: usize = 256;
const SURVEYS_MAX: u32 = 3;
/// The least default timeout of a delete, and how long refused requests are tried again.
const PATIENCE_MS: u32 = 5_000;
const RETRY_PAUSE_MS: u64 = 200;

#[derive(Debug)]
pub(crate) struct FlushOp {
    id: OperationId,
    origin: Origin,
    /// The options of every request.
    template: Request,
    flush: Flush,
    /// One for each bucket that is left, once the flush has begun.
    markers: Vec<Option<Marker>>,
    cutoffs: BTreeMap<PartitionId, Cutoff>,
    /// The level at which the cutoffs were read. A bucket with another one needs its own.
    surveyed_at: Option<(Consistency, Option<u8>)>,
    stage: Stage,
    /// Where the next new page begins; `None` at the end of the bucket.
    cursor: Option<Token>,
    /// The keys of the current page that must be scanned and deleted again.
    again: BTreeSet<Key>,
    attempt: u32,
    /// Since when requests for the current page have been refused.
    failing_since: Option<Mono>,
    deleted: u64,
    is_degraded: bool,
    wake: Mono,
}

#[derive(Debug)]
enum Stage {
    Paused,
    Scanning,
    Surveying { survey: Survey, number: u32, found: Vec<Found> },
    Deleting(Deletes),
}

#[derive(Debug, Default)]
struct Deletes {
    /// In token order, as the items of a log entry are. Deletes that share an entry in any other
    /// order are applied ahead of their dots, and each then leaves a tombstone.
    queued: VecDeque<Op>,
    /// By request index.
    running: BTreeMap<usize, Op>,
    fault: Option<Fault>,
}

impl Operation for FlushOp {
    type Owner = UnfinishedFlushes;

    fn wake(&self) -> Mono {
        if let Stage::Surveying { survey, .. } = &self.stage { survey.wake() } else { self.wake }
    }

    fn step(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        unfinished: &mut UnfinishedFlushes,
        event: Event,
    ) -> Next<Self> {
        match self.on_event(cx, event) {
            Ok(Some(stage)) => self.stage = stage,
            Ok(None) => {
                if self.cursor.is_none() && self.again.is_empty() {
                    self.end_bucket(cx, unfinished);
                }
                if self.flush.buckets.is_empty() {
                    let reply = Reply::Count(self.deleted);
                    let reply =
                        if self.is_degraded { Reply::Degraded(reply.into()) } else { reply };
                    return cx.finish(self.origin, reply);
                }
                self.scan(cx);
            }
            Err(fault) => {
                for (&bucket, marker) in self.flush.buckets.iter().zip(self.markers) {
                    unfinished.buckets.insert(bucket, FlushState::Failed(fault.code()));
                    if let Some(marker) = marker {
                        marker.delete(cx);
                    }
                }
                let failed =
                    InternalReply::FlushFailed { deleted: self.deleted, fault: fault.into() };
                return cx.finish(self.origin, Reply::Internal(failed));
            }
        }
        Some(self)
    }
}

impl FlushOp {
    #[cold]
    pub(crate) fn begin(cx: &mut Context<'_>, origin: Origin, flush: &Flush, request: &Request) {
        if let Err(fault) = cx.view.require_layout() {
            return cx.fail(origin, fault);
        }
        let atomic = cx.operations.iter::<AtomicFlushOp>().count();
        if cx.operations.iter::<Self>().count() + atomic >= FLUSHES_MAX {
            return cx.fail(origin, overloaded("too many flushes are running"));
        }
        let origin = DropIndexesOp::after(cx, origin, flush);
        let template = Request { op: Op::Count { bucket: BucketId::default() }, ..request.clone() };
        if AtomicFlushOp::begin(cx, origin, flush, &template) {
            return;
        }
        let mut operation = Box::new(Self {
            id: cx.operations.open(),
            origin,
            template,
            flush: flush.clone(),
            markers: Vec::new(),
            cutoffs: BTreeMap::new(),
            surveyed_at: None,
            stage: Stage::Paused,
            cursor: Some(Token(0)),
            again: BTreeSet::new(),
            attempt: 0,
            failing_since: None,
            deleted: 0,
            is_degraded: false,
            wake: cx.now.mono,
        });
        if !flush.buckets.is_empty() {
            operation.scan(cx);
        }
        cx.wait(operation.id, Some(operation));
    }

    fn status(&self) -> Option<(BucketId, FlushState)> {
        let has_begun = self.surveyed_at.is_some();
        has_begun.then(|| (self.bucket(), FlushState::Running { deleted: self.deleted }))
    }

    fn bucket(&self) -> BucketId {
        *self.flush.buckets.last().expect("a flush ends with its last bucket")
    }

    /// Returns the next stage, or `None` if a scan is next.
    fn on_event(&mut self, cx: &mut Context<'_>, event: Event) -> Result<Option<Stage>, Fault> {
        match (mem::replace(&mut self.stage, Stage::Paused), event) {
            (Stage::Surveying { mut survey, number, found }, event) => {
                let mut silent = Stragglers::known(cx);
                if !survey.step(cx, event, &mut silent) {
                    return Ok(Some(Stage::Surveying { survey, number, found }));
                }
                let is_complete = self.take_cutoffs(cx, &survey);
                self.survey(cx, if is_complete { SURVEYS_MAX } else { number + 1 }, found)
            }
            (Stage::Paused, Event::Timer) => Ok(None),
            // A reply waits for a disk that hangs.
            (_, Event::Timer) => Err(Fault::TimedOut),
            (stage, Event::Answer(by, Message::ForwardReply { mut reply, .. }))
                if cx.view.is_me(by.from) =>
            {
                if let Reply::Degraded(inner) = *reply {
                    (reply, self.is_degraded) = (inner, true);
                }
                match (stage, *reply) {
                    (Stage::Scanning, Reply::Page(page)) => self.on_page(cx, page),
                    (Stage::Scanning, Reply::Fault(fault)) => self.pause(cx.now.mono, fault),
                    (Stage::Deleting(mut deletes), reply) => {
                        self.on_deleted(&mut deletes, by.request_index, reply);
                        self.delete(cx, deletes)
                    }
                    (stage, _) => Ok(Some(stage)),
                }
            }
            (stage, _) => Ok(Some(stage)),
        }
    }

    fn request(&mut self, cx: &mut Context<'_>, index: usize, request: Request) {
        self.wake = cx.now.mono.plus_ms(2 * u64::from(request.left_ms.max(PATIENCE_MS)));
        cx.request_as_client(cx.operations.call(self.id, index), request);
    }

    fn scan(&mut self, cx: &mut Context<'_>) {
        if self.again.is_empty() {
            self.attempt = 0;
        }
        let from = self.again.first().map(|key| key.token.block()).or(self.cursor);
        let mut scan = full_page(self.bucket(), from.expect("the bucket has keys left"), false);
        scan.prefix = self.flush.scope.as_ref().map(AccessScope::common_prefix).unwrap_or_default();
        if self.markers.is_empty() {
            scan.limit = FIRST_PAGE_KEYS;
        }
        let variation = Some(Variation::Versions);
        self.request(cx, 0, Request { op: Op::Scan(scan), variation, ..self.template.clone() });
        self.stage = Stage::Scanning;
    }

    fn on_page(&mut self, cx: &mut Context<'_>, mut page: Page) -> Result<Option<Stage>, Fault> {
        let next = Some(page.next).filter(|&next| next != Token(0));
        if self.again.is_empty() {
            (self.cursor, self.failing_since) = (next, None);
        } else {
            page.items.retain(|(key, _)| self.again.contains(key));
            self.again.retain(|key| next.is_some_and(|next| key.token >= next.block()));
            self.attempt += 1;
        }
        if self.markers.is_empty() && !page.items.is_empty() {
            self.markers = self.flush.buckets.iter().map(|&id| Marker::store(cx, id)).collect();
        }
        if let Some(scope) = &self.flush.scope {
            page.items.retain(|(key, _)| scope.has_key(key));
        }
        let found = page.items.into_iter().filter_map(|(key, read)| Some((key, read?.siblings)));
        let read = self.sample_read(cx);
        if self.markers.is_empty() {
            return Ok(None);
        }
        if self.surveyed_at == Some((read.level, read.r)) {
            return self.survey(cx, SURVEYS_MAX, found.collect());
        }
        self.cutoffs.clear();
        self.survey(cx, 0, found.collect())
    }

    fn sample_read(&self, cx: &Context<'_>) -> Request {
        let op = Op::Count { bucket: self.bucket() };
        resolved(cx.view, Request { op, ..self.template.clone() })
    }

    /// Asks for the cutoffs, unless `number` surveys are enough, and then deletes `found`. This
    /// shard answers only when the markers are durable.
    fn survey(
        &mut self,
        cx: &mut Context<'_>,
        number: u32,
        found: Vec<Found>,
    ) -> Result<Option<Stage>, Fault> {
        let mut read = self.sample_read(cx);
        let level = (read.level, read.r);
        if number < SURVEYS_MAX {
            if read.level == Consistency::Available {
                read.level = if self.is_degraded { Consistency::One } else { Consistency::Sloppy };
            }
            let (partitions, demand) =
                (cx.view.partitions_of_all(&self.flush.buckets), Demand::of_read(&read));
            let question = Question { subject: Subject::Cutoff, partitions, demand };
            let deadline = Deadline::after(cx.now.mono, read.left_ms);
            if let Some(survey) = Survey::begin(cx, self.id, question, deadline) {
                return Ok(Some(Stage::Surveying { survey, number, found }));
            }
        }
        self.surveyed_at = Some(level);
        let planner =
            Planner { template: &self.template, cutoffs: &self.cutoffs, attempt: self.attempt };
        let queued = planner.plan(cx, &found).into();
        self.delete(cx, Deletes { queued, ..Deletes::default() })
    }

    /// Returns whether every partition has a cutoff.
    fn take_cutoffs(&mut self, cx: &Context<'_>, survey: &Survey) -> bool {
        let partitions = cx.view.partitions_of_all(&self.flush.buckets);
        for reports in partitions.clone().filter_map(|number| survey.quorum(cx.view, number)) {
            let mut joined = Cutoff::default();
            for report in &reports {
                if let Finding::Cutoff(cutoff) = &report.finding {
                    joined.join(cutoff);
                }
            }
            self.cutoffs.entry(reports[0].partition).or_insert(joined);
        }
        self.cutoffs.len() >= partitions.len()
    }

    /// Starts further deletes, or ends the page once all are answered.
    fn delete(
        &mut self,
        cx: &mut Context<'_>,
        mut deletes: Deletes,
    ) -> Result<Option<Stage>, Fault> {
        while deletes.running.len() < DELETES_MAX
            && let Some(op) = deletes.queued.pop_front()
        {
            if deletes.fault.is_some() {
                self.retry(&op);
                continue;
            }
            let mut request = Request { op: op.clone(), ..self.template.clone() };
            if !request.is_timeout_chosen {
                request.left_ms = request.left_ms.max(PATIENCE_MS);
            }
            let index = deletes.queued.len() % usize::from(u16::MAX);
            self.request(cx, index, request);
            deletes.running.insert(index, op);
        }
        if !deletes.running.is_empty() {
            return Ok(Some(Stage::Deleting(deletes)));
        }
        deletes.fault.map_or(Ok(None), |fault| self.pause(cx.now.mono, fault))
    }

    fn on_deleted(&mut self, deletes: &mut Deletes, index: usize, reply: Reply) {
        let Some(op) = deletes.running.remove(&index) else { return };
        if let Reply::Fault(fault) = reply {
            if deletes.fault.as_ref().is_none_or(is_transient) {
                deletes.fault = Some(fault);
            }
            self.retry(&op);
        } else if let Reply::BatchWritten { count, .. } = reply {
            self.deleted += u64::from(count);
        } else if let Op::Delete { context, .. } = &op {
            // A version that the scan has not seen may be an old value with a new expiry.
            let is_left = reply.written().is_some_and(|written| written.siblings > 0);
            if is_left && *context != WriteContext::Known && self.attempt < deletes::SINGLE_ATTEMPT
            {
                self.retry(&op);
            }
            self.deleted += u64::from(!is_left);
        } else if let Op::Conditional(command) = &op
            && matches!(&**command, Command::DeleteOld(delete) if !delete.reads_values)
        {
            self.retry(&op);
        }
    }

    fn retry(&mut self, op: &Op) {
        if let Op::Conditional(command) = op {
            self.again.extend(command.keys().cloned());
        } else {
            self.again.extend(op.key().cloned());
        }
    }

    /// Waits before the next attempt, or gives up.
    fn pause(&mut self, now: Mono, fault: Fault) -> Result<Option<Stage>, Fault> {
        let failing_ms = now.ms_since(*self.failing_since.get_or_insert(now));
        if self.markers.is_empty() || !is_transient(&fault) || failing_ms >= u64::from(PATIENCE_MS)
        {
            return Err(fault);
        }
        self.wake = now.plus_ms(RETRY_PAUSE_MS);
        Ok(Some(Stage::Paused))
    }

    fn end_bucket(&mut self, cx: &mut Context<'_>, unfinished: &mut UnfinishedFlushes) {
        if let Some(bucket) = self.flush.buckets.pop().filter(|_| self.flush.scope.is_none()) {
            unfinished.buckets.remove(&bucket);
        }
        if let Some(marker) = self.markers.pop().flatten() {
            marker.delete(cx);
        }
        self.cursor = Some(Token(0));
    }
}

/// Whether a request was not applied, and may succeed soon.
fn is_transient(fault: &Fault) -> bool {
    fault.is_unavailable() || matches!(fault, Fault::TimedOut | Fault::Overloaded { .. })
}
