//! The released [`Shard`], with its input and output.

use std::sync::Arc;

use peerage_core::shard as inner;

use crate::api::{BucketChange, Replication, Reply, Request};
use crate::causality::NodeId;
use crate::cluster::View;
use crate::hash::{PartitionId, Token};
use crate::shard::{
    Counters, Divergence, HintsHeld, Late, Message, Seq, ShardConfig, Table, Ticket,
};
use crate::time::{Mono, Now};

/// The data plane of one core.
#[derive(Debug)]
pub struct Shard(pub(super) inner::Shard);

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
        /// The newest such put.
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
}

impl Shard {
    /// Creates a shard from its recovered state. It refuses all requests until the first view
    /// arrives.
    ///
    /// # Panics
    /// When the shard index or the shard count is out of range.
    pub fn new(config: ShardConfig) -> Self {
        Self(inner::Shard::new(config))
    }

    /// Handles one input and appends the resulting output to `out`.
    pub fn step<T: Table>(&mut self, now: Now, input: Input, table: &mut T, out: &mut Output) {
        out.append(|out| self.0.step(now, input.into_inner(), table, out));
    }

    /// When a `Tick` is due at the latest.
    pub fn deadline(&self) -> Option<Mono> {
        self.0.deadline()
    }

    /// Whether a background job has work for [`Shard::work`].
    pub fn has_work(&self) -> bool {
        self.0.has_work()
    }

    /// Runs background jobs for at most `units` records.
    pub fn work<T: Table>(&mut self, now: Now, table: &mut T, out: &mut Output, units: u32) {
        out.append(|out| self.0.work(now, table, out, units));
    }

    /// The shard's counters since startup.
    pub fn counters(&self) -> Counters {
        self.0.counters()
    }

    /// Number of batch logs on this shard, for batches in progress or awaiting replay.
    pub fn logged_batches(&self) -> usize {
        self.0.logged_batches()
    }

    /// The number of unfinished operations and jobs, and the number of parked inputs.
    pub fn waiting(&self) -> (usize, usize) {
        self.0.waiting()
    }

    /// Returns and resets the number of client requests for keys that this node does not replicate.
    pub fn take_non_replica_requests(&mut self) -> u64 {
        self.0.take_non_replica_requests()
    }

    #[doc(hidden)]
    pub fn take_detours(&mut self) -> u64 {
        self.take_non_replica_requests()
    }

    /// Makes a secondary refuse writes with the name of the primary, instead of forwarding them.
    pub fn set_redirect(&mut self, redirects: bool) {
        self.0.set_redirect(redirects);
    }

    /// What this shard knows about the primary. `None` in masterless mode, on every shard but the
    /// first, and on a node that holds no data.
    pub fn replication(&self) -> Option<&Replication> {
        self.0.replication()
    }

    /// Whether [`Shard::replication`] has changed since the last call.
    pub fn take_replication_changed(&mut self) -> bool {
        self.0.take_replication_changed()
    }

    #[doc(hidden)]
    pub fn take_replication_news(&mut self) -> bool {
        self.take_replication_changed()
    }

    /// This shard's hint statistics for each target node.
    pub fn hints(&self) -> impl Iterator<Item = (NodeId, HintsHeld)> + '_ {
        self.0.hints()
    }

    /// The totals over all targets, if they changed since the last call.
    pub fn take_hint_update(&mut self) -> Option<HintsHeld> {
        self.0.take_hint_update()
    }

    #[doc(hidden)]
    pub fn take_hint_news(&mut self) -> Option<HintsHeld> {
        self.take_hint_update()
    }

    /// How far the other replicas are behind this shard.
    pub fn divergence(&self) -> Divergence {
        self.0.divergence()
    }
}

impl Input {
    /// For a single-key request or a replicated write, the key's token and whether it is a read.
    pub fn key(&self) -> Option<(Token, bool)> {
        self.clone().into_inner().key()
    }

    pub(super) fn into_inner(self) -> inner::Input {
        match self {
            Self::Tick => inner::Input::Tick,
            Self::Client { ticket, request } => {
                inner::Input::Client { ticket, request: Box::new((*request).into()) }
            }
            Self::Peer { from, message } => inner::Input::Peer { from, message: message.into() },
            Self::Fetched { token } => inner::Input::Fetched { token },
            Self::Durable { upto } => inner::Input::Durable { upto },
            Self::View(view) => inner::Input::View(view),
            Self::Digests { node, digests } => inner::Input::Digests { node, digests },
        }
    }
}

impl Output {
    fn append(&mut self, step: impl FnOnce(&mut inner::Output)) {
        let mut new = inner::Output::default();
        step(&mut new);
        self.replies
            .extend(new.replies.into_iter().map(|(seq, to, it)| (seq, to, Box::new((*it).into()))));
        self.messages.extend(new.messages.into_iter().map(|(seq, to, it)| (seq, to, it.into())));
        self.late.extend(new.late);
        self.digests.extend(new.digests);
        self.rebuilt.extend(new.rebuilt);
        self.changes.extend(new.changes);
    }
}
