//! The timestamps of writes, by the rules in `replica/clocks.rs`.

use super::context::Context;
use crate::api::{Expiry, Fault, Op};
use crate::limits::CLOCK_SKEW_MS_MAX;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::replica::Duty;
use crate::time::{Hlc, Now};

impl Context<'_> {
    /// The timestamp for a write that this shard leads.
    pub(crate) fn timestamp(&mut self) -> Hlc {
        let hlc = self.tick();
        if planted(Bug::SetTrustsOwnClock) {
            return hlc;
        }
        let above_all = Hlc(self.partitions.newest_timestamp.0.saturating_add(1));
        let hlc = hlc.max(self.clocks.write.read(self.own_now));
        if self.holds_future_timestamp() { hlc } else { hlc.max(above_all) }
    }

    /// Advances the hybrid clock. It never lags behind cluster time, by which other replicas refuse
    /// old writes (`replication/dedup/outdated.rs`).
    #[inline]
    pub(super) fn tick(&mut self) -> Hlc {
        let unix_ms = self.own_now.unix_ms.max(self.now.unix_ms);
        self.clocks.hybrid.tick(Now { unix_ms, ..self.now })
    }

    /// Takes the timestamp of a replicated write. Returns whether it is near the wall clock.
    pub(crate) fn observe_timestamp(&mut self, hlc: Hlc) -> bool {
        self.clocks.write.observe(hlc, self.own_now);
        self.clocks.hybrid.observe(hlc, self.own_now)
    }

    /// Whether this shard has stored a timestamp that is too far ahead to be followed. Otherwise
    /// [`Context::timestamp`] outranks every value that the shard holds.
    #[inline]
    pub(crate) fn holds_future_timestamp(&self) -> bool {
        let latest_ms = self.own_now.unix_ms.saturating_add(CLOCK_SKEW_MS_MAX);
        self.partitions.newest_timestamp.unix_ms() > latest_ms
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
