//! Takes the questions about a backup's cut to the snapshots of every shard, and pauses
//! transactions across partitions meanwhile (`consensus/snapshots/cut.rs`).

use crate::api::transaction::{Broadcast, Notice};
use crate::api::{Command, CutQuestion, CutStep, Fault, Op, Request};
use crate::shard::calls::Context;
use crate::shard::consensus::Consensus;
use crate::shard::features::changes::FeedBarrier;
use crate::shard::features::{BroadcastOp, Redis};
use crate::shard::protocol::Origin;

/// If a request is about a cut, returns its question, its broadcast and its remaining time.
#[inline]
pub(crate) fn asked(request: &Request) -> Option<(CutQuestion, &Broadcast, u32)> {
    let Op::Conditional(command) = &request.op else { return None };
    let Command::Broadcast(broadcast) = &**command else { return None };
    let [Notice::Cut(question)] = broadcast.notices[..] else { return None };
    Some((question, broadcast, request.left_ms))
}

pub(crate) fn begin(
    cx: &mut Context<'_>,
    consensus: &mut Consensus,
    redis: &mut Redis,
    origin: Origin,
    (question, broadcast, left_ms): (CutQuestion, &Broadcast, u32),
) -> Result<(), Fault> {
    cx.view.require_layout()?;
    cx.operations.pause.on_step(question.step, cx.now.mono);
    let snapshots = consensus.snapshots.answer(question);
    if question.step == CutStep::Repair {
        FeedBarrier::ask_for_missing(cx);
    }
    let report = matches!(question.step, CutStep::Barrier | CutStep::Repair)
        .then(|| FeedBarrier::report(cx, consensus.snapshots.last_writes(question.cut)));
    BroadcastOp::begin_for_cut(cx, redis, origin, broadcast, left_ms, (snapshots, report))
}
