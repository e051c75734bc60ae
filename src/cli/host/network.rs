//! Blocking TCP connections to other servers, with or without TLS.

use std::io;
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use peerage_client::tls::common as tls;
use rustls::{ClientConfig, ClientConnection, StreamOwned};

use crate::tools::host::{Network, Stream};

#[derive(Debug)]
pub(super) struct Tcp;

impl Network for Tcp {
    fn connect(
        &self,
        addr: &str,
        config: Option<&Arc<ClientConfig>>,
        timeout: Duration,
    ) -> io::Result<Box<dyn Stream>> {
        let mut socket = connect(addr, timeout)?;
        socket.set_read_timeout(Some(timeout))?;
        socket.set_write_timeout(Some(timeout))?;
        socket.set_nodelay(true)?;
        let stream: Box<dyn Stream> = match config {
            None => Box::new(socket),
            Some(config) => {
                let name = tls::server_name(tls::host_of(addr)).map_err(io::Error::other)?;
                let session = ClientConnection::new(Arc::clone(config), name);
                let mut session = session.map_err(io::Error::other)?;
                session.complete_io(&mut socket).map_err(|error| {
                    let why = tls::explain_handshake(&error);
                    let hint = if tls::is_untrusted(&error) { "; use --from-ca-file" } else { "" };
                    io::Error::other(format!("the TLS handshake failed: {why}{hint}"))
                })?;
                Box::new(StreamOwned::new(session, socket))
            }
        };
        Ok(stream)
    }
}

impl Stream for TcpStream {
    fn set_timeout_of_reads(&self, timeout: Duration) -> io::Result<()> {
        self.set_read_timeout(Some(timeout))
    }
}

impl Stream for StreamOwned<ClientConnection, TcpStream> {
    fn set_timeout_of_reads(&self, timeout: Duration) -> io::Result<()> {
        self.sock.set_timeout_of_reads(timeout)
    }
}

fn connect(addr: &str, timeout: Duration) -> io::Result<TcpStream> {
    let mut last = io::Error::other("the name has no address");
    for addr in addr.to_socket_addrs()? {
        match TcpStream::connect_timeout(&addr, timeout) {
            Ok(socket) => return Ok(socket),
            Err(error) => last = error,
        }
    }
    Err(last)
}
