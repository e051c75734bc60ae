//! Converts a bucket that has keys to or from a single partition, while the bucket is paused.
//!
//! The layout holds the [`Stage`]. The first reachable member works through it (`driver.rs`) with
//! scans and log writes at the level `all` (`tasks.rs`). This file keeps everything else out.
//!
//! Invariants: a stage begins its work only when every shard has its layout and no earlier write is
//! under way. Nothing is deleted before all keys are copied. So the keys that a stage reads never
//! change, and any node may repeat any part of it, also while another node does.

mod driver;
mod tasks;

use super::batch::log::{BatchLog, BatchLogs};
use super::dispatch::Operation;
use super::hints::Hints;
use super::{Context, Lookup, ShardView, Table};
use crate::api::conversion::{ConversionStep, Stage};
use crate::api::search::Definition;
use crate::api::{Attempt, Command, Fault, Op, Request};
use crate::cluster::{Layout, RollbackStatus};
use crate::hash::{BucketId, Key};
use crate::redis::eval::relocation;
pub(super) use driver::{ConversionOp, on_view};

/// Refuses to pause a bucket for a conversion that could not go on.
pub(super) fn check_begin(view: &ShardView, definition: &Definition) -> Result<(), Fault> {
    let begins = matches!(definition.conversion.as_deref(), Some(ConversionStep::Begin { .. }));
    let Some(problem) = missing_member(view).filter(|_| begins) else { return Ok(()) };
    Err(Fault::BadBucket {
        text: format!("a conversion needs every node, and {problem}; nothing was changed"),
    })
}

/// Refuses the request of a client during a conversion, and a retry across one.
#[inline]
pub(super) fn check_request(layout: &Layout, request: &Request) -> Result<(), Fault> {
    let all = &layout.extension.conversions;
    if all.is_empty() {
        return Ok(());
    }
    let Some(conversion) = request.op.bucket().and_then(|it| all.get(&it)) else { return Ok(()) };
    if conversion.stage != Stage::Done {
        return Err(paused());
    }
    let asked = if let Op::Outcome { id, .. } = request.op {
        Some(id)
    } else {
        request.request_id.filter(|_| request.attempt == Attempt::Again && request.op.is_write())
    };
    // The records of earlier requests have stayed in the old partitions.
    let Some(request_id) = asked.filter(|id| {
        id.unix_ms().or(id.unix_ms_of_node()).is_some_and(|ms| ms < conversion.drained_ms)
    }) else {
        return Ok(());
    };
    let detail = String::from("its bucket was converted after the first attempt");
    Err(Fault::OutcomeUnknown { request_id, detail })
}

/// Whether the leader of a log may run a command of a conversion; `None` for any other command.
#[inline]
pub(super) fn check_command(layout: &Layout, command: &Command) -> Option<Result<(), Fault>> {
    if let Command::Transaction(transaction) = command {
        let (epoch, _) = relocation::of(transaction)?;
        let is_current =
            layout.conversion(transaction.bucket.id()).is_some_and(|it| it.epoch == epoch);
        return Some(if is_current { Ok(()) } else { Err(paused()) });
    }
    let Command::GetPart(part) = command else { return None };
    let is_copying = layout.conversion(part.key.bucket)?.stage == Stage::Copying;
    (is_copying && layout.placed(part.key.bucket).has_placed(&part.key)).then_some(Ok(()))
}

/// During a conversion, a census also waits for batch logs and hints, and its last number says
/// whether the shard is full.
pub(super) fn amend_census<T: Table>(
    cx: &mut Context<'_, T>,
    (logs, hints): (&BatchLogs, &Hints),
    bucket: BucketId,
    [_, writes, is_full]: &mut [i64; 3],
) {
    let Some(conversion) = cx.view.layout().and_then(|it| it.conversion(bucket)) else { return };
    *is_full = (cx.table.is_full() || cx.table.is_out_of_memory()).into();
    let may_write = |it: &Operation| {
        matches!(it, Operation::LogRecovery(_))
            || matches!(it, Operation::LoggedBatch(batch) if batch.writes_to(bucket))
    };
    // A shard looks for its batch logs only after the rollback check.
    let is_starting = cx.view.get().is_some_and(|view| view.recall == RollbackStatus::Asking);
    *writes += i64::from(
        conversion.stage == Stage::Draining
            && (is_starting
                || cx.operations.iter().any(may_write)
                || hints.held().any(|(_, held)| held.hints > 0)
                || logs.keys().any(|log| may_write_to(cx.table, log, bucket))),
    );
}

fn may_write_to(table: &mut impl Table, log: &Key, bucket: BucketId) -> bool {
    let Lookup::Found(object) = table.get(log).0 else { return true };
    object.entries.iter().filter_map(|entry| BatchLog::decode(&entry.payload)).any(|batch| {
        batch.items.iter().any(|it| it.key.bucket == bucket)
            || batch.deletions.iter().any(|it| it.key.bucket == bucket)
    })
}

fn missing_member(view: &ShardView) -> Option<String> {
    let node = view.layout()?.roles.keys().find(|&&node| !view.reaches(node))?;
    Some(format!("{} cannot be reached", view.name(*node)))
}

fn sick_member(view: &ShardView) -> Option<String> {
    let name = view.name(*view.sick.first()?);
    Some(format!("{name} has a full or unresponsive disk, or a stuck shard; see `peerage status`"))
}

fn paused() -> Fault {
    let detail = String::from("the bucket is being converted; nothing was applied; retry later");
    Fault::Unavailable { needed: 1, answered: 0, detail }
}
