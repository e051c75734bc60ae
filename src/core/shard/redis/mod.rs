//! The coordinator's side of Redis transactions, scripts and publish/subscribe.
//!
//! | where | what |
//! | --- | --- |
//! | `transaction` | sends a transaction to the log of its partition, or writes it as a batch |
//! | `blocking` | makes one attempt of a blocking command, and waits |
//! | `broadcast` | takes published messages and scripts to every shard of every node |
//! | `sentinel` | chooses the master that Sentinel clients are sent to |
//! | `subscriptions`, `scripts` | what a shard keeps for its own connections, in memory only |

mod blocking;
mod broadcast;
mod scripts;
pub(super) mod sentinel;
mod subscriptions;
mod transaction;

use super::dispatch::Operation;
use super::message::Message;
use super::{Context, Origin, Table};
use crate::api::{Command, Fault, Op, Request};
use crate::causality::NodeId;
use crate::hash::BucketId;
use crate::limits::TURN_STEPS;
use crate::time::Mono;
use blocking::{BlockingOp, WAKE_UP};
pub(super) use blocking::{end_waits, sleeping_clients};
pub(super) use broadcast::BroadcastOp;
use scripts::Scripts;
use subscriptions::Subscriptions;
use transaction::TransactionOp;

/// The state of one shard.
#[derive(Debug)]
pub(super) struct Redis {
    /// The number of shards of this node.
    pub(super) shards: u16,
    pub(super) subscriptions: Subscriptions,
    scripts: Scripts,
    sentinel: sentinel::Sentinel,
}

/// The steps that transactions have run for in the current turn. Once there were enough, the next
/// transactions wait for a later turn, so that a queue of slow scripts cannot stall the shard.
#[derive(Debug, Default)]
pub(super) struct TurnBudget {
    /// Time stands still during a turn, so it names the turn.
    turn: Mono,
    steps: u64,
}

#[derive(Debug)]
pub(super) enum RedisOperation {
    Transaction(Box<TransactionOp>),
    Blocking(Box<BlockingOp>),
    Broadcast(BroadcastOp),
}

impl Redis {
    pub(super) fn new(shards: u16) -> Self {
        let (subscriptions, scripts) = (Subscriptions::default(), Scripts::default());
        Self { shards, subscriptions, scripts, sentinel: sentinel::Sentinel::default() }
    }

    /// Sets the size of the script cache, in bytes.
    pub(super) fn limit_scripts(&mut self, bytes: usize) {
        self.scripts.bytes_max = bytes;
    }

    /// The memory of the cached scripts, in bytes.
    pub(super) fn script_bytes(&self) -> usize {
        self.scripts.bytes
    }

    /// Starts a transaction or a broadcast.
    pub(super) fn begin<T: Table>(
        &mut self,
        cx: &mut Context<'_, T>,
        origin: Origin,
        mut request: Request,
    ) -> Result<(), Fault> {
        // The rest of the request serves as a template for its parts.
        let op = std::mem::replace(&mut request.op, Op::Count { bucket: BucketId::default() });
        let Op::Conditional(command) = op else { unreachable!("the caller matched it") };
        if let Command::Broadcast(broadcast) = &*command {
            return BroadcastOp::begin(cx, self, origin, broadcast, request.left_ms);
        }
        let Command::Transaction(transaction) = *command else {
            unreachable!("the caller matched it")
        };
        TransactionOp::begin(cx, self, origin, request, transaction)
    }
}

impl TurnBudget {
    pub(super) fn is_spent(&self, now: Mono) -> bool {
        self.turn == now && self.steps >= TURN_STEPS
    }

    pub(super) fn spend(&mut self, now: Mono, steps: u64) {
        let before = if self.turn == now { self.steps } else { 0 };
        *self = Self { turn: now, steps: before.saturating_add(steps) };
    }
}

/// Whether a request is one for [`Redis::begin`].
pub(super) fn is_for_redis(request: &Request) -> bool {
    matches!(&request.op, Op::Conditional(command)
        if matches!(**command, Command::Transaction(_) | Command::Broadcast(_)))
}

impl RedisOperation {
    /// The time of the next timer event.
    pub(super) fn wake(&self) -> Mono {
        match self {
            Self::Transaction(operation) => operation.wake(),
            Self::Blocking(operation) => operation.wake(),
            Self::Broadcast(operation) => operation.wake(),
        }
    }

    pub(super) fn on_answer<T: Table>(
        self,
        cx: &mut Context<'_, T>,
        redis: &mut Redis,
        (index, from): (usize, NodeId),
        message: Message,
    ) -> Option<Operation> {
        let Message::ForwardReply { reply, .. } = message else {
            return Some(Operation::Redis(self));
        };
        let operation = match self {
            Self::Transaction(operation) if Some(from) == cx.view.me() => {
                operation.on_reply(cx, redis, index, *reply).map(Self::Transaction)
            }
            Self::Blocking(operation) if index == WAKE_UP => {
                operation.on_wake_up(cx).map(Self::Blocking)
            }
            Self::Blocking(operation) if Some(from) == cx.view.me() => {
                operation.on_reply(cx, *reply).map(Self::Blocking)
            }
            Self::Transaction(_) | Self::Blocking(_) => Some(self),
            Self::Broadcast(operation) => {
                operation.on_reply(cx, (index, from), *reply).map(Self::Broadcast)
            }
        };
        operation.map(Operation::Redis)
    }

    pub(super) fn on_timer<T: Table>(
        self,
        cx: &mut Context<'_, T>,
        redis: &mut Redis,
    ) -> Option<Operation> {
        match self {
            Self::Transaction(operation) => {
                operation.on_timer(cx, redis).map(Self::Transaction).map(Operation::Redis)
            }
            Self::Blocking(operation) => {
                operation.on_wake_up(cx).map(Self::Blocking).map(Operation::Redis)
            }
            Self::Broadcast(operation) => {
                operation.finish(cx);
                None
            }
        }
    }

    /// The set of reachable nodes may have changed.
    pub(super) fn on_view_change<T: Table>(self, cx: &mut Context<'_, T>) -> Option<Operation> {
        let operation = match self {
            Self::Transaction(_) => Some(self),
            Self::Blocking(operation) => operation.on_wake_up(cx).map(Self::Blocking),
            Self::Broadcast(operation) => operation.advance(cx).map(Self::Broadcast),
        };
        operation.map(Operation::Redis)
    }
}
