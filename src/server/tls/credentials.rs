//! Reads a node's certificate, key and CAs, checks them as its peers will, and builds the rustls
//! configurations from them.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, ServerConfig,
    SignatureScheme,
};

use crate::tls::{self, explain, provider};

/// The last second that a certificate can name, at the end of the year 9999.
const END_OF_TIME: Duration = Duration::from_secs(253_402_300_799);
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

/// What the files held when they were last read.
#[derive(Debug)]
pub(super) struct Credentials {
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

impl Credentials {
    pub(super) fn load(files: &Files, host: &str) -> Result<Self, String> {
        let roots = Arc::new(read(&files.ca, tls::roots)?);
        let chain = read(&files.cert, tls::certificates)?;
        let key = read(&files.key, |pem| {
            PrivateKeyDer::from_pem_slice(pem)
                .map_err(|_no_key| String::from("it holds no unencrypted PEM private key"))
        })?;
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
            .map_err(|error| unusable(&files.cert, &explain(&error)))?;
        let expiry_unix_seconds = expiry(&*as_client, own, issuers);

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

/// The end of a certificate's validity, which rustls reports when it verifies at a later time.
fn expiry(
    verifier: &dyn ClientCertVerifier,
    own: &CertificateDer<'_>,
    issuers: &[CertificateDer<'_>],
) -> Option<u64> {
    let verdict =
        verifier.verify_client_cert(own, issuers, UnixTime::since_unix_epoch(END_OF_TIME));
    let Err(Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. })) =
        verdict
    else {
        return None;
    };
    Some(not_after.as_secs())
}

fn read<T>(path: &Path, parse: impl FnOnce(&[u8]) -> Result<T, String>) -> Result<T, String> {
    let pem = std::fs::read(path).map_err(|error| unusable(path, &error.to_string()))?;
    parse(&pem).map_err(|why| unusable(path, &why))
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
