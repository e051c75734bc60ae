//! The settings of `serve` for its slow log. They have the names that they have in Redis.

use clap::Args;
use peerage_server::NodeOptions;
use serde::Deserialize;

/// Given as flags, as variables or in the file.
#[derive(Args, Clone, Debug, Default, Deserialize)]
pub(crate) struct SlowLogFlags {
    /// Commands that take this long go into SLOWLOG; 0 logs all, and -1 none [default: 10000]
    #[arg(long, value_name = "MICROSECONDS", allow_negative_numbers = true)]
    #[arg(env = "PEERAGE_SLOWLOG_LOG_SLOWER_THAN", hide_env_values = true)]
    slowlog_log_slower_than: Option<i64>,
    /// Entries that SLOWLOG keeps [default: 128]
    #[arg(long, value_name = "N", env = "PEERAGE_SLOWLOG_MAX_LEN", hide_env_values = true)]
    slowlog_max_len: Option<usize>,
}

impl SlowLogFlags {
    /// The names of these settings in the file.
    pub(super) const KEYS: [&str; 2] = ["slowlog_log_slower_than", "slowlog_max_len"];

    /// Sets in `options` whatever was given.
    pub(super) fn apply(&self, options: &mut NodeOptions) {
        let settings = &mut options.slow_log;
        settings.threshold_us = self.slowlog_log_slower_than.unwrap_or(settings.threshold_us);
        settings.entries_max = self.slowlog_max_len.unwrap_or(settings.entries_max);
    }
}
