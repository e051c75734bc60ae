//! How a shard copes with wall clocks that are wrong, its own or another node's.
//!
//! Writes are timestamped by the fastest clock (`write/clock.rs`). Expiry follows the local one. So
//! a node whose clock a majority contradicts is *suspect*: it purges nothing, leads no write that
//! sets or judges an expiry, and leads no partition's log. Other replicas take over.

use super::Shard;
use crate::api::{Expiry, Fault, Op};
use crate::cluster::Layout;
use crate::hash::Key;
use crate::marks::sometimes;
use crate::planted::{ExtraBug, planted};
use crate::time::{ClockCheck, ClockRange, Hlc, Now};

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
        self.write_clock.advance(now);
    }

    /// Takes what the control plane has read of the other members' clocks (`write/clock.rs`).
    pub(crate) fn report_clocks(&mut self, range: ClockRange) {
        self.write_clock.report(range);
    }

    /// The timestamp for a write that this shard leads.
    pub(super) fn timestamp(&mut self, now: Now) -> Hlc {
        let hlc = self.clock.tick(now);
        if self.follows_fastest_clock() { hlc.max(self.write_clock.read(now)) } else { hlc }
    }

    /// Takes the timestamp of a replicated write. Returns whether it is near the wall clock.
    pub(super) fn observe_timestamp(&mut self, hlc: Hlc, now: Now) -> bool {
        self.write_clock.observe(hlc, now);
        self.clock.observe(hlc, now)
    }

    /// Whether a write of this key must read a majority to be sure of having the latest timestamp.
    pub(super) fn doubts_timestamp(&self, key: &Key, now: Now) -> bool {
        self.write_clock.is_unsure(now.mono)
            && self.follows_fastest_clock()
            && self.orders_writes(key)
    }

    fn follows_fastest_clock(&self) -> bool {
        self.layout().is_some_and(Layout::has_level_3) && !planted(ExtraBug::SetTrustsOwnClock)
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
