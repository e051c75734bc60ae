//! Whether this node is fit to lead logs: it is not if it is stopping, has no room for new values,
//! waits too long for its disk, or is slow in the eyes of its peers.
//!
//! An unfit node hands its logs to a healthy majority (`leader/handoff.rs`), and leads again only
//! if no other replica will.

use super::env::Env;
use crate::shard::protocol::consensus::Resource;
use crate::shard::replica::{Condition, Duty};
use crate::time::Mono;

/// Why a node should not lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unfit {
    Stopping,
    /// The node's disk or memory is full.
    Full,
    /// A put of this time is still not durable, or no read has finished since.
    Stalled(Mono),
    /// Only in masterless mode, where a handoff interrupts nobody.
    Slow,
}

impl Env<'_, '_> {
    pub(super) fn unfit(&self) -> Option<Unfit> {
        let Some(condition) = self.cx.reason_to_avoid(Duty::LeadLog) else {
            // A round that waits for a read has made no put that could stall.
            let is_slow = self.cx.view.is_slow(self.me) && !self.quorums.has_primary;
            let stalled = self.cx.reads_stalled_since().map(Unfit::Stalled);
            return stalled.or(is_slow.then_some(Unfit::Slow));
        };
        if condition == Condition::Stalled {
            return self.cx.stalled_since().map(Unfit::Stalled);
        }
        Some(if condition == Condition::Stopping { Unfit::Stopping } else { Unfit::Full })
    }

    pub(super) fn is_full(&self) -> bool {
        self.full().is_some()
    }

    /// What keeps this replica from storing new values.
    pub(super) fn full(&self) -> Option<Resource> {
        let condition = self.cx.obstacle(Duty::StoreValues)?;
        Some(if condition == Condition::MemoryFull { Resource::Memory } else { Resource::Disk })
    }
}
