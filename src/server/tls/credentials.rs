//! Reads a node's certificate, key and CAs, checks them as its peers will, and builds the rustls
//! configurations from them.

use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use peerage_client::tls::common as tls;
use peerage_client::tls::common::{explain, provider};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    ClientConfig, DigitallySignedStruct, Error, RootCertStore, ServerConfig, SignatureScheme,
};
use sha2::{Digest as _, Sha256};
use x509_parser::certificate::X509Certificate;

const VERSIONS: &str = "the provider supports the default versions";

/// The PEM files of a node.
#[derive(Debug)]
pub(super) struct Files {
    /// Its certificate, followed by any intermediate ones.
    pub(super) cert: PathBuf,
    pub(super) key: PathBuf,
    /// The CAs that issue the certificates of nodes.
    pub(super) ca: PathBuf,
}

/// The bytes of those files.
pub(super) struct Contents {
    cert: Vec<u8>,
    key: Vec<u8>,
    ca: Vec<u8>,
}

/// The SHA-256 of each file.
pub(super) type Digest = [[u8; 32]; 3];

/// What the files held when they were last usable.
#[derive(Debug)]
pub(super) struct Credentials {
    pub(super) digest: Digest,
    pub(super) for_clients: Arc<ServerConfig>,
    pub(super) for_peers: Arc<ServerConfig>,
    pub(super) to_peers: Arc<ClientConfig>,
    pub(super) expiry_unix_seconds: Option<u64>,
}

/// Verifies a dialled node's certificate except for its name. A seed may be any address of the
/// node, so the name is compared with the address that the node advertises in the peer handshake.
#[derive(Debug)]
struct IssuedByCa {
    roots: Arc<RootCertStore>,
    standard: Arc<WebPkiServerVerifier>,
}

impl Files {
    pub(super) fn read(&self) -> Result<Contents, String> {
        let read = |path: &Path| tls::read_pem(path).map_err(|it| unusable(path, &it.to_string()));
        Ok(Contents { ca: read(&self.ca)?, cert: read(&self.cert)?, key: read(&self.key)? })
    }

    /// Whether one of them is a pipe, which can be read only once.
    pub(super) fn has_pipe(&self) -> bool {
        let is_pipe = |path: &PathBuf| path.metadata().is_ok_and(|it| it.file_type().is_fifo());
        [&self.cert, &self.key, &self.ca].into_iter().any(is_pipe)
    }
}

impl Contents {
    pub(super) fn digest(&self) -> Digest {
        [&self.cert, &self.key, &self.ca].map(|bytes| Sha256::digest(bytes).into())
    }
}

/// Why the files cannot be used.
#[derive(Debug)]
pub(crate) struct Unusable {
    pub(crate) text: String,
    /// Whether they will be valid later, or once the clock is set.
    pub(crate) is_early: bool,
}

impl From<String> for Unusable {
    fn from(text: String) -> Self {
        Self { text, is_early: false }
    }
}

impl Credentials {
    pub(super) fn load(files: &Files, contents: &Contents, host: &str) -> Result<Self, Unusable> {
        let roots = Arc::new(tls::roots(&contents.ca).map_err(|why| unusable(&files.ca, &why))?);
        let chain = tls::certificates(&contents.cert).map_err(|why| unusable(&files.cert, &why))?;
        let key = PrivateKeyDer::from_pem_slice(&contents.key)
            .map_err(|_no_key| unusable(&files.key, "it holds no unencrypted PEM private key"))?;
        let no_ca = |error| unusable(&files.ca, &format!("{error}"));
        let as_server = WebPkiServerVerifier::builder_with_provider(Arc::clone(&roots), provider());
        let as_server = as_server.build().map_err(no_ca)?;
        let as_client = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider());
        let as_client = as_client.build().map_err(no_ca)?;

        let (own, issuers) = chain.split_first().expect("a chain is not empty");
        let (name, now) = (tls::server_name(host)?, UnixTime::now());
        as_server
            .verify_server_cert(own, issuers, &name, &[], now)
            .and_then(|_| as_client.verify_client_cert(own, issuers, now))
            .map_err(|error| Unusable {
                text: unusable(&files.cert, &explain(&error)),
                is_early: matches!(
                    error,
                    Error::InvalidCertificate(rustls::CertificateError::NotValidYetContext { .. })
                ),
            })?;
        let expiry_unix_seconds = expiry(&chain, &tls::certificates(&contents.ca)?);

        let certified = CertifiedKey::from_der(chain, key, &provider()).map_err(|error| {
            let mismatch = format!("it is not the key of {}", files.cert.display());
            let is_mismatch = matches!(error, Error::InconsistentKeys(_));
            unusable(&files.key, &if is_mismatch { mismatch } else { explain(&error) })
        })?;
        let own = Arc::new(SingleCertAndKey::from(certified));
        let mut to_peers = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect(VERSIONS)
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(IssuedByCa { roots, standard: as_server }))
            .with_client_cert_resolver(own.clone());
        // A resumed session would skip the certificate, which may have expired or been replaced.
        to_peers.resumption = Resumption::disabled();
        Ok(Self {
            digest: contents.digest(),
            for_clients: server_config(WebPkiClientVerifier::no_client_auth(), &own),
            for_peers: server_config(as_client, &own),
            to_peers: Arc::new(to_peers),
            expiry_unix_seconds,
        })
    }
}

fn server_config(
    verifier: Arc<dyn ClientCertVerifier>,
    own: &Arc<SingleCertAndKey>,
) -> Arc<ServerConfig> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect(VERSIONS)
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(own.clone());
    config.send_tls13_tickets = 0;
    Arc::new(config)
}

/// When clients stop accepting a chain: the earliest end of its certificates and of its CA.
fn expiry(chain: &[CertificateDer<'_>], cas: &[CertificateDer<'_>]) -> Option<u64> {
    let (chain, cas) = (parse(chain), parse(cas));
    let end = |certificate: &X509Certificate<'_>| certificate.validity().not_after.timestamp();
    let issued = |ca: &&X509Certificate<'_>| {
        chain.iter().any(|certificate| certificate.issuer().as_raw() == ca.subject().as_raw())
    };
    // A renewed CA may stand beside its predecessor.
    let ca_end = cas.iter().filter(issued).map(end).max();
    u64::try_from(chain.iter().map(end).chain(ca_end).min()?).ok()
}

fn parse<'a>(certificates: &'a [CertificateDer<'_>]) -> Vec<X509Certificate<'a>> {
    let parsed = certificates.iter().filter_map(|it| x509_parser::parse_x509_certificate(it).ok());
    parsed.map(|(_, certificate)| certificate).collect()
}

fn unusable(path: &Path, why: &str) -> String {
    format!("cannot use {}: {why}", path.display())
}

impl ServerCertVerifier for IssuedByCa {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        rustls::client::verify_server_cert_signed_by_trust_anchor(
            &ParsedCertificate::try_from(certificate)?,
            &self.roots,
            issuers,
            now,
            provider().signature_verification_algorithms.all,
        )?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.standard.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.standard.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.standard.supported_verify_schemes()
    }
}
