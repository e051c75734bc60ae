//! What passes between a shard and its shell.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{CallId, Message, Seq, Stamp};
use crate::api::search::Definition;
use crate::api::{BucketChange, Fault, Op, Reply, Request, RequestId};
use crate::causality::{NodeId, PartitionClock};
use crate::cluster::View;
use crate::hash::{Key, PartitionId, Token};
use crate::time::{Hlc, Mono};

/// Identifies one client request between shell and shard. Each ticket gets exactly one reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// The index of a shard within its node, starting at 0.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct ShardId(pub u16);

/// An event that drives a shard.
#[derive(Clone, Debug)]
pub enum Input {
    /// The shard's deadline is due, or a job has work.
    Tick,
    /// A client request.
    Client {
        /// Identifies the request for its reply.
        ticket: Ticket,
        /// The request.
        request: Box<Request>,
    },
    /// A message from another shard, on this node or another. It may be delayed, duplicated,
    /// reordered, or sent before that node restarted.
    Peer {
        /// The sending node.
        from: NodeId,
        /// The message.
        message: Message,
    },
    /// A `Cold` record of this token is now in memory, or is known to be corrupt.
    Fetched {
        /// The record's token.
        token: Token,
    },
    /// Every put at or below this is on stable storage.
    Durable {
        /// The newest durable put.
        upto: Seq,
    },
    /// The control plane published a new view.
    View(Arc<View>),
    /// Another node gossiped the partition clock digests that its shards published
    /// ([`Output::digests`]).
    Digests {
        /// The node that published the digests.
        node: NodeId,
        /// The digest of each partition.
        digests: Arc<[(PartitionId, u64)]>,
    },
    /// The members that report a full or hung disk or a stuck shard, including this node. They are
    /// used only to explain why a conversion is delayed.
    Sick(BTreeSet<NodeId>),
}

impl Input {
    #[inline]
    pub(crate) fn is_client_read(&self) -> bool {
        matches!(self, Self::Client { request, .. } if matches!(request.op, Op::Get { .. }))
    }

    #[inline]
    pub(crate) fn is_consensus_message(&self) -> bool {
        matches!(self, Self::Peer { message, .. } if message.as_consensus().is_some())
    }

    /// For a single-key request or a replicated write, the key's token and whether it is a read.
    #[inline]
    pub fn key(&self) -> Option<(Token, bool)> {
        match self {
            Self::Client { request, .. } => {
                let is_read = matches!(request.op, Op::Get { .. });
                request.op.key().map(|key| (key.token, is_read))
            }
            Self::Peer { message, .. } => {
                let Message::Replicate { items, .. } = message.unfenced().1 else { return None };
                items.first().map(|item| (item.key.token, false))
            }
            Self::Tick
            | Self::Fetched { .. }
            | Self::Durable { .. }
            | Self::View(_)
            | Self::Digests { .. }
            | Self::Sick(_) => None,
        }
    }
}

/// The output of a shard. The caller owns it and drains it after every event-loop iteration.
#[derive(Debug, Default)]
pub struct Output {
    /// Replies to clients, each with the put that must be durable before it is sent.
    pub replies: Vec<(Seq, Ticket, Box<Reply>)>,
    /// Timeout replies, to be sent instead if a reply's put is not durable by the deadline (the
    /// disk may be stuck). In the same order as those replies.
    pub late: Vec<(Ticket, Mono, Late)>,
    /// Messages, each with the put that must be durable before it is sent. A message to this node
    /// is for another of its shards; a shard's messages to itself never appear here.
    pub messages: Vec<(Seq, NodeId, Message)>,
    /// Partition clock digests to gossip, each with the put that must be durable first.
    pub digests: Vec<(Seq, (PartitionId, u64))>,
    /// The data losses (by epoch) from which all of this shard's partitions have been rebuilt, each
    /// with the put that must be durable first.
    pub rebuilt: Vec<(Seq, u32)>,
    /// Bucket changes for the control plane to commit to the layout, each with its client's timeout
    /// in milliseconds.
    pub changes: Vec<(BucketChange, u32)>,
    /// Like `changes`, for bucket changes with search settings.
    pub index_changes: Vec<(Definition, u32)>,
}

/// The timeout reply for a request whose put did not become durable in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Late {
    /// A read: nothing was changed.
    TimedOut,
    /// A write, which may yet become durable.
    Unknown(RequestId),
}

impl Late {
    /// The fault to send to the client.
    pub fn fault(self) -> Fault {
        match self {
            Self::TimedOut => Fault::TimedOut,
            Self::Unknown(request_id) => {
                let detail = String::from("the coordinator has not yet made it durable");
                Fault::OutcomeUnknown { request_id, detail }
            }
        }
    }
}

/// The recipient of a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A client of this shard.
    Client(Ticket),
    /// The shard that forwarded the request.
    Peer { node: NodeId, call: CallId },
}

/// The state that a shard recovers from the WAL at startup.
#[derive(Debug, Default)]
pub struct Recovered {
    /// The clock of every partition that had records, folded from their dots. Partitions of other
    /// shards are ignored.
    pub clocks: BTreeMap<PartitionId, PartitionClock>,
    /// Whether records of unknown keys were lost, so that no partition may serve reads until it has
    /// been rebuilt.
    pub rebuilding: bool,
    /// The highest timestamp of any record.
    pub hlc: Hlc,
    /// The idempotency records in the newest WAL records, oldest first.
    pub stamps: Vec<(Token, Stamp)>,
    /// Expiry times by token, in milliseconds since the Unix epoch.
    pub expiring: Vec<(Token, u64)>,
    /// Fenced request ids, as keys of [`REFUSED_BUCKET`](super::REFUSED_BUCKET).
    pub refused: Vec<Key>,
    /// Whether the WAL still holds every request id that was ever written to it.
    pub is_complete: bool,
}

/// A shard's counters since startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Objects sent to replicas that a read found stale.
    pub read_repairs: u64,
    /// Keys that anti-entropy pushed to other replicas.
    pub synced: u64,
    /// Hedged reads: extra requests sent because a response was late.
    pub hedges: u64,
    /// Timestamps that were too far ahead of the wall clock to be adopted.
    pub clock_skews: u64,
    /// Expired values that were removed.
    pub expired: u64,
}
