//! Writes to stdout, and waits until the bytes have reached their reader.
//!
//! A write to a pipe succeeds as long as the pipe has room, even if its reader never looks at it.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::FileTypeExt;
use std::time::Duration;

use tokio::io::Interest;
use tokio::net::unix::pipe::Sender;
use tokio::runtime::{self, Runtime};
use tokio::time::timeout;

/// The first and the longest pause between two looks at a pipe. No event says that it is empty.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// Standard output, by what it is connected to.
pub(crate) enum Delivery {
    /// The sender only tells when the reader closes the pipe, which stays in blocking mode.
    Pipe(File, Sender, Runtime),
    File(File),
    /// A terminal or a socket, which has taken whatever was written to it.
    Other(File),
}

impl Delivery {
    pub(crate) fn to_stdout() -> io::Result<Self> {
        let file = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        let kind = file.metadata()?.file_type();
        if !kind.is_fifo() {
            return Ok(if kind.is_file() { Self::File(file) } else { Self::Other(file) });
        }
        let runtime = runtime::Builder::new_current_thread().enable_all().build()?;
        let pipe = runtime.block_on(async { Sender::from_file_unchecked(file.try_clone()?) })?;
        Ok(Self::Pipe(file, pipe, runtime))
    }

    /// Returns once a pipe's reader has taken these lines, or a file has them on disk.
    pub(crate) fn deliver(&mut self, lines: &[u8]) -> io::Result<()> {
        let Some((_, before_end)) = lines.split_last() else { return Ok(()) };
        match self {
            Self::Pipe(file, pipe, runtime) => {
                // A reader with a buffer takes many lines at once. It asks for the last one only
                // when it has dealt with the others.
                let last = before_end.iter().rposition(|&it| it == b'\n').map_or(0, |at| at + 1);
                for bytes in [&lines[..last], &lines[last..]] {
                    file.write_all(bytes)?;
                    runtime.block_on(until_empty(pipe))?;
                }
                Ok(())
            }
            Self::File(file) => file.write_all(lines).and_then(|()| file.sync_data()),
            Self::Other(file) => file.write_all(lines),
        }
    }
}

/// Fails if the reader closes the pipe while bytes are left in it.
async fn until_empty(pipe: &Sender) -> io::Result<()> {
    let (mut pause, mut is_closed) = (PAUSE_MIN, false);
    while rustix::io::ioctl_fionread(pipe)? > 0 {
        if is_closed {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        is_closed = timeout(pause, pipe.ready(Interest::ERROR)).await.is_ok();
        pause = PAUSE_MAX.min(pause * 2);
    }
    Ok(())
}
