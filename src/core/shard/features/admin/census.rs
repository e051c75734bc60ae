//! Asks every shard of every member whether it has keys of a bucket, or is about to store some.
//!
//! A census is a broadcast, which adds up answers and leaves out those that come late. So each
//! shard also answers with its share of [`NODE_WEIGHT`], and the sum shows whether all have.

use crate::api::transaction::{Broadcast, Notice, Scope};
use crate::api::{Command, Op, Reply, Request};
use crate::hash::BucketId;
use crate::shard::calls::Context;
use crate::shard::consensus::Consensus;
use crate::shard::features::eviction::Evictor;
use crate::shard::protocol::{CallId, Message, Seq, ShardId};
use crate::shard::replica::{Keys, Partition};
use crate::shard::replication::batch::BatchOp;
use crate::shard::replication::holds;

/// What the shares of one node's shards add up to. It is more than a node can have shards.
const NODE_WEIGHT: i64 = 1 << 16;
/// Time between two censuses, after one that did not succeed, in milliseconds.
pub(crate) const RETRY_MS: u64 = 25;
/// How long a member may take to adopt a layout and to finish its writes.
pub(crate) const MEMBER_PATIENCE_MS: u64 = 3_000;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Census {
    /// The shares of the shards that had the layout that was asked about, in whole members.
    pub(crate) confirmed: usize,
    /// Whether a write has begun that is not stored yet.
    pub(crate) has_writes: bool,
    pub(crate) has_keys: bool,
}

impl Census {
    pub(crate) fn in_reply(reply: &Reply) -> Self {
        let sums = reply.sums();
        let [shares, writes, keys] = sums[..] else { return Self::default() };
        let confirmed = usize::try_from(shares / NODE_WEIGHT).unwrap_or(0);
        Self { confirmed, has_writes: writes > 0, has_keys: keys > 0 }
    }
}

/// Starts a census of a bucket in the layout of an epoch. A `ForwardReply` brings its result.
pub(crate) fn ask(cx: &mut Context<'_>, call: CallId, bucket: BucketId, epoch: u64, left_ms: u32) {
    let notices = vec![Notice::Census { bucket, epoch }];
    let command = Command::Broadcast(Broadcast { scope: Scope::Cluster, notices });
    let request = Box::new(Request { left_ms, ..Request::new(Op::Conditional(Box::new(command))) });
    cx.send_local(Seq(0), Message::Broadcast { call, shard: ShardId(0), request });
}

/// The answer of one of a node's `shards`.
pub(crate) fn answer(
    cx: &mut Context<'_>,
    (consensus, evictor, shards): (&mut Consensus, &Evictor, u16),
    bucket: BucketId,
    epoch: u64,
) -> [i64; 3] {
    let share = if cx.id.0 == 0 { NODE_WEIGHT - i64::from(shards - 1) } else { 1 };
    let has_layout = cx.view.layout().is_some_and(|layout| layout.epoch == epoch);
    let mut has_entries = consensus.finish_writes_to(cx, bucket);
    let owned: Vec<_> = cx.partitions.iter().map(Partition::id).collect();
    for partition in owned {
        has_entries |= holds::postpones(cx, partition, Keys::Of(bucket));
    }
    let is_batch = |batch: &BatchOp| batch.will_write_to(bucket);
    let has_writes =
        has_entries || evictor.is_evicting_from(bucket) || cx.operations.iter().any(is_batch);
    // A deleted convergent counter leaves a record for a while.
    let expired = cx.view.is_convergent(bucket).then_some(&cx.partitions.expiring.expired);
    let hidden = |id| expired.map_or(0, |keys| keys.count(id, bucket));
    let has_keys =
        cx.partitions.iter().any(|owned| cx.table.count(owned.id(), bucket) > hidden(owned.id()));
    [if has_layout { share } else { 0 }, has_writes.into(), has_keys.into()]
}
