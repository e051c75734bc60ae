//! Works through one stage of a conversion: two censuses, then batches of keys in token order.
//!
//! After any failure it starts again with the censuses and the current batch. A batch is then small
//! and grows with each success, so a cluster that is short of memory or time still gets ahead.

use std::collections::BTreeMap;

use rand::RngExt;

use super::tasks::{Batch, PagedCopy, Task};
use super::{missing_member, sick_member};
use crate::api::conversion::{ConversionProgress, ConversionStep, Stage};
use crate::api::search::Definition;
use crate::api::{Consistency, Fault, Op, Page, PlacedBucket, Reply, Request, Variation};
use crate::hash::{BucketId, DEFAULT_BUCKET, Token};
use crate::limits::{COLLECTION_PAGE_BYTES, PAGE_READ_TIMEOUT_MS as TIMEOUT_MS};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::redis::eval::relocation::WRITE_TIMEOUT_MS_MAX;
use crate::shard::calls::{Context, Event, Next, Operation, OperationId, log_requests};
use crate::shard::features::admin::census::{self, Census, RETRY_MS};
use crate::shard::protocol::Message;
use crate::shard::replication::{ScanOp, full_page};
use crate::shard::view::ShardView;
use crate::time::Mono;

/// The bounds of a batch.
const KEYS_MIN: u32 = 4;
const KEYS_MAX: u32 = 32_768;
const BYTES_MAX: usize = 4 * 1024 * 1024;
/// The most commands in flight, in all and for paged collections.
const TASKS_MAX: usize = 256;
const PAGED_COPIES_MAX: usize = 32;
/// The size of a part of a collection in pages. Each member may change another page of the copy.
const PART_PAGES: usize = 16;
/// The time between two checkpoints, each of which is a layout.
const CHECKPOINT_MS: u64 = 3_000;
/// The longest pause after a failure.
const PAUSE_MS_MAX: u64 = 500;

#[derive(Debug)]
pub(crate) struct ConversionOp {
    /// The id changes with each state, so that late replies are dropped.
    id: OperationId,
    /// The bucket with its new policy.
    target: PlacedBucket,
    stage: Stage,
    epoch: u64,
    state: DriverState,
    progress: ConversionProgress,
    /// While cleaning, the keys that were deleted before this pass. The last pass finds none.
    deleted_before: Option<u64>,
    batch_keys: u32,
    part_bytes: usize,
    /// This timeout backs off, because cold pages and distant sites can make even a small write
    /// slow.
    write_timeout_ms: u32,
    failing_since: Option<Mono>,
    next_checkpoint: Mono,
    wake: Mono,
}

#[derive(Debug)]
enum DriverState {
    Paused,
    /// A write may move between two shards during a census, so two in a row must find none.
    Counting {
        is_second: bool,
    },
    Scanning(Batch),
    Writing(Writes),
    /// Waiting for this step to appear in the layout.
    Proposing(ConversionStep),
}

#[derive(Debug)]
struct Writes {
    queued: Vec<Task>,
    /// By request index.
    running: BTreeMap<usize, Option<PagedCopy>>,
    /// The progress once all have succeeded.
    next: ConversionProgress,
}

/// Takes up the conversions that this shard should drive and does not.
pub(crate) fn on_view(cx: &mut Context<'_>, page_bytes: Option<usize>) {
    let Some(layout) = cx.view.layout().filter(|_| cx.id.0 == 0) else { return };
    for (&bucket, conversion) in &layout.extension.conversions {
        let drives = |operation: &ConversionOp| operation.target.id() == bucket;
        if conversion.stage == Stage::Done
            || !is_driver(cx.view)
            || cx.operations.iter().any(drives)
        {
            continue;
        }
        let operation = ConversionOp {
            id: cx.operations.open(),
            target: PlacedBucket::new(bucket, conversion.to_single_partition),
            stage: conversion.stage,
            epoch: conversion.epoch,
            state: DriverState::Paused,
            progress: conversion.progress.clone(),
            deleted_before: None,
            batch_keys: KEYS_MIN,
            part_bytes: PART_PAGES * page_bytes.unwrap_or(COLLECTION_PAGE_BYTES),
            write_timeout_ms: TIMEOUT_MS,
            failing_since: None,
            next_checkpoint: cx.now.mono.plus_ms(CHECKPOINT_MS),
            wake: cx.now.mono,
        };
        Box::new(operation).on_timer(cx);
    }
}

fn is_driver(view: &ShardView) -> bool {
    view.layout().and_then(|layout| layout.roles.keys().copied().find(|&node| view.reaches(node)))
        == view.me()
}

impl Operation for ConversionOp {
    type Owner = ();

    fn wake(&self) -> Mono {
        self.wake
    }

    fn step(self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        match event {
            Event::Answer(by, Message::ForwardReply { reply, .. }) if cx.view.is_me(by.from) => {
                self.on_reply(cx, by.request_index, *reply);
            }
            Event::Timer => self.on_timer(cx),
            Event::ViewChange => return self.is_current(cx.view).then_some(self),
            Event::Answer(..) | Event::RingChange => return Some(self),
        }
        None
    }
}

impl ConversionOp {
    fn is_current(&self, view: &ShardView) -> bool {
        let conversion = view.layout().and_then(|layout| layout.conversion(self.target.id()));
        is_driver(view) && conversion.is_some_and(|conversion| conversion.epoch == self.epoch)
    }

    fn on_timer(mut self: Box<Self>, cx: &mut Context<'_>) {
        let next = match std::mem::replace(&mut self.state, DriverState::Paused) {
            DriverState::Paused => self.count(cx, false),
            DriverState::Proposing(step) => Ok(DriverState::Proposing(step)),
            DriverState::Counting { .. } | DriverState::Scanning(_) | DriverState::Writing(_) => {
                Err(Fault::TimedOut)
            }
        };
        self.enter(cx, next);
    }

    fn on_reply(mut self: Box<Self>, cx: &mut Context<'_>, index: usize, reply: Reply) {
        let next = match (std::mem::replace(&mut self.state, DriverState::Paused), reply) {
            (DriverState::Writing(_), Reply::Fault(fault)) if missing_member(cx.view).is_none() => {
                self.write_timeout_ms = WRITE_TIMEOUT_MS_MAX.min(2 * self.write_timeout_ms);
                Err(fault)
            }
            (_, Reply::Fault(fault)) => Err(fault),
            (DriverState::Counting { is_second }, reply) => {
                self.on_census(cx, Census::in_reply(&reply), is_second)
            }
            (DriverState::Scanning(batch), Reply::Page(page)) => self.on_page(cx, batch, page),
            (DriverState::Writing(mut writes), reply) => {
                let copy = writes.running.remove(&index).flatten();
                writes.queued.extend(copy.and_then(|copy| copy.after(reply, self.epoch)));
                self.write(cx, writes)
            }
            (state, _) => Ok(state),
        };
        self.enter(cx, next);
    }

    fn enter(mut self: Box<Self>, cx: &mut Context<'_>, next: Result<DriverState, Fault>) {
        let now = cx.now.mono;
        let is_writing = matches!(next, Ok(DriverState::Writing(_)));
        let timeout_ms = if is_writing { self.write_timeout_ms } else { TIMEOUT_MS };
        self.wake = now.plus_ms(u64::from(timeout_ms) + PAUSE_MS_MAX);
        self.state = next.unwrap_or_else(|fault| self.on_failure(cx, &fault));
        if let DriverState::Proposing(step) = &self.state {
            propose(cx, self.target.id(), step.clone());
        } else if now >= self.next_checkpoint {
            self.next_checkpoint = now.plus_ms(CHECKPOINT_MS);
            let step =
                ConversionStep::Checkpoint { epoch: self.epoch, progress: self.progress.clone() };
            propose(cx, self.target.id(), step);
        }
        cx.wait(self.id, Some(self));
    }

    fn on_failure(&mut self, cx: &mut Context<'_>, fault: &Fault) -> DriverState {
        let now = cx.now.mono;
        sometimes!("a conversion was interrupted amid its keys", self.progress.keys > 0);
        let failing_ms = now.ms_since(*self.failing_since.get_or_insert(now));
        (self.id, self.batch_keys) = (cx.operations.open(), KEYS_MIN);
        if failing_ms >= CHECKPOINT_MS {
            // The advice in the text of an unknown outcome is meant for a client.
            let why = missing_member(cx.view).or_else(|| sick_member(cx.view));
            let why = why.unwrap_or_else(|| {
                if let Fault::OutcomeUnknown { detail, .. } = fault {
                    format!("a write is being retried, because {detail}")
                } else {
                    fault.to_string()
                }
            });
            if self.stage != Stage::Cleaning
                && matches!(fault, Fault::DiskFull | Fault::OutOfMemory | Fault::Damaged { .. })
            {
                return DriverState::Proposing(ConversionStep::Cancel {
                    epoch: Some(self.epoch),
                    why,
                });
            }
            self.progress.obstacle = Some(why);
        }
        self.wake = now.plus_ms(failing_ms.clamp(RETRY_MS, PAUSE_MS_MAX));
        DriverState::Paused
    }

    fn count(&mut self, cx: &mut Context<'_>, is_second: bool) -> Result<DriverState, Fault> {
        self.id = cx.operations.open();
        let (call, epoch) = (cx.operations.call(self.id, 0), cx.view.require_layout()?.epoch);
        census::ask(cx, call, self.target.id(), epoch, TIMEOUT_MS);
        Ok(DriverState::Counting { is_second })
    }

    fn on_census(
        &mut self,
        cx: &mut Context<'_>,
        census: Census,
        is_second: bool,
    ) -> Result<DriverState, Fault> {
        let Census { confirmed, has_writes, has_keys: is_full } = census;
        if is_full
            && self.stage != Stage::Cleaning
            && self.failing_since.is_some_and(|since| cx.now.mono.ms_since(since) >= CHECKPOINT_MS)
        {
            // A node that has not stored the conversion's layout reports whether it has keys in the
            // bucket, not whether it is full. So `is_full` may only mean that a node is late.
            let is_late = confirmed != cx.view.require_layout()?.roles.len();
            let why = String::from(if is_late && self.stage == Stage::Draining {
                "a node is full or did not confirm the start in time; see `peerage status`"
            } else {
                "a node has run out of disk space or memory"
            });
            let why = sick_member(cx.view).unwrap_or(why);
            return Ok(DriverState::Proposing(ConversionStep::Cancel {
                epoch: Some(self.epoch),
                why,
            }));
        }
        if has_writes || confirmed != cx.view.require_layout()?.roles.len() {
            return Err(obstacle("some node has not finished the earlier writes"));
        }
        if !is_second {
            self.count(cx, true)
        } else if self.stage == Stage::Draining {
            self.end_stage(cx)
        } else {
            self.scan(cx, Batch::default(), self.progress.cursor)
        }
    }

    fn scan(
        &mut self,
        cx: &mut Context<'_>,
        batch: Batch,
        from: Token,
    ) -> Result<DriverState, Fault> {
        // The leader reads what it deletes, so the sizes of those values bound a batch too.
        let has_values = self.deleted_before != Some(self.progress.keys);
        let mut scan = full_page(self.target.id(), from, has_values);
        scan.limit = scan.limit.min(self.batch_keys);
        let is_cleaning = self.stage == Stage::Cleaning;
        let request = Request {
            variation: is_cleaning.then_some(Variation::WithExpired),
            ..at_all(Op::Scan(scan))
        };
        let partitions = is_cleaning.then_some(0..cx.view.require_layout()?.partitions.into());
        self.id = cx.operations.open();
        ScanOp::begin_in(cx, cx.origin_of(self.id, 0), request, partitions)?;
        Ok(DriverState::Scanning(batch))
    }

    fn on_page(
        &mut self,
        cx: &mut Context<'_>,
        mut batch: Batch,
        page: Page,
    ) -> Result<DriverState, Fault> {
        check_clock(cx)?;
        let (layout, deletes) = (cx.view.require_layout()?, self.stage == Stage::Cleaning);
        let placed = layout.placed(self.target.id());
        // A key that keeps its token is copied onto itself, which makes its replicas equal.
        for (key, read) in
            page.items.into_iter().filter(|(key, _)| placed.has_placed(key) != deletes)
        {
            let target = (!deletes).then(|| self.target.key(key.bytes.clone()));
            batch.add(key, read.as_ref(), target);
        }
        let has_room = batch.len() < self.batch_keys as usize && batch.bytes < BYTES_MAX;
        if has_room && page.next != Token(0) && self.batch_keys == KEYS_MAX {
            return self.scan(cx, batch, page.next);
        }
        let next = ConversionProgress {
            cursor: page.next,
            keys: self.progress.keys + batch.len() as u64,
            obstacle: None,
        };
        if planted(Bug::ConversionSkipsFailedBatch) {
            self.progress.cursor = next.cursor;
        }
        let mut queued = batch.take_writes(layout.partitions, self.epoch, deletes);
        queued.extend(batch.into_paged_copies(self.part_bytes as u64, cx.random.random()));
        self.id = cx.operations.open();
        self.write(cx, Writes { queued, running: BTreeMap::new(), next })
    }

    /// Starts further commands, or the next batch once all have succeeded.
    fn write(&mut self, cx: &mut Context<'_>, mut writes: Writes) -> Result<DriverState, Fault> {
        let most = |task: &Task| if task.rest.is_some() { PAGED_COPIES_MAX } else { TASKS_MAX };
        while let Some(task) = writes.queued.pop_if(|task| writes.running.len() < most(task)) {
            let index = (0..TASKS_MAX)
                .find(|index| !writes.running.contains_key(index))
                .expect("fewer are running");
            log_requests::submit_keyed(
                cx,
                cx.origin_of(self.id, index),
                Request {
                    left_ms: self.write_timeout_ms,
                    ..at_all(Op::Conditional(Box::new(task.command)))
                },
            )?;
            writes.running.insert(index, task.rest);
        }
        if !writes.running.is_empty() {
            return Ok(DriverState::Writing(writes));
        }
        (self.progress, self.failing_since) = (writes.next, None);
        self.batch_keys = KEYS_MAX.min(4 * self.batch_keys);
        let ConversionProgress { cursor, keys, .. } = self.progress;
        if cursor == Token(0)
            && (self.stage == Stage::Copying || self.deleted_before.replace(keys) == Some(keys))
        {
            return self.end_stage(cx);
        }
        self.scan(cx, Batch::default(), cursor)
    }

    fn end_stage(&self, cx: &Context<'_>) -> Result<DriverState, Fault> {
        check_clock(cx)?;
        sometimes!(
            "a conversion moved keys",
            self.stage == Stage::Cleaning && self.progress.keys > 0
        );
        Ok(DriverState::Proposing(ConversionStep::EndStage {
            epoch: self.epoch,
            unix_ms: cx.own_now.unix_ms,
        }))
    }
}

/// A wrong clock would misdate the end of a stage. One that has not been compared yet could also
/// hide keys with a TTL from the scan.
fn check_clock(cx: &Context<'_>) -> Result<(), Fault> {
    if cx.clocks.check.allows_purge(cx.own_now) {
        Ok(())
    } else {
        Err(obstacle("the clocks of the nodes disagree"))
    }
}

fn obstacle(text: &str) -> Fault {
    Fault::BadBucket { text: text.to_owned() }
}

fn at_all(op: Op) -> Request {
    Request { level: Consistency::All, left_ms: TIMEOUT_MS, ..Request::new(op) }
}

fn propose(cx: &mut Context<'_>, bucket: BucketId, step: ConversionStep) {
    let name = cx
        .view
        .layout()
        .and_then(|layout| layout.buckets.name_of(bucket))
        .unwrap_or(DEFAULT_BUCKET);
    cx.out.index_changes.push((Definition::of_conversion(name.to_owned(), step), TIMEOUT_MS));
}
