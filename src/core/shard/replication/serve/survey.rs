//! The replica side of a survey. It is answered from memory, in one step.

use crate::causality::{Cutoff, NodeId};
use crate::hash::{BucketId, PartitionId};
use crate::shard::calls::Context;
use crate::shard::protocol::Seq;
use crate::shard::protocol::survey::{Body, Finding, Report, Subject, SurveyMessage};
use crate::shard::replica::{Duty, Keys, Partition, has_records};
use crate::shard::replication::cut::expired::Expired;
use crate::shard::replication::{AntiEntropy, cut, holds};
use crate::time::Hlc;

/// Reports on the partitions in question that this shard can serve. It `has_batch` while it holds
/// keys for a batch that other shards may have written already.
pub(crate) fn on_message(
    cx: &mut Context<'_>,
    anti_entropy: &mut AntiEntropy,
    from: NodeId,
    SurveyMessage { call, body }: SurveyMessage,
    has_batch: bool,
) {
    let (shard, partitions, subject) = match body {
        Body::Ask { shard, partitions, subject } => (shard, partitions, subject),
        Body::Notice { shard, notice } => return cut::replica::on_notice(cx, call, shard, notice),
        Body::Answer { .. } => return,
    };
    let expired = if let Subject::Cut(collect) = &subject
        && shard == cx.id.0
    {
        cut::replica::prepare(cx, anti_entropy, collect)
    } else {
        Some(Expired::default())
    };
    let Some(expired) = expired else { return };
    let ring_size = cx.view.layout().map_or(1, |layout| layout.partitions);
    let duty = if subject == Subject::Clocks { Duty::BeSource } else { Duty::ServeReads };
    let keys = if let Subject::Bucket(bucket) = subject { Keys::Of(bucket) } else { Keys::All };
    let (mut reports, mut depends_on) = (Vec::new(), Seq(0));
    let time = if subject == Subject::Cutoff { cx.timestamp() } else { Hlc(0) };
    for owned in cx.partitions.iter() {
        let partition = owned.id();
        if shard != cx.id.0 || !partitions.contains(&partition.0.into()) || !owned.may(duty) {
            continue;
        }
        let tokens = partition.tokens(ring_size);
        let finding = match subject {
            Subject::Bucket(bucket)
                if cx.table.count(partition, bucket) > 0 || cx.table.has_lost_records(tokens) =>
            {
                Finding::Keys(live_keys(cx, partition, bucket))
            }
            Subject::Records if has_records(cx.table, tokens) => Finding::Records,
            Subject::Bucket(_) | Subject::Records => Finding::Empty,
            Subject::Cutoff => Finding::Cutoff(Box::new(cutoff(cx, owned, time))),
            Subject::Cut(ref collect) => {
                let contents = cut::replica::contents(cx, owned, tokens, collect, &expired);
                let has_clock = collect.wants_clocks && contents.stored != 0;
                Finding::Contents(contents, has_clock.then(|| Box::new(owned.clock().clone())))
            }
            Subject::Clocks => {
                let equal_ms = anti_entropy.equal_ms(cx.view, partition);
                Finding::Clock(Box::new((owned.clock().clone(), equal_ms)))
            }
        };
        let is_in_doubt = if let Subject::Cut(collect) = &subject {
            has_batch || cut::replica::is_in_doubt(owned, collect)
        } else {
            subject != Subject::Cutoff
                && (owned.doubt.concerns(owned, None) || holds::delays_read(owned, keys))
        };
        reports.push(Report { partition, events: owned.clock().events(), is_in_doubt, finding });
        depends_on = depends_on.max(owned.newest());
    }
    let answer = Body::Answer { reports, shards: cx.partitions.shards(), unix_ms: cx.now.unix_ms };
    cx.send(depends_on, from, answer.into_message(call));
}

/// An open vote counts as applied. The values of an intent are no newer than its record.
fn cutoff(cx: &Context<'_>, owned: &Partition, time: Hlc) -> Cutoff {
    let (mut events, mut newest) = (owned.clock().clone(), cx.partitions.newest_timestamp);
    let voted = owned.doubt.entry.iter().flat_map(|entry| entry.items.iter());
    for entry in voted.flat_map(|item| &item.object.entries) {
        events.add(entry.dot);
        newest = newest.max(entry.hlc);
    }
    let has_unknown_vote = owned.doubt.is_total && owned.doubt.concerns(owned, None);
    Cutoff { events, time, newest: Cutoff::marked(newest, true), has_unknown_vote }
}

/// This replica's number of keys, without those that are known to have expired. Like a scan, it
/// leaves out corrupt records of which no other replica has a key, since no repair removes those.
pub(crate) fn live_keys(cx: &Context<'_>, partition: PartitionId, bucket: BucketId) -> u64 {
    let expired = cx.partitions.expiring.expired.count(partition, bucket);
    let (first, last) = partition.tokens(cx.view.layout().map_or(1, |layout| layout.partitions));
    let unclaimed = cx.partitions.unclaimed.range(first..=last);
    let corrupt: u64 = unclaimed.map(|&token| cx.table.count_corrupt(token, bucket)).sum();
    cx.table.count(partition, bucket).saturating_sub(expired + corrupt)
}
