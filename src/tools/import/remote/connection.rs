//! A blocking connection to another server, with or without TLS.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;

use crate::tools::host::{Host, Stream};

/// The timeout for connecting, and for each read and write.
const TIMEOUT: Duration = Duration::from_secs(30);
const READ_BYTES: usize = 64 * 1024;

pub(crate) struct Connection {
    stream: BufReader<Box<dyn Stream>>,
}

impl Connection {
    pub(super) fn open(
        host: &Host,
        addr: &str,
        config: Option<&Arc<ClientConfig>>,
    ) -> io::Result<Self> {
        let stream = host.network.connect(addr, config, TIMEOUT)?;
        Ok(Self { stream: BufReader::with_capacity(READ_BYTES, stream) })
    }

    pub(super) fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.get_mut().write_all(bytes)?;
        self.stream.get_mut().flush()
    }

    pub(super) fn input(&mut self) -> &mut impl BufRead {
        &mut self.stream
    }

    /// Whether input, or its end, arrives within this time.
    pub(crate) fn has_input_within(&mut self, time: Duration) -> io::Result<bool> {
        if !self.stream.buffer().is_empty() {
            return Ok(true);
        }
        self.stream.get_ref().set_timeout_of_reads(time)?;
        let filled = self.stream.fill_buf().map(drop);
        self.stream.get_ref().set_timeout_of_reads(TIMEOUT)?;
        let waits = [io::ErrorKind::WouldBlock, io::ErrorKind::Interrupted];
        match filled {
            Err(error) if waits.contains(&error.kind()) => Ok(false),
            filled => filled.map(|()| true),
        }
    }

    /// The next line, without its ending.
    pub(crate) fn line(&mut self, bytes_max: usize) -> io::Result<Vec<u8>> {
        let mut line = Vec::new();
        let read = self.stream.by_ref().take(bytes_max as u64).read_until(b'\n', &mut line);
        read.map_err(
            |error| if error.kind() == io::ErrorKind::WouldBlock { silent() } else { error },
        )?;
        if line.len() == bytes_max {
            return Err(io::Error::other(format!("a reply is longer than {bytes_max} bytes")));
        } else if line.pop() != Some(b'\n') {
            return Err(closed());
        }
        line.pop_if(|last| *last == b'\r');
        Ok(line)
    }
}

pub(super) fn closed() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "the server closed the connection")
}

pub(super) fn silent() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "the server does not answer")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Gives recorded bytes, and then an error that is not retried. It discards what is written.
    struct Recording(io::Cursor<Vec<u8>>);

    impl Connection {
        pub(in crate::tools::import::remote) fn replaying(bytes: Vec<u8>) -> Self {
            Self { stream: BufReader::new(Box::new(Recording(io::Cursor::new(bytes)))) }
        }
    }

    impl Stream for Recording {
        fn set_timeout_of_reads(&self, _: Duration) -> io::Result<()> {
            Ok(())
        }
    }

    impl Read for Recording {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            Some(self.0.read(buffer)?).filter(|&it| it > 0).ok_or(io::ErrorKind::Other.into())
        }
    }

    impl Write for Recording {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
}
