//! TLS between a client's socket and its connection state, for a node that has a certificate.
//!
//! Replies are written during a shard's turn, which cannot wait, so this drives rustls directly.
//!
//! Invariant: reply bytes count as written only once their ciphertext is in the socket. So
//! backpressure, timeouts and closing work as they do without TLS.

use std::io::{self, BufRead, IoSlice, Write};
use std::sync::Arc;

use peerage_client::tls::common as tls;
use peerage_core::wire;
use rustls::ServerConnection;
use tokio::net::TcpStream;

use super::Client;
use crate::tls::{Tls, TlsMode, is_handshake};

/// The most reply bytes that are encrypted ahead of the socket.
const SEALED_BYTES_MAX: usize = 48 * 1024;

/// The encryption of one connection.
#[derive(Debug)]
pub(super) struct Transport {
    tls: Arc<Tls>,
    state: State,
}

#[derive(Debug)]
enum State {
    /// The client has sent nothing yet.
    Undetected,
    Plain,
    Encrypted(Box<Session>),
}

#[derive(Debug)]
struct Session {
    connection: ServerConnection,
    /// Bytes at the start of the client's output that are encrypted, but not all written.
    sealed_bytes: usize,
}

/// Writes to a socket without waiting.
struct Socket<'a>(&'a TcpStream);

impl Transport {
    pub(super) fn new(tls: Arc<Tls>) -> Self {
        Self { tls, state: State::Undetected }
    }

    /// Passes bytes from the socket to the client, decrypted. After an error the connection ends.
    pub(super) fn receive(
        &mut self,
        bytes: &[u8],
        client: &mut Client,
        socket: &TcpStream,
    ) -> io::Result<()> {
        match &mut self.state {
            State::Undetected => {
                self.state = self.detect(bytes, socket)?;
                self.receive(bytes, client, socket)
            }
            State::Plain => {
                client.on_bytes(bytes);
                Ok(())
            }
            State::Encrypted(session) => session.receive(bytes, client).inspect_err(|error| {
                if let Ok(other) = socket.peer_addr()
                    && session.connection.is_handshaking()
                {
                    self.tls.log_failure(other, &tls::explain_handshake(error));
                }
            }),
        }
    }

    /// Writes as much of the handshake and of the client's output as the socket takes.
    pub(super) fn flush(&mut self, client: &mut Client, socket: &TcpStream) -> io::Result<()> {
        let State::Encrypted(session) = &mut self.state else {
            return client.flush(|bytes| socket.try_write(bytes));
        };
        match session.drain(socket) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(()),
            drained => drained.and_then(|()| client.flush(|bytes| session.write(bytes, socket))),
        }
    }

    pub(super) fn is_handshaking(&self) -> bool {
        matches!(&self.state, State::Encrypted(session) if session.connection.is_handshaking())
    }

    /// Whether ciphertext waits for the socket.
    pub(super) fn wants_write(&self) -> bool {
        matches!(&self.state, State::Encrypted(session) if session.connection.wants_write())
    }

    /// Whether the bytes in the socket are those of the requests.
    pub(super) fn is_plain(&self) -> bool {
        matches!(self.state, State::Plain)
    }

    /// Sends the closing alert, or the one that tells why the handshake failed, if there is room.
    pub(super) fn close(&mut self, socket: &TcpStream) {
        if let State::Encrypted(session) = &mut self.state {
            session.connection.send_close_notify();
            let _ = session.drain(socket);
        }
    }

    fn detect(&self, first: &[u8], socket: &TcpStream) -> io::Result<State> {
        if is_handshake(first) {
            let connection =
                ServerConnection::new(self.tls.for_clients()).map_err(io::Error::other)?;
            return Ok(State::Encrypted(Box::new(Session { connection, sealed_bytes: 0 })));
        }
        if self.tls.client_mode == TlsMode::Required {
            // Best effort: the connection closes either way.
            let _ = socket.try_write(wire::tls_required(first).as_bytes());
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        self.tls.plaintext.increment();
        Ok(State::Plain)
    }
}

impl Session {
    fn receive(&mut self, mut bytes: &[u8], client: &mut Client) -> io::Result<()> {
        // Nothing is read after the client's closing alert.
        while !bytes.is_empty() && self.connection.read_tls(&mut bytes)? > 0 {
            let state = self.connection.process_new_packets().map_err(io::Error::other)?;
            let mut reader = self.connection.reader();
            let mut left = state.plaintext_bytes_to_read();
            while left > 0 {
                let part = reader.fill_buf()?;
                let count = part.len();
                client.on_bytes(part);
                reader.consume(count);
                left -= count;
            }
            if state.peer_has_closed() {
                client.on_end();
            }
        }
        Ok(())
    }

    /// Writes the start of `bytes`. After `WouldBlock`, the next call must begin with the same.
    fn write(&mut self, bytes: &[u8], socket: &TcpStream) -> io::Result<usize> {
        if self.sealed_bytes == 0 {
            let part = &bytes[..bytes.len().min(SEALED_BYTES_MAX)];
            self.sealed_bytes = self.connection.writer().write(part)?;
        }
        self.drain(socket)?;
        Ok(std::mem::take(&mut self.sealed_bytes))
    }

    fn drain(&mut self, socket: &TcpStream) -> io::Result<()> {
        while self.connection.wants_write() {
            if self.connection.write_tls(&mut Socket(socket))? == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
        }
        Ok(())
    }
}

impl Write for Socket<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(parts)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
