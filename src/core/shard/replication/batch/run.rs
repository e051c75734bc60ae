//! Runs: the pipelined SETs of a connection, written in one round trip and in the order sent.
//!
//! A run is a tentative batch, which a peer accepts only if every value wins there
//! (`write/tentative.rs`). It takes effect at that instant, by three more rules:
//!
//! 1. Its leader keeps the keys locked until it has the verdict, and starts only if it has no other
//!    tentative write of them.
//! 2. It neither starts nor is accepted where a transaction or another batch has locked a key. So
//!    runs never wait for each other across nodes.
//! 3. If all peers refuse, the leader withdraws it: it stores the previous versions again, and the
//!    SETs become a transaction. A second timestamp could not keep their order.
//!
//! A value with a TTL must also replace every acknowledged one, which would return at its expiry.
//! So a peer accepts it only if a read there would have told the leader nothing new.
//!
//! If the outcome is unknown, any of the SETs may take effect without the others.
//!
//! A lone replica needs no verdict, only keys that no transaction has locked. There a run is
//! atomic, so an `MSET` is one too.

use smallvec::SmallVec;

use super::{BatchOp, Goal, Stage};
use crate::api::{BatchKind, Cause, Expiry, Fault, Op, Request};
use crate::causality::{Dot, NodeId, Object};
use crate::hash::{Key, PartitionId};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::{CallState, Context, Next};
use crate::shard::protocol::{Message, Nack, Origin, ReplicaItem, Seq, Verdict};
use crate::shard::replica::{Keys, Record};
use crate::shard::replication::serve;
use crate::shard::replication::write::tentative;
use crate::shard::view::plan::{is_isolated_write, is_lone_replica, may_be_run};

/// The largest previous value that a leader keeps in memory for a withdrawal, in bytes.
const PREVIOUS_BYTES_MAX: usize = 256 * 1024;

/// The peers that have been sent a run, and so may store it.
pub(super) type Asked = SmallVec<[NodeId; 2]>;

/// A key of a run at its leader, until the verdict.
#[derive(Debug)]
pub(super) struct OpenKey {
    pub(super) key: Key,
    pub(super) partition: PartitionId,
    pub(super) dot: Dot,
    pub(super) previous: Object,
}

/// Whether a batch must take effect at one instant, and tries that without a transaction.
pub(super) fn is_run(cx: &Context<'_>, request: &Request) -> bool {
    let keys = super::items(&request.op).iter().map(|item| &item.key);
    cx.view.layout().is_some_and(|layout| {
        may_be_run(request, layout) && is_isolated_write(request, keys, layout)
    })
}

/// Leads a run here. After a refusal its SETs become a transaction.
pub(super) fn begin(
    cx: &mut Context<'_>,
    origin: Origin,
    mut request: Request,
) -> Result<(), Fault> {
    let (place, replica_sets) = super::common_replicas(cx.view, &request)?;
    let Op::Batch { items, kind } = &mut request.op else { unreachable!("it is a batch") };
    let has_peers = !is_lone_replica(cx.view.require_layout()?);
    *kind = if has_peers { BatchKind::Run } else { BatchKind::LoneRun };
    // A time in the past would make a SET a delete.
    let is_plain =
        || items.iter().all(|item| matches!(item.expiry, Expiry::Never | Expiry::After(1..)));
    let is_led_here = place.replica_set.iter().any(|&node| cx.view.is_me(node));
    if !is_led_here || has_peers && !(place.replica_set.len() == 3 && is_plain()) {
        return Err(Fault::KeyInUse);
    }
    super::check_quorums(cx, &request, &replica_sets)?;
    super::check_disk(cx, &request, &replica_sets)?;
    super::lead_batch(cx, origin, request, None)
}

/// Whether the leader may replace these versions of a key in a run.
pub(super) fn may_replace(cx: &Context<'_>, key: &Key, previous: &Object, has_peers: bool) -> bool {
    let Ok(place) = cx.view.place(key) else { return false };
    let is_free = cx.partitions.owned(place.partition).is_some_and(|owned| {
        !owned.tentative.hides(key.token) && !owned.locks.cover(Keys::At(key.token))
    });
    // The pages of a replaced collection are collected, so it could not be stored again.
    let may_return =
        previous.entries.iter().all(|it| it.tag == 0 && it.payload.len() <= PREVIOUS_BYTES_MAX);
    is_free && (!has_peers || may_return && tentative::is_possible(cx, &place, key.token))
}

/// Whether a peer has the dot of an item already, from an acceptance or a withdrawal. It must not
/// merge the item then, whose context still covers the previous versions.
pub(super) fn is_known(cx: &Context<'_>, partition: PartitionId, item: &ReplicaItem) -> bool {
    let owned = cx.partitions.owned(partition);
    owned.is_some_and(|owned| item.dots.iter().all(|&dot| owned.clock().contains(dot)))
}

/// Whether a peer accepts a new item of a run over its `stored` object.
pub(super) fn may_accept(
    cx: &Context<'_>,
    partition: PartitionId,
    item: &ReplicaItem,
    stored: &Object,
) -> bool {
    let (token, sent) = (item.key.token, &item.object);
    let is_hindered = cx.partitions.owned(partition).is_some_and(|owned| {
        owned.locks.cover(Keys::At(token))
            || sent.has_expiry() && owned.knows_more(token, stored, sent)
    });
    planted(Bug::RunAcceptedUnchecked)
        || !is_hindered && serve::tentative::objection(cx, partition, item, stored).is_none()
}

/// Ends a shard's part of a run at its leader. Returns the put of a withdrawal.
pub(super) fn end(cx: &mut Context<'_>, keys: Vec<OpenKey>, verdict: Verdict) -> Option<Seq> {
    for &OpenKey { ref key, partition, dot, .. } in &keys {
        if verdict == Verdict::Accepted
            && let Some(owned) = cx.partitions.owned_mut(partition)
        {
            owned.tentative.on_acknowledged(dot);
        }
        if verdict == Verdict::Unknown {
            tentative::abandon(cx, partition, key.token, dot);
        } else {
            tentative::close(cx, partition, key.token, dot);
        }
    }
    let restore = |OpenKey { key, partition, dot, previous }| {
        let record = Record::without_event(key, partition, previous);
        Box::new(Record { removed: [dot].into(), cause: Cause::Notes, ..record })
    };
    (verdict == Verdict::Refused)
        .then(|| cx.partitions.store(cx.table, keys.into_iter().map(restore).collect(), None))
}

impl BatchOp {
    /// Goes on as an ordinary batch, withdraws the run, or waits for more answers.
    pub(super) fn await_verdict(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let (Goal::Write(writing), Stage::Replicating { replicas }) = (&self.goal, &self.stage)
        else {
            unreachable!("only a client's batch is spread");
        };
        let has_refused = |&node: &NodeId| {
            let state = replicas.index_of(node).map(|index| &replicas[index].state);
            matches!(state, Some(CallState::Refused(Nack::Outranked(_))))
        };
        if replicas.answers().next().is_some() {
            self.announce(cx, Verdict::Accepted);
            Some(self)
        } else if writing.run.iter().flatten().all(has_refused) {
            sometimes!("a run of SETs was withdrawn");
            self.announce(cx, Verdict::Refused);
            self.stage = Stage::Withdrawing;
            Some(self)
        } else if replicas.is_waiting() {
            Some(self)
        } else {
            let problems = replicas.problems(cx.view);
            self.give_up(cx, &problems)
        }
    }

    /// Handles a shard's report that its part of a run, or the withdrawal of that, is durable. An
    /// accepted run then goes to the peers that lack it.
    pub(super) fn on_part_synced(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        self.unsynced_parts -= 1;
        if self.unsynced_parts > 0 {
            return Some(self);
        }
        let (Goal::Write(writing), Stage::Replicating { replicas }) = (&self.goal, &mut self.stage)
        else {
            return self.refuse_finally(cx, Fault::KeyInUse);
        };
        let left_ms = self.deadline.left_ms_ceil(cx.now.mono);
        for (index, call) in replicas.iter_mut().enumerate() {
            if matches!(call.state, CallState::Lost | CallState::Refused(Nack::Outranked(_))) {
                call.repeat(cx.now.mono);
                let id = cx.operations.call(self.id, self.first_replica_request + index);
                super::send_items(cx, id, call.node, &writing.items, left_ms, false);
            }
        }
        self.advance(cx)
    }

    /// Tells the shards the verdict, if this is a run that still has their keys.
    pub(super) fn announce(&mut self, cx: &mut Context<'_>, verdict: Verdict) {
        if let Goal::Write(writing) = &mut self.goal
            && writing.run.take().is_some()
        {
            let batch = self.batch(cx);
            self.unsynced_parts = self.parts.len();
            for part in &self.parts {
                cx.send_local(
                    Seq(0),
                    Message::Release { partition: part.partition, batch, verdict },
                );
            }
        }
    }
}
