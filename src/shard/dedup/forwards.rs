//! Which writes were forwarded to this shard lately, so that none is led twice.

use std::collections::{BTreeSet, VecDeque};

use crate::causality::NodeId;
use crate::shard::message::CallId;

/// Calls of Forwards that came lately: a repeated one would write again what others have replaced
/// since.
#[derive(Debug, Default)]
pub(in crate::shard) struct Forwards {
    known: BTreeSet<(NodeId, CallId)>,
    order: VecDeque<(NodeId, CallId)>,
}

/// Forwards that are remembered. Links repeat nothing that was delivered, so a repeat comes soon.
const FORWARDS_REMEMBERED: usize = 65_536;

impl Forwards {
    /// Whether this call was not seen lately; it is from now on.
    pub(in crate::shard) fn is_news(&mut self, from: NodeId, call: CallId) -> bool {
        if !self.known.insert((from, call)) {
            return false;
        }
        self.order.push_back((from, call));
        if self.order.len() > FORWARDS_REMEMBERED {
            let oldest = self.order.pop_front().expect("it holds more than none");
            self.known.remove(&oldest);
        }
        true
    }
}
