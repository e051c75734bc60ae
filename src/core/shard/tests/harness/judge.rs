//! The test world's checks, on every outgoing message and reply and after convergence.

use super::oracle::Fate;
use super::world::{World, node_id};
use crate::api::{Attempt, BatchKind, Consistency, Item, Op, Outcome, Reply, Request};
use crate::causality::{Actor, Dot, NodeId, Object};
use crate::hash::{Key, PartitionId};
use crate::shard::protocol::{CallId, Message, ReadAnswer, ReplicaItem, Standing, Ticket};

impl World {
    /// An acknowledgement is sent only after the data is durable.
    pub(crate) fn check_ack(&self, from: usize, to: NodeId, call: CallId) {
        let Some(items) = self.replicates.get(&(to, call)) else {
            // A relayed write that nobody waits for is acknowledged to its receiver itself.
            return assert!(self.layout.has_sites() && to == node_id(from), "nobody asked");
        };
        for (key, dots) in items {
            for &dot in dots {
                let is_durable =
                    self.is_durable_at(from, key, dot) || self.is_kept_at(from, key, dot);
                assert!(
                    is_durable,
                    "node {from} acknowledged {dot} to {to} too early: {}",
                    self.oracle.trace(key)
                );
            }
        }
    }

    pub(crate) fn is_durable_at(&self, node: usize, key: &Key, dot: Dot) -> bool {
        let (partition, _) = self.place(key);
        let units = &self.nodes[node].units;
        units[usize::from(partition.0) % units.len()].table.is_durable(partition, dot)
    }

    fn is_kept_at(&self, node: usize, key: &Key, dot: Dot) -> bool {
        let (partition, _) = self.place(key);
        let units = &self.nodes[node].units;
        units[usize::from(partition.0) % units.len()].table.keeps(partition, dot)
    }

    /// A write is acknowledged only when it is durable on the required number of replicas, counting
    /// hints for a sloppy write.
    pub(crate) fn check_durable(&self, key: &Key, request: &Request, dot: Dot, kept: usize) {
        let (partition, replica_set) = self.place(key);
        let needed = required(request, request.w, replica_set.len());
        // A retry may find that its first attempt was replaced, and then stores only that fact.
        let has_replaced = |node: usize| {
            let units = &self.nodes[node].units;
            let held = units[usize::from(partition.0) % units.len()].table.holds_durably(key);
            request.attempt == Attempt::Again && held.ctx.covers(dot)
        };
        let has_vote =
            |node: usize| self.nodes[node].units.iter().any(|it| it.table.has_vote(partition, dot));
        let counts = |&&node: &&usize| {
            self.is_durable_at(node, key, dot) || has_vote(node) || has_replaced(node)
        };
        let durable = replica_set.iter().filter(counts).count();
        assert!(durable > 0, "{dot} is on no member");
        assert!(durable + kept >= needed, "{dot} is durable on {durable} of {needed} members");
        let keepers = (0..self.nodes.len()).filter(|&node| self.is_kept_at(node, key, dot)).count();
        assert!(keepers >= kept, "{dot} is kept by {keepers} of {kept} nodes");
        assert!(kept == 0 || request.level == Consistency::Sloppy, "only a sloppy write is kept");
    }

    /// O1: nothing leaves a node before the put that it depends on is durable.
    pub(crate) fn check_departure(&self, from: usize, message: &Message) {
        let of_node = |key: &Key, object: &Object| {
            let (partition, _) = self.place(key);
            let units = &self.nodes[from].units;
            let table = &units[usize::from(partition.0) % units.len()].table;
            let mine = Actor::new(self.nodes[from].id.tag(), self.nodes[from].epoch);
            for dot in object.dots().filter(|dot| dot.actor == mine) {
                assert!(table.is_durable(partition, dot), "{dot} left before it was durable");
            }
            for dot in table.holds_durably(key).dots() {
                let claims_gone = object.ctx.covers(dot) && object.dots().all(|own| own != dot);
                assert!(!claims_gone, "the removal of {dot} was reported before it was durable");
            }
        };
        let follows_durable = |items: &[(PartitionId, &ReplicaItem)]| {
            for &(partition, item) in items {
                let before = Dot { seq: item.dots[0].seq - 1, ..item.dots[0] };
                let is_sent = items.iter().any(|it| it.0 == partition && it.1.dots[0] == before);
                let is_durable = before.seq == 0 || self.is_durable_at(from, &item.key, before);
                assert!(is_sent || is_durable, "an early write has overtaken {before}");
            }
        };
        match message {
            Message::Replicate { partition, items, standing, .. }
                if *standing != Standing::Durable =>
            {
                follows_durable(&[(*partition, &items[0])]);
            }
            Message::ReplicateBatch { items, is_tentative: true, .. } => {
                follows_durable(&items.iter().map(|(id, item)| (*id, item)).collect::<Vec<_>>());
            }
            // A read repair also depends on other disks, and lists no new dots.
            Message::Replicate { items, .. } => {
                let led = items.iter().filter(|item| !item.dots.is_empty());
                led.for_each(|item| of_node(&item.key, &item.object));
            }
            Message::ReplicateBatch { items, .. } => {
                let led = items.iter().filter(|(_, item)| !item.dots.is_empty());
                led.for_each(|(_, item)| of_node(&item.key, &item.object));
            }
            // The key is not in the answer; the reader has it.
            Message::ReadReply { call, answer: ReadAnswer::Object(object), .. } => {
                let mine = Actor::new(self.nodes[from].id.tag(), self.nodes[from].epoch);
                let tables = self.nodes[from].units.iter().map(|unit| &unit.table);
                for dot in object.dots().filter(|dot| dot.actor == mine) {
                    let partitions = (0..self.layout.partitions).map(PartitionId);
                    let mut places = partitions.flat_map(|id| tables.clone().map(move |t| (id, t)));
                    let durable = places.any(|(id, table)| table.is_durable(id, dot));
                    assert!(durable, "{dot} left in {call:?} before it was durable");
                }
            }
            _ => {}
        }
    }

    pub(crate) fn on_reply(&mut self, ticket: Ticket, reply: Reply) {
        let mut open = self.open.remove(&ticket).expect("a ticket is answered once");
        let is_degraded = matches!(reply, Reply::Degraded(_));
        if open.request.level == Consistency::Available {
            open.request.level = if is_degraded { Consistency::One } else { Consistency::Sloppy };
        }
        if let (
            Op::Put { key, .. } | Op::Delete { key, .. } | Op::Expire { key, .. },
            Reply::Written(written),
        ) = (&open.request.op, reply.unmarked())
        {
            let kept = usize::from(written.acks_fallback);
            // A delete of an absent key may be only a read, and a deferred write has no dot yet.
            if written.dot.seq == 0 {
                let is_deferred = (written.acks_home, kept) == (0, 1) && is_degraded;
                assert!(is_deferred || matches!(open.request.op, Op::Delete { .. }));
                assert!(!written.existed);
            } else {
                self.check_durable(key, &open.request, written.dot, kept);
            }
        }
        match (&open.request.op, reply.unmarked()) {
            // The oracle has no model of deferred writes, so those tests check their own results.
            (Op::Get { .. }, Reply::Read(read))
                if is_degraded && read.siblings.iter().any(|entry| entry.dot.seq == 0) => {}
            (Op::Get { key }, Reply::Read(read)) => {
                let (partition, replica_set) = self.place(key);
                let whole = format!("{open:?} over {replica_set:?}{}", self.oracle.trace(key));
                let members = required(&open.request, open.request.r, replica_set.len());
                let of_all = members == replica_set.len();
                let siblings = &read.siblings;
                self.oracle.check_read(partition, siblings, &open.visible, of_all, &whole);
            }
            (Op::Put { key, value, .. }, reply) => {
                let (fate, dot) = fate(reply);
                self.oracle.record_reply(key, Some(value), fate, dot);
            }
            (Op::Delete { key, .. }, reply) => {
                let (fate, dot) = fate(reply);
                self.oracle.record_reply(key, None, fate, dot);
            }
            (Op::Batch { items, .. }, reply) => self.on_batch_reply(items, reply, &open.request),
            (Op::Expire { .. }, Reply::Written(_) | Reply::Unchanged { .. } | Reply::Fault(_))
            // The oracle has no model of the log, so those tests check their own results.
            | (Op::Conditional(_), _)
            | (Op::Scan(_), Reply::Page(_))
            | (Op::Count { .. }, Reply::Count(_))
            | (Op::Explain { .. }, Reply::Explained(_))
            | (Op::Verify { .. }, Reply::Verified(_))
            | (Op::Count { .. } | Op::Verify { .. }, Reply::Occupied(_))
            | (Op::Define(_), Reply::Defined { .. })
            | (Op::Outcome { .. }, Reply::Outcome(_))
            | (Op::Conflicts { .. }, Reply::Conflicts(_)) => {}
            (
                Op::Get { .. }
                | Op::Scan(_)
                | Op::Count { .. }
                | Op::Explain { .. }
                | Op::Verify { .. }
                | Op::Outcome { .. }
                | Op::Search(_)
                | Op::Define(_)
                | Op::Conflicts { .. },
                Reply::Fault(fault),
            ) => {
                assert_eq!(fault.outcome(), Outcome::Refused, "a read changes nothing");
            }
            (op, reply) => panic!("{reply:?} does not answer {op:?}"),
        }
        self.replies.insert(ticket, reply);
    }

    fn on_batch_reply(&mut self, items: &[Item], reply: &Reply, request: &Request) {
        for Item { key, value, .. } in items {
            let replica_set = self.place(key).1.len();
            let members = required(request, request.w, replica_set);
            let fate = match reply {
                Reply::BatchWritten { .. } => Fate::Acknowledged { members },
                Reply::Fault(fault) if fault.outcome() == Outcome::Refused => Fate::Refused,
                Reply::Fault(_) => Fate::Unknown,
                other => panic!("{other:?} does not answer a batch"),
            };
            let copies = |&dot: &Dot| {
                (0..self.nodes.len()).filter(|&node| self.is_durable_at(node, key, dot)).count()
            };
            // No node holds the dots of a run that was withdrawn and then became a transaction.
            let is_run = matches!(request.op, Op::Batch { kind: BatchKind::Run, .. });
            let is_held = |dot: &Dot| {
                let partition = usize::from(self.place(key).0.0);
                self.nodes.iter().any(|node| {
                    let table = &node.units[partition % node.units.len()].table;
                    table.holds_durably(key).dots().any(|held| held == *dot)
                })
            };
            let dots = self.oracle.dots_of(value).filter(|dot| !is_run || is_held(dot));
            let dot = dots.max_by_key(copies);
            if let (Fate::Acknowledged { .. }, Some(dot)) = (fate, dot) {
                self.check_durable(key, request, dot, 0);
            }
            self.oracle.record_reply(key, Some(value), fate, dot);
        }
    }

    /// Reads every key through every node until no replica is stale, then compares with the oracle.
    pub(crate) fn check_converged(&mut self, keys: &[Key]) {
        for round in 0..2 {
            for key in keys {
                for node in 0..self.nodes.len() {
                    let get = Request {
                        level: Consistency::All,
                        ..Request::new(Op::Get { key: key.clone() })
                    };
                    let reply = self.call(node, get);
                    let Reply::Read(read) = reply else { panic!("{reply:?} after healing") };
                    if round == 1 {
                        let (partition, _) = self.place(key);
                        self.oracle.check_converged(key, partition, &read.siblings);
                    }
                    self.run();
                }
            }
        }
        for key in keys {
            let (_, replica_set) = self.place(key);
            let held: Vec<Vec<Dot>> = replica_set
                .iter()
                .map(|&node| self.table(node, key).holds(key).dots().collect())
                .collect();
            assert!(held.windows(2).all(|pair| pair[0] == pair[1]), "{key:?}: {held:?}");
        }
        self.oracle.check_refusals();
    }
}

/// The replicas that a request with this `r` or `w` needs. The tests of sites check their own.
pub(crate) fn required(request: &Request, number: Option<u8>, replicas: usize) -> usize {
    let level = request.level;
    let is_by_site = matches!(level, Consistency::Local | Consistency::Each);
    number.map_or(if is_by_site { 1 } else { level.required(replicas) }, usize::from)
}

/// The dots that are durable where this item was acknowledged.
pub(crate) fn merged(item: &ReplicaItem) -> (Key, Vec<Dot>) {
    let dots = item.dots.iter().copied().chain(item.object.dots());
    (item.key.clone(), dots.collect())
}

fn fate(reply: &Reply) -> (Fate, Option<Dot>) {
    match reply {
        Reply::Written(written) => {
            let members = usize::from(written.acks_home);
            (Fate::Acknowledged { members }, Some(written.dot).filter(|dot| dot.seq > 0))
        }
        Reply::Fault(fault) if fault.outcome() == Outcome::Refused => (Fate::Refused, None),
        Reply::Fault(_) => (Fate::Unknown, None),
        other => panic!("{other:?} does not answer a write"),
    }
}

/// The name under which messages of a kind are counted.
pub(crate) fn kind(message: &Message) -> &'static str {
    match message {
        Message::Forward { .. } | Message::Broadcast { .. } => "forward",
        Message::Replicate { repair: true, .. } => "repair",
        Message::Replicate { .. } => "replicate",
        Message::Read { .. } => "read",
        Message::ClockSummary { .. } => "clock",
        Message::Search(_) => "search",
        Message::Consensus(envelope) => envelope.name(),
        Message::CompareKeys { .. } => "compare keys",
        Message::Page { .. } => "page",
        Message::Listing(listing) if listing.answered_call().is_none() => "page",
        Message::Hint { .. } => "hint",
        Message::Settled(inner) if matches!(**inner, Message::Read { .. }) => "other, settled read",
        _ => "other",
    }
}
