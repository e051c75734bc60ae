//! Finds out that published messages of another node have not arrived here.
//!
//! A *publication* is a broadcast with messages for subscribers. Each shard counts those that it
//! begins, whether or not they can be sent. A node's count leaves out those for which it is known
//! to have no subscriber. The count goes ahead of each turn's publications, so the receiver sees a
//! gap before it delivers anything later. The count is also sent by itself, for gaps after which
//! nothing is published.
//!
//! A copy on the control link overtakes the data. It shows what a node still had queued when it
//! died. A node that has published and then falls silent may go on publishing, and die before it
//! can say so. Its silence therefore counts as a gap.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use peerage_core::causality::NodeId;
use peerage_core::redis::pubsub::Publishing;
use peerage_core::shard::ShardId;
use peerage_core::time::Mono;
use peerage_core::wire::peer::{self, Published};
use tokio::time::{Duration, sleep};

use super::links::Link;
use crate::shared::Shared;
use crate::threads::shard::Mail;

/// The pause between two looks for counts that a peer does not have yet.
const ANNOUNCE_PAUSE: Duration = Duration::from_millis(200);

/// The counts of this node's shards, and of those of its peers.
#[derive(Debug, Default)]
pub(super) struct Publications {
    own: Mutex<BTreeMap<ShardId, Counts>>,
    sources: Mutex<BTreeMap<NodeId, Source>>,
}

/// A number of publications, and the time of the last.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Count {
    total: u64,
    last: Mono,
}

/// The publications of one shard.
#[derive(Clone, Debug, Default)]
struct Counts {
    all: Count,
    /// Those that were meant for a node, once it has been skipped.
    by_node: BTreeMap<NodeId, Count>,
}

/// One process of a peer.
#[derive(Debug, Default)]
struct Source {
    generation: u32,
    shards: BTreeMap<u8, Stream>,
}

#[derive(Debug, Default)]
struct Stream {
    /// The publications that have arrived, or that were reported as missed.
    settled: u64,
    announced: u64,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// How many publications of a turn a node should get.
fn meant_for(node: NodeId, turn: &Publishing) -> u64 {
    turn.count - turn.skipped.as_ref().and_then(|it| it.get(&node)).unwrap_or(&0)
}

impl Counts {
    fn of(&self, node: NodeId) -> Count {
        *self.by_node.get(&node).unwrap_or(&self.all)
    }
}

impl Count {
    fn plus(self, more: u64, now: Mono) -> Self {
        if more == 0 { self } else { Self { total: self.total + more, last: now } }
    }

    pub(super) fn frame(self, now: Mono, shard: ShardId, is_in_order: bool) -> Bytes {
        let shard = u8::try_from(shard.0).expect("the number of shards is bounded");
        let age_ms = now.ms_since(self.last);
        peer::encode_published(&Published { shard, count: self.total, age_ms, is_in_order })
    }
}

impl Publications {
    /// The count that goes ahead of the publications of a turn, of which a node is `sent` so many.
    pub(super) fn before(
        &self,
        (shard, node): (ShardId, NodeId),
        now: Mono,
        turn: &Publishing,
        sent: u64,
    ) -> Count {
        let earlier = lock(&self.own).get(&shard).map(|it| it.of(node)).unwrap_or_default();
        earlier.plus(meant_for(node, turn) - sent, now)
    }

    /// Call it after the publications are queued, so that no count gets ahead of them.
    pub(super) fn add_own(&self, shard: ShardId, now: Mono, turn: &Publishing) {
        let mut own = lock(&self.own);
        let Counts { all, by_node } = own.entry(shard).or_default();
        for &node in turn.skipped.iter().flat_map(BTreeMap::keys) {
            by_node.entry(node).or_insert(*all);
        }
        for (&node, count) in by_node {
            *count = count.plus(meant_for(node, turn), now);
        }
        *all = all.plus(turn.count, now);
    }

    /// Takes a peer's count. Returns whether it is beyond what had arrived before.
    pub(super) fn advance(&self, (node, generation): (NodeId, u32), count: Published) -> bool {
        let mut sources = lock(&self.sources);
        let source = sources.entry(node).or_default();
        if source.generation != generation {
            *source = Source { generation, shards: BTreeMap::new() };
        }
        let stream = source.shards.entry(count.shard).or_default();
        stream.announced = stream.announced.max(count.count);
        let is_ahead = count.is_in_order && count.count > stream.settled;
        if is_ahead {
            stream.settled = count.count;
        }
        is_ahead
    }

    /// Gives up on what a peer has announced. Returns whether anything may have been missed.
    pub(super) fn on_link_lost(&self, node: NodeId, is_silent: bool) -> bool {
        let mut sources = lock(&self.sources);
        let mut has_gap = false;
        for stream in sources.get_mut(&node).into_iter().flat_map(|it| it.shards.values_mut()) {
            has_gap |= is_silent || stream.announced > stream.settled;
            stream.settled = stream.announced;
        }
        has_gap
    }
}

/// Makes every shard disconnect the subscribers that were there `age_ms` ago.
pub(crate) fn report_gap(shared: &Shared, age_ms: u64) {
    let at = Mono(shared.clock.mono().0.saturating_sub(age_ms.saturating_mul(1_000)));
    for mailbox in &shared.shards {
        mailbox.post(Mail::MessagesMissed(at), 0);
    }
}

/// Sends each link the counts that it has not carried yet, forever.
pub(crate) async fn announce(shared: Arc<Shared>) {
    let mut carried = BTreeMap::new();
    loop {
        sleep(ANNOUNCE_PAUSE).await;
        let counts = lock(&shared.peers.publications.own).clone();
        let (before, now) = (std::mem::take(&mut carried), shared.clock.mono());
        for (shard, counts) in counts {
            for (link, is_in_order) in links_for(&shared, shard) {
                let count = counts.of(link.node);
                let (key, frame) =
                    ((link.id, shard, is_in_order), count.frame(now, shard, is_in_order));
                let is_carried = if before.get(&key) == Some(&count.total) {
                    true
                } else if is_in_order {
                    link.push_data(&shared, now, None, frame)
                } else {
                    link.push(frame)
                };
                carried.extend(is_carried.then_some((key, count.total)));
            }
        }
    }
}

/// The links that get a shard's count, and whether they send it behind the shard's data.
fn links_for(shared: &Shared, shard: ShardId) -> Vec<(Arc<Link>, bool)> {
    shared.peers.change(|peers| {
        peers
            .values()
            .flat_map(|links| [(links.lane_of(shard), true), (links.control.clone(), false)])
            .filter_map(|(link, is_in_order)| Some((link?, is_in_order)))
            .collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: NodeId = NodeId([2; 16]);

    fn count(count: u64, is_in_order: bool) -> Published {
        Published { shard: 0, count, age_ms: 0, is_in_order }
    }

    #[test]
    fn a_skipped_publication_is_no_gap_and_an_unsent_one_is() {
        let (all, shard, other) = (Publications::default(), ShardId(0), NodeId([3; 16]));
        let turn = |count, skipped| Publishing {
            count,
            skipped: Some([(PEER, skipped)].into()),
            has_dropped: false,
        };
        all.add_own(shard, Mono(1), &Publishing { count: 2, ..Publishing::default() });
        all.add_own(shard, Mono(2), &turn(5, 5));
        let counts = [(PEER, 2), (PEER, 1), (other, 3)]
            .map(|(node, sent)| all.before((shard, node), Mono(3), &turn(3, 1), sent));
        assert_eq!(counts.map(|it| (it.total, it.last.0)), [(2, 1), (3, 3), (7, 2)]);
    }

    #[test]
    fn a_gap_is_found_once_and_a_restart_counts_from_zero() {
        let all = Publications::default();
        let gaps = [(1, 0), (1, 5), (1, 5), (1, 3), (2, 0), (2, 1)]
            .map(|(generation, total)| all.advance((PEER, generation), count(total, true)));
        assert_eq!(gaps, [false, true, false, false, false, true]);
    }

    #[test]
    fn a_lost_link_is_a_gap_if_more_was_announced_or_a_publisher_fell_silent() {
        let all = Publications::default();
        assert!(!all.on_link_lost(PEER, true));
        assert!(!all.advance((PEER, 1), count(5, false)));
        assert!(all.on_link_lost(PEER, false));
        assert!(!all.on_link_lost(PEER, false));
        assert!(all.on_link_lost(PEER, true));
    }
}
