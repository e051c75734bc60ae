//! The setting of `serve` for its log lines.

use clap::{Args, ValueEnum};
use peerage_server::logging::LogFormat;
use serde::Deserialize;

/// The name of the setting in the file.
pub(crate) const KEY: &str = "log_format";

/// Given as a flag, as a variable or in the file.
#[derive(Args, Clone, Debug, Default, Deserialize)]
pub(crate) struct LogSettings {
    /// Format of the log lines [default: text]
    #[arg(long, value_name = "FORMAT", env = "PEERAGE_LOG_FORMAT", hide_env_values = true)]
    log_format: Option<FormatWord>,
}

/// Values of `--log-format`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
enum FormatWord {
    /// For people
    Text,
    /// One JSON object per line, all on stderr
    Json,
}

impl LogSettings {
    /// The format that was given, or else `base`.
    pub(super) fn over(&self, base: LogFormat) -> LogFormat {
        match self.log_format {
            Some(FormatWord::Text) => LogFormat::Text,
            Some(FormatWord::Json) => LogFormat::Json,
            None => base,
        }
    }
}
