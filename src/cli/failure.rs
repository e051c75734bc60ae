//! Command errors and their exit codes.

use std::io;
use std::process::ExitCode;

use peerage_server::logging;
use thiserror::Error;

/// Why a command did not succeed. The text says what happened, whether anything was applied, and
/// what to do next.
#[derive(Debug, Error)]
pub(crate) enum Failure {
    /// The operation failed. Nothing was applied unless the message says otherwise. Exit code 1.
    #[error("{0}")]
    Failed(String),
    /// A key could not be read because it is damaged; others may be readable. Exit code 1.
    #[error("{0}")]
    Damaged(String),
    /// An argument, environment variable or setting is invalid; nothing was done. Exit code 2.
    #[error("{0}")]
    Usage(String),
    /// It is not known whether the write was applied. Exit code 3.
    #[error("{0}")]
    Unknown(String),
    /// The output pipe was closed, for example by `head`. Nothing is reported.
    #[error("the output was closed")]
    OutputClosed,
}

impl Failure {
    /// The exit code of the process, 0 to 3.
    pub(crate) fn code(&self) -> u8 {
        match self {
            Self::OutputClosed => 0,
            Self::Failed(_) | Self::Damaged(_) => 1,
            Self::Usage(_) => 2,
            Self::Unknown(_) => 3,
        }
    }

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

    /// Prints the error to stderr and returns the exit code.
    pub(crate) fn report(&self) -> ExitCode {
        match self {
            Self::OutputClosed => {}
            Self::Failed(_) | Self::Damaged(_) | Self::Usage(_) | Self::Unknown(_) => {
                logging::error(&self.to_string());
            }
        }
        ExitCode::from(self.code())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_closed_output_is_not_a_failure() {
        let closed = Failure::output(io::ErrorKind::BrokenPipe.into());
        assert_eq!(closed.code(), 0);
        let full = Failure::output(io::ErrorKind::StorageFull.into());
        assert_eq!(full.code(), 1);
    }

    #[test]
    fn the_exit_code_tells_the_outcomes_apart() {
        assert_eq!(Failure::Failed(String::new()).code(), 1);
        assert_eq!(Failure::Usage(String::new()).code(), 2);
        assert_eq!(Failure::Unknown(String::new()).code(), 3);
    }
}
