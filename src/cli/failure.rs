//! The exit code of each kind of failure.

use std::process::ExitCode;

use peerage_server::logging;

pub(crate) use crate::tools::failure::Failure;
use crate::tools::text::printable_lines;

/// The code that a shell gives for a process that SIGPIPE has ended.
const BROKEN_PIPE: u8 = 141;

impl Failure {
    /// The exit code of the process.
    pub(crate) fn code(&self) -> u8 {
        match self {
            Self::OutputClosed => BROKEN_PIPE,
            Self::Failed(_) | Self::Damaged(_) => 1,
            Self::Usage(_) => 2,
            Self::Unknown(_) => 3,
        }
    }

    /// Prints the error to stderr and returns the exit code.
    pub(crate) fn report(&self) -> ExitCode {
        match self {
            Self::OutputClosed => {}
            Self::Failed(_) | Self::Damaged(_) | Self::Usage(_) | Self::Unknown(_) => {
                // A message may quote stored text.
                logging::error(&printable_lines(self.to_string().as_bytes()));
            }
        }
        ExitCode::from(self.code())
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[test]
    fn a_closed_output_is_no_success() {
        let closed = Failure::output(io::ErrorKind::BrokenPipe.into());
        assert_eq!(closed.code(), 141);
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
