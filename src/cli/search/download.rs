//! Downloads the embedding model from its publisher. A file gets its name only after its checksum
//! has been verified, so a node never loads half of one.

use std::fs::File;
use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use sha2::{Digest, Sha256};
use ureq::ProxyProtocol::{Http, Https};
use ureq::tls::{RootCerts, TlsConfig, TlsProvider};
use ureq::{Agent, Proxy};

use crate::cli::failure::Failure;
use crate::cli::host;
use crate::cli::output::progress::Progress;
use crate::tools::output_file::{self, Draft, Kind, PUBLIC, Replace};

const ENDPOINT: &str = "https://huggingface.co";
const REPOSITORY: &str = "sentence-transformers/all-MiniLM-L6-v2";
/// The pinned revision, then the branch for mirrors that serve nothing else. The checksums decide.
const REVISIONS: [&str; 2] = ["1110a243fdf4706b3f48f1d95db1a4f5529b4d41", "main"];
/// The name, length and SHA-256 of each file.
const FILES: [(&str, u64, &str); 3] = [
    ("config.json", 612, "953f9c0d463486b10a6871cc2fd59f223b2c70184f49815e7efbcab5d8908b41"),
    ("tokenizer.json", 466_247, "be50c3628f2bf5bb5e3a7f17b1f74611b2561a3a27eeab05e5aa30f411572037"),
    (
        "model.safetensors",
        90_868_376,
        "53aa51172d142c89d9012cce15ae4d6cc0ca6895895114379cacb4fab128d9db",
    ),
];
/// How long the server may be silent.
const TIMEOUT: Duration = Duration::from_mins(5);

/// A file with a wrong checksum may be damaged, or belong to another model.
const MODEL_FILE: Kind = Kind {
    name: "an intact file of this model",
    matches: |_| false,
    mode: PUBLIC,
    is_shared: false,
};

/// Downloads the files that `folder` lacks or holds damaged.
pub(super) fn fetch(folder: &Path, replace: Replace) -> Result<(), Failure> {
    let endpoint = std::env::var("HF_ENDPOINT").ok().filter(|endpoint| !endpoint.is_empty());
    let endpoint = endpoint.as_deref().unwrap_or(ENDPOINT).trim_end_matches('/');
    let host = &host::system();
    output_file::create_public_folder(host, folder)?;
    // With this lock a second run waits for the first, instead of failing.
    let _lock = File::open(folder).and_then(|lock| lock.lock().map(|()| lock));
    let mut missing = FILES.to_vec();
    missing.retain(|(name, _, checksum)| {
        let present = File::open(folder.join(name)).and_then(|file| copy(file, io::sink(), |_| ()));
        !present.is_ok_and(|present| present == *checksum)
    });
    for (name, ..) in &missing {
        output_file::check(host, &folder.join(name), &MODEL_FILE, replace)?;
    }
    for (name, length, checksum) in missing {
        let draft = Draft::begin(host, &folder.join(name), &MODEL_FILE, replace)?;
        let urls =
            REVISIONS.map(|revision| format!("{endpoint}/{REPOSITORY}/resolve/{revision}/{name}"));
        let agent = agent()?;
        let progress = Progress::of(name, "bytes", Some(length));
        let received = download(&agent, &urls, length, draft.file(), &progress);
        progress.finish();
        let why = match received {
            Ok(received) if received == checksum => {
                draft.commit()?;
                continue;
            }
            Ok(received) => format!("its SHA-256 is {received} instead of {checksum}"),
            Err(error) => error.to_string(),
        };
        return Err(Failure::Failed(format!(
            "cannot download {name} from {endpoint}: {why}. The file was not installed; run the \
             command again, or set HF_ENDPOINT to a mirror"
        )));
    }
    Ok(())
}

#[expect(deprecated, reason = "ring has no post-quantum key exchange; checksums protect the files")]
fn agent() -> Result<Agent, Failure> {
    let proxy = Proxy::try_from_env();
    if proxy.as_ref().is_some_and(|it| !matches!(it.protocol(), Http | Https)) {
        let why = "SOCKS proxies are not supported; unset the variable, such as all_proxy";
        return Err(Failure::Failed(format!("cannot download the model: {why}")));
    }
    let tls = TlsConfig::builder()
        .provider(TlsProvider::Rustls)
        .root_certs(RootCerts::PlatformVerifier)
        .unversioned_rustls_crypto_provider(Arc::new(rustls::crypto::ring::default_provider()));
    let config = Agent::config_builder()
        .tls_config(tls.build())
        .proxy(proxy)
        .timeout_connect(Some(TIMEOUT))
        .timeout_per_read(Some(TIMEOUT));
    Ok(config.build().into())
}

/// Writes the body of the first URL that has one, and returns its checksum.
fn download(
    agent: &Agent,
    [pinned, branch]: &[String; 2],
    length: u64,
    out: impl Write,
    progress: &Progress,
) -> io::Result<String> {
    let response = match agent.get(pinned).call() {
        Err(ureq::Error::StatusCode(_)) => agent.get(branch).call(),
        response => response,
    };
    // One byte too many is enough to fail the checksum.
    let body = response.map_err(io::Error::other)?.into_body().into_reader().take(length + 1);
    copy(body, out, |bytes| progress.advance(bytes, bytes))
}

/// Copies a stream, and returns its SHA-256 in hexadecimal.
fn copy(mut from: impl Read, mut to: impl Write, on_bytes: impl Fn(u64)) -> io::Result<String> {
    let (mut hash, mut buffer) = (Sha256::new(), vec![0; 1 << 16]);
    loop {
        let count = from.read(&mut buffer)?;
        if count == 0 {
            return Ok(hex::encode(hash.finalize()));
        }
        hash.update(&buffer[..count]);
        to.write_all(&buffer[..count])?;
        on_bytes(count as u64);
    }
}
