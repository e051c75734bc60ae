//! Holds the reads of a session that has seen a later ring epoch than this shard.
//!
//! A session forgets the events that all replicas have. A node that was removed while it was cut
//! off still takes itself for a replica, and may lack them.

use super::Ring;
use crate::api::deadline::Deadline;
use crate::api::{Fault, Request};
use crate::limits::{FENCED_MESSAGES_MAX, FENCED_WAIT_MS};
use crate::marks::sometimes;
use crate::shard::calls::Context;
use crate::shard::protocol::{Origin, Ticket};
use crate::time::Mono;

/// A read that waits for a view.
#[derive(Debug)]
pub(super) struct HeldRead {
    ticket: Ticket,
    request: Box<Request>,
    epoch: u32,
    since: Mono,
}

impl HeldRead {
    fn deadline(&self) -> Deadline {
        Deadline::after(self.since, self.request.left_ms)
    }

    pub(super) fn refused_at(&self) -> Mono {
        self.deadline().at().min(self.since.plus_ms(FENCED_WAIT_MS))
    }
}

impl Ring {
    /// Returns a request without the ring epoch of its session, if it may be handled now.
    pub(crate) fn pass_session(
        &mut self,
        cx: &mut Context<'_>,
        ticket: Ticket,
        mut request: Box<Request>,
    ) -> Option<Box<Request>> {
        let Some(session) = &mut request.session else { return Some(request) };
        let epoch = session.seen.ring_epoch();
        session.seen = std::mem::take(&mut session.seen).without_ring_epoch();
        if epoch <= cx.view.ring_epoch() || request.op.is_write() {
            return Some(request);
        }
        sometimes!("a read waited for the ring epoch of its session");
        if self.held_reads.len() < FENCED_MESSAGES_MAX {
            self.held_reads.push(HeldRead { ticket, request, epoch, since: cx.now.mono });
        } else {
            refuse(cx, ticket);
        }
        None
    }

    /// Takes the reads whose epoch this shard has reached.
    pub(crate) fn release_reads(&mut self, cx: &Context<'_>) -> Vec<(Ticket, Box<Request>)> {
        let release = |mut held: HeldRead| {
            held.request.left_ms = held.deadline().left_ms_ceil(cx.now.mono);
            (held.ticket, held.request)
        };
        let is_ready = |held: &mut HeldRead| held.epoch <= cx.view.ring_epoch();
        self.held_reads.extract_if(.., is_ready).map(release).collect()
    }

    /// Refuses the reads that have waited too long.
    pub(crate) fn expire_reads(&mut self, cx: &mut Context<'_>) {
        let now = cx.now.mono;
        for held in self.held_reads.extract_if(.., |held| held.refused_at() <= now) {
            refuse(cx, held.ticket);
        }
    }
}

fn refuse(cx: &mut Context<'_>, ticket: Ticket) {
    let detail = String::from("this node has missed a change of the ring");
    cx.fail(Origin::Client(ticket), Fault::Stale { detail });
}
