//! A blocking connection to another server, with or without TLS.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use peerage_client::tls::common as tls;
use rustls::{ClientConfig, ClientConnection, StreamOwned};

/// The timeout for connecting, and for each read and write.
const TIMEOUT: Duration = Duration::from_secs(30);
const READ_BYTES: usize = 64 * 1024;

trait Stream: Read + Write + Send {}

impl<T: Read + Write + Send> Stream for T {}

pub(in crate::cli) struct Connection {
    stream: BufReader<Box<dyn Stream>>,
    /// The socket below the stream, for its timeout. A recording has none.
    socket: Option<TcpStream>,
}

impl Connection {
    pub(super) fn open(addr: &str, config: Option<&Arc<ClientConfig>>) -> io::Result<Self> {
        let mut socket = connect(addr)?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        socket.set_write_timeout(Some(TIMEOUT))?;
        socket.set_nodelay(true)?;
        let stream: Box<dyn Stream> = match config {
            None => Box::new(socket.try_clone()?),
            Some(config) => {
                let name = tls::server_name(tls::host_of(addr)).map_err(io::Error::other)?;
                let session = ClientConnection::new(Arc::clone(config), name);
                let mut session = session.map_err(io::Error::other)?;
                session.complete_io(&mut socket).map_err(|error| {
                    let why = tls::explain_handshake(&error);
                    let hint = if why.contains("trusted CA") { "; use --from-ca-file" } else { "" };
                    io::Error::other(format!("the TLS handshake failed: {why}{hint}"))
                })?;
                Box::new(StreamOwned::new(session, socket.try_clone()?))
            }
        };
        Ok(Self { stream: BufReader::with_capacity(READ_BYTES, stream), socket: Some(socket) })
    }

    pub(super) fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.get_mut().write_all(bytes)?;
        self.stream.get_mut().flush()
    }

    pub(super) fn input(&mut self) -> &mut impl BufRead {
        &mut self.stream
    }

    /// Whether input, or its end, arrives within this time.
    pub(in crate::cli) fn has_input_within(&mut self, time: Duration) -> io::Result<bool> {
        let Some(socket) = self.socket.as_ref().filter(|_| self.stream.buffer().is_empty()) else {
            return Ok(true);
        };
        socket.set_read_timeout(Some(time))?;
        let filled = self.stream.fill_buf().map(drop);
        socket.set_read_timeout(Some(TIMEOUT))?;
        let waits = [io::ErrorKind::WouldBlock, io::ErrorKind::Interrupted];
        match filled {
            Err(error) if waits.contains(&error.kind()) => Ok(false),
            filled => filled.map(|()| true),
        }
    }

    /// The next line, without its ending.
    pub(in crate::cli) fn line(&mut self, bytes_max: usize) -> io::Result<Vec<u8>> {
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

fn connect(addr: &str) -> io::Result<TcpStream> {
    let mut last = io::Error::other("the name has no address");
    for addr in addr.to_socket_addrs()? {
        match TcpStream::connect_timeout(&addr, TIMEOUT) {
            Ok(socket) => return Ok(socket),
            Err(error) => last = error,
        }
    }
    Err(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Gives recorded bytes, and then an error that is not retried. It discards what is written.
    struct Recording(io::Cursor<Vec<u8>>);

    impl Connection {
        pub(in crate::cli::import::remote) fn replaying(bytes: Vec<u8>) -> Self {
            Self {
                stream: BufReader::new(Box::new(Recording(io::Cursor::new(bytes)))),
                socket: None,
            }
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
