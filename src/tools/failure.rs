//! The errors of the tools and of all other commands.

use std::io;

use thiserror::Error;

use super::redaction::redact;

/// Why a command did not succeed. The text says what happened, whether anything was applied, and
/// what to do next.
#[derive(Debug, Error)]
pub(crate) enum Failure {
    /// The operation failed. Nothing was applied unless the message says otherwise.
    #[error("{}", redact(.0))]
    Failed(String),
    /// A key could not be read because it is damaged; others may be readable.
    #[error("{}", redact(.0))]
    Damaged(String),
    /// An argument, environment variable or setting is invalid; nothing was done.
    #[error("{}", redact(.0))]
    Usage(String),
    /// It is not known whether the write was applied.
    #[error("{}", redact(.0))]
    Unknown(String),
    /// The output pipe was closed, for example by `head`. Nothing is reported.
    #[error("the output was closed")]
    OutputClosed,
}

impl Failure {
    /// A failure to write the output of a command.
    #[expect(clippy::needless_pass_by_value, reason = "it takes the place of the error")]
    pub(crate) fn output(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::BrokenPipe {
            Self::OutputClosed
        } else {
            Self::Failed(format!("cannot write the output: {error}"))
        }
    }

    /// A malformed reply.
    #[expect(clippy::needless_pass_by_value, reason = "it takes the place of the reason")]
    pub(crate) fn unreadable(why: String) -> Self {
        Self::Failed(format!("the node sent a malformed reply: {why}"))
    }
}
