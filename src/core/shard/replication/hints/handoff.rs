//! Hint delivery: sends the hints stored for one replica to all reachable replicas of each key, a
//! few keys at a time, under the anti-entropy rate limit. A hint is deleted once all have
//! acknowledged it. Deferred writes go to one replica each, as requests of this node.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use super::deferred::{ANY_REPLICA, DeferredWrites};
use super::{DeliveryRate, Hint, Hints, RETRY_MS, parse};
use crate::api::{Cause, Fault, Reply};
use crate::causality::{NodeId, Object};
use crate::cluster::ring::Stage;
use crate::hash::{Key, PartitionId, Token};
use crate::limits::WRITE_TIMEOUT_MS;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::available::lacks_leader;
use crate::shard::calls::{Context, Event, Next, Operation, OperationId, Reader, Responder};
use crate::shard::protocol::{CallId, Message, Nack, Seq, bytes_of};
use crate::shard::replica::{Lookup, Partitions, Record};
use crate::shard::replication::anti_entropy::MESSAGE_BYTES;
use crate::time::Mono;

/// Maximum requests in flight; the last hint's requests may exceed it.
const WINDOW: usize = 32;
/// Maximum hints examined in one step.
const EXAMINED_MAX: usize = 1_024;
/// The pause after `EXAMINED_MAX` hints, in milliseconds.
const PAUSE_MS: u64 = 1;

/// A delivery pass over the hints stored for one target.
#[derive(Debug, Default)]
pub(crate) struct Handoff {
    id: OperationId,
    target: NodeId,
    /// The last hint examined; hints are delivered in key order.
    last: Option<Key>,
    /// Hints whose records are being read from disk.
    reading: BTreeSet<Key>,
    /// Unanswered requests.
    sent: BTreeMap<usize, Sent>,
    /// The hints of which a replica refused some part, each with that replica.
    refused: BTreeSet<(Key, NodeId)>,
    /// Replicas that accept nothing at the moment.
    closed: BTreeSet<NodeId>,
    /// Partitions in which no replica leads writes at the moment.
    leaderless: BTreeSet<PartitionId>,
    last_index: u16,
    /// There is nothing more to send.
    is_closing: bool,
    /// The pass timed out; the next pass sends the rest.
    is_cut_short: bool,
    /// The inactivity deadline.
    deadline: Mono,
    /// When sending may resume.
    next: Option<Mono>,
}

/// One version of a hint in flight to one replica.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Sent {
    name: Key,
    seq: Seq,
    node: NodeId,
}

impl Hints {
    /// Starts a handoff for each target that is due.
    pub(crate) fn on_timer(&mut self, cx: &mut Context<'_>) {
        if self.next_check.is_none_or(|at| at > cx.now.mono) {
            return;
        }
        self.next_check = None;
        let (mut due, mut later) = (Vec::new(), NO_TIMER);

        for (&node, target) in &self.targets {
            if target.hints.is_empty() || target.handoff.is_some() {
                continue;
            }
            if target.retry_at <= cx.now.mono {
                due.push(node);
            } else {
                later = later.min(target.retry_at);
            }
        }
        if later < NO_TIMER {
            self.schedule(later);
        }
        for target in due {
            Handoff::begin(cx, self, target);
        }
    }

    /// Passes a record that was just read from disk to any handoff that is waiting for it.
    pub(crate) fn resume_handoffs(&mut self, cx: &mut Context<'_>, token: Token) {
        let handoffs = self.targets.values().filter_map(|target| target.handoff);
        for id in handoffs.collect::<Vec<_>>() {
            let handoff = cx.operations.take_as::<Handoff>(id);
            let operation = handoff.and_then(|handoff| handoff.on_fetched(cx, self, token));
            cx.wait(id, operation);
        }
    }

    /// Records that a replica has the whole hint as of `seq`. Once all replicas do, the hint is
    /// deleted, unless it has changed since.
    fn on_delivered(&mut self, cx: &mut Context<'_>, target: NodeId, sent: &Sent) {
        let Some(layout) = cx.view.layout() else { return };
        let partition = sent.name.token.partition(layout.partitions);
        let member = layout.holders(partition).iter().position(|&node| node == sent.node);
        let Some(entry) = self.targets.get_mut(&target) else { return };
        let stored_hint =
            entry.hints.get_mut(&sent.name).filter(|stored_hint| stored_hint.seq == sent.seq);
        let Some(stored_hint) = stored_hint else { return };
        if target == ANY_REPLICA {
            return self.delete(cx, target, partition, &sent.name);
        }
        let Some(member) = member else { return };
        stored_hint.acked |= 1 << member;
        self.delete_if_delivered(cx, target, &sent.name);
    }

    /// Deletes a hint that all replicas have. A ring change that has moved waits for the hints of
    /// a leaving node, so those hints cannot wait for a member that is being removed as dead.
    fn delete_if_delivered(&mut self, cx: &mut Context<'_>, target: NodeId, name: &Key) {
        let (Some(layout), Some(stored_hint)) = (cx.view.layout(), self.stored_hint(target, name))
        else {
            return;
        };
        let partition = name.token.partition(layout.partitions);
        let is_served = |(member, node): (usize, NodeId)| {
            stored_hint.acked & 1 << member != 0
                || layout.is_given_up(node) && layout.stage() == Some(Stage::Moved)
        };
        let mut is_delivered = layout.holders(partition).into_iter().enumerate().all(is_served);
        if planted(Bug::HintDeletedWhenSent) {
            is_delivered = true;
        }
        if stored_hint.acked != 0 && is_delivered {
            self.delete(cx, target, partition, name);
        }
    }

    fn delete(&mut self, cx: &mut Context<'_>, target: NodeId, partition: PartitionId, name: &Key) {
        if let Some(entry) = self.targets.get_mut(&target) {
            entry.delivered += 1;
            entry.rate.count_one(cx.now.mono);
        }
        Partitions::store_hint(
            cx.table,
            Record::without_event(name.clone(), partition, Object::default()),
        );
        self.forget(target, name);
    }
}

/// No timer: retry only when reachability changes or a new hint arrives.
const NO_TIMER: Mono = Mono(u64::MAX);

impl Operation for Handoff {
    type Owner = Hints;

    fn wake(&self) -> Mono {
        self.next.map_or(self.deadline, |next| next.min(self.deadline))
    }

    fn step(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        hints: &mut Hints,
        event: Event,
    ) -> Next<Self> {
        match event {
            Event::Answer(by, Message::ReplicateAck { refusal, .. }) => {
                self.on_ack(cx, hints, by, refusal)
            }
            Event::Answer(by, Message::ForwardReply { reply, .. }) => {
                self.on_reply(cx, hints, by, &reply)
            }
            Event::Timer => self.on_timer(cx, hints),
            Event::ViewChange => {
                self.sent.retain(|_, sent| cx.view.reaches(sent.node));
                self.advance(cx, hints)
            }

            Event::Answer(..) | Event::RingChange => Some(self),
        }
    }
}

impl Handoff {
    fn begin(cx: &mut Context<'_>, hints: &mut Hints, target: NodeId) {
        let id = cx.operations.open();
        let entry = hints.targets.entry(target).or_default();
        (entry.handoff, entry.retry_at) = (Some(id), NO_TIMER);
        let handoff = Self { id, target, ..Self::default() };
        cx.start(id, Box::new(handoff), |handoff, cx| handoff.progress(cx, hints));
    }

    /// Handles a replica's acknowledgement or refusal.
    fn on_ack(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        hints: &mut Hints,
        Responder { request_index, from }: Responder,
        refusal: Option<Nack>,
    ) -> Next<Self> {
        if self.sent.get(&request_index).is_none_or(|sent| sent.node != from) {
            return Some(self);
        }
        let Some(sent) = self.sent.remove(&request_index) else { return Some(self) };
        match refusal {
            None => {
                let has_more = self.sent.values().any(|other| *other == sent);
                let was_refused = self.refused.contains(&(sent.name.clone(), from));
                if !has_more && !was_refused {
                    hints.on_delivered(cx, self.target, &sent);
                }
            }
            // Another replica will repair the corruption there; the hint is accepted afterwards.
            Some(Nack::CorruptRecord | Nack::Expired) => {
                self.refused.insert((sent.name, from));
            }
            // The replica cannot accept writes now, so skip it for the rest of this pass.
            Some(_) => {
                self.refused.insert((sent.name, from));
                self.closed.insert(from);
            }
        }
        self.progress(cx, hints)
    }

    /// Handles the reply to a deferred write.
    fn on_reply(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        hints: &mut Hints,
        by: Responder,
        reply: &Reply,
    ) -> Next<Self> {
        if let Some(sent) = self.sent.get(&by.request_index).filter(|_| lacks_leader(reply)) {
            self.leaderless.extend(cx.view.place(&sent.name).map(|place| place.partition));
        }
        // A write to a bucket that has been deleted has nowhere to go.
        let is_done = reply.has_written() || matches!(reply, Reply::Fault(Fault::NoBucket));
        self.on_ack(cx, hints, by, (!is_done).then_some(Nack::Expired))
    }

    /// Resumes sending, or gives up on silent replicas.
    fn on_timer(mut self: Box<Self>, cx: &mut Context<'_>, hints: &mut Hints) -> Next<Self> {
        if cx.now.mono >= self.deadline {
            let silent = std::mem::take(&mut self.sent).into_values();
            self.refused.extend(silent.map(|sent| (sent.name, sent.node)));
            self.reading.clear();
            (self.is_closing, self.is_cut_short) = (true, true);
        }
        self.advance(cx, hints)
    }

    fn on_fetched(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        hints: &mut Hints,
        token: Token,
    ) -> Next<Self> {
        let names: Vec<Key> = self.reading.extract_if(.., |name| name.token == token).collect();
        if names.is_empty() {
            return Some(self);
        }
        for name in names {
            self.send(cx, hints, name);
        }
        self.progress(cx, hints)
    }

    /// Extends the deadline after a response, and continues.
    fn progress(mut self: Box<Self>, cx: &mut Context<'_>, hints: &mut Hints) -> Next<Self> {
        self.deadline = cx.now.mono.plus_ms(2 * u64::from(WRITE_TIMEOUT_MS));
        self.advance(cx, hints)
    }

    fn advance(mut self: Box<Self>, cx: &mut Context<'_>, hints: &mut Hints) -> Next<Self> {
        self.next = None;
        let mut examined = 0;
        while !self.is_closing && self.reading.len() + self.sent.len() < WINDOW {
            let pause = (examined == EXAMINED_MAX).then(|| cx.now.mono.plus_ms(PAUSE_MS));
            self.next = pause.or_else(|| cx.repairs.rate_limit.wait(cx.now.mono));
            if self.next.is_some() {
                return Some(self);
            }
            examined += 1;
            match self.next_name(hints) {
                Some(name) => self.send(cx, hints, name),
                None => self.is_closing = true,
            }
        }
        if self.is_closing && self.reading.is_empty() && self.sent.is_empty() {
            self.finish(cx, hints);
            return None;
        }
        Some(self)
    }

    /// The next hint in key order.
    fn next_name(&mut self, hints: &Hints) -> Option<Key> {
        let hints = &hints.targets.get(&self.target)?.hints;
        let after = self.last.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        let (name, _) = hints.range::<Key, _>((after, Bound::Unbounded)).next()?;
        self.last = Some(name.clone());
        Some(name.clone())
    }

    /// Sends the current version of a hint to the reachable replicas that have not acknowledged it.
    fn send(&mut self, cx: &mut Context<'_>, hints: &mut Hints, name: Key) {
        let stored_hint = hints.stored_hint(self.target, &name);
        let (Some((_, key)), Some(stored_hint), Some(layout)) =
            (parse(&name), stored_hint, cx.view.layout())
        else {
            return;
        };
        let partition = key.token.partition(layout.partitions);
        let lacks = |&(member, node): &(usize, NodeId)| {
            stored_hint.acked & 1 << member == 0
                && cx.view.reaches(node)
                && !self.closed.contains(&node)
        };
        let replica_set = layout.holders(partition).into_iter().enumerate();
        let members: Vec<NodeId> = replica_set.filter(lacks).map(|(_, node)| node).collect();
        if members.is_empty() || self.leaderless.contains(&partition) {
            if planted(Bug::DeferredWriteDropped) && self.target == ANY_REPLICA {
                return hints.delete(cx, self.target, partition, &name);
            }
            return hints.delete_if_delivered(cx, self.target, &name);
        }
        let (lookup, depends_on) = cx.loader.get(cx.table, &name, Reader::HintHandoff);
        let stored = match lookup {
            Lookup::Found(stored) => stored,
            Lookup::Absent | Lookup::Unknown => Object::default(),
            Lookup::Cold => {
                sometimes!("a hint had to be read from the disk to be handed off");
                self.reading.insert(name);
                return;
            }
        };
        if let Some(writes) = DeferredWrites::decode(&stored) {
            let node = cx.view.me().expect("a shard that has hints knows its node");
            for request in writes.into_requests(&key) {
                let sent = Sent { name: name.clone(), seq: stored_hint.seq, node };
                let call = self.open_call(cx, sent, request.op.bytes());
                cx.request_as_client(call, request);
            }
            return;
        }
        let Some(hint) = Hint::decode(&stored) else {
            // The hint is corrupt, so this copy of the write is lost.
            sometimes!("a hint was lost to corruption");
            return hints.forget(self.target, &name);
        };
        let items = hint.items(&key);
        for (node, item) in members.iter().flat_map(|node| items.iter().map(move |i| (*node, i))) {
            let sent = Sent { name: name.clone(), seq: stored_hint.seq, node };
            if planted(Bug::HintDeletedWhenSent) {
                hints.on_delivered(cx, self.target, &sent);
            }
            let call = self.open_call(cx, sent, bytes_of(item));
            let message =
                Message::merge(call, partition, WRITE_TIMEOUT_MS, vec![item.clone()], Cause::Hint);
            cx.send(depends_on, node, message);
        }
    }

    /// Registers a request of this size, and charges it to the rate limit.
    fn open_call(&mut self, cx: &mut Context<'_>, sent: Sent, bytes: usize) -> CallId {
        self.last_index = self.last_index.wrapping_add(1);
        let request_index = usize::from(self.last_index);
        cx.repairs.rate_limit.spend(cx.now.mono, MESSAGE_BYTES + bytes);
        self.sent.insert(request_index, sent);
        cx.operations.call(self.id, request_index)
    }

    /// Finishes the pass. Refused or timed-out hints are retried after a delay, and the rest when
    /// reachability changes.
    fn finish(self, cx: &Context<'_>, hints: &mut Hints) {
        let Some(target) = hints.targets.get_mut(&self.target) else { return };
        target.handoff = None;
        target.rate = DeliveryRate::default();
        sometimes!("a handoff delivered all hints of a replica", target.hints.is_empty());
        if self.is_cut_short || !self.refused.is_empty() {
            target.retry_at = target.retry_at.min(cx.now.mono.plus_ms(RETRY_MS));
        }
        let retry_at = target.retry_at;
        hints.has_changed = true;
        if retry_at < NO_TIMER {
            hints.schedule(retry_at);
        }
    }
}
