//! Early writes: the peers get a SET during its leader's own fsync, so that all sync at once.
//!
//! The reply still waits for that fsync. But a leader that crashes may lose a write that a peer
//! has. Its outcome is unknown, and it spreads like any other write that has reached one replica.
//! Four rules keep that harmless:
//!
//! 1. The write leaves only once the partition's earlier puts are durable. So no peer has a dot
//!    after one that nobody has, or a context that covers such a dot.
//! 2. A peer refuses it if it knows a later actor of that node, or cannot tell, because the write's
//!    actor may be retired without its dot (`anti_entropy/retirement.rs`).
//! 3. A peer does not assume that the leader has the write (`read/confirm.rs`).
//! 4. A write with a client's request id is never early. A restarted leader would otherwise deny
//!    an attempt that is still on its way to a peer (`dedup/outcome.rs`).
//!
//! Every tentative write is early, alone or in a run (`tentative.rs`).

use crate::api::{Attempt, Consistency, Op, Request, RequestId};
use crate::hash::PartitionId;
use crate::planted::{Bug, planted};
use crate::shard::calls::Context;
use crate::shard::protocol::{Nack, ReplicaItem, Seq};
use crate::shard::replica::{Duty, Partition};
use crate::time::Hlc;

/// Makes the leader send the write again once it is durable.
pub(crate) const REFUSAL: Nack = Nack::Outranked(Hlc(0));

/// Whether a request may be an early write.
#[inline]
pub(super) fn is_possible(cx: &Context<'_>, partition: PartitionId, request: &Request) -> bool {
    matches!(request.op, Op::Put { .. })
        && request.level == Consistency::Strict
        && request.attempt == Attempt::First
        && !request.request_id.is_some_and(RequestId::is_given)
        && !cx.view.has_sites()
        && cx.view.joint_replicas(partition).is_none()
}

/// The put that a partition's next early write waits for before it leaves.
pub(crate) fn previous_put(cx: &Context<'_>, partition: PartitionId) -> Seq {
    let owned = cx.partitions.owned(partition).filter(|_| !planted(Bug::EarlyWriteOvertakes));
    owned.map_or(Seq(0), Partition::newest)
}

/// Whether a peer may store an early write that is not tentative.
pub(crate) fn may_accept(cx: &Context<'_>, partition: PartitionId, items: &[ReplicaItem]) -> bool {
    let mut dots = items.iter().flat_map(|item| &item.dots);
    cx.partitions
        .able_to(Duty::ServeReads, partition)
        .is_some_and(|owned| !dots.any(|dot| owned.clock().has_successor_of(dot.actor)))
}
