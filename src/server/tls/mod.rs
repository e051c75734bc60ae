//! TLS on a node's ports: its certificate, whether plaintext is still accepted, and reloading.
//!
//! Every port tells TLS from plaintext by the first bytes of a connection, so turning TLS on needs
//! no further ports. Nodes authenticate each other by their certificates; clients use tokens.
//!
//! Invariants: a node never presents a certificate that was unusable when it was loaded. A link
//! falls back to plaintext only in the optional mode, and never after a certificate was refused.

mod credentials;
pub(super) mod renewal;
mod stream;

use std::collections::BTreeSet;
use std::fmt::Display;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use peerage_client::tls::common as tls;
use rustls::ServerConfig;
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::metrics::Counter;
use credentials::{Contents, Credentials, Files, Unusable};
use stream::Movable;
pub(super) use stream::{Detached, Stream};

/// Distinct reasons for failed handshakes that are logged each minute.
const REASONS_MAX: usize = 32;

/// Whether a node accepts plaintext.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TlsMode {
    /// The node has no certificate, and its operator wants that even beyond loopback.
    Off,
    Optional,
    #[default]
    Required,
}

/// The TLS settings of a node, as they were given.
#[derive(Clone, Debug, Default)]
pub struct TlsOptions {
    pub cert_file: Option<PathBuf>,
    pub key_file: Option<PathBuf>,
    pub ca_file: Option<PathBuf>,
    pub mode: Option<TlsMode>,
    /// The mode of the client and HTTP ports, if it differs.
    pub client_mode: Option<TlsMode>,
}

/// The TLS state of a node that has a certificate.
#[derive(Debug)]
pub(crate) struct Tls {
    files: Files,
    /// The advertised host, for which the certificate must be valid.
    host: String,
    pub(super) peer_mode: TlsMode,
    pub(super) client_mode: TlsMode,
    credentials: RwLock<Arc<Credentials>>,
    /// Handshakes that failed, on any port.
    pub(super) failures: Counter,
    /// Connections that were accepted without TLS, on any port.
    pub(super) plaintext: Counter,
    /// The reasons for failures that were logged this minute.
    logged: Mutex<BTreeSet<String>>,
}

/// Whether a connection that begins with these bytes speaks TLS: a handshake record of version 3.x.
///
/// Clients differ in the minor version (RFC 8446, section 5.1): OpenSSL sends 1, and Java 3. Only
/// 0 is excluded, because a plaintext peer frame of 790 bytes begins like that.
pub(super) fn is_handshake(first: &[u8]) -> bool {
    matches!(first, [0x16] | [0x16, 0x03] | [0x16, 0x03, 1..=u8::MAX, ..])
}

/// Waits for the first bytes of a connection, and tells whether it speaks TLS.
pub(super) async fn begins_handshake(stream: &TcpStream) -> io::Result<bool> {
    let mut first = [0; 3];
    match stream.peek(&mut first).await? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        count => Ok(is_handshake(&first[..count])),
    }
}

impl Tls {
    /// Reads and checks the files of a node that is advertised as `host`. `None` = TLS is off.
    pub(super) fn load(options: &TlsOptions, host: &str) -> Result<Option<Self>, Unusable> {
        let TlsOptions { cert_file, key_file, ca_file, mode, client_mode } = options.clone();
        let is_off = [mode, client_mode].contains(&Some(TlsMode::Off));
        let files = match (cert_file, key_file, ca_file) {
            (None, None, None) if mode == Some(TlsMode::Off) && client_mode.is_none() => {
                return Ok(None);
            }
            _ if is_off => {
                return Err(Unusable::from(String::from(
                    "--tls-mode off allows no other TLS setting; to accept both TLS and \
                     plaintext, use --tls-mode optional",
                )));
            }
            (Some(cert), Some(key), Some(ca)) => Files { cert, key, ca },
            (None, None, None) if mode.or(client_mode).is_none() => return Ok(None),
            _ => {
                return Err(Unusable::from(String::from(
                    "TLS needs all of --tls-cert-file, --tls-key-file and --tls-ca-file; \
                     `peerage certs create` makes them",
                )));
            }
        };
        Ok(Some(Self {
            credentials: RwLock::new(Arc::new(Credentials::load(&files, &files.read()?, host)?)),
            files,
            host: host.to_owned(),
            peer_mode: mode.unwrap_or_default(),
            client_mode: client_mode.or(mode).unwrap_or_default(),
            failures: Counter::default(),
            plaintext: Counter::default(),
            logged: Mutex::default(),
        }))
    }

    /// New connections use these files; after an error nothing has changed.
    fn install(&self, contents: &Contents) -> Result<(), String> {
        let credentials = Credentials::load(&self.files, contents, &self.host);
        let credentials = Arc::new(credentials.map_err(|unusable| unusable.text)?);
        *self.credentials.write().unwrap_or_else(PoisonError::into_inner) = credentials;
        Ok(())
    }

    /// Whether every port refuses plaintext.
    pub(super) fn is_required(&self) -> bool {
        self.peer_mode == TlsMode::Required && self.client_mode == TlsMode::Required
    }

    /// When the first certificate of the node's chain expires, in seconds since the Unix epoch.
    pub(super) fn expiry_unix_seconds(&self) -> Option<u64> {
        self.credentials().expiry_unix_seconds
    }

    /// The configuration for a connection to the client port.
    pub(super) fn for_clients(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.credentials().for_clients)
    }

    /// Runs the handshake of a connection to the HTTP port.
    pub(super) async fn accept_client(&self, stream: TcpStream) -> Result<Stream, String> {
        self.accept(self.for_clients(), stream).await
    }

    /// Runs the handshake of a connection to the cluster port.
    pub(super) async fn accept_peer(&self, stream: TcpStream) -> Result<Stream, String> {
        self.accept(Arc::clone(&self.credentials().for_peers), stream).await
    }

    /// Runs the handshake with another node. Its name is checked later: see [`Stream::is_of`].
    pub(super) async fn dial(&self, stream: TcpStream) -> io::Result<Stream> {
        let name = stream.peer_addr()?.ip().into();
        let connector = TlsConnector::from(Arc::clone(&self.credentials().to_peers));
        let stream = connector.connect(name, Movable::buffered(stream)).await?;
        Ok(Stream::Tls(Box::new(stream.into())))
    }

    /// Counts a failed handshake with `other`, and logs each reason once a minute.
    pub(super) fn log_failure(&self, other: impl Display, reason: &str) {
        self.failures.increment();
        let mut logged = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        if logged.len() < REASONS_MAX && logged.insert(reason.to_owned()) {
            tracing::warn!("TLS handshake with {other} failed: {reason}");
        }
    }

    /// Begins a new minute for [`Tls::log_failure`].
    pub(super) fn forget_failures(&self) {
        self.logged.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }

    async fn accept(&self, config: Arc<ServerConfig>, stream: TcpStream) -> Result<Stream, String> {
        let other = stream.peer_addr().map_err(|error| error.to_string())?;
        match TlsAcceptor::from(config).accept(Movable::buffered(stream)).await {
            Ok(stream) => Ok(Stream::Tls(Box::new(stream.into()))),
            Err(error) => {
                let reason = tls::explain_handshake(&error);
                self.log_failure(other, &reason);
                Err(reason)
            }
        }
    }

    fn credentials(&self) -> Arc<Credentials> {
        Arc::clone(&self.credentials.read().unwrap_or_else(PoisonError::into_inner))
    }
}
