//! Requests that another thread of the node submits to a shard on behalf of its own clients.

use std::collections::BTreeMap;

use peerage_core::api::Reply;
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
    last: u32,
}

impl LocalRequests {
    /// Returns the number for a new request.
    pub(super) fn add(&mut self, sender: ReplySender) -> u32 {
        self.last = self.last.wrapping_add(1);
        self.waiting.insert(self.last, sender);
        self.last
    }

    pub(crate) fn answer(&mut self, number: u32, reply: Box<Reply>) {
        if let Some(sender) = self.waiting.remove(&number) {
            let _ = sender.send(reply);
        }
    }
}
