//! Converts a bucket that has keys to or from a single partition, while the bucket is paused.
//!
//! The layout holds the [`Stage`]. The first reachable member works through it (`driver.rs`) with
//! scans and log writes at the level `all` (`tasks.rs`). This file keeps everything else out.
//!
//! Invariants: a stage begins its work only when every shard has its layout and no earlier request
//! is under way. Nothing is deleted before all keys are copied. So the keys that a stage reads
//! never change, and any node may repeat any part of it, also while another node does.

mod driver;
mod tasks;

use crate::api::Fault;
use crate::api::conversion::{ConversionStep, Stage};
use crate::api::search::Definition;
use crate::hash::BucketId;
use crate::shard::calls::Context;
use crate::shard::replica::{Condition, Duty};
use crate::shard::replication::batch::replay::BatchLogSearchOp;
use crate::shard::replication::cut::CutOp;
use crate::shard::replication::{CountOp, Hints, ReadOp, ScanOp};
use crate::shard::view::ShardView;
pub(crate) use driver::on_view;

/// Refuses to pause a bucket for a conversion that could not go on.
pub(crate) fn check_begin(view: &ShardView, definition: &Definition) -> Result<(), Fault> {
    let begins = matches!(definition.conversion.as_deref(), Some(ConversionStep::Begin { .. }));
    let Some(problem) = missing_member(view).filter(|_| begins) else { return Ok(()) };
    Err(Fault::BadBucket {
        text: format!("a conversion needs every node, and {problem}; nothing was changed"),
    })
}

/// During a conversion, a census also waits for reads, batch logs and hints, and its last number
/// says whether the shard is full.
pub(crate) fn amend_census(
    cx: &mut Context<'_>,
    hints: &Hints,
    bucket: BucketId,
    [_, writes, is_full]: &mut [i64; 3],
) {
    let Some(conversion) = cx.view.layout().and_then(|layout| layout.conversion(bucket)) else {
        return;
    };
    *is_full = (!cx.may(Duty::StoreValues)).into();

    // A shard looks for its batch logs only after the rollback check.
    let is_starting = cx.is(Condition::Starting);
    *writes += i64::from(
        conversion.stage == Stage::Draining
            && (is_starting
                || is_read(cx, bucket)
                || cx.operations.iter::<BatchLogSearchOp>().next().is_some()
                || hints.held().any(|(_, held)| held.hints > 0)),
    );
}

/// Whether a read of a bucket is under way. It could miss the keys that are moved meanwhile.
fn is_read(cx: &Context<'_>, bucket: BucketId) -> bool {
    let mut buckets = (cx.operations.iter().map(ReadOp::bucket))
        .chain(cx.operations.iter().map(ScanOp::bucket))
        .chain(cx.operations.iter().map(CountOp::bucket))
        .chain(cx.operations.iter().flat_map(CutOp::buckets).copied());
    buckets.any(|read| read == bucket)
}

fn missing_member(view: &ShardView) -> Option<String> {
    let node = view.layout()?.roles.keys().find(|&&node| !view.reaches(node))?;
    Some(format!("{} cannot be reached", view.name(*node)))
}

fn sick_member(view: &ShardView) -> Option<String> {
    let name = view.name(*view.sick.first()?);
    Some(format!("{name} has a full or unresponsive disk, or a stuck shard; see `peerage status`"))
}
