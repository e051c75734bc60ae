//! How a shard copes with wall clocks that are wrong, its own or another node's.
//!
//! Writes are timestamped by the fastest clock (`write/clock.rs`). Expiry follows the local one. So
//! a node whose clock a majority contradicts is *suspect*: it purges nothing, leads no write that
//! sets or judges an expiry, and leads no partition's log. Other replicas take over.
//!
//! A purge cannot be undone, so it also waits for the median of the clocks. That protects values
//! where no majority agrees, as with two members.

use super::write::clock::WriteClock;
use super::{Context, Table};
use crate::api::{Expiry, Fault, Op};
use crate::cluster::{Layout, LayoutExt};
use crate::hash::Key;
use crate::limits::CLOCK_WARNING_MS;
use crate::marks::sometimes;
use crate::planted::{ExtraBug, planted};
use crate::time::{ClockCheck, Hlc, HlcClock, MedianClock, Now};

/// The clocks of one shard.
#[derive(Debug, Default)]
pub(super) struct Clocks {
    /// Later than every timestamp that the shard has seen.
    pub(super) hybrid: HlcClock,
    /// Follows the fastest wall clock of the cluster.
    pub(super) write: WriteClock,
    /// What the control plane knows about this node's wall clock.
    pub(super) check: ClockCheck,
    pub(super) median: MedianClock,
}

impl Clocks {
    /// Lets timestamps follow a clock that was set back, unless the clock is now the wrong one.
    pub(super) fn advance(&mut self, now: Now) {
        if self.hybrid.is_far_ahead(now) && !self.check.is_suspect(now) {
            self.hybrid.reset();
        }
        self.write.advance(now);
    }

    /// The time by which this shard purges, in milliseconds since the Unix epoch.
    pub(super) fn purge_ms(&self, now: Now) -> u64 {
        now.unix_ms.min(self.median.unix_ms(now).saturating_add(CLOCK_WARNING_MS))
    }

    /// The time by which this or another replica may have purged.
    pub(super) fn any_purge_ms(&self, now: Now) -> u64 {
        now.unix_ms.max(self.median.unix_ms(now))
    }
}

impl<T: Table> Context<'_, T> {
    /// The timestamp for a write that this shard leads.
    pub(super) fn timestamp(&mut self) -> Hlc {
        let hlc = self.clocks.hybrid.tick(self.now);
        if self.follows_fastest_clock() { hlc.max(self.clocks.write.read(self.now)) } else { hlc }
    }

    /// Takes the timestamp of a replicated write. Returns whether it is near the wall clock.
    pub(super) fn observe_timestamp(&mut self, hlc: Hlc) -> bool {
        self.clocks.write.observe(hlc, self.now);
        self.clocks.hybrid.observe(hlc, self.now)
    }

    /// Whether a write of this key must read a majority to be sure of having the latest timestamp.
    pub(super) fn is_timestamp_uncertain(&self, key: &Key) -> bool {
        self.clocks.write.is_unsure(self.now.mono)
            && self.follows_fastest_clock()
            && self.view.orders_writes(key)
    }

    fn follows_fastest_clock(&self) -> bool {
        self.view.layout().is_some_and(Layout::has_level_3) && !planted(ExtraBug::SetTrustsOwnClock)
    }

    /// Refuses to lead a write that depends on a suspect clock. Another replica may lead it.
    pub(super) fn check_clock(&self, op: &Op) -> Result<(), Fault> {
        if depends_on_clock(op) { self.require_trusted_clock() } else { Ok(()) }
    }

    pub(super) fn require_trusted_clock(&self) -> Result<(), Fault> {
        if self.clocks.check.is_suspect(self.now) {
            sometimes!("a node with a suspect clock did not lead a write with a TTL");
            return Err(self
                .view
                .unavailable_here("has a wrong clock, and leads no write with a TTL"));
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
