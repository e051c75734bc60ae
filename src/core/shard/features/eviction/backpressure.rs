//! The writes that wait while eviction is behind, so that they are slowed down and not refused.
//!
//! A write waits for at most half of its timeout. Other requests may overtake it, because the
//! pipeline of a connection starts none that conflicts with it.

use std::collections::VecDeque;

use crate::api::deadline::Deadline;
use crate::api::{Command, Op, Request};
use crate::limits::{EVICTION_HELD_WRITES_MAX, WRITE_TIMEOUT_MS};
use crate::marks::sometimes;
use crate::shard::protocol::Ticket;
use crate::time::Mono;

/// Each write with its arrival, oldest first.
#[derive(Debug, Default)]
pub(super) struct HeldWrites(VecDeque<(Mono, Ticket, Box<Request>)>);

impl HeldWrites {
    /// Keeps a write that may need room. Returns any other request.
    pub(super) fn hold(
        &mut self,
        now: Mono,
        ticket: Ticket,
        request: Box<Request>,
    ) -> Option<Box<Request>> {
        // A write with a short timeout could time out while it waits behind the others.
        let has_time = request.left_ms >= WRITE_TIMEOUT_MS / 4 * 3;
        if !may_add(&request.op) || !has_time || self.0.len() >= EVICTION_HELD_WRITES_MAX {
            return Some(request);
        }
        sometimes!("a write waited for evictions");
        self.0.push_back((now, ticket, request));
        None
    }

    /// When the oldest write must be released.
    pub(super) fn deadline(&self) -> Option<Mono> {
        self.0.front().map(|(since, ..)| since.plus_ms(u64::from(WRITE_TIMEOUT_MS / 2)))
    }

    pub(super) fn release(&mut self, now: Mono) -> Option<(Ticket, Box<Request>)> {
        let (since, ticket, mut request) = self.0.pop_front()?;
        request.left_ms = Deadline::after(since, request.left_ms).left_ms_ceil(now);
        Some((ticket, request))
    }
}

/// A blocking command is never held, because its client could not end the wait.
fn may_add(op: &Op) -> bool {
    let Op::Conditional(command) = op else {
        return matches!(op, Op::Put { .. } | Op::Batch { .. });
    };
    command.is_write()
        && !matches!(&**command, Command::Transaction(transaction) if transaction.wait.is_some())
}
