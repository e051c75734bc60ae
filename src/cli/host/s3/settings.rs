//! Where object storage is, and who signs the requests, as the AWS tools configure that.
//!
//! Only variables and the two shared files count. No metadata service is asked.

use std::collections::BTreeMap;
use std::env;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use peerage_client::tls::common as tls;
use rusty_s3::{Bucket, Credentials, UrlStyle};
use ureq::ProxyProtocol::{Http, Https};
use ureq::tls::{Certificate, RootCerts, TlsConfig, TlsProvider};
use ureq::{Agent, Proxy};

use crate::cli::settings::text_file;

/// With the pauses between them, these outlast an outage of about a minute.
const ATTEMPTS: u32 = 10;
/// How long the server may be silent.
const TIMEOUT: Duration = Duration::from_mins(1);

/// The settings of the chosen profile, by their names in the files.
pub(super) struct Settings(BTreeMap<String, String>);

impl Settings {
    pub(super) fn read() -> Result<Self, String> {
        let chosen = variable("AWS_PROFILE");
        let name = chosen.as_deref().unwrap_or("default");
        let config = shared_file("AWS_CONFIG_FILE", "config")?;
        let credentials = shared_file("AWS_SHARED_CREDENTIALS_FILE", "credentials")?;
        let mut values = section(&config, name);
        values.extend(section(&config, &format!("profile {name}")));
        values.extend(section(&credentials, name));
        if chosen.is_some() && values.is_empty() {
            return Err(String::from("the shared files of AWS lack the profile in AWS_PROFILE"));
        }
        Ok(Self(values))
    }

    /// The three parts come from one source, so a token is never paired with another key.
    pub(super) fn credentials(&self) -> Result<Credentials, String> {
        let names = ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"];
        let mut parts = names.map(|name| variable(&name.to_uppercase()));
        if parts[..2].iter().all(Option::is_none) {
            parts = names.map(|name| self.0.get(name).cloned());
        }
        match parts {
            [Some(key), Some(secret), None] => Ok(Credentials::new(key, secret)),
            [Some(key), Some(secret), Some(token)] => {
                Ok(Credentials::new_with_token(key, secret, token))
            }
            _ => Err(String::from(
                "object storage needs credentials; set both AWS_ACCESS_KEY_ID and \
                 AWS_SECRET_ACCESS_KEY, or put a key into ~/.aws/credentials",
            )),
        }
    }

    pub(super) fn bucket(&self, name: &str) -> Result<Bucket, String> {
        let region = self.get(&["AWS_REGION", "AWS_DEFAULT_REGION"], "region");
        let region = region.unwrap_or_else(|| String::from("us-east-1"));
        if !region.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)) {
            return Err(String::from("AWS_REGION must be a name such as eu-west-1"));
        }
        let custom = self.get(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"], "endpoint_url");
        if custom.is_none() && self.0.contains_key("services") {
            return Err(String::from("a profile's `services` are not read; set AWS_ENDPOINT_URL"));
        }
        let is_virtual = match self.0.get("addressing_style").map(String::as_str) {
            Some("virtual") => true,
            Some("path") => false,
            // The certificates of AWS do not cover a name with dots.
            _ => custom.is_none() && !name.contains('.'),
        };
        let style = if is_virtual { UrlStyle::VirtualHost } else { UrlStyle::Path };
        let country = if region.starts_with("cn-") { ".cn" } else { "" };
        let endpoint =
            custom.unwrap_or_else(|| format!("https://s3.{region}.amazonaws.com{country}"));
        let invalid = || {
            String::from("the endpoint must be a URL such as https://HOST:PORT, and fit the bucket")
        };
        let endpoint = endpoint.parse().map_err(|_malformed| invalid())?;
        Bucket::new(endpoint, style, name.to_owned(), region).map_err(|_unusable| invalid())
    }

    /// How often a request is sent before it fails.
    pub(super) fn attempts(&self) -> Result<u32, String> {
        let Some(text) = self.get(&["AWS_MAX_ATTEMPTS"], "max_attempts") else {
            return Ok(ATTEMPTS);
        };
        let attempts = text.parse().ok().filter(|&attempts| attempts > 0);
        attempts.ok_or_else(|| String::from("AWS_MAX_ATTEMPTS must be a number from 1"))
    }

    #[expect(deprecated, reason = "ring has no post-quantum key exchange")]
    pub(super) fn agent(&self) -> Result<Agent, String> {
        let proxy = Proxy::try_from_env();
        if proxy.as_ref().is_some_and(|it| !matches!(it.protocol(), Http | Https)) {
            let why = "SOCKS proxies are not supported; unset the variable, such as all_proxy";
            return Err(String::from(why));
        }
        let tls = TlsConfig::builder()
            .provider(TlsProvider::Rustls)
            .root_certs(self.authorities()?)
            .unversioned_rustls_crypto_provider(Arc::new(rustls::crypto::ring::default_provider()));
        // A signature holds for one host only, so a redirect is reported and not followed.
        let config = Agent::config_builder()
            .tls_config(tls.build())
            .proxy(proxy)
            .http_status_as_error(false)
            .max_redirects(0)
            .timeout_connect(Some(TIMEOUT))
            .timeout_per_read(Some(TIMEOUT))
            .timeout_per_write(Some(TIMEOUT));
        Ok(config.build().into())
    }

    fn authorities(&self) -> Result<RootCerts, String> {
        let Some(path) = self.get(&["AWS_CA_BUNDLE"], "ca_bundle") else {
            return Ok(RootCerts::PlatformVerifier);
        };
        let pem = tls::read_pem(path.as_ref()).map_err(|error| error.to_string());
        let chain = pem.and_then(|pem| tls::certificates(&pem));
        let chain = chain.map_err(|why| format!("cannot use the CA bundle {path}: {why}"))?;
        Ok(chain.iter().map(|der| Certificate::from_der(der).to_owned()).into())
    }

    fn get(&self, variables: &[&str], name: &str) -> Option<String> {
        variables.iter().copied().find_map(variable).or_else(|| self.0.get(name).cloned())
    }
}

fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.is_empty())
}

/// The text of a file in `~/.aws`, unless the variable names another. A missing one is empty.
fn shared_file(path_variable: &str, name: &str) -> Result<String, String> {
    let usual = || Some(env::home_dir()?.join(".aws").join(name));
    let Some(path) = variable(path_variable).map(PathBuf::from).or_else(usual) else {
        return Ok(String::new());
    };
    match text_file::read(&path, text_file::BYTES_MAX) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
        text => text.map_err(|error| format!("cannot read {}: {error}", path.display())),
    }
}

/// The settings under `[name]`. Those that are nested under `s3 =` count like the others.
fn section(text: &str, name: &str) -> BTreeMap<String, String> {
    let (mut values, mut is_inside) = (BTreeMap::new(), false);
    for line in text.lines().map(str::trim) {
        if let Some((title, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            is_inside = title.trim() == name;
        } else if is_inside
            && let Some((key, value)) = line.split_once('=')
            && !value.is_empty()
        {
            values.insert(key.trim().to_lowercase(), value.trim().to_owned());
        }
    }
    values
}
