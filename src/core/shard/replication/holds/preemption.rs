//! Keeps a transaction that only reads from making a write fail.
//!
//! A write waits for such a transaction as for any other. But shortly before its deadline it has
//! the leader of the log take the key away from the reader, which then tries again if it must.

use crate::api::deadline::Deadline;
use crate::api::transaction::Arrival;
use crate::hash::{PartitionId, Token};
use crate::planted::{Bug, planted};
use crate::shard::calls::Context;
use crate::shard::calls::log_requests::submit_step;
use crate::shard::protocol::Copies;
use crate::shard::protocol::steps::{Action, AttemptId, Step};
use crate::time::Mono;

/// The time for the preemption and for the rest of the write: milliseconds, and round trips between
/// sites.
const MARGIN_MS: u64 = 500;
const MARGIN_ROUND_TRIPS: u64 = 2;

/// When a write with this deadline stops waiting for readers.
pub(crate) fn due(cx: &Context<'_>, deadline: Deadline) -> Mono {
    let margin_ms = MARGIN_MS + MARGIN_ROUND_TRIPS * cx.latency.round_trips.longest_ms();
    cx.now.mono.plus_ms(u64::from(deadline.left_ms(cx.now.mono)).saturating_sub(margin_ms))
}

/// Asks for the keys of a write. Nobody waits for the answer.
#[cold]
pub(crate) fn request(
    cx: &mut Context<'_>,
    partition: PartitionId,
    tokens: Vec<Token>,
    deadline: Deadline,
) {
    if planted(Bug::ReaderKeepsLock) {
        return;
    }
    let nobody = cx.operations.open();
    let (origin, left_ms) = (cx.origin_of(nobody, 0), deadline.left_ms(cx.now.mono));
    let id = AttemptId { age: Arrival::FIRST, number: 0 };
    let step = Step::new(id, Action::PreemptReaders(tokens));
    submit_step(cx, origin, partition, left_ms, step, Copies::Any(1));
}
