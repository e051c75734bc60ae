//! What nodes and clients share about TLS: the cryptography, trusted CAs, and errors in plain
//! words.

use std::fmt::Debug;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{AlertDescription, CertificateError, Error, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};

/// Largest PEM file. The bundle of all public CAs has about 200 KiB.
const PEM_MIB_MAX: u64 = 16;

/// A byte stream, encrypted or not.
pub trait Io: AsyncRead + AsyncWrite + Debug + Unpin + Send + Sync {}

impl<T: AsyncRead + AsyncWrite + Debug + Unpin + Send + Sync> Io for T {}

/// The cryptography of every connection.
#[expect(deprecated, reason = "ring has no post-quantum key exchange, as docs/tls.md says")]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Reads a PEM file, without any byte order mark.
pub fn read_pem(path: &Path) -> io::Result<Vec<u8>> {
    let (mut pem, bytes_max) = (Vec::new(), PEM_MIB_MAX << 20);
    if File::open(path)?.take(bytes_max + 1).read_to_end(&mut pem)? as u64 > bytes_max {
        let why = format!("it is larger than {PEM_MIB_MAX} MiB; is it the right file?");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, why));
    }
    Ok(pem.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&pem).to_vec())
}

/// The certificates in a PEM text, of which there must be at least one.
pub fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let pem = pem.strip_prefix(b"\xef\xbb\xbf").unwrap_or(pem);
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match found {
        Ok(found) if found.is_empty() => Err(String::from("it holds no PEM certificate")),
        Ok(found) => Ok(found),
        // The error would quote a line, which may be a whole private key.
        Err(_) => Err(String::from("it is not valid PEM")),
    }
}

/// Trusts every certificate in a PEM text as a CA.
pub fn roots(pem: &[u8]) -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(pem)? {
        roots.add(certificate).map_err(|error| explain(&error))?;
    }
    Ok(roots)
}

/// The name that a certificate must have to be valid for `host`, an address or a host name.
pub fn server_name(host: &str) -> Result<ServerName<'static>, String> {
    let bare = host.trim_matches(['[', ']']).trim_end_matches('.');
    ServerName::try_from(bare.to_owned())
        .map_err(|_invalid| format!("{host:?} is neither an address nor a host name"))
}

/// The host of HOST:PORT.
pub fn host_of(addr: &str) -> &str {
    addr.rsplit_once(':').map_or(addr, |(host, _)| host)
}

/// Whether a handshake failed because the other side closed or answered in another protocol, and
/// not because either side refused a certificate.
pub fn is_protocol_mismatch(error: &io::Error) -> bool {
    matches!(cause(error), None | Some(Error::InvalidMessage(_)))
}

/// Why a handshake failed.
pub fn explain_handshake(error: &io::Error) -> String {
    match cause(error) {
        Some(cause) if !is_protocol_mismatch(error) => explain(cause),
        Some(_) => String::from("the other side does not speak TLS"),
        None => String::from("the other side closed the connection; it may not speak TLS"),
    }
}

/// A TLS error in plain words. The text does not depend on the time, so repeats can be recognised.
pub fn explain(error: &Error) -> String {
    if let Error::InvalidCertificate(problem) = error {
        explain_certificate(problem)
    } else if let Error::AlertReceived(alert) = error {
        explain_alert(*alert)
    } else if matches!(error, Error::NoCertificatesPresented) {
        String::from("the other side presented no certificate")
    } else {
        error.to_string()
    }
}

/// Whether a handshake has failed because no trusted CA issued the other side's certificate.
pub fn is_untrusted(error: &io::Error) -> bool {
    matches!(cause(error), Some(Error::InvalidCertificate(problem)) if has_unknown_issuer(problem))
}

fn has_unknown_issuer(problem: &CertificateError) -> bool {
    matches!(problem, CertificateError::UnknownIssuer | CertificateError::BadSignature)
}

fn explain_certificate(problem: &CertificateError) -> String {
    if let CertificateError::ExpiredContext { not_after, .. } = problem {
        format!("the certificate expired on {}", date(not_after.as_secs()))
    } else if let CertificateError::NotValidYetContext { not_before, .. } = problem {
        format!("the certificate is not valid before {}", date(not_before.as_secs()))
    } else if has_unknown_issuer(problem) {
        String::from("the certificate was not issued by a trusted CA")
    } else {
        problem.to_string()
    }
}

fn explain_alert(alert: AlertDescription) -> String {
    let why = if alert == AlertDescription::CertificateExpired {
        String::from("as expired")
    } else if matches!(alert, AlertDescription::UnknownCA | AlertDescription::DecryptError) {
        String::from("because it trusts another CA")
    } else {
        format!("with the alert {alert:?}")
    };
    format!("the other side refused the certificate or the handshake {why}")
}

fn date(unix_seconds: u64) -> humantime::Rfc3339Timestamp {
    humantime::format_rfc3339_seconds(
        std::time::UNIX_EPOCH + std::time::Duration::from_secs(unix_seconds),
    )
}

fn cause(error: &io::Error) -> Option<&Error> {
    error.get_ref()?.downcast_ref()
}
