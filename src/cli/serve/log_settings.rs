//! The settings of `serve` for its log lines.

use clap::{Args, ValueEnum};
use peerage_server::logging::LogFormat;
use serde::Deserialize;

/// The names of the settings in the file.
pub(super) const KEYS: [&str; 2] = ["log_format", "log_level"];

/// Given as a flag, as a variable or in the file.
#[derive(Args, Clone, Debug, Default, Deserialize)]
pub(crate) struct LogSettings {
    /// Format of the log lines [default: text]
    #[arg(long, value_name = "FORMAT", env = "PEERAGE_LOG_FORMAT", hide_env_values = true)]
    log_format: Option<FormatWord>,
    /// Least severe level that is logged, besides the audit trail [default: info]
    #[arg(long, value_name = "LEVEL", env = "PEERAGE_LOG_LEVEL", hide_env_values = true)]
    log_level: Option<LevelWord>,
}

/// Values of `--log-level`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
enum LevelWord {
    Error,
    #[value(alias = "warning")]
    #[serde(alias = "warning")]
    Warn,
    Info,
    Debug,
    Trace,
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
    /// The settings that were given, or else those of `base`.
    pub(super) fn over(&self, base: &Self) -> Self {
        Self {
            log_format: self.log_format.or(base.log_format),
            log_level: self.log_level.or(base.log_level),
        }
    }

    pub(crate) fn format(&self) -> LogFormat {
        match self.log_format {
            Some(FormatWord::Text) | None => LogFormat::Text,
            Some(FormatWord::Json) => LogFormat::Json,
        }
    }

    pub(crate) fn level(&self) -> Option<&'static str> {
        Some(match self.log_level? {
            LevelWord::Error => "error",
            LevelWord::Warn => "warn",
            LevelWord::Info => "info",
            LevelWord::Debug => "debug",
            LevelWord::Trace => "trace",
        })
    }
}
