//! Duplicate detection for forwarded writes, so that none is executed twice.

use std::collections::{BTreeSet, VecDeque};

use crate::causality::NodeId;
use crate::shard::protocol::CallId;

/// The call ids of recent `Forward` messages. Executing a duplicate would rewrite a value that may
/// have been replaced since.
#[derive(Debug, Default)]
pub(crate) struct Forwards {
    known: BTreeSet<(NodeId, CallId)>,
    order: VecDeque<(NodeId, CallId)>,
}

/// Number of call ids to remember. Links never resend a delivered message, so a duplicate arrives
/// soon after the original.
const FORWARDS_REMEMBERED: usize = 65_536;

impl Forwards {
    /// Records a call, and returns whether it is new.
    pub(crate) fn is_news(&mut self, from: NodeId, call: CallId) -> bool {
        if !self.known.insert((from, call)) {
            return false;
        }
        self.order.push_back((from, call));
        if self.order.len() > FORWARDS_REMEMBERED {
            let oldest = self.order.pop_front().expect("the queue is not empty");
            self.known.remove(&oldest);
        }
        true
    }
}
