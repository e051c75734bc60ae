//! Sends published messages only to the nodes that may have subscribers.
//!
//! A shard that publishes often asks each node for the filter of its subscriptions, and may
//! rely on the answer for the time of a *lease*. Without a lease it sends every message. So a dead
//! or slow node never makes a publisher wait for a filter.
//!
//! Each shard that has contributed to a filter announces its new subscriptions to the holder.
//! Invariant: a subscription is confirmed only when every holder has acknowledged it, or that
//! holder's lease has expired. A lease is counted on monotonic clocks: by the holder from its
//! question, and by the other side from its answer, with a margin for drift.
//!
//! Lost announcements and restarts need no repair, because a publisher whose lease has ended sends
//! everything again.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use super::Redis;
use super::filter::{self, Filter};
use super::sequencer::reachable;
use crate::api::transaction::{Answer, Broadcast, Notice, Scope};
use crate::api::{Command, Op, Request};
use crate::bounds::Bound;
use crate::causality::NodeId;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::redis::pubsub::Topic;
use crate::shard::calls::{Context, Event, Next, Operation, OperationId};
use crate::shard::protocol::{Message, Seq, ShardId};
use crate::time::Mono;

/// A shard that publishes.
type Holder = (NodeId, u16);

/// What a shard knows about the subscriptions at each node, including its own.
#[derive(Debug, Default)]
pub(super) struct Leases {
    by_node: BTreeMap<NodeId, Lease>,
    /// A message before this time follows the last one closely enough to be worth a lease.
    busy_until: Mono,
}

#[derive(Debug, Default)]
struct Lease {
    filter: Filter,
    until: Mono,
    renew_at: Mono,
    /// During a renewal, the subscriptions announced since it began. They can overtake its answer.
    announced: Option<Filter>,
}

/// What a shard has told other nodes about its own subscriptions.
#[derive(Debug, Default)]
pub(crate) struct Grants {
    filter: Filter,
    /// The number of subscriptions that set each bit.
    users: BTreeMap<u16, usize>,
    holders: BTreeMap<Holder, Mono>,
    /// When the leases that the node's previous process may have granted expire.
    inherited_until: Option<Mono>,
    /// The number of subscriptions so far, and of those whose announcement has begun.
    made: u64,
    begun: u64,
    /// The bits of the subscriptions whose announcement has not begun.
    unannounced: BTreeSet<u16>,
    /// The announcements in progress, each by the number of subscriptions before it.
    open: BTreeSet<u64>,
}

/// Waits for a node's filter.
#[derive(Debug)]
struct RenewalOp {
    node: NodeId,
    until: Mono,
}

/// Waits until no holder can be unaware of some subscriptions.
#[derive(Debug)]
struct AnnouncementOp {
    first: u64,
    /// The end of each lease whose holder has not acknowledged, by request index and node.
    unaware: BTreeMap<(usize, NodeId), Mono>,
    not_before: Mono,
}

impl Leases {
    /// Asks for the filters that are due. Call it for each broadcast with messages.
    pub(super) fn renew(&mut self, cx: &mut Context<'_>) {
        let (now, has_shards) = (cx.now.mono, cx.partitions.shards() > 1);
        let is_busy =
            now < mem::replace(&mut self.busy_until, now.plus_ms(Bound::SubscriptionLeaseMs.get()));
        let Some(view) =
            cx.view.get().filter(|view| is_busy && (has_shards || !view.members.is_empty()))
        else {
            return;
        };
        for node in reachable(cx) {
            let lease = self.by_node.entry(node).or_default();
            if lease.announced.is_none() && lease.renew_at <= now {
                let has_ended = Mono(0) < lease.until && lease.until <= now;
                sometimes!("a lease of subscriptions had ended", has_ended);
                lease.announced = Some(Filter::default());
                lease.renew_at = now.plus_ms(Bound::SubscriptionLeaseMs.get() / 2);
                let notice = Notice::LeaseFilter { node: view.me, shard: cx.id.0 };
                let id = cx.operations.open();
                send(cx, id, 0, (node, 0), Scope::Node, notice);
                cx.wait(
                    id,
                    Some(Box::new(RenewalOp {
                        node,
                        until: now.plus_ms(Bound::SubscriptionLeaseMs.get()),
                    })),
                );
            }
        }
        if self.by_node.len() > view.members.len() + 1 {
            let is_member = |node: &NodeId| *node == view.me || view.members.contains_key(node);
            self.by_node.retain(|node, lease| is_member(node) || lease.announced.is_some());
        }
    }

    /// The nodes that are known to have no use for any of these notices.
    pub(super) fn uninterested(&self, now: Mono, notices: &[Notice]) -> Vec<NodeId> {
        let is_unwanted = |lease: &Lease, notice: &Notice| {
            matches!(notice, Notice::Publish { channel, .. } | Notice::KeyEvent { channel, .. }
                if !lease.filter.may_match(channel))
                || matches!(notice, Notice::Batch(_))
        };
        let valid = self.by_node.iter().filter(|(_, lease)| now < lease.until);
        let nodes =
            valid.filter(|(_, lease)| notices.iter().all(|notice| is_unwanted(lease, notice)));
        nodes.map(|(&node, _)| node).collect()
    }

    pub(super) fn on_announcement(&mut self, node: NodeId, bits: &[u16]) {
        let Some(lease) = self.by_node.get_mut(&node) else { return };
        for filter in lease.announced.iter_mut().chain([&mut lease.filter]) {
            for &bit in bits {
                filter.set(bit, true);
            }
        }
    }
}

impl Operation for RenewalOp {
    type Owner = Redis;

    fn wake(&self) -> Mono {
        self.until
    }

    fn step(self: Box<Self>, _: &mut Context<'_>, redis: &mut Redis, event: Event) -> Next<Self> {
        let answer = match event {
            Event::Answer(by, message) if by.from == self.node => answer_in(message),
            Event::Timer => None,
            Event::Answer(..) | Event::ViewChange | Event::RingChange => return Some(self),
        };
        let lease = redis.leases.by_node.get_mut(&self.node)?;
        if let (Some(announced), Some(Answer::Filter(Some(bytes)))) =
            (lease.announced.take(), answer)
        {
            (lease.filter, lease.until) = (Filter::decode(&bytes)?, self.until);
            lease.filter.merge(&announced);
        }
        None
    }
}

impl Grants {
    /// Returns when the leases that were granted before a restart expire. Call this as early as
    /// possible after a start.
    pub(crate) fn note_running(&mut self, now: Mono) -> Mono {
        *self.inherited_until.get_or_insert(now.plus_ms(grant_ms()))
    }

    /// A repeated subscription of a connection is announced again, but counted only once.
    pub(super) fn on_subscribe(&mut self, topic: &Topic, is_new: bool) {
        self.made += 1;
        for bit in filter::bits(topic) {
            *self.users.entry(bit).or_default() += usize::from(is_new);
            self.filter.set(bit, true);
            self.unannounced.insert(bit);
        }
    }

    pub(super) fn on_unsubscribe(&mut self, topic: &Topic) {
        for bit in filter::bits(topic) {
            let users = self.users.get_mut(&bit).expect("its subscription has set the bit");
            *users -= 1;
            if *users == 0 {
                self.users.remove(&bit);
                self.filter.set(bit, false);
            }
        }
    }

    pub(super) fn grant(&mut self, now: Mono, holder: Holder) -> Filter {
        self.holders.insert(holder, now.plus_ms(grant_ms()));
        if self.users.is_empty() { Filter::default() } else { self.filter.clone() }
    }

    /// How many of the subscriptions so far may be confirmed.
    #[inline]
    pub(crate) fn announced(&self) -> u64 {
        self.open.first().copied().unwrap_or(self.begun)
    }

    #[inline]
    pub(crate) fn has_work(&self) -> bool {
        self.begun < self.made
    }

    /// Tells the holders of the new subscriptions.
    #[cold]
    pub(crate) fn announce(&mut self, cx: &mut Context<'_>) {
        let (now, first) = (cx.now.mono, mem::replace(&mut self.begun, self.made));
        let bits: Vec<u16> = mem::take(&mut self.unannounced).into_iter().collect();
        let is_alone = cx.view.get().is_some_and(|view| {
            view.layout.is_some() && view.members.keys().all(|&node| node == view.me)
        });
        let not_before = if is_alone { now } else { self.note_running(now) };
        self.holders.retain(|_, until| now < *until);
        if planted(Bug::SubscriptionNotAnnounced) {
            return;
        }
        if self.holders.is_empty() && not_before <= now {
            return;
        }
        let (id, mut unaware) = (cx.operations.open(), BTreeMap::new());
        for (index, (&holder, &until)) in self.holders.iter().enumerate() {
            let node = cx.view.me().expect("a lease is granted only with a view");
            let notice = Notice::Subscribed { node, bits: bits.clone() };
            send(cx, id, index, holder, Scope::Shard, notice);
            unaware.insert((index, holder.0), until);
        }
        self.open.insert(first);
        cx.wait(id, Some(Box::new(AnnouncementOp { first, unaware, not_before })));
    }
}

impl Operation for AnnouncementOp {
    type Owner = Redis;

    fn wake(&self) -> Mono {
        self.unaware.values().copied().fold(self.not_before, Mono::max)
    }

    fn step(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        redis: &mut Redis,
        event: Event,
    ) -> Next<Self> {
        if let Event::Answer(by, message) = event
            && answer_in(message).is_some()
        {
            self.unaware.remove(&(by.request_index, by.from));
        }
        if cx.now.mono < self.wake() {
            return Some(self);
        }
        redis.subscriptions.grants.open.remove(&self.first);
        None
    }
}

/// The time of a lease, with a margin for the drift of clocks.
fn grant_ms() -> u64 {
    Bound::SubscriptionLeaseMs.get() * 11 / 10
}

/// Sends a notice as a request of an operation.
fn send(
    cx: &mut Context<'_>,
    id: OperationId,
    index: usize,
    (node, shard): Holder,
    scope: Scope,
    notice: Notice,
) {
    let command = Command::Broadcast(Broadcast { scope, notices: vec![notice] });
    let request = Box::new(Request::new(Op::Conditional(Box::new(command))));
    let call = cx.operations.call(id, index);
    cx.send(Seq(0), node, Message::Broadcast { call, shard: ShardId(shard), request });
}

/// The answer to a notice from `send`, unless it was refused.
fn answer_in(message: Message) -> Option<Answer> {
    let Message::ForwardReply { reply, .. } = message else { return None };
    reply.answers().first().cloned()
}
