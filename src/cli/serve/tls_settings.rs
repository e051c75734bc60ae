//! The settings of `serve` for TLS.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use peerage_server::{TlsMode, TlsOptions};
use serde::Deserialize;

/// Given as flags, as variables or in the file.
#[derive(Args, Clone, Debug, Default, Deserialize)]
#[command(next_help_heading = "TLS")]
#[expect(clippy::struct_field_names, reason = "they are the names of the settings")]
pub(crate) struct TlsSettings {
    /// PEM file with the node's certificate, which turns TLS on; `peerage certs create` makes one
    #[arg(long, value_name = "FILE", env = "PEERAGE_TLS_CERT_FILE", hide_env_values = true)]
    tls_cert_file: Option<PathBuf>,
    /// PEM file with the private key of that certificate
    #[arg(long, value_name = "FILE", env = "PEERAGE_TLS_KEY_FILE", hide_env_values = true)]
    tls_key_file: Option<PathBuf>,
    /// PEM file with the CAs that issue the certificates of nodes
    #[arg(long, value_name = "FILE", env = "PEERAGE_TLS_CA_FILE", hide_env_values = true)]
    tls_ca_file: Option<PathBuf>,
    /// Whether the node accepts plaintext [default: required with a certificate or beyond loopback]
    #[arg(long, value_name = "MODE", env = "PEERAGE_TLS_MODE", hide_env_values = true)]
    tls_mode: Option<ModeWord>,
    /// The same for the client and HTTP ports alone [default: that of --tls-mode]
    #[arg(long, value_name = "MODE", env = "PEERAGE_TLS_CLIENT_MODE", hide_env_values = true)]
    tls_client_mode: Option<ClientModeWord>,
}

/// Values of `--tls-mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
enum ModeWord {
    /// Use no certificate, even beyond loopback; tokens and values travel unencrypted
    Off,
    /// Use TLS where the other side does, and plaintext elsewhere; for turning TLS on
    Optional,
    /// Refuse plaintext
    Required,
}

/// Values of `--tls-client-mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
enum ClientModeWord {
    /// Accept both TLS and plaintext
    Optional,
    /// Refuse plaintext
    Required,
}

impl TlsSettings {
    /// The names of these settings in the file.
    pub(super) const KEYS: [&str; 5] =
        ["tls_cert_file", "tls_key_file", "tls_ca_file", "tls_mode", "tls_client_mode"];

    /// Overrides `base` with the settings that were given.
    pub(super) fn over(&self, base: TlsOptions) -> TlsOptions {
        let given = self.clone();
        TlsOptions {
            cert_file: given.tls_cert_file.or(base.cert_file),
            key_file: given.tls_key_file.or(base.key_file),
            ca_file: given.tls_ca_file.or(base.ca_file),
            mode: given.tls_mode.map(ModeWord::mode).or(base.mode),
            client_mode: given.tls_client_mode.map(ClientModeWord::mode).or(base.client_mode),
        }
    }
}

impl ModeWord {
    fn mode(self) -> TlsMode {
        match self {
            Self::Off => TlsMode::Off,
            Self::Optional => TlsMode::Optional,
            Self::Required => TlsMode::Required,
        }
    }
}

impl ClientModeWord {
    fn mode(self) -> TlsMode {
        match self {
            Self::Optional => TlsMode::Optional,
            Self::Required => TlsMode::Required,
        }
    }
}
