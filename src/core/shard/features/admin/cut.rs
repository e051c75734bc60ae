//! The requests with which a backup finds its cut (`replication/cut/`), and learns from every shard
//! what its change feeds must deliver to reach that cut.

use crate::api::transaction::{Broadcast, Notice};
use crate::api::{Command, CutQuestion, CutStep, Fault, Op, Request};
use crate::shard::calls::Context;
use crate::shard::consensus::Consensus;
use crate::shard::features::changes::FeedBarrier;
use crate::shard::features::{BroadcastOp, Redis};
use crate::shard::protocol::Origin;
use crate::shard::replication::cut::CutOp;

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
    match question.step {
        CutStep::Hold => return CutOp::hold(cx, origin, left_ms),
        CutStep::Release => return CutOp::release(cx, origin, question.cut, left_ms),
        CutStep::Align => consensus.snapshots.align(question.cut),
        CutStep::Repair => FeedBarrier::ask_for_missing(cx),
        CutStep::Barrier => {}
    }
    let (snapshots, last_writes) = consensus.snapshots.of_cut(question.cut).unzip();
    let report = FeedBarrier::report(cx, last_writes);
    BroadcastOp::begin_for_cut(cx, redis, origin, broadcast, left_ms, (snapshots, report))
}
