//! Logged batches, for keys that span several replica groups: atomic, but not isolated.
//!
//! The coordinator first writes the whole batch by quorum as one key, the *batch log* (`log.rs`).
//! It then sends each group its part as an ordinary batch, deletes the log, and only then
//! acknowledges. A failure before the log is written is a refusal. After that the batch will be
//! applied, either by its coordinator or, if that fails, by a replica of the log. All attempts
//! carry the request id, so each part is applied once.
//!
//! Invariants: only one replica ever coordinates the write of a log, because a second copy with its
//! own dot could survive the delete of the first. No log outlives the acknowledgement of its batch,
//! so a replayed batch was never acknowledged. A replay supersedes nothing, because no clock can
//! tell which values are older than the log: reads show the newest value and the others remain as
//! siblings. A delete is a part of its own. The coordinator sends it through the partition's
//! consensus log where DEL goes there too, and a replay removes the versions that the log names.

use bytes::Bytes;

use super::log::{BatchLog, BatchLogs, COORDINATOR_MS_MAX, Deletion};
use super::{check_duplicates, failover};
use crate::api::deadline::Deadline;
use crate::api::{
    Attempt, BatchKind, Consistency, Expiry, Fault, Item, Op, Outcome, Read, Reply, Request,
    RequestId, WriteContext,
};
use crate::causality::{Dot, NodeId};
use crate::hash::{Key, PartitionId};
use crate::marks::sometimes;
use crate::ordering::OrderBy;
use crate::planted::{Bug, planted};
use crate::shard::calls::{Context, Event, Next, Operation, OperationId, log_requests, order};
use crate::shard::protocol::{Message, Origin, Seq};
use crate::shard::replication::read;
use crate::shard::replication::write::forward::ForwardOp;
use crate::shard::view::{Demand, KeyPlacement, Path, Quorum, ReplicaSet, ShardView};
use crate::time::Mono;

/// The coordinator's retry delay for a part, in milliseconds.
const RETRY_MS: u64 = 100;
/// The retry delay during a replay, for which no client is waiting.
const REPLAY_RETRY_MS: u64 = 1_000;
/// Timeout of one replay, in milliseconds.
const REPLAY_MS: u32 = 10_000;
/// Delay before a timed-out replay restarts.
const REPLAY_PAUSE_MS: u64 = 5_000;
/// The ids that a coordinator tries in order to replicate the log itself.
const ID_DRAWS_MAX: usize = 32;
/// The request index used for the log.
const LOG_REQUEST: usize = 0;
/// The request index of the first part.
const FIRST_PART: usize = 1;

/// A logged batch that this shard coordinates or replays.
#[derive(Debug)]
pub(crate) struct LoggedBatchOp {
    id: OperationId,
    /// The waiting client; `None` in a replay.
    client: Option<Client>,
    log: Key,
    /// The context for deleting the log, from its write or from the read that found it.
    context: Bytes,
    parts: Vec<Part>,
    stage: Stage,
    deadline: Deadline,
}

/// The client of a logged batch.
#[derive(Debug)]
struct Client {
    origin: Origin,
    request_id: RequestId,
    failed: Option<failover::FailedAttempt>,
    count: u32,
    /// The dots reported by the parts written so far.
    events: Vec<(PartitionId, Dot)>,
}

/// The writes of one replica group, or one delete.
#[derive(Debug)]
struct Part {
    place: KeyPlacement,
    /// The sub-batch for these keys, with the whole batch's consistency level and request id.
    request: Request,
    progress: WriteStatus,
    /// The ring epoch by which its keys were grouped.
    epoch: u32,
}

/// The state of one sub-request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WriteStatus {
    Asked,
    Again(Mono),
    Done,
}

/// The phase of the whole batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The log is being written.
    Logging,
    /// A replay is reading the log to check that it still exists.
    ReadingLog,
    /// The parts are being written.
    Writing,
    /// The log is being deleted.
    Closing(WriteStatus),
}

/// Splits a batch into one part for each distinct set of replicas.
fn split_by_replica_set(
    view: &ShardView,
    request: &Request,
    kind: BatchKind,
) -> Result<Vec<Part>, Fault> {
    let Op::Batch { items, .. } = &request.op else { unreachable!("the caller has a batch") };
    let mut groups = std::collections::BTreeMap::<Vec<NodeId>, (KeyPlacement, Vec<_>)>::new();
    for item in items {
        let place = view.place(&item.key)?;
        let mut members = place.replica_set.to_vec();
        members.sort_unstable();
        groups.entry(members).or_insert((place, Vec::new())).1.push(item.clone());
    }
    let Request { level, r, w, left_ms, request_id, attempt, ref session, .. } = *request;
    let part = |(place, items)| {
        let op = Op::Batch { items, kind };
        let session = session.clone();
        let request =
            Request { level, r, w, left_ms, request_id, attempt, session, ..Request::new(op) };
        Part { place, request, progress: WriteStatus::Asked, epoch: view.ring_epoch() }
    };
    Ok(groups.into_values().map(part).collect())
}

/// The parts for the deletions of a batch. Their contexts make them safe to repeat.
fn delete_parts(
    view: &ShardView,
    batch: &Request,
    deletions: Vec<Deletion>,
) -> Result<Vec<Part>, Fault> {
    let (level, w) = (Demand::of_write(batch).level, batch.w);
    let part = |Deletion { key, context }| {
        let place = view.place(&key)?;
        let op = Op::Delete { key, context: WriteContext::Token(context) };
        let request = Request { level, w, ..Request::new(op) };
        Ok(Part { place, request, progress: WriteStatus::Asked, epoch: view.ring_epoch() })
    };
    deletions.into_iter().map(part).collect()
}

/// Makes a delete unconditional if that puts it in order with the conditional writes of its
/// key. Otherwise a concurrent HSET could keep the deleted fields. Its id makes it safe to
/// repeat.
fn order_delete(cx: &mut Context<'_>, delete: &mut Request) {
    let Some(key) = delete.op.key().cloned() else { return };
    let op = Op::Delete { key, context: WriteContext::Known };
    // With a session even an absent key gets a dot, which the batch's client may need.
    let (request_id, session) = (Some(cx.new_request_id()), Some(Box::default()));
    let ordered = Request { op, request_id, session, ..delete.clone() };
    if cx.plan_internal(&ordered) == Path::Log {
        *delete = ordered;
    }
}

/// The key and the place of a new batch's log. Fails if the log cannot be written.
fn place_log(
    view: &ShardView,
    id: RequestId,
    is_local: bool,
) -> Result<(Key, KeyPlacement), Fault> {
    let log =
        if is_local { BatchLog::local_key(id, view.own_site_name()) } else { BatchLog::key(id) };
    let place = view.place(&log)?;
    Quorum::checked(view, BatchLog::demand(view, &log), &place.replica_set)?
        .check_reachable(view)?;
    Ok((log, place))
}

/// An id for a new batch, if possible one whose log this node replicates. The write of a log cannot
/// fail over, so it then depends on no single other node.
fn draw_id(cx: &mut Context<'_>, is_local: bool) -> RequestId {
    let view = cx.view;
    let is_here = |id: &RequestId| {
        place_log(view, *id, is_local).is_ok_and(|(_, place)| view.serves(place.partition))
    };
    (0..ID_DRAWS_MAX)
        .map(|_| cx.new_request_id())
        .find(is_here)
        .unwrap_or_else(|| cx.new_request_id())
}

impl Operation for LoggedBatchOp {
    type Owner = BatchLogs;

    fn wake(&self) -> Mono {
        let closing = if let Stage::Closing(progress) = self.stage { Some(progress) } else { None };
        let states = self.parts.iter().map(|part| part.progress).chain(closing);
        let again = states.filter_map(|progress| match progress {
            WriteStatus::Again(at) => Some(at),
            WriteStatus::Asked | WriteStatus::Done => None,
        });
        self.deadline.wake(again.min())
    }

    fn step(
        self: Box<Self>,
        cx: &mut Context<'_>,
        logs: &mut BatchLogs,
        event: Event,
    ) -> Next<Self> {
        match event {
            Event::Answer(by, Message::ForwardReply { reply, .. }) if cx.view.is_me(by.from) => {
                self.on_reply(cx, logs, by.request_index, *reply)
            }
            Event::Timer => self.on_timer(cx),

            Event::Answer(..) | Event::ViewChange | Event::RingChange => Some(self),
        }
    }
}

impl LoggedBatchOp {
    pub(crate) fn writes_to(&self, bucket: crate::hash::BucketId) -> bool {
        self.parts.iter().any(|part| part.request.op.bucket() == Some(bucket))
    }

    /// Starts a logged batch, because no reachable node replicates all its keys.
    pub(super) fn begin(
        cx: &mut Context<'_>,
        origin: Origin,
        request: Request,
        deletions: Vec<Deletion>,
        replica_sets: &[ReplicaSet],
        failed: Option<failover::FailedAttempt>,
    ) -> Result<(), Fault> {
        super::check_reachable(cx.view, &request, replica_sets)?;
        cx.check_clock(&request.op)?;
        let is_local = Demand::of_write(&request).is_local();
        let request_id = request.request_id.unwrap_or_else(|| draw_id(cx, is_local));
        let left_ms = request.left_ms.min(COORDINATOR_MS_MAX);
        let deadline = Deadline::after(cx.now.mono, left_ms);
        let mut request = Request { request_id: Some(request_id), left_ms, ..request };
        let Op::Batch { items, .. } = &mut request.op else {
            unreachable!("the caller matched a batch")
        };
        for Item { expiry, .. } in items.iter_mut() {
            if let Expiry::After(ms) = *expiry {
                *expiry = Expiry::At(cx.now.unix_ms.saturating_add(ms));
            }
        }
        check_duplicates(items)?;
        let bytes = items.iter().map(Item::bytes).sum();
        super::check_room(cx, bytes)?;
        let (log, place) = place_log(cx.view, request_id, is_local)?;
        let (count, events) = (u32::try_from(items.len()).unwrap_or(u32::MAX), Vec::new());
        let client = Client { origin, request_id, failed, count, events };
        let logged = BatchLog { deletions, ..BatchLog::new(request_id, items.clone()) };
        let value = logged.encode();
        let mut parts = split_by_replica_set(cx.view, &request, BatchKind::Part)?;
        for mut part in delete_parts(cx.view, &request, logged.deletions)? {
            order_delete(cx, &mut part.request);
            parts.push(part);
        }
        sometimes!("a batch was logged because no node replicates all its keys");
        let id = cx.operations.open();
        let (stage, context) = (Stage::Logging, Bytes::new());
        let client = Some(client);
        let operation = Self { id, client, log: log.clone(), context, parts, stage, deadline };
        let context = WriteContext::Known;
        let put = Op::Put { key: log, value, context, expiry: Expiry::Never };
        let mut put = operation.log_request(cx, put);
        if planted(Bug::BatchLogOfOne) {
            put = Demand::ONE.applied_to(put);
        }
        // The retry marker lets the delete of this log remove that of an earlier attempt.
        let attempt = if request_id.is_given() { request.attempt } else { Attempt::First };
        let put = Request { request_id: Some(request_id), attempt, ..put };
        operation.ask(cx, LOG_REQUEST, place, put);
        cx.wait(id, Some(Box::new(operation)));
        Ok(())
    }

    /// Replays a batch whose log is stored here, unless it turns out to be complete.
    pub(super) fn replay(cx: &mut Context<'_>, batch_logs: &mut BatchLogs, log: Key) {
        let id = cx.operations.open();
        let deadline = Deadline::after(cx.now.mono, REPLAY_MS);
        // Schedule another replay in case this one fails. Success deletes the log and its timer.
        batch_logs.set(log.clone(), deadline.at().plus_ms(REPLAY_PAUSE_MS));
        let (stage, context, parts) = (Stage::ReadingLog, Bytes::new(), Vec::new());
        let operation =
            Self { id, client: None, log: log.clone(), context, parts, stage, deadline };
        // Read at `strict`, because the log may have reached only this node. A majority must hold
        // it before any part is written, so that a later replay cannot mistake the batch for
        // complete.
        let request = operation.log_request(cx, Op::Get { key: log });
        let is_by_site = Demand::of_read(&request).is_by_site();
        let mut level = if is_by_site { request.level } else { Consistency::Strict };
        if planted(Bug::BatchLogOfOne) {
            level = request.level;
        }
        let request = Request { level, ..request };
        if read::begin(cx, cx.origin_of(id, LOG_REQUEST), &request).is_ok() {
            cx.wait(id, Some(Box::new(operation)));
        }
    }

    /// Bytes of the keys and values that are still to be written.
    pub(crate) fn bytes(&self) -> usize {
        self.parts.iter().map(|part| part.request.op.bytes()).sum()
    }

    /// Handles the reply for the log or for a part.
    fn on_reply(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        batch_logs: &mut BatchLogs,
        request_index: usize,
        reply: Reply,
    ) -> Next<Self> {
        if self.deadline.has_passed(cx.now.mono) {
            // This node was paused, and another may be replaying the batch by now.
            return self.on_timer(cx);
        }
        match (self.stage, reply) {
            (Stage::Logging, Reply::Written(written)) => {
                self.context = written.context;
                Some(self.write_parts(cx))
            }
            (Stage::Logging, Reply::Fault(fault)) => {
                let fault = match fault.outcome() {
                    Outcome::Refused => failover::after_attempt(
                        self.client.as_ref().and_then(|client| client.failed?.open),
                        fault,
                    ),
                    Outcome::Unknown => self.unknown("its batch log may have been written"),
                };
                cx.abort(self.client?.origin, fault)
            }
            (Stage::ReadingLog, Reply::Read(read)) => self.on_log(cx, batch_logs, read),
            (Stage::ReadingLog, Reply::Fault(_)) => None,
            (Stage::Writing, reply) => {
                let events = if let Reply::BatchWritten { events, .. } = reply {
                    Some(events)
                } else if let Reply::Written(written) = reply {
                    Some(vec![(
                        self.parts[request_index - FIRST_PART].place.partition,
                        written.dot,
                    )])
                } else {
                    None
                };
                let again = WriteStatus::Again(self.retry_at(cx));
                let progress = if events.is_some() { WriteStatus::Done } else { again };
                if let Some(client) = &mut self.client {
                    client.events.extend(events.into_iter().flatten());
                }
                self.parts[request_index - FIRST_PART].progress = progress;
                let is_left = self.parts.iter().any(|part| part.progress != WriteStatus::Done);
                Some(if is_left { self } else { self.close(cx) })
            }
            (Stage::Closing(_), Reply::Written(_)) => {
                sometimes!("a logged batch was replayed by a replica", self.client.is_none());
                if let Some(Client { origin, count, events, .. }) = self.client {
                    let reply = Reply::BatchWritten { count, isolated: false, events };
                    cx.answer(origin, Seq(0), reply);
                }
                None
            }
            (Stage::Closing(_), _) => {
                self.stage = Stage::Closing(WriteStatus::Again(self.retry_at(cx)));
                Some(self)
            }
            (Stage::Logging | Stage::ReadingLog, _) => Some(self),
        }
    }

    /// Retries the sub-requests that are due, or gives up at the deadline.
    fn on_timer(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let now = cx.now.mono;
        if self.deadline.has_passed(now) {
            sometimes!("a logged batch was unknown at its deadline", self.client.is_some());
            let fault = self
                .unknown("it is in the batch log and will be applied, but did not finish in time");
            return cx.abort(self.client?.origin, fault);
        }
        let is_due =
            |progress: WriteStatus| matches!(progress, WriteStatus::Again(at) if at <= now);
        for index in 0..self.parts.len() {
            if is_due(self.parts[index].progress) {
                sometimes!("a part of a logged batch was written again");
                self.write_part(cx, index);
            }
        }
        Some(match self.stage {
            Stage::Closing(progress) if is_due(progress) => self.close(cx),
            Stage::Closing(_) | Stage::Logging | Stage::ReadingLog | Stage::Writing => self,
        })
    }

    /// Handles the read of the log: replays its parts, or stops if the log is gone.
    fn on_log(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        batch_logs: &mut BatchLogs,
        read: Read,
    ) -> Next<Self> {
        if read.siblings.is_empty() {
            sometimes!("a replay found its batch already complete");
            // Stop the timer: a rebuilding replica might otherwise keep replaying this log forever.
            batch_logs.forget(&self.log);
            if planted(Bug::BatchLogOfOne) {
                return Some(self.close(cx));
            }
            return None;
        }
        self.context = read.context;
        for entry in read.siblings {
            // Leave a log in an unknown format to nodes that can read it.
            let log = BatchLog::decode(&entry.payload)?;
            let BatchLog { request_id, items, deletions } = log;
            let kind = BatchKind::Finish(entry.hlc);
            let op = Op::Batch { items, kind };
            let (request_id, attempt) = (Some(request_id), Attempt::Again);
            let request = Request { request_id, attempt, ..self.log_request(cx, op) };
            self.parts.extend(split_by_replica_set(cx.view, &request, kind).ok()?);
            self.parts.extend(delete_parts(cx.view, &request, deletions).ok()?);
        }
        Some(self.write_parts(cx))
    }

    fn write_parts(mut self: Box<Self>, cx: &mut Context<'_>) -> Box<Self> {
        self.stage = Stage::Writing;
        for index in 0..self.parts.len() {
            self.write_part(cx, index);
        }
        if planted(Bug::BatchLogForgotten) {
            return self.close(cx);
        }
        self
    }

    /// Splits a part whose keys a ring change may have put on different replica sets.
    fn regroup(&mut self, view: &ShardView, now: Mono, index: usize) {
        let Part { request, epoch, .. } = &self.parts[index];
        let Op::Batch { kind, .. } = request.op else {
            if let Some(Ok(place)) = request.op.key().map(|key| view.place(key)) {
                self.parts[index].place = place;
            }
            return;
        };
        if *epoch != view.ring_epoch()
            && let Ok(mut parts) = split_by_replica_set(view, request, kind)
            && let Some(last) = parts.pop()
        {
            self.parts[index] = last;
            let due = |part| Part { progress: WriteStatus::Again(now), ..part };
            self.parts.extend(parts.into_iter().map(due));
        }
    }

    fn write_part(&mut self, cx: &mut Context<'_>, index: usize) {
        self.regroup(cx.view, cx.now.mono, index);
        let part = &mut self.parts[index];
        part.progress = WriteStatus::Asked;
        let (place, mut request) = (part.place, part.request.clone());
        if part.request.request_id.is_some() {
            part.request.attempt = Attempt::Again;
        }
        request.left_ms = self.deadline.left_ms_ceil(cx.now.mono);
        self.ask(cx, FIRST_PART + index, place, request);
    }

    /// Deletes the log after all parts are written.
    fn close(mut self: Box<Self>, cx: &mut Context<'_>) -> Box<Self> {
        self.stage = Stage::Closing(WriteStatus::Asked);
        let mut context = WriteContext::Token(self.context.clone());
        if planted(Bug::BatchLogOfOne) {
            context = WriteContext::Known;
        }
        let request = self.log_request(cx, Op::Delete { key: self.log.clone(), context });
        match cx.view.place(&self.log) {
            Ok(place) => self.ask(cx, LOG_REQUEST, place, request),
            Err(_no_cluster) => self.stage = Stage::Closing(WriteStatus::Again(self.retry_at(cx))),
        }
        self
    }

    /// Forwards a sub-request to a replica; the reply comes back to this operation.
    fn ask(
        &self,
        cx: &mut Context<'_>,
        request_index: usize,
        place: KeyPlacement,
        request: Request,
    ) {
        let origin = cx.origin_of(self.id, request_index);
        let deletes = matches!(request.op, Op::Delete { context: WriteContext::Known, .. });
        if deletes && request.op.key() != Some(&self.log) {
            if let Err(fault) = log_requests::submit_keyed(cx, origin, request) {
                cx.fail(origin, fault);
            }
            return;
        }
        let quorum = Quorum::new(cx.view, Demand::of_write(&request), &place.replica_set);
        let (needed, mut left) = (quorum.size(), order::nearest(cx.view, quorum));
        // The write of the log cannot fail over, so it must not go to the leader that just failed.
        let mut sick = self.client.as_ref().and_then(|client| Some(client.failed?.leader));
        if planted(Bug::BatchLogAtSickLeader) {
            sick = None;
        }
        left.order_by_key(|&node| Some(node) == sick);
        ForwardOp::begin(cx, origin, place, Box::new(request), needed, left);
    }

    /// Builds a quorum request on the log with the remaining timeout.
    fn log_request(&self, cx: &Context<'_>, op: Op) -> Request {
        let left_ms = self.deadline.left_ms_ceil(cx.now.mono);
        BatchLog::demand(cx.view, &self.log).applied_to(Request { left_ms, ..Request::new(op) })
    }

    fn retry_at(&self, cx: &Context<'_>) -> Mono {
        let pause = if self.client.is_some() { RETRY_MS } else { REPLAY_RETRY_MS };
        cx.now.mono.plus_ms(pause)
    }

    fn unknown(&self, detail: &str) -> Fault {
        let request_id = self.client.as_ref().map_or(RequestId(0), |client| client.request_id);
        Fault::OutcomeUnknown { request_id, detail: String::from(detail) }
    }
}
