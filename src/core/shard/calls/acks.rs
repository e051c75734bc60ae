//! The acknowledgements that a write, a batch or a strict read awaits from other replicas.

use crate::causality::NodeId;
use crate::shard::protocol::{Nack, describe_refusal};
use crate::shard::view::ShardView;

/// The acknowledgement state of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ack {
    Waiting,
    Durable,
    Refused(Nack),
    /// The replica became unreachable; an acknowledgement may still be in flight.
    Lost,
}

/// The nodes that were asked, by request index.
#[derive(Debug, Default)]
pub(crate) struct Acks(pub(crate) Vec<(NodeId, Ack)>);

impl Acks {
    pub(crate) fn awaiting(nodes: impl Iterator<Item = NodeId>) -> Self {
        Self(nodes.map(|node| (node, Ack::Waiting)).collect())
    }

    /// The state of request number `index`, if it went to this node.
    pub(crate) fn get_mut(&mut self, index: usize, node: NodeId) -> Option<&mut Ack> {
        self.0.get_mut(index).filter(|asked| asked.0 == node).map(|(_, ack)| ack)
    }

    /// Whether a node was asked and is in one of these states.
    pub(crate) fn is_in(&self, node: NodeId, states: &[Ack]) -> bool {
        self.0.iter().any(|(asked, ack)| *asked == node && states.contains(ack))
    }

    pub(crate) fn count(&self, state: Ack) -> usize {
        self.0.iter().filter(|(_, ack)| *ack == state).count()
    }

    /// Stops waiting for nodes that became unreachable.
    pub(crate) fn on_view_change(&mut self, view: &ShardView) {
        for (node, ack) in &mut self.0 {
            if *ack == Ack::Waiting && !view.reaches(*node) {
                *ack = Ack::Lost;
            }
        }
    }

    /// Why each acknowledgement that is missing does not count, for error messages.
    pub(crate) fn problems(&self, view: &ShardView) -> Vec<String> {
        let problem = |&(node, ack): &(NodeId, Ack)| {
            let why = match ack {
                Ack::Durable => return None,
                Ack::Waiting => "did not answer",
                Ack::Lost => "cannot be reached",
                Ack::Refused(why) => describe_refusal(why),
            };
            Some(format!("{} {why}", view.name(node)))
        };
        self.0.iter().filter_map(problem).collect()
    }
}

impl Ack {
    /// Records a node's answer. Returns `false` if it had answered before.
    pub(crate) fn record(&mut self, refusal: Option<Nack>) -> bool {
        let is_first = matches!(self, Self::Waiting | Self::Lost);
        if is_first {
            *self = refusal.map_or(Self::Durable, Self::Refused);
        }
        is_first
    }
}
