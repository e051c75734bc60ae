//! Requests that another thread of the node submits to a shard on behalf of its own clients.

use std::collections::BTreeMap;

use peerage_core::api::{Reply, Request};
use tokio::sync::oneshot;

use super::handoff::SLOT_BITS;

/// The slot in the tickets of such requests. No client connection has it.
pub(crate) const LOCAL_SLOT: u32 = (1 << SLOT_BITS) - 1;

/// Where a reply goes. A sender that has gone away does not receive it.
pub(crate) type ReplySender = oneshot::Sender<Box<Reply>>;

/// The requests that wait for their reply, by the number in their ticket.
#[derive(Debug, Default)]
pub(crate) struct LocalRequests {
    waiting: BTreeMap<u32, ReplySender>,
    /// Those of them that have not started.
    held: BTreeMap<u32, Box<Request>>,
    last: u32,
}

impl LocalRequests {
    /// Returns the number for a new request.
    pub(crate) fn add(&mut self, sender: ReplySender) -> u32 {
        self.last = self.last.wrapping_add(1);
        self.waiting.insert(self.last, sender);
        self.last
    }

    /// Keeps a request until its turn.
    pub(crate) fn hold(&mut self, number: u32, request: Box<Request>) {
        self.held.insert(number, request);
    }

    pub(crate) fn release(&mut self, number: u32) -> Box<Request> {
        self.held.remove(&number).expect("only a held request gets a turn")
    }

    /// Drops the held requests whose senders have gone, and returns their numbers.
    pub(crate) fn drop_abandoned(&mut self) -> Vec<u32> {
        let is_abandoned = |number: &u32| self.waiting[number].is_closed();
        let numbers: Vec<u32> = self.held.keys().copied().filter(is_abandoned).collect();
        for number in &numbers {
            self.held.remove(number);
            self.waiting.remove(number);
        }
        numbers
    }

    pub(crate) fn answer(&mut self, number: u32, reply: Box<Reply>) {
        if let Some(sender) = self.waiting.remove(&number) {
            let _ = sender.send(reply);
        }
    }
}
