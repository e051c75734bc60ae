//! The coordinator's side of Redis transactions, scripts and publish/subscribe.
//!
//! | where | what |
//! | --- | --- |
//! | `transaction` | sends a transaction to the log of its partition, or writes it as a batch |
//! | `batches` | takes a batch from the plain path to a transaction, or back |
//! | `groups` | lets transactions across partitions that wait for one key share a commit |
//! | `blocking` | makes one attempt of a blocking command, and waits |
//! | `broadcast` | takes published messages and scripts to every shard of every node |
//! | `sequencer` | gives published messages one order at all subscribers |
//! | `functions`, `receivers` | fetch the libraries and counts of subscribers that scripts need |
//! | `listing` | scans the keys that a script lists |
//! | `leases`, `filter` | find the nodes that have no subscriber for a message |
//! | `subscriptions`, `scripts` | what a shard keeps for its own connections, in memory only |

mod batches;
mod blocking;
mod broadcast;
mod filter;
mod functions;
mod groups;
mod leases;
mod listing;
mod receivers;
mod scripts;
mod sequencer;
mod subscriptions;
mod transaction;

use super::spanning::run;
use super::tracking::Tracking;
use crate::api::transaction::Notice;
use crate::api::{Command, Fault, Op, Request};
use crate::hash::BucketId;
use crate::shard::calls::Context;
use crate::shard::protocol::Origin;
use crate::shard::protocol::consensus::{Body, Envelope};
use crate::shard::replica::{Account, Category};
#[cfg(test)]
pub(crate) use blocking::BlockingOp;
pub(crate) use blocking::{end_waits, sleeping_clients};
pub(crate) use broadcast::BroadcastOp;
use scripts::Scripts;
use subscriptions::Subscriptions;
use transaction::TransactionOp;

/// The state of one shard.
#[derive(Debug)]
pub(crate) struct Redis {
    /// The number of shards of this node.
    pub(crate) shards: u16,
    pub(crate) subscriptions: Subscriptions,
    scripts: Scripts,
    functions: functions::Functions,
    leases: leases::Leases,
    sequencing: sequencer::Sequencing,
    groups: groups::Lines,
    /// `None` while no client tracks keys.
    pub(crate) tracking: Option<Box<Tracking>>,
}

impl Redis {
    pub(crate) fn new(shards: u16, account: &Account) -> Self {
        Self {
            shards,
            subscriptions: Subscriptions::default(),
            scripts: Scripts::new(account[Category::Scripts].clone()),
            functions: functions::Functions::default(),
            groups: groups::Lines::new(),
            tracking: None,
            leases: leases::Leases::default(),
            sequencing: sequencer::Sequencing::default(),
        }
    }

    /// Sets the size of the script cache, in bytes.
    pub(crate) fn limit_scripts(&mut self, bytes: usize) {
        self.scripts.bytes_max = bytes;
    }

    /// Fills in the script sources that a coordinator has left out of a log request, if they are
    /// cached here. Caches the sources that the request carries.
    #[inline]
    pub(crate) fn attach_scripts(&mut self, envelope: &mut Envelope) {
        if let Body::Submit { job, .. } | Body::Resubmit { job, .. } = &mut envelope.body {
            job.task.scripts().for_each(|(digest, source)| self.scripts.attach(&digest, source));
        }
    }

    /// Starts a transaction or a broadcast.
    pub(crate) fn begin(
        &mut self,
        cx: &mut Context<'_>,
        origin: Origin,
        mut request: Request,
    ) -> Result<(), Fault> {
        // The rest of the request serves as a template for its parts.
        let op = std::mem::replace(&mut request.op, Op::Count { bucket: BucketId::default() });
        let Op::Conditional(command) = op else { unreachable!("the caller matched it") };
        if let Command::Broadcast(broadcast) = *command {
            if broadcast.notices == [Notice::AwaitTracking] {
                let tracking = self.tracking.get_or_insert_default();
                return tracking.await_leases(cx, origin, request.left_ms);
            }
            return self.broadcast(cx, origin, broadcast, &request);
        }
        let Command::Transaction(transaction) = *command else {
            unreachable!("the caller matched it")
        };
        if !transaction.requests.is_empty() {
            return run::begin(cx, origin, request, transaction.requests);
        }
        if functions::are_used_by(&transaction) {
            return functions::begin(cx, self, origin, request, transaction);
        }
        TransactionOp::begin(cx, self, origin, request, transaction)
    }
}
