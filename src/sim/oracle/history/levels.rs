//! When the cluster had which feature level, for the guarantees that begin with one.

use peerage_core::api::Capability;

use super::History;

/// The time that a cluster has spent below the newest feature level.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OldLevel {
    pub(crate) level: u32,
    /// When the last node left that level; `None` while one has it, running or not. A node that
    /// restarts from an older disk moves this time.
    pub(crate) until_us: Option<u64>,
}

impl History {
    /// Whether every shard of every node has had `capability` from `since_us` on.
    pub(crate) fn supports_since(&self, capability: Capability, since_us: u64) -> bool {
        self.has_level_since(capability.level(), since_us)
    }

    /// Whether every shard of every node has had at least this feature level from `since_us` on.
    pub(crate) fn has_level_since(&self, level: u32, since_us: u64) -> bool {
        self.old_level.is_none_or(|old| {
            old.level >= level || old.until_us.is_some_and(|until_us| until_us < since_us)
        })
    }
}
