//! Takes notices to every shard of a node or of the cluster, and adds up the answers.
//!
//! The coordinator forwards them to the other shards of its node, and to the first shard of every
//! other node, which does the same for its node. Nothing is sent twice, so a published message
//! arrives at most once, and the messages of one coordinator arrive in order. A node that does not
//! answer in time is left out of the sums, and so is one without subscribers (`leases.rs`).
//! `sequencer.rs` orders the messages of different coordinators.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::Redis;
use super::filter::Filter;
use crate::api::deadline::Deadline;
use crate::api::size::Size;
use crate::api::transaction::{Answer, Broadcast, Notice, Scope};
use crate::api::value::ELEMENT_BYTES;
use crate::api::{Command, Fault, Op, Reply, Request};
use crate::causality::NodeId;
use crate::hash::{BucketId, PartitionId};
use crate::limits::TOPIC_LIST_BYTES_MAX;
use crate::marks::sometimes;
use crate::shard::calls::{CallState, Collector, Context, Event, Next, Operation, Patience};
use crate::shard::protocol::{Message, Origin, Seq, ShardId};
use crate::shard::replica::Table;
use crate::time::Mono;

/// A broadcast that waits for other shards.
#[derive(Debug)]
pub(crate) struct BroadcastOp {
    origin: Origin,
    /// One for each notice.
    totals: Vec<Total>,
    shards: Collector,
}

/// The answers to one notice, combined.
#[derive(Debug)]
enum Total {
    Sum(i64),
    /// A set of names, and the bytes that they take in a reply.
    Names(BTreeSet<Bytes>, usize),
    /// The names have passed [`TOPIC_LIST_BYTES_MAX`].
    TooManyNames,
    /// A subscription filter, and the number of shards that it still lacks.
    Filter(Filter, u16),
    /// Snapshots and reports.
    Cut(BTreeSet<u64>, BTreeSet<Bytes>),
}

impl Redis {
    /// Counts a broadcast to the cluster if it has messages. Returns the nodes that do not need it.
    fn count_publication(&mut self, cx: &mut Context<'_>, broadcast: &Broadcast) -> Vec<NodeId> {
        if !broadcast.has_messages() {
            return Vec::new();
        }
        self.leases.renew(cx);
        let skipped = self.leases.uninterested(cx.now.mono, &broadcast.notices);
        sometimes!("a published message skipped a node without subscribers", !skipped.is_empty());
        self.subscriptions.publishing.add(&skipped);
        skipped
    }

    fn on_notice(&mut self, cx: &Context<'_>, notice: &Notice) -> Total {
        let answer = match notice {
            Notice::Publish { channel, message } => {
                self.subscriptions.publish(channel, message, None) as u64
            }
            Notice::KeyEvent { channel, message, expiry_ms: Some(at_ms), .. }
                if self.subscriptions.repeats_expiry(channel, message, *at_ms) =>
            {
                0
            }
            Notice::KeyEvent { about, channel, message, .. } => {
                self.subscriptions.publish(channel, message, Some(about)) as u64
            }
            Notice::CountSubscribers(channel) => self.subscriptions.count(channel) as u64,
            Notice::CountReceivers(channel) => self.subscriptions.receivers(channel) as u64,
            Notice::RevokeFunctions => self.functions.revoke(cx.id.0, self.shards),
            Notice::LoadScript(source) => self.scripts.insert(source).into(),
            Notice::HasScript(digest) => self.scripts.get(digest).is_some().into(),
            Notice::FlushScripts => {
                self.scripts.clear();
                0
            }
            // `census::answer`, `cut::begin` and `Redis::begin` answer these.
            Notice::Census { .. } | Notice::Cut(_) | Notice::AwaitTracking => 0,
            Notice::CountKeys(bucket) => {
                count_live(cx, *bucket, |table, id, bucket| table.count(id, bucket))
            }
            Notice::CountKeysWithTtl(bucket) => {
                count_live(cx, *bucket, |table, id, bucket| table.count_with_ttl(id, bucket))
            }
            Notice::ListChannels(pattern) => {
                return Total::of_names(self.subscriptions.channels(pattern.as_deref()));
            }
            Notice::Batch(header) => {
                self.on_batch(header);
                0
            }
            Notice::LeaseFilter { node, shard } => {
                self.on_publisher(*node);
                let filter = self.subscriptions.grants.grant(cx.now.mono, (*node, *shard));
                // The first shard collects the filters of the others.
                return Total::Filter(filter, if cx.id.0 == 0 { self.shards - 1 } else { 0 });
            }
            Notice::Subscribed { node, bits } => {
                self.leases.on_announcement(*node, bits);
                0
            }
            Notice::ListPatterns => return Total::of_names(self.subscriptions.patterns()),
        };
        Total::Sum(i64::try_from(answer).unwrap_or(i64::MAX))
    }
}

/// One of the table's counts for the whole shard, without the keys that have expired.
fn count_live(
    cx: &Context<'_>,
    bucket: BucketId,
    count: fn(&dyn Table, PartitionId, BucketId) -> u64,
) -> u64 {
    let expired = &cx.partitions.expiring.expired;
    let live = |id| count(cx.table, id, bucket).saturating_sub(expired.count(id, bucket));
    cx.partitions.iter().map(|owned| live(owned.id())).sum()
}

impl Total {
    fn of_names<'a>(names: impl Iterator<Item = &'a Bytes>) -> Self {
        let mut total = Self::Names(BTreeSet::new(), 0);
        names.for_each(|name| total.add_name(name.clone()));
        total
    }

    fn add_name(&mut self, name: Bytes) {
        let Self::Names(names, bytes) = self else { return };
        let size = ELEMENT_BYTES + name.len();
        *bytes += if names.insert(name) { size } else { 0 };
        if *bytes > TOPIC_LIST_BYTES_MAX {
            *self = Self::TooManyNames;
        }
    }

    /// Adds the answer of another shard.
    fn add(&mut self, answer: Answer) {
        match (&mut *self, answer) {
            (Self::Sum(sum), Answer::Sum(more)) => *sum = sum.saturating_add(more),
            (Self::Names(..), Answer::Names(names)) => {
                for name in names {
                    self.add_name(name);
                }
            }
            (Self::Names(..), Answer::TooManyNames) => *self = Self::TooManyNames,
            (Self::Filter(filter, missing), Answer::Filter(Some(bytes))) => {
                if let Some(other) = Filter::decode(&bytes) {
                    filter.merge(&other);
                    *missing = missing.saturating_sub(1);
                }
            }
            (Self::Cut(all_snapshots, all_reports), Answer::Cut { snapshots, reports }) => {
                all_snapshots.extend(snapshots);
                all_reports.extend(reports);
            }
            _ => {}
        }
    }

    fn into_answer(self) -> Answer {
        match self {
            Self::Sum(sum) => Answer::Sum(sum),
            Self::Names(names, _) => Answer::Names(names.into_iter().collect()),
            Self::TooManyNames => Answer::TooManyNames,
            Self::Filter(filter, missing) => {
                Answer::Filter((missing == 0).then(|| filter.encode()))
            }
            Self::Cut(snapshots, reports) => Answer::Cut { snapshots, reports },
        }
    }
}

impl Operation for BroadcastOp {
    type Owner = ();

    fn wake(&self) -> Mono {
        self.shards.wake()
    }

    fn step(mut self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        if matches!(event, Event::Timer) {
            return self.finish(cx);
        }
        if let Event::Answer(by, Message::ForwardReply { reply, .. }) = event
            && self.shards.record(by, CallState::Answered(()))
            && let Reply::Answers(theirs) = *reply
        {
            for (total, answer) in self.totals.iter_mut().zip(theirs) {
                total.add(answer);
            }
        }
        self.advance(cx)
    }
}

impl BroadcastOp {
    pub(crate) fn begin(
        cx: &mut Context<'_>,
        redis: &mut Redis,
        origin: Origin,
        broadcast: &Broadcast,
        left_ms: u32,
    ) -> Result<(), Fault> {
        Self::relay(cx, redis, origin, broadcast, left_ms, |cx, redis| {
            broadcast.notices.iter().map(|notice| redis.on_notice(cx, notice)).collect()
        })
    }

    /// Starts a broadcast to which this shard's own answers are the given `sums`.
    pub(crate) fn begin_with_sums(
        cx: &mut Context<'_>,
        redis: &mut Redis,
        origin: Origin,
        broadcast: &Broadcast,
        left_ms: u32,
        sums: [i64; 3],
    ) -> Result<(), Fault> {
        Self::relay(cx, redis, origin, broadcast, left_ms, |_, _| sums.map(Total::Sum).into())
    }

    /// Starts a broadcast about a cut. This shard answers with its `snapshots` and its `report`.
    pub(crate) fn begin_for_cut(
        cx: &mut Context<'_>,
        redis: &mut Redis,
        origin: Origin,
        broadcast: &Broadcast,
        left_ms: u32,
        (snapshots, report): (BTreeSet<u64>, Bytes),
    ) -> Result<(), Fault> {
        let total = Total::Cut(snapshots, [report].into());
        Self::relay(cx, redis, origin, broadcast, left_ms, |_, _| vec![total])
    }

    /// Passes a broadcast on. `answer` gives this shard's own answers.
    fn relay(
        cx: &mut Context<'_>,
        redis: &mut Redis,
        origin: Origin,
        broadcast @ Broadcast { scope, notices }: &Broadcast,
        left_ms: u32,
        answer: impl FnOnce(&mut Context<'_>, &mut Redis) -> Vec<Total>,
    ) -> Result<(), Fault> {
        let view = cx.view.get().ok_or_else(|| cx.view.no_cluster())?;
        let mut targets = Vec::new();
        if *scope == Scope::Cluster {
            cx.view.require_layout()?;
            let skipped = redis.count_publication(cx, broadcast);
            let others = view.members.keys().filter(|&&node| node != view.me && view.reaches(node));
            let others = others.filter(|node| !skipped.contains(node));
            targets.extend(others.map(|&node| (node, ShardId(0), Scope::Node)));
        }
        if *scope != Scope::Shard {
            let others = (0..redis.shards).filter(|&shard| shard != cx.id.0);
            targets.extend(others.map(|shard| (view.me, ShardId(shard), Scope::Shard)));
        }
        let nodes: Vec<NodeId> = targets.iter().map(|&(node, ..)| node).collect();
        let extra_ms = Size::of_bytes(broadcast.bytes()).extra_ms();
        let patience_ms = Patience::Broadcast(&nodes).limit(cx, left_ms) + extra_ms;
        let (id, left_ms) = (cx.operations.open(), left_ms.min(patience_ms));
        for (index, (node, shard, scope)) in targets.into_iter().enumerate() {
            let command = Command::Broadcast(Broadcast { scope, notices: notices.clone() });
            let request = Request::new(Op::Conditional(Box::new(command)));
            // The next level gives up earlier, so that its sums arrive in time.
            let request = Box::new(Request { left_ms: left_ms - left_ms / 4, ..request });
            let call = cx.operations.call(id, index);
            cx.send(Seq(0), node, Message::Broadcast { call, shard, request });
        }
        let totals = answer(cx, redis);
        let shards = Collector::of_all(nodes, cx.now.mono, Deadline::after(cx.now.mono, left_ms));
        cx.start(id, Box::new(Self { origin, totals, shards }), Self::advance);
        Ok(())
    }

    /// Replies once every shard that can be reached has answered.
    fn advance(self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let is_waiting = self.shards.waiting().any(|(_, node)| cx.view.reaches(node));
        if is_waiting { Some(self) } else { self.finish(cx) }
    }

    fn finish(self, cx: &mut Context<'_>) -> Next<Self> {
        let answers = self.totals.into_iter().map(Total::into_answer).collect();
        cx.finish(self.origin, Reply::Answers(answers))
    }
}
