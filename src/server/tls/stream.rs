//! A connection with or without TLS, which can move to another thread's runtime.
//!
//! The control thread runs a peer's handshake, and a shard thread then serves the link.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use peerage_client::tls::common as tls;
use peerage_client::tls::common::Io;
use rustls::client::verify_server_name;
use rustls::server::ParsedCertificate;
use tokio::io::{AsyncRead, AsyncWrite, BufReader, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;

/// The read buffer below TLS. Without it, rustls would make a system call for every 4 KiB.
const READ_BYTES: usize = 32 * 1024;

type Encrypted = Box<TlsStream<BufReader<Movable>>>;

/// An open connection on the current runtime.
#[derive(Debug)]
pub(crate) enum Stream {
    Plain(TcpStream),
    Tls(Encrypted),
}

/// A connection that belongs to no runtime.
#[derive(Debug)]
pub(crate) struct Detached {
    socket: std::net::TcpStream,
    tls: Option<Encrypted>,
}

/// The socket below TLS, which is taken out while the connection moves.
#[derive(Debug)]
pub(crate) struct Movable(Option<TcpStream>);

impl Stream {
    pub(crate) fn io(&mut self) -> &mut dyn Io {
        match self {
            Self::Plain(stream) => stream,
            Self::Tls(stream) => &mut **stream,
        }
    }

    pub(crate) fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Plain(socket) => socket.local_addr(),
            Self::Tls(stream) => {
                let socket = stream.get_ref().0.get_ref().0.as_ref();
                socket.expect("a stream has its socket").local_addr()
            }
        }
    }

    /// Checks that the other side's certificate, if this is TLS, is valid for the host of `addr`.
    pub(crate) fn is_of(&self, addr: &str) -> Result<(), String> {
        let Self::Tls(stream) = self else { return Ok(()) };
        let name = tls::server_name(tls::host_of(addr))?;
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let certificate = chain.first().ok_or(rustls::Error::NoCertificatesPresented);
        certificate
            .and_then(ParsedCertificate::try_from)
            .and_then(|certificate| verify_server_name(&certificate, &name))
            .map_err(|error| tls::explain(&error))
    }

    pub(crate) fn detach(self) -> io::Result<Detached> {
        let (socket, tls) = match self {
            Self::Plain(socket) => (socket, None),
            Self::Tls(mut stream) => {
                let socket = stream.get_mut().0.get_mut().0.take();
                (socket.expect("a stream has its socket"), Some(stream))
            }
        };
        Ok(Detached { socket: socket.into_std()?, tls })
    }
}

impl Detached {
    /// Registers the connection with the current runtime.
    pub(crate) fn attach(self) -> io::Result<Stream> {
        let socket = TcpStream::from_std(self.socket)?;
        let Some(mut stream) = self.tls else { return Ok(Stream::Plain(socket)) };
        stream.get_mut().0.get_mut().0 = Some(socket);
        Ok(Stream::Tls(stream))
    }
}

impl Movable {
    pub(super) fn buffered(socket: TcpStream) -> BufReader<Self> {
        BufReader::with_capacity(READ_BYTES, Self(Some(socket)))
    }

    fn socket(self: Pin<&mut Self>) -> Pin<&mut TcpStream> {
        Pin::new(self.get_mut().0.as_mut().expect("a detached connection is not used"))
    }
}

impl AsyncRead for Movable {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.socket().poll_read(context, buffer)
    }
}

impl AsyncWrite for Movable {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.socket().poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.socket().poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket().poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket().poll_shutdown(context)
    }
}
