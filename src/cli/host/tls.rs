//! TLS towards a Redis server: the CAs to trust, and the certificate to present.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use peerage_client::tls::common as tls;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};

use crate::cli::failure::Failure;
use crate::cli::settings::home;

/// The flags for `rediss://`.
#[derive(Args, Debug, Default)]
pub(in crate::cli) struct TlsFlags {
    /// CAs to trust for `rediss://`, in PEM [default: those of the system]
    #[arg(long = "from-ca-file", value_name = "FILE", requires = "from")]
    #[arg(value_parser = home::parser())]
    authorities: Option<PathBuf>,
    /// Client certificate for `rediss://`, in PEM
    #[arg(long = "from-cert-file", value_name = "FILE", requires_all = ["from", "private_key"])]
    #[arg(value_parser = home::parser())]
    certificate: Option<PathBuf>,
    /// Private key of that certificate, in PEM
    #[arg(long = "from-key-file", value_name = "FILE", requires = "certificate")]
    #[arg(value_parser = home::parser())]
    private_key: Option<PathBuf>,
}

impl TlsFlags {
    /// The settings of a client that trusts only the CAs in this file.
    pub(in crate::cli) fn trusting(file: &Path) -> Result<Arc<ClientConfig>, Failure> {
        Self { authorities: Some(file.to_owned()), ..Self::default() }.config()
    }

    pub(in crate::cli) fn is_given(&self) -> bool {
        self.authorities.is_some() || self.certificate.is_some()
    }

    pub(in crate::cli) fn config(&self) -> Result<Arc<ClientConfig>, Failure> {
        let mut roots = RootCertStore::empty();
        if let Some(file) = &self.authorities {
            roots = read(file, tls::roots)?;
        } else {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        }
        let builder = ClientConfig::builder_with_provider(tls::provider())
            .with_safe_default_protocol_versions()
            .expect("the provider supports the default versions")
            .with_root_certificates(roots);
        let (Some(certificate), Some(key)) = (&self.certificate, &self.private_key) else {
            return Ok(Arc::new(builder.with_no_client_auth()));
        };
        let chain = read(certificate, tls::certificates)?;
        read(key, |pem| {
            let key = PrivateKeyDer::from_pem_slice(pem)
                .map_err(|_invalid| "it holds no unencrypted PEM private key")?;
            builder.with_client_auth_cert(chain, key).map(Arc::new).map_err(|it| tls::explain(&it))
        })
    }
}

fn read<T>(file: &Path, parse: impl FnOnce(&[u8]) -> Result<T, String>) -> Result<T, Failure> {
    let parsed = tls::read_pem(file).map_err(|error| error.to_string()).and_then(|pem| parse(&pem));
    parsed.map_err(|why| Failure::Usage(format!("cannot use {}: {why}", file.display())))
}
