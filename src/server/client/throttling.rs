//! Connects a shard thread's clients to its [`Throttle`](peerage_core::wire::Throttle).
//!
//! The throttle knows a connection by its slab slot, and a request of another thread by its number
//! above those.

use std::sync::PoisonError;

use peerage_core::api::{Reply, Request};
use peerage_core::shard::Input;
use peerage_core::time::{Mono, Now};
use peerage_core::wire::{Demand, Permit, Verdict};

use super::Client;
use crate::threads::handoff::Source;
use crate::threads::local::{LOCAL_SLOT, ReplySender};
use crate::threads::shard::Shell;

const FIRST_LOCAL_SENDER: u64 = 1 << u32::BITS;

impl Shell {
    /// Lets waiting clients start their requests, as far as there is room.
    pub(crate) fn give_turns(&self, now: Now) {
        loop {
            if self.throttle.borrow().needs_overdrafts(now.mono) {
                self.update_claims(now.mono);
            }
            let Some(sender) = self.throttle.borrow_mut().next_turn(now) else { break };
            let number = u32::try_from(sender % FIRST_LOCAL_SENDER).expect("32 bits are left");
            if sender < FIRST_LOCAL_SENDER {
                self.settle_all(now, [number]);
            } else {
                let request = self.local.borrow_mut().release(number);
                self.start_local(now.mono, number, request);
            }
        }
        self.shared.stats.shards[usize::from(self.id.0)].publish_throttle(&self.throttle.borrow());
    }

    fn update_claims(&self, now: Mono) {
        let mut node = self.shared.overdrafts.lock().unwrap_or_else(PoisonError::into_inner);
        let woken = self.throttle.borrow_mut().update_claims(&mut node, self.id, now);
        drop(node);
        for shard in woken {
            self.shared.shards[usize::from(shard.0)].ring();
        }
    }

    /// Takes a request of another thread.
    pub(crate) fn on_local(&self, now: Mono, request: Box<Request>, sender: ReplySender) {
        // Clients that send and hang up must not pile up requests.
        let abandoned = self.local.borrow_mut().drop_abandoned();
        let senders = abandoned.into_iter().map(|number| FIRST_LOCAL_SENDER + u64::from(number));
        self.throttle.borrow_mut().forget_all(senders);
        let number = self.local.borrow_mut().add(sender);
        self.start_local(now, number, request);
    }

    fn start_local(&self, now: Mono, number: u32, request: Box<Request>) {
        let demand = Demand::of(&request, &self.view.borrow());
        let sender = FIRST_LOCAL_SENDER + u64::from(number);
        match self.throttle.borrow_mut().ask(sender, demand, &request.op, now) {
            Verdict::Start(permit) => {
                self.detached_permits.borrow_mut().insert((LOCAL_SLOT, number), permit);
                let ticket = Source { shard: self.id, slot: LOCAL_SLOT, number }.ticket();
                self.enqueue(Input::Client { ticket, request });
            }
            Verdict::Wait => self.local.borrow_mut().hold(number, request),
            Verdict::Refuse(reply) => self.local.borrow_mut().answer(number, reply),
        }
    }

    /// Returns the permit of an answered request: the one that its connection `held`, or else a
    /// detached one.
    pub(super) fn return_permit(
        &self,
        now: Mono,
        Source { slot, number, .. }: Source,
        held: Option<Permit>,
        reply: &Reply,
    ) {
        let detached = || self.detached_permits.borrow_mut().remove(&(slot, number));
        if let Some(permit) = held.or_else(detached) {
            self.throttle.borrow_mut().finish(permit, now, reply);
        }
    }

    /// Takes a closing connection out of the queues. The requests that it has started still count.
    pub(super) fn leave_throttle(&self, slot: u32, client: &Client) {
        self.throttle.borrow_mut().forget(slot.into());
        let permits = client.permits().map(|(number, permit)| ((slot, number), permit));
        self.detached_permits.borrow_mut().extend(permits);
    }
}
