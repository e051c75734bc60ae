//! Requests that another thread of the node submits to a shard on behalf of its own clients.

use std::collections::BTreeMap;

use peerage_core::api::{Reply, Request};
use tokio::sync::oneshot;

use super::handoff::SLOT_BITS;

/// The slot in the tickets of such requests. No client connection has it.
pub(crate) const LOCAL_SLOT: u32 = (1 << SLOT_BITS) - 1;

/// A held request pays for checking so many others, and one more for each KiB of its own.
const CHECKS_MIN: usize = 8;
const BYTES_PER_CHECK: usize = 1024;

/// Where a reply goes. A sender that has gone away does not receive it.
pub(crate) type ReplySender = oneshot::Sender<Box<Reply>>;

/// The requests that wait for their reply, by the number in their ticket.
#[derive(Debug, Default)]
pub(crate) struct LocalRequests {
    waiting: BTreeMap<u32, ReplySender>,
    /// Those of them that have not started.
    held: BTreeMap<u32, Box<Request>>,
    last: u32,
    /// The weight of the requests that were held since the last search for abandoned ones.
    unchecked: usize,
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
        self.unchecked += CHECKS_MIN + request.op.bytes() / BYTES_PER_CHECK;
        self.held.insert(number, request);
    }

    pub(crate) fn release(&mut self, number: u32) -> Box<Request> {
        self.held.remove(&number).expect("only a held request gets a turn")
    }

    /// Drops the held requests whose senders have gone, and returns their numbers. It looks only
    /// after enough has been added, so that each request pays in proportion to its own size.
    pub(crate) fn drop_abandoned(&mut self) -> Vec<u32> {
        if self.unchecked < self.held.len() {
            return Vec::new();
        }
        self.unchecked = 0;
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

#[cfg(test)]
mod tests {
    use peerage_core::api::Op;
    use peerage_core::hash::Key;

    use super::*;

    fn hold_one(local: &mut LocalRequests) -> oneshot::Receiver<Box<Reply>> {
        let (sender, receiver) = oneshot::channel();
        let number = local.add(sender);
        local.hold(number, Box::new(Request::new(Op::Get { key: Key::plain("k") })));
        receiver
    }

    #[test]
    fn abandoned_requests_are_dropped_in_few_passes_and_do_not_pile_up() {
        let (mut local, mut passes) = (LocalRequests::default(), 0);
        let patient: Vec<_> = (0..1_000).map(|_| hold_one(&mut local)).collect();
        for _ in 0..1_000 {
            drop(hold_one(&mut local));
            passes += usize::from(!local.drop_abandoned().is_empty());
            assert!((patient.len()..1_200).contains(&local.held.len()));
        }
        assert!(passes < 10, "{passes}");
    }
}
