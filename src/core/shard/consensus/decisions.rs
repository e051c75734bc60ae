//! Lets decisions wait for the next message to their peer.
//!
//! No writer waits for a decision to reach a follower, but a read of its keys there does
//! (`replica/partition/doubt.rs`). So decisions wait only briefly, and only while the shard expects
//! to send more. On an idle node they leave at once.

use smallvec::SmallVec;

use crate::causality::NodeId;
use crate::shard::protocol::Message;
use crate::shard::protocol::consensus::Body;
use crate::time::Mono;

/// The longest wait, in milliseconds.
const WAIT_MS: u64 = 2;

#[derive(Debug, Default)]
pub(crate) struct HeldDecisions {
    held: Vec<(NodeId, Message)>,
    /// When the held decisions are sent at the latest; `None` if there are none.
    pub(crate) deadline: Option<Mono>,
}

impl HeldDecisions {
    /// Takes the decisions that would travel alone out of the messages of a turn, and adds those
    /// that need not or must not wait any longer.
    #[inline]
    pub(crate) fn exchange(
        &mut self,
        now: Mono,
        expects_more: bool,
        messages: &mut Vec<(NodeId, Message)>,
    ) {
        if self.deadline.take_if(|deadline| !expects_more || *deadline <= now).is_some() {
            messages.append(&mut self.held);
        } else if self.deadline.is_some() || expects_more && messages.iter().any(is_decision) {
            self.hold_unaccompanied(now, messages);
        }
    }

    fn hold_unaccompanied(&mut self, now: Mono, messages: &mut Vec<(NodeId, Message)>) {
        let mut addressed = SmallVec::<[NodeId; 8]>::new();
        for (to, _) in messages.iter().filter(|message| !is_decision(message)) {
            if !addressed.contains(to) {
                addressed.push(*to);
            }
        }
        messages.extend(self.held.extract_if(.., |(to, _)| addressed.contains(to)));
        let earlier = self.deadline.filter(|_| !self.held.is_empty());
        self.held.extend(messages.extract_if(.., |(to, _)| !addressed.contains(to)));
        self.deadline = earlier.or((!self.held.is_empty()).then(|| now.plus_ms(WAIT_MS)));
    }
}

fn is_decision((_, message): &(NodeId, Message)) -> bool {
    message.as_consensus().is_some_and(|envelope| matches!(envelope.body, Body::Decided(_)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hash::PartitionId;
    use crate::shard::protocol::consensus::{Ballot, EntryId, Envelope};

    fn message(to: u8, body: Body) -> (NodeId, Message) {
        let envelope = Box::new(Envelope { partition: PartitionId(0), body });
        (NodeId([to; 16]), Message::Consensus(envelope).fenced(1))
    }

    #[test]
    fn a_decision_waits_for_its_peers_next_message_but_only_briefly_and_under_load() {
        let id = EntryId { ballot: Ballot::default(), index: 1 };
        let (decision, other) = (|to| message(to, Body::Decided(id)), |to| message(to, Body::Wake));
        let mut held = HeldDecisions::default();
        for (ms, expects_more, mut messages, sent) in [
            (0, false, vec![decision(1)], vec![decision(1)]),
            (0, true, vec![decision(1), decision(2), other(3)], vec![other(3)]),
            (1, true, vec![other(1), decision(3)], vec![other(1), decision(1)]),
            (WAIT_MS, true, vec![], vec![decision(2), decision(3)]),
            (5, true, vec![decision(1)], vec![]),
            (5, false, vec![], vec![decision(1)]),
        ] {
            held.exchange(Mono(0).plus_ms(ms), expects_more, &mut messages);
            assert_eq!(messages, sent, "at {ms} ms");
            assert_eq!(held.deadline.is_some(), !held.held.is_empty());
        }
    }
}
