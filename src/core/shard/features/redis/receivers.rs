//! Counts the subscribers that a script has asked for, and runs the script again with the counts.
//! `redis/receivers.rs` has the evaluator's side.

use bytes::Bytes;
use rand::RngExt;

use super::functions::own_reply;
use super::{BroadcastOp, Redis, TransactionOp};
use crate::api::deadline::Deadline;
use crate::api::transaction::{Broadcast, Notice, Scope, Transaction};
use crate::api::{Fault, Request};
use crate::shard::calls::{Context, Event, Next, Operation};
use crate::shard::protocol::Origin;
use crate::time::Mono;

#[derive(Debug)]
pub(super) struct ReceiversOp {
    pub(super) origin: Origin,
    pub(super) request: Request,
    pub(super) deadline: Deadline,
    pub(super) transaction: Transaction,
    pub(super) channels: Vec<Bytes>,
}

impl ReceiversOp {
    /// `others` are further notices that all shards should get.
    pub(super) fn begin(self, cx: &mut Context<'_>, redis: &mut Redis, others: Vec<Notice>) {
        let counts = self.channels.iter().cloned().map(Notice::CountReceivers);
        let all = Broadcast { scope: Scope::Cluster, notices: counts.chain(others).collect() };
        // A silent node must leave time for the script.
        let left_ms = self.deadline.left_ms(cx.now.mono) / 4;
        let id = cx.operations.open();
        match BroadcastOp::begin(cx, redis, cx.origin_of(id, 0), &all, left_ms) {
            Ok(()) => cx.wait(id, Some(Box::new(self))),
            Err(fault) => cx.fail(self.origin, fault),
        }
    }
}

impl Operation for ReceiversOp {
    type Owner = Redis;

    /// A broadcast always answers in time.
    fn wake(&self) -> Mono {
        Mono(u64::MAX)
    }

    fn step(self: Box<Self>, cx: &mut Context<'_>, redis: &mut Redis, event: Event) -> Next<Self> {
        let Some(reply) = own_reply(cx, event) else { return Some(self) };
        let Self { origin, mut request, deadline, mut transaction, channels } = *self;
        request.left_ms = deadline.left_ms(cx.now.mono);
        if request.left_ms == 0 {
            return cx.abort(origin, Fault::TimedOut);
        }
        let sums = reply.sums();
        let receivers = transaction.receivers.get_or_insert_default();
        receivers.counts.extend(channels.into_iter().zip(sums));
        receivers.rounds += 1;
        // Most scripts need one round, and those keep the time of the run that takes effect.
        if receivers.rounds > 1 && receivers.fixed.is_none() {
            let time_us = cx.clocks.script_time_us(cx.now, transaction.statements.len());
            receivers.fixed = Some((time_us, cx.random.random()));
        }
        let fault = TransactionOp::begin(cx, redis, origin, request, transaction).err()?;
        cx.abort(origin, fault)
    }
}
