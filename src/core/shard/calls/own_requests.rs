//! Requests that an operation makes as if it were a client, so that every check, policy and
//! consistency level applies to them. Their replies return as `ForwardReply`.

use std::collections::BTreeMap;

use super::Context;
use crate::api::{Reply, Request};
use crate::shard::protocol::{CallId, Message, Seq, Ticket};

/// The upper half of these requests' tickets. It names a connection that no shell has.
const TICKET_PREFIX: u64 = 0xffff_0000 << u32::BITS;

#[derive(Debug, Default)]
pub(super) struct OwnRequests {
    pub(super) open: BTreeMap<Ticket, CallId>,
    last: u32,
}

impl Context<'_> {
    /// Queues a request, which the router starts in the same step.
    pub(crate) fn request_as_client(&mut self, call: CallId, request: Request) {
        let own = &mut self.available.own;
        own.last = own.last.wrapping_add(1);
        let ticket = Ticket(TICKET_PREFIX | u64::from(own.last));
        own.open.insert(ticket, call);
        self.available.retries.push_back((ticket, Box::new(request)));
    }

    /// Sends a final reply to its client or its operation.
    pub(super) fn deliver(&mut self, ticket: Ticket, depends_on: Seq, reply: Box<Reply>) {
        let Some(call) = self.available.own.open.remove(&ticket) else {
            return self.out.replies.push((depends_on, ticket, reply));
        };
        self.out.late.pop_if(|(late, ..)| *late == ticket);
        self.send_local(depends_on, Message::ForwardReply { call, reply });
    }
}
