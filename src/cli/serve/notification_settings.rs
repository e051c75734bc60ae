//! The setting of `serve` for keyspace notifications. It has the name that it has in Redis.

use clap::Args;
use peerage_server::{EventFlags, NodeOptions};
use serde::Deserialize;

/// Given as a flag, as a variable or in the file.
#[derive(Args, Clone, Debug, Default, Deserialize)]
pub(crate) struct NotificationSettings {
    /// Keyspace events to publish, in the letters of Redis, such as KEA or Ex; give every node the
    /// same [default: none]
    #[arg(long, value_name = "CLASSES")]
    #[arg(env = "PEERAGE_NOTIFY_KEYSPACE_EVENTS", hide_env_values = true)]
    notify_keyspace_events: Option<EventFlags>,
}

impl NotificationSettings {
    /// The name of the setting in the file.
    pub(super) const KEY: &str = "notify_keyspace_events";

    /// Sets in `options` whatever was given.
    pub(super) fn apply(&self, options: &mut NodeOptions) {
        options.keyspace_events = self.notify_keyspace_events.unwrap_or(options.keyspace_events);
    }
}
