//! Tracks the peer requests that a node has received, so that the oracles can interpret its
//! responses.

use std::collections::BTreeMap;

use peerage_core::api::Reply;
use peerage_core::causality::{Dot, NodeId, Object, PartitionClock};
use peerage_core::hash::{Key, PartitionId};
use peerage_core::shard::Message;
use peerage_core::shard::message::{
    CallId, Nack, Payload, ReadAnswer, Relay, ReplicaItem, RingMessage, Standing,
};

/// Maximum number of tracked requests; beyond it, unanswered ones are evicted.
const QUESTIONS_MAX: usize = 4_096;

/// The peer requests that a node has received and not answered yet.
#[derive(Debug, Default)]
pub(crate) struct PendingCalls(BTreeMap<(NodeId, CallId), Question>);

#[derive(Debug)]
enum Question {
    /// The flag says whether the read asks for values too.
    Read(PartitionId, Key, bool),
    Replicate(Vec<(PartitionId, Dot)>),
    Hint(PartitionId, Key, Vec<Dot>),
    Forward(PartitionId),
}

/// A claim that an outgoing message makes about its sender's state.
#[derive(Clone, Debug)]
pub(crate) enum Statement {
    /// The sender knows these events and this object of a key.
    Knows {
        partition: PartitionId,
        key: Key,
        /// Events in addition to those of the object.
        dots: Vec<Dot>,
        object: Object,
        /// Whether the sender claims to store all of this itself. Otherwise it may be relaying
        /// another node's data, and only its own events must be on some disk.
        holds: bool,
    },
    /// The sender leads these early writes. Those need not be durable yet, but its earlier
    /// events of their partitions must be.
    Proposes(Vec<(PartitionId, ReplicaItem)>),
    /// These events are durable on the sender.
    Durable(Vec<(PartitionId, Dot)>),
    /// These events of a key are durable on the sender, as a hint for one of the key's replicas.
    Kept(PartitionId, Key, Vec<Dot>),
    /// Everything that this partition clock covers is durable on the sender.
    Clock(PartitionId, PartitionClock),
}

impl PendingCalls {
    /// Records an incoming message if it is a request.
    pub(crate) fn note(&mut self, from: NodeId, message: &Message) {
        let (call, question) = match message.unfenced().1 {
            Message::Read { call, partition, key, full_up_to, .. } => {
                (call, Question::Read(*partition, key.clone(), *full_up_to > 1))
            }
            Message::Replicate { call, partition, items, .. } => {
                let dots = items.iter().flat_map(|item| item.dots.iter().copied());
                (call, Question::Replicate(dots.map(|dot| (*partition, dot)).collect()))
            }
            Message::ReplicateBatch { call, items, .. } => {
                let dots =
                    items.iter().flat_map(|(home, item)| item.dots.iter().map(|&dot| (*home, dot)));
                (call, Question::Replicate(dots.collect()))
            }
            Message::Hint { call, partition, item, .. } => {
                let dots = item.object.dots().chain(item.dots.iter().copied());
                (call, Question::Hint(*partition, item.key.clone(), dots.collect()))
            }
            Message::Forward { call, partition, .. } => (call, Question::Forward(*partition)),
            Message::ForwardReply { .. }
            | Message::ReplicateAck { .. }
            | Message::ReadReply { .. }
            | Message::Page { .. }
            | Message::PageReply { .. }
            | Message::Count { .. }
            | Message::CountReply { .. }
            | Message::Explain { .. }
            | Message::Verify { .. }
            | Message::VerifyReply { .. }
            | Message::ExplainReply { .. }
            | Message::Outcome { .. }
            | Message::OutcomeReply { .. }
            | Message::ClockSummary { .. }
            | Message::Search(_)
            | Message::CompareKeys { .. }
            | Message::Hold { .. }
            | Message::Held { .. }
            | Message::Apply { .. }
            | Message::Applied { .. }
            | Message::Consensus(_)
            | Message::Ring(_)
            | Message::Fenced { .. }
            | Message::Settled(_)
            | Message::Confirm(_)
            | Message::Content(_)
            | Message::Survey(_)
            | Message::Freshness(_)
            | Message::Listing(_)
            | Message::Tracking(_)
            | Message::Broadcast { .. }
            | Message::Chunks(_)
            | Message::Relay(_)
            | Message::AskDigests { .. }
            | Message::Used { .. }
            | Message::Changes(_)
            | Message::Release { .. } => return,
        };
        self.insert((from, *call), question);
    }

    /// Records an incoming message if it is a relayed write that the node `me` must acknowledge.
    pub(crate) fn note_relay(&mut self, me: NodeId, from: NodeId, message: &Message) {
        if let Message::Relay(relay) = message.unfenced().1
            && let Some(asker) = relay.awaited_from(me, from)
        {
            let events =
                |(home, item): (_, ReplicaItem)| item.dots.into_iter().map(move |dot| (home, dot));
            let events = relayed_items(relay).into_iter().flat_map(events).collect();
            self.insert(asker, Question::Replicate(events));
        }
    }

    fn insert(&mut self, asker: (NodeId, CallId), question: Question) {
        if self.0.len() >= QUESTIONS_MAX {
            self.0.pop_first();
        }
        self.0.insert(asker, question);
    }

    /// The claims that an outgoing message makes about its sender.
    #[expect(clippy::too_many_lines, reason = "it is one table")]
    pub(crate) fn statements(&mut self, to: NodeId, message: Message) -> Vec<Statement> {
        match message {
            Message::Replicate { partition, items, standing, .. }
                if standing != Standing::Durable =>
            {
                vec![Statement::Proposes(items.into_iter().map(|it| (partition, it)).collect())]
            }
            Message::ReplicateBatch { items, is_tentative: true, .. } => {
                vec![Statement::Proposes(items)]
            }
            Message::Replicate { partition, items, .. } => {
                items.into_iter().map(|item| knows(partition, item)).collect()
            }
            Message::ReplicateBatch { items, .. } => {
                items.into_iter().map(|(partition, item)| knows(partition, item)).collect()
            }
            Message::Hint { partition, item, .. } => vec![knows(partition, *item)],
            Message::ReplicateAck { call, refusal } => match self.0.remove(&(to, call)) {
                Some(Question::Replicate(events))
                    if matches!(refusal, None | Some(Nack::Locked)) =>
                {
                    vec![Statement::Durable(events)]
                }
                Some(Question::Hint(partition, key, dots)) if refusal.is_none() => {
                    vec![Statement::Kept(partition, key, dots)]
                }
                Some(_) | None => Vec::new(),
            },
            Message::ReadReply { call, answer, .. } => match (self.0.remove(&(to, call)), answer) {
                (Some(Question::Read(partition, key, has_values)), ReadAnswer::Object(object)) => {
                    let dots = object.dots().collect();
                    let object = if has_values { object } else { Object::default() };
                    vec![Statement::Knows { partition, key, dots, object, holds: true }]
                }
                (Some(_) | None, _) => Vec::new(),
            },
            Message::ForwardReply { call, reply } => match (self.0.remove(&(to, call)), *reply) {
                // A write that was passed on to the log need not be on the sender's disk.
                (Some(Question::Forward(partition)), Reply::Written(written))
                    if !written.dot.actor.is_log() =>
                {
                    vec![Statement::Durable(vec![(partition, written.dot)])]
                }
                (Some(_) | None, _) => Vec::new(),
            },
            Message::Fenced { message, .. } => self.statements(to, *message),
            // A node that only passes a write on claims nothing.
            Message::Relay(relay) if relay.origin().is_none() => {
                relayed_items(&relay).into_iter().map(|(home, item)| knows(home, item)).collect()
            }
            Message::Ring(RingMessage::Clock { partition, clock, .. })
            | Message::ClockSummary { partition, clock: Some(clock), .. } => {
                vec![Statement::Clock(partition, clock)]
            }
            Message::ClockSummary { clock: None, .. }
            | Message::Search(_)
            | Message::CompareKeys { .. }
            | Message::Forward { .. }
            | Message::Read { .. }
            | Message::Page { .. }
            | Message::PageReply { .. }
            | Message::Count { .. }
            | Message::CountReply { .. }
            | Message::Explain { .. }
            | Message::Verify { .. }
            | Message::VerifyReply { .. }
            | Message::Outcome { .. }
            | Message::OutcomeReply { .. }
            | Message::ExplainReply { .. }
            | Message::Hold { .. }
            | Message::Held { .. }
            | Message::Apply { .. }
            | Message::Applied { .. }
            | Message::Consensus(_)
            | Message::Ring(_)
            | Message::Settled(_)
            | Message::Confirm(_)
            | Message::Content(_)
            | Message::Survey(_)
            | Message::Freshness(_)
            | Message::Listing(_)
            | Message::Tracking(_)
            | Message::Broadcast { .. }
            | Message::Chunks(_)
            | Message::Relay(_)
            | Message::AskDigests { .. }
            | Message::Used { .. }
            | Message::Changes(_)
            | Message::Release { .. } => Vec::new(),
        }
    }
}

fn relayed_items(relay: &Relay) -> Vec<(PartitionId, ReplicaItem)> {
    match relay.payload() {
        Payload::Items(items, _) => {
            items.iter().map(|it| (relay.partition(), it.clone())).collect()
        }
        Payload::Batch(items) => items.clone(),
    }
}

/// The claim of a coordinator or relay that sends this item.
fn knows(partition: PartitionId, item: ReplicaItem) -> Statement {
    let ReplicaItem { key, object, dots, .. } = item;
    Statement::Knows { partition, key, dots, object, holds: false }
}
