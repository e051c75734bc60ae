//! The settings by which a whole cluster presents itself to Redis clients.

use serde::{Deserialize, Serialize};

/// The layout holds them. There `None` means the default, and in a change it keeps the current
/// value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RedisSettings {
    /// Whether nodes report a standalone Redis instead of a Redis Cluster.
    pub(crate) is_standalone: Option<bool>,
    /// The letters of `notify-keyspace-events`, which override the flag of every node.
    pub(crate) keyspace_events: Option<String>,
    /// The name by which Sentinel clients ask for the master.
    pub(crate) sentinel_name: Option<String>,
}

impl RedisSettings {
    pub(crate) fn sentinel_name(&self) -> &str {
        self.sentinel_name.as_deref().unwrap_or("mymaster")
    }

    pub(crate) fn after(self, change: Self) -> Self {
        Self {
            is_standalone: change.is_standalone.or(self.is_standalone),
            keyspace_events: change.keyspace_events.or(self.keyspace_events),
            sentinel_name: change.sentinel_name.or(self.sentinel_name),
        }
    }
}
