//! Network exposure: which credentials a node must have before it starts.
//!
//! * Beyond loopback it needs a cluster secret, tokens and TLS, unless a setting waives them.
//! * A peer can read and write everything. So a node that requires tokens and has no cluster secret
//!   admits no peer, on any address, and no setting waives that.

use std::net::IpAddr;

use peerage_core::config::Config;

use super::{StartError, TlsMode, TlsOptions};

/// Whether a node is reachable from other machines, and which authentication it has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Exposure {
    is_exposed: bool,
    has_secret: bool,
    has_tokens: bool,
}

impl Exposure {
    pub(super) fn of(config: &Config, has_secret: bool, has_tokens: bool) -> Self {
        Self { is_exposed: !is_loopback(config.host), has_secret, has_tokens }
    }

    /// Refuses to listen beyond loopback without both a cluster secret and tokens, unless
    /// `--insecure-i-know` is set.
    pub(super) fn check(self, config: &Config) -> Result<(), StartError> {
        let missing = match (self.has_secret, self.has_tokens) {
            (true, true) => None,
            (false, true) => Some("no cluster secret"),
            (true, false) => Some("no client tokens"),
            (false, false) => Some("neither a cluster secret nor client tokens"),
        };
        match missing {
            Some(missing) if self.is_exposed && !config.insecure_i_know => {
                Err(StartError::Exposed { host: config.host, missing })
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Refuses to listen beyond loopback without a certificate, unless a setting asks for that.
    pub(super) fn check_encryption(
        self,
        config: &Config,
        tls: &TlsOptions,
    ) -> Result<(), StartError> {
        let is_waived = config.insecure_i_know || tls.mode == Some(TlsMode::Off);
        if !self.is_exposed || tls.cert_file.is_some() || is_waived {
            return Ok(());
        }
        let text = format!(
            "{} can be reached from other machines, but this node has no certificate, so tokens \
             and values would travel unencrypted. Set --tls-cert-file, --tls-key-file and \
             --tls-ca-file (see `peerage certs create`), or, on a network that you trust, add \
             --tls-mode off",
            config.host
        );
        Err(StartError::BadConfig { text })
    }

    pub(super) fn admits_peers(self) -> bool {
        self.has_secret || !self.has_tokens
    }

    /// Refuses to start a node that has seeds or fellow members, but would admit none of them.
    pub(super) fn check_peers(self, has_peers: bool) -> Result<(), StartError> {
        if self.admits_peers() || !has_peers {
            return Ok(());
        }
        let text = String::from(
            "this node requires tokens, so it needs a cluster secret to work with other nodes; \
             otherwise anyone could join and read every key. Create one with `peerage secret \
             FILE`, and give it to every node with --cluster-secret-file",
        );
        Err(StartError::BadConfig { text })
    }

    /// The security warnings to log at startup and every minute.
    pub(super) fn warnings(self, requires_tls: bool) -> Vec<&'static str> {
        let mut warnings = Vec::new();
        if self.is_exposed && !self.has_secret && self.admits_peers() {
            warnings.push(
                "INSECURE (--insecure-i-know): any machine that can reach the cluster port can \
                 join the cluster and read and write all data (no cluster secret)",
            );
        }
        if self.is_exposed && !self.has_tokens {
            warnings.push(
                "INSECURE (--insecure-i-know): any machine that can reach the client port can \
                 read and write all data (no tokens)",
            );
        }
        if self.is_exposed && !requires_tls {
            warnings.push(
                "traffic is not encrypted, or need not be: anyone who can observe the network may \
                 read keys, values and tokens; require TLS (see `peerage certs`)",
            );
        }
        warnings
    }
}

/// The advertised address or host name, with IPv6 addresses unbracketed.
pub(super) fn advertised_host(config: &Config) -> Result<String, StartError> {
    let bad = |text: String| Err(StartError::BadConfig { text });
    let Some(host) = &config.advertise_host else {
        if config.host.to_canonical().is_unspecified() {
            return bad(format!(
                "{} is a wildcard address, but other nodes and cluster clients need a specific \
                 one: set --advertise-host to the address or name at which they reach this node, \
                 or use that address as --host",
                config.host
            ));
        }
        return Ok(config.host.to_string());
    };
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    match bare.parse::<IpAddr>() {
        Ok(addr) if addr.to_canonical().is_unspecified() => {
            bad(format!("advertise-host {host} is not a reachable address"))
        }
        Ok(addr) => Ok(addr.to_string()),
        Err(_) if is_host_name(bare) => Ok(bare.to_owned()),
        Err(_) => bad(format!(
            "advertise-host {host:?} is neither an address nor a host name; give it without a \
             port, such as 10.0.0.1 or node-1.example"
        )),
    }
}

/// Whether `name` is a valid host name: labels of letters, digits, hyphens and underscores, with or
/// without a final dot.
pub(super) fn is_host_name(name: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
    };
    let name = name.strip_suffix('.').unwrap_or(name);
    name.len() <= 253 && name.split('.').all(is_label)
}

fn is_loopback(host: IpAddr) -> bool {
    host.to_canonical().is_loopback()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_listener_needs_an_advertised_host() {
        let advertised = |host: &str, advertise: Option<&str>| {
            let host = host.parse().unwrap();
            let advertise_host = advertise.map(str::to_owned);
            advertised_host(&Config { host, advertise_host, ..Config::default() })
        };
        for everywhere in ["0.0.0.0", "::", "::ffff:0.0.0.0"] {
            let error = advertised(everywhere, None).unwrap_err();
            assert_eq!(error.exit_code(), 2);
            assert!(error.to_string().contains("--advertise-host"), "{error}");
            assert_eq!(advertised(everywhere, Some("10.0.0.1")).unwrap(), "10.0.0.1");
        }
        assert_eq!(advertised("127.0.0.1", None).unwrap(), "127.0.0.1");
        assert_eq!(advertised("::1", None).unwrap(), "::1");
        assert_eq!(advertised("::1", Some("[2001:db8::1]")).unwrap(), "2001:db8::1");
        assert_eq!(advertised("10.0.0.1", Some("n-1.example")).unwrap(), "n-1.example");
        for name in ["shop_db_1", "db-0.db.example."] {
            assert_eq!(advertised("0.0.0.0", Some(name)).unwrap(), name);
        }
        for wrong in
            ["", ".", "0.0.0.0", "::", "n1:6379", "10.0.0.1:6379", "a b", "n..1", "\u{e9}.de"]
        {
            assert!(advertised("0.0.0.0", Some(wrong)).is_err(), "{wrong:?}");
        }
    }

    /// Host, `--insecure-i-know`, secret and tokens, then the number of warnings or the expected
    /// error.
    type Case = (&'static str, bool, bool, bool, Result<usize, &'static str>);

    #[test]
    fn a_public_node_needs_a_secret_and_tokens_or_the_insecure_flag() {
        const BOTH: &str = "neither a cluster secret nor client tokens";
        let cases: [Case; 16] = [
            ("127.0.0.1", false, false, false, Ok(0)),
            ("127.0.0.1", false, true, true, Ok(0)),
            ("127.9.9.9", false, false, false, Ok(0)),
            ("::1", false, false, false, Ok(0)),
            ("::ffff:127.0.0.1", false, false, false, Ok(0)),
            ("127.0.0.1", true, false, false, Ok(0)),
            ("10.0.0.1", false, false, false, Err(BOTH)),
            ("10.0.0.1", false, true, false, Err("no client tokens")),
            ("10.0.0.1", false, false, true, Err("no cluster secret")),
            ("10.0.0.1", false, true, true, Ok(1)),
            ("0.0.0.0", false, false, false, Err(BOTH)),
            ("::", false, true, false, Err("no client tokens")),
            ("10.0.0.1", true, false, false, Ok(3)),
            ("10.0.0.1", true, true, false, Ok(2)),
            ("10.0.0.1", true, false, true, Ok(1)),
            ("10.0.0.1", true, true, true, Ok(1)),
        ];
        for (host, insecure_i_know, has_secret, has_tokens, expected) in cases {
            let config =
                Config { host: host.parse().unwrap(), insecure_i_know, ..Config::default() };
            let exposure = Exposure::of(&config, has_secret, has_tokens);
            match (exposure.check(&config), expected) {
                (Ok(()), Ok(count)) => {
                    assert_eq!(exposure.warnings(false).len(), count, "{host} {exposure:?}");
                    assert_eq!(exposure.warnings(true).len(), count.saturating_sub(1));
                }
                (Err(error), Err(missing)) => {
                    let text = error.to_string();
                    assert_eq!(error.exit_code(), 2);
                    for part in [missing, host, "127.0.0.1", "--tokens-file", "--insecure-i-know"] {
                        assert!(text.contains(part), "{part}: {text}");
                    }
                }
                (found, expected) => panic!("{host}: {found:?}, expected {expected:?}"),
            }
        }
    }
}
