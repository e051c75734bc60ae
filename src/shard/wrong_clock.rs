//! What a shard does while a majority of the members contradicts its node's wall clock.
//!
//! Expiry is the only thing that a wrong clock can destroy. So a suspect node purges nothing, leads
//! no write that sets or judges an expiry, and leads no partition's log. Other replicas take over.

use super::Shard;
use crate::api::{Expiry, Fault, Op};
use crate::marks::sometimes;
use crate::time::{ClockCheck, Now};

impl Shard {
    /// Takes what the control plane knows about this node's clock.
    pub(crate) fn set_clock_check(&mut self, check: ClockCheck) {
        self.clock_check = check;
    }

    /// Lets timestamps follow a clock that was set back, unless the clock is now the wrong one.
    pub(super) fn follow_clock(&mut self, now: Now) {
        if self.clock.is_far_ahead(now) && !self.clock_check.is_suspect(now) {
            self.clock.reset();
        }
    }

    /// Refuses to lead a write that depends on a suspect clock. Another replica may lead it.
    pub(super) fn check_clock(&self, now: Now, op: &Op) -> Result<(), Fault> {
        if self.clock_check.is_suspect(now) && depends_on_clock(op) {
            sometimes!("a node with a suspect clock did not lead a write with a TTL");
            return Err(self.unavailable_here("has a wrong clock, and leads no write with a TTL"));
        }
        Ok(())
    }
}

fn depends_on_clock(op: &Op) -> bool {
    if let Op::Batch { items, .. } = op {
        return items.iter().any(|item| item.expiry != Expiry::Never);
    }
    // PERSIST sets no expiry, but must know whether the old one has passed.
    matches!(op, Op::Expire { .. }) || op.expiry() != Expiry::Never
}
