//! Tells whether a feed has delivered every write up to some moment.
//!
//! A feed reads one replica of each partition, which may be behind. So a consumer first collects
//! the clocks of a majority, and then reads until its cursor includes them.
//!
//! Some events reach that replica only by anti-entropy, which takes seconds: a write whose message
//! was lost, or the dot that each replica mints when it removes a retried write. So a consumer that
//! has to wait asks for a repair at once.
//!
//! A replica whose disk hangs can neither send nor serve its last writes, so its clock counts only
//! if the others are no majority.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::cursor::Cursor;
use crate::api::{FUNCTIONS_BUCKET, databases};
use crate::causality::{Dot, NodeId, PartitionClock};
use crate::hash::{BucketId, PartitionId};
use crate::shard::calls::Context;
use crate::shard::replica::{Condition, Duty, Partition};
use crate::shard::replication::AntiEntropy;

/// The events of each partition that a feed must deliver.
#[derive(Debug, Default)]
pub struct FeedBarrier {
    partitions: BTreeMap<PartitionId, Required>,
    /// The buckets that every report has found empty.
    empty: Option<Vec<BucketId>>,
}

#[derive(Debug, Default)]
struct Required {
    all: Joined,
    /// Without the replicas whose disks hang.
    healthy: Joined,
    replicas: usize,
    /// For each site, how many healthy replicas have reported, and how many it has.
    sites: BTreeMap<String, (usize, usize)>,
}

/// The events of the cut and of some replicas.
#[derive(Debug, Default)]
struct Joined {
    events: PartitionClock,
    reports: usize,
}

/// The answer of one shard.
#[derive(Default, Serialize, Deserialize)]
struct Report {
    /// Keeps equal reports apart, because a broadcast collects a set.
    node: Option<NodeId>,
    site: String,
    /// Each partition that the shard serves.
    clocks: Vec<(PartitionId, Replicas, PartitionClock)>,
    /// The last write of each snapshot of the cut. No replica may have applied it yet.
    cut: Vec<(PartitionId, Dot)>,
    /// The buckets of which the shard has no key, although it has applied the writes in `cut`.
    empty: Vec<BucketId>,
    is_stalled: bool,
}

/// The number of replicas of a partition.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Replicas {
    all: usize,
    in_site: usize,
}

impl FeedBarrier {
    /// The first byte of a report. The id of a snapshot begins with a digit.
    pub(crate) const REPORT_TAG: u8 = 0;

    pub(crate) fn report(cx: &Context<'_>, cut: Vec<(PartitionId, Dot)>) -> Bytes {
        let served = cx
            .partitions
            .iter()
            .filter(|owned| owned.may(Duty::ServeFeed) && cx.view.serves(owned.id()));
        let clocks = served.map(|owned| {
            let nodes = cx.view.replicas(owned.id());
            let near = nodes.iter().filter(|&&node| cx.view.site_of(node) == cx.view.own_site());
            let replicas = Replicas { all: nodes.len(), in_site: near.count() };
            (owned.id(), replicas, owned.clock().clone())
        });
        let has_cut = cut.iter().all(|&(id, last)| {
            last.seq == 0
                || cx.partitions.owned(id).is_some_and(|owned| owned.clock().contains(last))
        });
        let listed = cx.view.layout().map(|layout| layout.buckets.by_name()).unwrap_or_default();
        let names = listed.keys().map(String::as_str).chain([FUNCTIONS_BUCKET]);
        let mut empty: Vec<BucketId> = names.map(BucketId::named).chain(*databases()).collect();
        empty.retain(|&bucket| {
            has_cut && cx.partitions.iter().all(|owned| cx.table.count(owned.id(), bucket) == 0)
        });
        let is_stalled = cx.is(Condition::Stalled);
        let site = String::from(cx.view.own_site_name());
        Report { node: cx.view.me(), site, clocks: clocks.collect(), cut, empty, is_stalled }
            .encode()
    }

    /// Asks the other replicas of this shard's partitions for the events that it lacks.
    pub(crate) fn ask_for_missing(cx: &mut Context<'_>) {
        for id in cx.partitions.iter().map(Partition::id).collect::<Vec<_>>() {
            AntiEntropy::ask_for_recent(cx, id);
        }
    }

    /// Adds the report of a shard; `None` if it is malformed.
    pub fn add(&mut self, report: &[u8]) -> Option<()> {
        let report: Report =
            postcard::from_bytes(report.strip_prefix(&[Self::REPORT_TAG])?).ok()?;
        for (id, replicas, clock) in report.clocks {
            let required = self.partitions.entry(id).or_default();
            required.all.add_report(&clock);
            if !report.is_stalled {
                required.healthy.add_report(&clock);
                required.sites.entry(report.site.clone()).or_insert((0, replicas.in_site)).0 += 1;
            }
            required.replicas = required.replicas.max(replicas.all);
        }
        for (id, last) in report.cut {
            let required = self.partitions.entry(id).or_default();
            required.all.events.add_part(last.actor, last.seq, &[]);
            required.healthy.events.add_part(last.actor, last.seq, &[]);
        }
        let empty = self.empty.get_or_insert_with(|| report.empty.clone());
        empty.retain(|bucket| report.empty.contains(bucket));
        Some(())
    }

    /// Whether no shard had a key of this bucket.
    pub fn finds_empty(&self, bucket: BucketId) -> bool {
        self.empty.as_ref().is_some_and(|empty| empty.contains(&bucket))
    }

    /// Whether a majority of the replicas has reported for each of the ring's `partitions`.
    pub fn is_complete(&self, partitions: u16) -> bool {
        let has_majority = |required: &Required| 2 * required.all.reports > required.replicas;
        (0..partitions).all(|id| self.partitions.get(&PartitionId(id)).is_some_and(has_majority))
    }

    /// Whether a majority of each site has reported, so that no write at `local` is missing.
    pub fn has_every_site(&self) -> bool {
        self.partitions.values().all(|required| {
            let sites = required.sites.values().filter(|(reports, size)| 2 * reports > *size);
            sites.map(|(_, size)| size).sum::<usize>() >= required.replicas
        })
    }

    /// Whether the feed with this cursor has sent its snapshot and all the events.
    pub fn is_passed_by(&self, cursor: &[u8]) -> bool {
        let Some(Cursor { first, positions, .. }) = Cursor::decode_unverified(cursor) else {
            return false;
        };
        (first..=u16::MAX).zip(positions).all(|(id, position)| {
            let required = self.partitions.get(&PartitionId(id));
            position.scan.is_none()
                && required.is_some_and(|required| position.reported.includes(required.events()))
        })
    }
}

impl Required {
    fn events(&self) -> &PartitionClock {
        let has_majority = 2 * self.healthy.reports > self.replicas;
        if has_majority { &self.healthy.events } else { &self.all.events }
    }
}

impl Joined {
    fn add_report(&mut self, clock: &PartitionClock) {
        self.events.join(clock);
        self.reports += 1;
    }
}

impl Report {
    fn encode(&self) -> Bytes {
        let tag = vec![FeedBarrier::REPORT_TAG];
        postcard::to_extend(self, tag).expect("it is encoded into memory").into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::changes::KeyFilter;
    use crate::causality::{Actor, NodeTag};
    use crate::cluster::ClusterId;
    use crate::hash::Token;
    use crate::shard::protocol::changes::Position;

    const THREE: Replicas = Replicas { all: 3, in_site: 3 };

    #[test]
    fn a_majority_of_all_replicas_does_not_stand_for_every_site() {
        let mut barrier = FeedBarrier::default();
        for (site, in_site) in [("eu", 3), ("eu", 3), ("eu", 3), ("us", 2), ("us", 2)] {
            assert!(!barrier.is_complete(1) || !barrier.has_every_site());
            let clocks =
                vec![(PartitionId(0), Replicas { all: 5, in_site }, PartitionClock::new())];
            barrier.add(&Report { site: site.into(), clocks, ..Report::default() }.encode());
        }
        assert!(barrier.has_every_site());
    }

    #[test]
    fn a_cursor_passes_only_with_its_snapshot_the_events_of_a_majority_and_those_of_the_cut() {
        let (id, actor) = (PartitionId(0), Actor::new(NodeTag(1), 1));
        let upto = |seq: u64| PartitionClock::upto(&[(actor, seq)].into_iter().collect());
        let filter =
            KeyFilter { bucket: BucketId::default(), prefix: Bytes::new(), allowed: Vec::new() };
        let cursor = |seq: u64, scan: Option<Token>| {
            let positions = vec![Position { reported: upto(seq), scan, ..Position::default() }];
            let cursor = Cursor { positions, ..Cursor::default() };
            cursor.encode(ClusterId([0; 16]), &filter)
        };
        let mut barrier = FeedBarrier::default();
        for (held, last, needed, is_complete) in
            [(5, 0, 5, false), (3, 0, 5, true), (3, 7, 7, true)]
        {
            let cut = vec![(id, Dot { actor, seq: last })];
            let report = Report { clocks: vec![(id, THREE, upto(held))], cut, ..Report::default() };
            barrier.add(&report.encode()).unwrap();
            assert_eq!(barrier.is_complete(1), is_complete);
            assert!(barrier.is_passed_by(&cursor(needed, None)));
            assert!(!barrier.is_passed_by(&cursor(needed - 1, None)));
            assert!(!barrier.is_passed_by(&cursor(needed, Some(Token(1)))));
        }
        // A stalled replica counts until the others are a majority.
        let mut barrier = FeedBarrier::default();
        for (held, is_stalled, needed) in [(9, true, 9), (5, false, 9), (3, false, 5)] {
            let clocks = vec![(id, THREE, upto(held))];
            barrier.add(&Report { clocks, is_stalled, ..Report::default() }.encode()).unwrap();
            assert!(barrier.is_passed_by(&cursor(needed, None)));
            assert!(!barrier.is_passed_by(&cursor(needed - 1, None)));
        }
    }
}
