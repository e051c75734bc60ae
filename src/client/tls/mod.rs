//! TLS for the client: which CAs it trusts, and the handshake.

pub mod common;

use std::io;
use std::path::Path;
use std::sync::Arc;

use rustls::ClientConfig;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use common::Io;

/// The TLS settings of a [`Client`](super::Client). A node must present a certificate that one of
/// the trusted CAs issued for the host in its address.
///
/// ```no_run
/// use peerage_client::{Client, Tls};
///
/// # fn example() -> std::io::Result<()> {
/// let client = Client::new(["db1.example:6379"]).with_tls(Tls::from_ca_file("certs/ca.crt")?);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Tls {
    config: Arc<ClientConfig>,
    server_name: Option<String>,
}

impl Tls {
    /// Trusts the CA certificates in a PEM file, and no others.
    pub fn from_ca_file(path: impl AsRef<Path>) -> io::Result<Self> {
        Self::from_ca_pem(&common::read_pem(path.as_ref())?)
    }

    /// Trusts the CA certificates in a PEM text, and no others.
    pub fn from_ca_pem(pem: &[u8]) -> io::Result<Self> {
        let invalid = |why| io::Error::new(io::ErrorKind::InvalidData, why);
        let config = ClientConfig::builder_with_provider(common::provider())
            .with_safe_default_protocol_versions()
            .expect("the provider supports the default versions")
            .with_root_certificates(common::roots(pem).map_err(invalid)?)
            .with_no_client_auth();
        Ok(Self { config: Arc::new(config), server_name: None })
    }

    /// Expects this name in every node's certificate, instead of the host in its address.
    #[must_use]
    pub fn with_server_name(self, name: impl Into<String>) -> Self {
        Self { server_name: Some(name.into()), ..self }
    }

    /// Runs the handshake with `node` (HOST:PORT).
    pub(super) async fn connect(&self, node: &str, stream: TcpStream) -> io::Result<Box<dyn Io>> {
        let host = self.server_name.as_deref().unwrap_or(common::host_of(node));
        let name = common::server_name(host).map_err(io::Error::other)?;
        match TlsConnector::from(Arc::clone(&self.config)).connect(name, stream).await {
            Ok(stream) => Ok(Box::new(stream)),
            Err(error) => {
                let why = common::explain_handshake(&error);
                Err(io::Error::new(error.kind(), format!("TLS handshake failed: {why}")))
            }
        }
    }
}
