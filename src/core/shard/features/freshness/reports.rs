//! The replica's side: reports the clocks of a shard that have changed.
//!
//! A write may be acknowledged while this replica has only voted for it, or only locked its keys.
//! A quorum read waits for those (`partition/doubt.rs`, `replication/holds/`), and so does a
//! report: it counts the keys of each such partition as a quorum read would, and discards the
//! count.

use std::collections::BTreeSet;

use rand::RngExt;

use crate::causality::NodeId;
use crate::hash::PartitionId;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::{Context, Event, Next, Operation};
use crate::shard::features::{Journal, changes};
use crate::shard::protocol::freshness::{Ask, Envelope, Report, Version};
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
    /// For each partition, what identifies its clock, and the report that first had that clock.
    marks: Vec<Option<((Seq, u64), u64)>>,
    /// The requests whose wait has ended, each with the partitions that are still unsettled.
    settled: Vec<(NodeId, Ask, BTreeSet<PartitionId>)>,
}

/// A report that waits for votes and locks.
#[derive(Debug)]
struct SettleOp {
    asker: NodeId,
    ask: Ask,
    unsettled: BTreeSet<PartitionId>,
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
        let unsettled = cx.partitions.iter().take_while(|_| settles).filter(is_unsettled);
        let unsettled: BTreeSet<PartitionId> = unsettled.map(Partition::id).collect();
        if unsettled.is_empty() {
            return self.report(cx, journal, asker, &ask, &unsettled);
        }
        sometimes!("a report of clocks waited for a vote or a lock");
        let id = cx.operations.open();
        for &partition in &unsettled {
            let call = cx.operations.call(id, partition.0.into());
            let count = Message::Count { call, partition, bucket };
            cx.send_local(Seq(0), Message::Settled(Box::new(count)));
        }
        let until = cx.now.mono.plus_ms(SETTLING_MS + 2 * cx.latency.round_trips.longest_ms());
        cx.wait(id, Some(Box::new(SettleOp { asker, ask, unsettled, until })));
    }

    fn report(
        &mut self,
        cx: &mut Context<'_>,
        journal: &Journal,
        to: NodeId,
        &Ask { asker, question, round, ref known, .. }: &Ask,
        unsettled: &BTreeSet<PartitionId>,
    ) {
        let Some(layout) = cx.view.layout() else { return };
        if self.version.number == 0 {
            self.version.start = cx.random.random();
        }
        self.version.number += 1;
        self.marks.resize(layout.partitions.into(), None);
        let (shard, version) = (cx.id.0, self.version);
        let since = known.get(usize::from(shard)).copied().flatten();
        let since = since.filter(|since| since.start == version.start);
        let (mut clocks, mut served, mut depends_on) = (Vec::new(), Vec::new(), Seq(0));
        let used = cx.view.partitions_of(question.bucket);
        for owned in cx.partitions.iter() {
            let (id, identity) = (owned.id(), (owned.newest(), owned.clock().events()));
            let mark = &mut self.marks[usize::from(id.0)];
            mark.take_if(|(known, _)| *known != identity);
            let (_, changed_in) = *mark.get_or_insert((identity, version.number));
            if since.is_none_or(|since| changed_in > since.number) {
                clocks.push((id, owned.clock().clone()));
            }
            let is_served = owned.may(Duty::ServeReads) && !unsettled.contains(&id);
            served.extend((is_served && used.contains(&id.0.into())).then_some(id));
            depends_on = depends_on.max(owned.newest());
        }
        let journal = changes::journal_end(cx, journal).filter(|_| question.follows);
        let report =
            Report { asker, question, round, shard, version, since, clocks, served, journal };
        cx.send(depends_on, to, Envelope::Report(report).into());
    }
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
            self.unsettled.remove(&PartitionId(number));
        }
        if !self.unsettled.is_empty() && cx.now.mono < self.until {
            return Some(self);
        }
        reporter.settled.push((self.asker, self.ask, self.unsettled));
        None
    }
}
