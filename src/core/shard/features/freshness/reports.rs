//! The replica's side: reports the clocks of a shard that have changed.
//!
//! A write may be acknowledged while this replica has only voted for it, or only locked its keys.
//! A quorum read waits for those (`partition/doubt.rs`, `replication/holds/`), and so does a
//! report: it counts the keys of each such partition as a quorum read would, and discards the
//! count.

use rand::RngExt;

use super::count_visit;
use crate::causality::NodeId;
use crate::hash::PartitionId;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::{Context, Event, Next, Operation};
use crate::shard::features::{Journal, changes};
use crate::shard::protocol::freshness::{Ask, Envelope, Report, Version};
use crate::shard::protocol::partition_set::PartitionSet;
use crate::shard::protocol::{Message, Seq};
use crate::shard::replica::{Duty, Keys, Partition};
use crate::shard::replication::holds;
use crate::time::Mono;

/// How long a report waits for votes and locks, in milliseconds. It then leaves their partitions
/// out, and other replicas or a later round must report on them.
const SETTLING_MS: u64 = 100;

#[derive(Debug, Default)]
pub(crate) struct Reporter {
    version: Version,
    /// For each partition, what identifies its clock.
    identities: Vec<Option<(Seq, u64)>>,
    /// For each partition, the report that first had its clock; 0 if the shard does not own it.
    changed_in: Vec<u64>,
    /// The partitions that may serve reads.
    served: PartitionSet,
    /// The partitions with an open vote or a lock, in any bucket.
    contended: PartitionSet,
    /// The newest put that the clocks reflect.
    newest: Seq,
    /// The requests whose wait has ended, each with the partitions that are still unsettled.
    settled: Vec<(NodeId, Ask, PartitionSet)>,
}

/// A report that waits for votes and locks.
#[derive(Debug)]
struct SettleOp {
    asker: NodeId,
    ask: Ask,
    unsettled: PartitionSet,
    until: Mono,
}

impl Reporter {
    pub(crate) fn has_work(&self) -> bool {
        !self.settled.is_empty()
    }

    pub(crate) fn work(&mut self, cx: &mut Context<'_>, journal: &Journal) {
        for (asker, ask, unsettled) in std::mem::take(&mut self.settled) {
            self.report(cx, journal, asker, &ask, &unsettled);
        }
    }

    pub(super) fn on_ask(
        &mut self,
        cx: &mut Context<'_>,
        journal: &Journal,
        asker: NodeId,
        ask: Ask,
    ) {
        let bucket = ask.question.bucket;
        let is_unsettled = |owned: &&Partition| {
            owned.doubt.concerns_buckets(owned, &[bucket])
                || holds::delays_read(owned, Keys::Of(bucket))
        };
        let settles = ask.settles && !planted(Bug::FreshnessIgnoresVotes);
        self.refresh(cx);
        let contended = self.contended.iter().filter_map(|id| cx.partitions.owned(id));
        let mut unsettled = PartitionSet::default();
        for owned in contended.take_while(|_| settles).filter(is_unsettled) {
            unsettled.insert(owned.id());
        }
        if unsettled.is_empty() {
            return self.report(cx, journal, asker, &ask, &unsettled);
        }
        sometimes!("a report of clocks waited for a vote or a lock");
        let id = cx.operations.open();
        for partition in unsettled.iter() {
            let call = cx.operations.call(id, partition.0.into());
            let count = Message::Count { call, partition, bucket };
            cx.send_local(Seq(0), Message::Settled(Box::new(count)));
        }
        let until = cx.now.mono.plus_ms(SETTLING_MS + 2 * cx.latency.round_trips.longest_ms());
        cx.wait(id, Some(Box::new(SettleOp { asker, ask, unsettled, until })));
    }

    /// Looks at the partitions that may have changed.
    fn refresh(&mut self, cx: &mut Context<'_>) {
        for id in cx.partitions.take_touched().iter() {
            count_visit();
            let (index, owned) = (usize::from(id.0), cx.partitions.owned(id));
            if self.identities.len() <= index {
                self.identities.resize(index + 1, None);
                self.changed_in.resize(index + 1, 0);
            }
            let identity = owned.map(identity);
            if std::mem::replace(&mut self.identities[index], identity) != identity {
                self.changed_in[index] = owned.map_or(0, |_| self.version.number + 1);
            }
            self.served.set(id, owned.is_some_and(|owned| owned.may(Duty::ServeReads)));
            self.contended.set(id, owned.is_some_and(is_contended));
            self.newest = self.newest.max(owned.map_or(Seq(0), Partition::newest));
        }
        debug_assert!(cx.partitions.iter().all(|owned| self.knows(owned)), "it was not touched");
    }

    fn knows(&self, owned: &Partition) -> bool {
        self.identities[usize::from(owned.id().0)] == Some(identity(owned))
            && self.served.contains(owned.id()) == owned.may(Duty::ServeReads)
            && self.contended.contains(owned.id()) == is_contended(owned)
    }

    fn report(
        &mut self,
        cx: &mut Context<'_>,
        journal: &Journal,
        to: NodeId,
        &Ask { asker, question, round, ref known, .. }: &Ask,
        unsettled: &PartitionSet,
    ) {
        self.refresh(cx);
        if self.version.number == 0 {
            self.version.start = cx.random.random();
        }
        self.version.number += 1;
        let (shard, version) = (cx.id.0, self.version);
        let since = known.get(usize::from(shard)).copied().flatten();
        let since = since.filter(|since| since.start == version.start);
        let last = since.map_or(0, |since| since.number);
        let changed = (0..).zip(&self.changed_in).filter(|(_, changed_in)| **changed_in > last);
        let changed = changed.filter_map(|(number, _)| cx.partitions.owned(PartitionId(number)));
        let clocks = changed.map(|owned| (owned.id(), owned.clock().clone())).collect();
        let used = cx.view.partitions_of(question.bucket);
        let used = PartitionSet::of_range(used.start as usize..used.end as usize);
        let served = self.served.intersection(&used).difference(unsettled);
        let journal = changes::journal_end(cx, journal).filter(|_| question.follows);
        let report =
            Report { asker, question, round, shard, version, since, clocks, served, journal };
        cx.send(self.newest, to, Envelope::Report(report).into());
    }
}

/// What changes whenever the clock of a partition does.
fn identity(owned: &Partition) -> (Seq, u64) {
    (owned.newest(), owned.clock().events())
}

fn is_contended(owned: &Partition) -> bool {
    owned.doubt.concerns(owned, None) || !owned.locks.is_empty()
}

impl Operation for SettleOp {
    type Owner = Reporter;

    fn wake(&self) -> Mono {
        self.until
    }

    fn step(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        reporter: &mut Reporter,
        event: Event,
    ) -> Next<Self> {
        if let Event::Answer(by, Message::CountReply { count: Some(_), .. }) = event
            && let Ok(number) = u16::try_from(by.request_index)
            && cx.view.is_me(by.from)
        {
            self.unsettled.set(PartitionId(number), false);
        }
        if !self.unsettled.is_empty() && cx.now.mono < self.until {
            return Some(self);
        }
        reporter.settled.push((self.asker, self.ask, self.unsettled));
        None
    }
}
