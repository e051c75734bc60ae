//! The timestamps of writes, by the rules in `replica/clocks.rs`.

use super::context::Context;
use crate::api::{Expiry, Fault, Op};
use crate::hash::Key;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::replica::Duty;
use crate::time::Hlc;

impl Context<'_> {
    /// The timestamp for a write that this shard leads.
    pub(crate) fn timestamp(&mut self) -> Hlc {
        let hlc = self.clocks.hybrid.tick(self.now);
        if planted(Bug::SetTrustsOwnClock) {
            return hlc;
        }
        hlc.max(self.clocks.write.read(self.now))
    }

    /// Takes the timestamp of a replicated write. Returns whether it is near the wall clock.
    pub(crate) fn observe_timestamp(&mut self, hlc: Hlc) -> bool {
        self.clocks.write.observe(hlc, self.now);
        self.clocks.hybrid.observe(hlc, self.now)
    }

    /// Whether a write of this key must read a majority to be sure of having the latest timestamp.
    pub(crate) fn is_timestamp_uncertain(&self, key: &Key) -> bool {
        if planted(Bug::SetTrustsOwnClock) {
            return false;
        }
        self.clocks.write.is_unsure(self.now.mono) && self.view.orders_writes(key)
    }

    /// Refuses to lead a write that depends on a suspect clock. Another replica may lead it.
    pub(crate) fn check_clock(&self, op: &Op) -> Result<(), Fault> {
        if depends_on_clock(op) { self.require_trusted_clock() } else { Ok(()) }
    }

    pub(crate) fn require_trusted_clock(&self) -> Result<(), Fault> {
        self.require(Duty::JudgeExpiry).inspect_err(|_| {
            sometimes!("a node with a suspect clock did not lead a write with a TTL");
        })
    }
}

fn depends_on_clock(op: &Op) -> bool {
    if let Op::Batch { items, .. } = op {
        return items.iter().any(|item| item.expiry != Expiry::Never);
    }
    // PERSIST sets no expiry, but must know whether the old one has passed.
    matches!(op, Op::Expire { .. }) || op.expiry() != Expiry::Never
}
