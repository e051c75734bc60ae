//! The cluster secret: `peerage secret` generates it and `serve` reads it. It comes from a file or
//! an environment variable, never from an argument, which every local user could read.

use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use clap::Args;
use peerage_core::cluster::{SECRET_BYTES, Secret};
use peerage_core::config::Config;
use peerage_core::limits::CLUSTER_SECRETS_MAX;
use peerage_server::logging;
use rand::TryRng;
use rand::rngs::SysRng;

use crate::cli::failure::Failure;
use crate::cli::host;
use crate::cli::settings::text_file;
use crate::tools::output_file::{self, Kind, PRIVATE, Replace};

/// Environment variable that holds the secret itself.
pub(in crate::cli) const VARIABLE: &str = "PEERAGE_CLUSTER_SECRET";
/// Maximum size of a secret file.
const FILE_BYTES_MAX: u64 = 4 * 1024;
/// The length of an access token. A cluster secret is longer.
const TOKEN_CHARACTERS: usize = 43;
/// A file that is only ever created.
const NEW_FILE: Kind = Kind { name: "new", matches: |_| false, mode: PRIVATE, is_shared: false };

/// Arguments of `secret`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Nodes authenticate to each other with a shared cluster secret; a node without it cannot connect.
Copy the file to every node over a secure channel, and do not let other users read it.

To rotate the secret, add a new one as a second line of the file on every node, and send each node
SIGHUP. Then delete the old line on every node, and send SIGHUP again.

Examples:
  peerage secret cluster.secret                     create a file that only its owner can read
  peerage secret >>cluster.secret                   add a second secret, to begin a rotation
  peerage serve --cluster-secret-file cluster.secret
  export PEERAGE_CLUSTER_SECRET=$(peerage secret)   for a shell that starts all nodes")]
pub(crate) struct SecretCommand {
    /// File to create, which must not exist; if omitted, the secret is printed
    file: Option<PathBuf>,
}

impl SecretCommand {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let line = new_line()?;
        let Some(path) = &self.file else {
            return print(&line);
        };
        create_private(path, &line)?;
        eprintln!("wrote a new cluster secret to {}; copy it to every node", path.display());
        Ok(())
    }
}

/// A new secret, as a line of its file.
pub(super) fn new_line() -> Result<String, Failure> {
    Ok(format!("{}\n", Secret::new(random()?).to_hex()))
}

/// Loads the configured cluster secrets: none, one, or two during a rotation.
pub(in crate::cli) fn load(config: &Config) -> Result<Vec<Secret>, Failure> {
    let given = std::env::var(VARIABLE).ok().filter(|text| !text.is_empty());
    choose(given, config.cluster_secret_file.as_deref())
}

fn choose(given: Option<String>, file: Option<&Path>) -> Result<Vec<Secret>, Failure> {
    let (text, place) = match (given, file) {
        (None, None) => return Ok(Vec::new()),
        (Some(_), Some(file)) => {
            return Err(Failure::Usage(format!(
                "both {VARIABLE} and the file {} set a cluster secret; use only one",
                shown(file)
            )));
        }
        (Some(text), None) => (text, String::from(VARIABLE)),
        (None, Some(path)) => (read_private(path)?, path.display().to_string()),
    };
    if let Some(index) = text.lines().position(has_secret_joined_to_comment) {
        return Err(Failure::Usage(format!(
            "{place}: the comment in line {} runs into a secret; give that a line of its own",
            index + 1
        )));
    }
    let mut secrets = parse(&text).unwrap_or_default();
    secrets.dedup();
    match secrets.len() {
        0 => Err(Failure::Usage(format!(
            "{place} does not contain a cluster secret ({} hexadecimal digits) on each line; \
             create one with `peerage secret`",
            2 * SECRET_BYTES
        ))),
        1..=CLUSTER_SECRETS_MAX => Ok(secrets),
        count => Err(Failure::Usage(format!(
            "{place} contains {count} cluster secrets; keep only the one in use and the new one"
        ))),
    }
}

/// The secrets outside comments. Two touch if the file had no final newline before `>>`.
fn parse(text: &str) -> Option<Vec<Secret>> {
    let lines = text.lines().filter_map(|line| line.split('#').next());
    let words = lines.flat_map(str::split_whitespace).flat_map(|word| word.split('\u{feff}'));
    let secrets = words.flat_map(|word| word.as_bytes().chunks(2 * SECRET_BYTES));
    secrets.map(|digits| Secret::parse(str::from_utf8(digits).ok()?)).collect()
}

/// Whether `>>` has added a secret to a comment, unlike a secret that was commented out.
fn has_secret_joined_to_comment(line: &str) -> bool {
    let word =
        line.rsplit_once('#').and_then(|(_, comment)| comment.split_whitespace().next_back());
    word.is_some_and(|word| {
        word.len() > 2 * SECRET_BYTES
            && word.bytes().rev().take(2 * SECRET_BYTES).all(|byte| byte.is_ascii_hexdigit())
    })
}

/// Writes a line to standard output.
pub(in crate::cli) fn print(line: &str) -> Result<(), Failure> {
    let mut out = std::io::stdout().lock();
    out.write_all(line.as_bytes())
        .and_then(|()| out.flush())
        .map_err(|error| Failure::Failed(format!("cannot write to standard output: {error}")))
}

/// Cryptographically secure random bytes from the operating system.
pub(in crate::cli) fn random() -> Result<[u8; SECRET_BYTES], Failure> {
    let mut bytes = [0; SECRET_BYTES];
    SysRng.try_fill_bytes(&mut bytes).map_err(|error| {
        Failure::Failed(format!("cannot get random bytes from the operating system: {error}"))
    })?;
    Ok(bytes)
}

/// Creates a file that only its owner can read. It must not exist.
pub(super) fn create_private(path: &Path, text: &str) -> Result<(), Failure> {
    output_file::write(&host::system(), path, &NEW_FILE, Replace::Nothing, text.as_bytes())
}

/// The name of a credential's file for a message. The credential itself may have been given.
pub(super) fn shown(path: &Path) -> String {
    let name = path.to_string_lossy();
    let is_credential = |word: &str| {
        word.len() >= TOKEN_CHARACTERS
            && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
    };
    if name.split_whitespace().any(is_credential) && !path.exists() {
        String::from("the file, whose name looks like a credential")
    } else {
        name.into_owned()
    }
}

/// Reads a small file, and warns if it is world-readable.
pub(in crate::cli) fn read_private(path: &Path) -> Result<String, Failure> {
    let cannot =
        |error: std::io::Error| Failure::Usage(format!("cannot read {}: {error}", shown(path)));
    let text = text_file::read(path, FILE_BYTES_MAX).map_err(cannot)?;
    if std::fs::metadata(path).map_err(cannot)?.permissions().mode() & 0o007 != 0 {
        let path = path.display();
        logging::warning(&format!(
            "{path} is readable by all users; fix this with `chmod o= FILE`"
        ));
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_comes_from_one_place_and_is_whole() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("cluster.secret");
        let command = SecretCommand { file: Some(path.clone()) };
        command.run().unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        let read = choose(None, Some(&path)).unwrap();
        let text = std::fs::read_to_string(&path).unwrap();
        assert_eq!(choose(Some(text.clone()), None).unwrap(), read);
        let [a, b] = ["a", "b"].map(|digit| digit.repeat(64));
        let count = |text: String| choose(Some(text), None).ok().map(|it| it.len());
        assert_eq!([format!("{a}\r\n\n{b}"), format!("{a} {a}")].map(count), [Some(2), Some(1)]);
        let wrong = [format!("{text}{a}\n{b}"), format!("{a}0"), format!("{a}\n0"), "\n".into()];
        assert_eq!(wrong.map(count), [None; 4]);
        assert!(choose(None, None).unwrap().is_empty());
        let both = choose(Some(text.clone()), Some(&path)).unwrap_err();
        assert!(both.to_string().contains("use only one"), "{both}");
        // An existing secret is never overwritten.
        assert!(command.run().is_err());
        assert_eq!(std::fs::read_to_string(&path).unwrap(), text);
        let short = choose(Some(String::from("00ff")), None).unwrap_err();
        assert_eq!(short.code(), 2);
        assert!(short.to_string().contains("64 hexadecimal digits"), "{short}");
        assert!(!short.to_string().contains("00ff"), "{short}");
    }
}
