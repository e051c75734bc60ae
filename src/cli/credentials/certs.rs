//! `certs`: creates a certificate authority for a cluster, and certificates for its nodes.

use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use peerage_client::tls::common::{certificates, server_name};
use peerage_core::api::is_bucket_name as is_file_name;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{PrivateKeyDer, UnixTime};
use x509_parser::extensions::GeneralName;

use super::secret::{print, random, read_private};
use crate::cli::failure::Failure;
use crate::cli::host;
use crate::cli::settings::home;
use crate::tools::output_file::{self, Draft, Kind, PRIVATE, PUBLIC, Replace};

const DAY: Duration = Duration::from_hours(24);
/// The lifetime of a CA, in days.
const CA_DAYS: u32 = 3_650;
/// Certificates are valid from this long ago, for machines whose clocks are behind.
const BACKDATED: Duration = Duration::from_hours(1);
/// Every certificate is valid for these, so that tools on the node's own machine can connect.
const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];
/// The default folder, and the default lifetime of a node's certificate in days.
pub(super) const FOLDER: &str = "certs";
const DAYS: u32 = 365;

pub(super) const CERTIFICATE: Kind = Kind {
    name: "a certificate",
    matches: |start| certificates(start).is_ok(),
    mode: PUBLIC,
    is_shared: true,
};
const KEY: Kind = Kind {
    name: "a private key",
    matches: |start| PrivateKeyDer::from_pem_slice(start).is_ok(),
    mode: PRIVATE,
    is_shared: true,
};

/// Arguments of `certs`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
The first run creates the CA (ca.crt and ca.key); later runs use it. Each node gets NAME.crt and
NAME.key, valid for its name, its hosts and loopback. Give a node those two files and ca.crt, and
give clients ca.crt. Keep ca.key away from both: its holder can make a node's certificate.

Examples:
  peerage certs create n1 n2 n3                            for nodes on this machine
  peerage certs create n4=10.0.0.4,db4.example             include the node's --advertise-host
  peerage certs create n4 --renew                          same hosts; a running node loads it
  peerage serve --tls-cert-file certs/n1.crt --tls-key-file certs/n1.key \\
    --tls-ca-file certs/ca.crt")]
pub(crate) struct CertsCommand {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Create certificates for nodes, and a CA unless the folder has one
    Create(Create),
}

#[derive(Args, Debug)]
struct Create {
    /// Nodes, each with the addresses and host names at which it is reached
    #[arg(value_name = "NAME[=HOST,...]", required = true, value_parser = parse_subject)]
    nodes: Vec<Subject>,
    /// Folder of the CA and the certificates
    #[arg(long, value_name = "DIR", default_value = FOLDER, value_parser = home::parser())]
    dir: PathBuf,
    /// Lifetime of the node certificates
    #[arg(long, value_name = "N", default_value_t = DAYS)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=i64::from(CA_DAYS)))]
    days: u32,
    /// Replace the certificates and keys that these nodes already have. The files keep their owner
    /// and mode, and a NAME without hosts keeps its hosts
    #[arg(long)]
    renew: bool,
    #[arg(skip)]
    is_quiet: bool,
}

/// A node, and the hosts for which its certificate is valid.
#[derive(Clone, Debug)]
pub(super) struct Subject {
    pub(super) name: String,
    hosts: Vec<String>,
    /// The first host that the command line gave.
    pub(super) first_host: Option<String>,
}

impl CertsCommand {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let Action::Create(create) = &self.action;
        create.run()
    }
}

/// Creates the certificates of new nodes in [`FOLDER`], and prints nothing.
pub(super) fn create(nodes: &[Subject]) -> Result<(), Failure> {
    let (nodes, dir) = (nodes.to_vec(), FOLDER.into());
    Create { nodes, dir, days: DAYS, renew: false, is_quiet: true }.run()
}

impl Create {
    fn run(&self) -> Result<(), Failure> {
        for (index, node) in self.nodes.iter().enumerate() {
            if self.nodes[..index].iter().any(|earlier| earlier.name == node.name) {
                return Err(Failure::Usage(format!("{} is named twice", node.name)));
            }
            if let Some(path) = self.paths(&node.name).iter().find(|it| !self.renew && it.exists())
            {
                return Err(Failure::Failed(format!(
                    "{} exists; nothing was written. Add --renew to replace it",
                    path.display()
                )));
            }
        }
        self.check_renewal()?;
        if self.renew && self.paths("ca")[0].exists() {
            for node in self.nodes.iter().filter(|node| !self.paths(&node.name)[0].exists()) {
                eprintln!("warning: {} has no certificate to renew; creating one", node.name);
            }
        }
        let hosts = self.nodes.iter().map(|node| self.hosts(node));
        let hosts = hosts.collect::<Result<Vec<_>, _>>()?;
        output_file::create_folder(&host::system(), &self.dir)?;
        let issuer = self.authority()?;
        for (node, hosts) in self.nodes.iter().zip(hosts) {
            let what = format!("{} days, for {}", self.days, hosts.join(", "));
            let mut params = params(&node.name, hosts, self.days)?;
            params.is_ca = IsCa::ExplicitNoCa;
            params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
            // A node presents its certificate when it dials another, too.
            params.extended_key_usages =
                vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
            params.use_authority_key_identifier_extension = true;
            let key = new_key()?;
            let certificate = params.signed_by(&key, &issuer).map_err(cannot_create)?;
            self.save(&node.name, &certificate.pem(), &key, &what)?;
        }
        Ok(())
    }

    /// Refuses a renewal that would create a CA, which no running node or client trusts. A set-up
    /// script may still use `--renew` for the first certificates of an existing folder.
    fn check_renewal(&self) -> Result<(), Failure> {
        let has_files = |name: &str| self.paths(name).iter().any(|path| path.exists());
        let is_first_use = self.dir.is_dir() && !self.nodes.iter().any(|it| has_files(&it.name));
        if !self.renew || has_files("ca") || is_first_use {
            return Ok(());
        }
        Err(Failure::Failed(format!(
            "there is no CA in {} to renew with; nothing was written. Give the folder of ca.crt \
             and ca.key with --dir, or leave out --renew to create a new CA",
            self.dir.display()
        )))
    }

    /// The hosts of a node's new certificate: those that were given, or else those of the old one.
    fn hosts(&self, node: &Subject) -> Result<Vec<String>, Failure> {
        let [path, _] = self.paths(&node.name);
        if node.first_host.is_some() || !path.exists() {
            return Ok(node.hosts.clone());
        }
        let mut hosts = hosts_of(&path).map_err(|why| {
            Failure::Failed(format!(
                "cannot read the hosts of {}: {why}; nothing was written. Give them as {}=HOST,...",
                path.display(),
                node.name
            ))
        })?;
        for host in &node.hosts {
            if !hosts.contains(host) {
                hosts.push(host.clone());
            }
        }
        Ok(hosts)
    }

    /// The folder's CA, which is created if there is none.
    fn authority(&self) -> Result<Issuer<'static, KeyPair>, Failure> {
        let [cert_path, key_path] = self.paths("ca");
        if cert_path.exists() || key_path.exists() {
            let unusable = |path: &Path, why: &dyn std::fmt::Display| {
                Failure::Usage(format!("cannot use {}: {why}", path.display()))
            };
            let key = KeyPair::from_pem(&read_private(&key_path)?)
                .map_err(|error| unusable(&key_path, &error))?;
            let pem =
                fs::read_to_string(&cert_path).map_err(|error| unusable(&cert_path, &error))?;
            return Issuer::from_ca_cert_pem(&pem, key)
                .map_err(|error| unusable(&cert_path, &error));
        }
        // A name of its own lets a node tell a foreign CA from a forged signature.
        let name = format!("Peerage CA {}", hex::encode(&random()?[..4]));
        let mut params = params(&name, Vec::new(), CA_DAYS)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = new_key()?;
        let certificate = params.self_signed(&key).map_err(cannot_create)?;
        self.save("ca", &certificate.pem(), &key, "a new CA; keep its key secret")?;
        Ok(Issuer::new(params, key))
    }

    fn save(&self, name: &str, pem: &str, key: &KeyPair, what: &str) -> Result<(), Failure> {
        let [cert_path, key_path] = self.paths(name);
        let host = host::system();
        // The CA is never replaced, not even by two first runs at once.
        let renews = self.renew && name != "ca";
        let replace = if renews { Replace::OwnKindOnly } else { Replace::Nothing };
        let key_draft = Draft::begin(&host, &key_path, &KEY, replace)?;
        // A certificate that is damaged may be renewed too.
        let replace = if renews { Replace::Anything } else { Replace::Nothing };
        let cert_draft = Draft::begin(&host, &cert_path, &CERTIFICATE, replace)?;
        key_draft.write_all(key.serialize_pem().as_bytes())?;
        cert_draft.write_all(pem.as_bytes())?;
        key_draft.commit()?;
        cert_draft.commit()?;
        if self.is_quiet {
            return Ok(());
        }
        print(&format!("{} and {}: {what}\n", cert_path.display(), key_path.display()))
    }

    /// The files of a certificate and of its key.
    fn paths(&self, name: &str) -> [PathBuf; 2] {
        ["crt", "key"].map(|extension| self.dir.join(format!("{name}.{extension}")))
    }
}

pub(super) fn parse_subject(text: &str) -> Result<Subject, String> {
    let (name, hosts) = text.split_once('=').map_or((text, None), |(name, it)| (name, Some(it)));
    if !is_file_name(name) || name.eq_ignore_ascii_case("ca") {
        return Err(String::from("a name has letters, digits, '.', '_' and '-', and is not `ca`"));
    }
    let own = server_name(name).is_ok().then_some(name);
    let mut all: Vec<String> = Vec::new();
    for host in
        own.into_iter().chain(hosts.into_iter().flat_map(|it| it.split(','))).chain(LOOPBACK)
    {
        server_name(host.strip_prefix("*.").unwrap_or(host))?;
        let host = host.trim_matches(['[', ']']).trim_end_matches('.').to_owned();
        if !all.contains(&host) {
            all.push(host);
        }
    }
    let first_host = hosts.and_then(|hosts| hosts.split(',').next());
    let first_host = first_host.map(|host| host.trim_matches(['[', ']']).to_owned());
    Ok(Subject { name: name.to_owned(), hosts: all, first_host })
}

/// The host names and addresses for which the first certificate in a file is valid.
fn hosts_of(path: &Path) -> Result<Vec<String>, String> {
    let chain = certificates(&fs::read(path).map_err(|error| error.to_string())?)?;
    let (_, certificate) =
        x509_parser::parse_x509_certificate(&chain[0]).map_err(|error| error.to_string())?;
    let names = certificate.subject_alternative_name().map_err(|error| error.to_string())?;
    let host = |name: &GeneralName<'_>| {
        if let GeneralName::DNSName(host) = *name {
            return Some(host.to_owned());
        }
        let GeneralName::IPAddress(bytes) = *name else { return None };
        let ipv4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
        Some(ipv4.or(<[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()?.to_string())
    };
    Ok(names.iter().flat_map(|names| &names.value.general_names).filter_map(host).collect())
}

fn params(name: &str, hosts: Vec<String>, days: u32) -> Result<CertificateParams, Failure> {
    let mut params = CertificateParams::new(hosts).map_err(cannot_create)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    let now = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(UnixTime::now().as_secs());
    (params.not_before, params.not_after) = (now - BACKDATED, now + DAY * days);
    Ok(params)
}

fn new_key() -> Result<KeyPair, Failure> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(cannot_create)
}

#[expect(clippy::needless_pass_by_value, reason = "it takes the place of the error")]
fn cannot_create(error: rcgen::Error) -> Failure {
    Failure::Failed(format!("cannot create a certificate: {error}"))
}
