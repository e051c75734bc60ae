//! Opens the connection below a peer handshake: TCP, and TLS if the node has a certificate.

use std::io;
use std::time::Duration;

use bytes::BytesMut;
use peerage_client::tls::common::{explain_handshake, is_protocol_mismatch};
use peerage_core::cluster::Refusal;
use peerage_core::wire::peer::{self, Frame};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

use crate::tls::{Stream, Tls, TlsMode, begins_handshake};

/// The TCP connect timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout of a dialled TLS handshake.
const TLS_TIMEOUT: Duration = Duration::from_secs(5);
/// The most bytes that are read from a refused peer, so that closing does not reset the connection.
const REFUSED_BYTES_MAX: u64 = 4 * 1024;
/// TCP keepalive, to detect dead links. Heartbeats cover only the control link, and a firewall may
/// have dropped the state of a data link.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(5))
    .with_interval(Duration::from_secs(2))
    .with_retries(3);
/// `TCP_USER_TIMEOUT`: detects a dead link that has unacknowledged data.
#[cfg(target_os = "linux")]
const UNACKNOWLEDGED: Duration = Duration::from_secs(10);

/// Connects to another node. With optional TLS, one that does not speak it is dialled again.
pub(super) async fn dial(tls: Option<&Tls>, addr: &str) -> Result<Stream, String> {
    let stream = connect(addr).await?;
    let Some(tls) = tls else { return Ok(Stream::Plain(stream)) };
    match timeout(TLS_TIMEOUT, tls.dial(stream)).await {
        Ok(Ok(stream)) => Ok(stream),
        Ok(Err(error)) if tls.peer_mode == TlsMode::Optional && is_protocol_mismatch(&error) => {
            connect(addr).await.map(Stream::Plain)
        }
        Ok(Err(error)) => {
            let reason = explain_handshake(&error);
            tls.log_failure(addr, &reason);
            Err(reason)
        }
        Err(_) => Err(String::from("TLS handshake timed out")),
    }
}

/// Takes a connection from another node. The caller bounds the time that this takes.
pub(super) async fn accept(tls: Option<&Tls>, stream: TcpStream) -> Result<Stream, String> {
    watch(&stream).map_err(|error| error.to_string())?;
    let Some(tls) = tls else { return Ok(Stream::Plain(stream)) };
    if begins_handshake(&stream).await.map_err(|error| error.to_string())? {
        return tls.accept_peer(stream).await;
    }
    if tls.peer_mode == TlsMode::Optional {
        tls.plaintext.increment();
        return Ok(Stream::Plain(stream));
    }
    let reason = "the other side does not speak TLS";
    if let Ok(other) = stream.peer_addr() {
        tls.log_failure(other, reason);
    }
    // Best effort: this side closes either way.
    let _ = refuse_plaintext(stream).await;
    Err(String::from(reason))
}

async fn refuse_plaintext(mut stream: TcpStream) -> io::Result<()> {
    let text = "the other node requires TLS; give this node a certificate of the cluster's CA";
    let refusal = Refusal { code: String::from("tls_required"), text: String::from(text) };
    let mut out = BytesMut::new();
    peer::encode(&Frame::Refusal(refusal), &mut out).expect("a refusal is short");
    stream.write_all(&out).await?;
    stream.shutdown().await?;
    stream.take(REFUSED_BYTES_MAX).read_to_end(&mut Vec::new()).await.map(drop)
}

/// Enables TCP keepalive and user timeout, so that the kernel closes a dead connection.
fn watch(stream: &TcpStream) -> io::Result<()> {
    let socket = SockRef::from(stream);
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(UNACKNOWLEDGED))?;
    socket.set_tcp_keepalive(&KEEPALIVE)
}

/// Connects to the first address of `addr` that answers. The lookup has the timeouts of the
/// resolver and each address has its own, so neither can use up the time of the others.
async fn connect(addr: &str) -> Result<TcpStream, String> {
    let found = lookup_host(addr).await.map_err(|error| error.to_string())?;
    let mut reason = String::from("the name has no address");
    for addr in found {
        match timeout(CONNECT_TIMEOUT, TcpStream::connect(addr)).await {
            Ok(Ok(stream)) => {
                let ready = watch(&stream).and_then(|()| stream.set_nodelay(true));
                return ready.map(|()| stream).map_err(|error| error.to_string());
            }
            Ok(Err(error)) => reason = error.to_string(),
            Err(_) => reason = String::from("connection timed out"),
        }
    }
    Err(reason)
}
