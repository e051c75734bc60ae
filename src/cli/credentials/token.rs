//! Client authentication tokens: `peerage token` creates and lists them, `serve` loads their
//! digests, and the data commands present one. A token is printed only when it is created; nodes
//! store only its SHA-256.

use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use clap::{Args, Subcommand, ValueEnum};
use peerage_core::api::access::scope::AccessScope;
use peerage_core::api::{Grant, Role, Tokens, TokensExt, is_name};
use peerage_core::config::Config;

use super::secret::{print, random};
use crate::cli::failure::Failure;
use crate::cli::settings::{home, text_file};

/// Environment variable that holds the token for the data commands.
pub(in crate::cli) const VARIABLE: &str = "PEERAGE_TOKEN";

/// Arguments of `token`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
A node started with --tokens-file requires clients to authenticate: AUTH TOKEN or HELLO 3 AUTH NAME
TOKEN over RESP, {\"cmd\":\"AUTH\",\"token\":TOKEN} over newline-JSON, and PEERAGE_TOKEN or
--token-file for peerage commands. Give every node the same file. Nodes read it at startup and on
SIGHUP. To revoke a token, delete its line and send SIGHUP to every node.

--bucket, --prefix and --channel limit a token to what they name. Each may be repeated. In a prefix
or channel, %20 is a space, %25 a percent sign, and so on for any byte.

Examples:
  peerage token create app --tokens-file tokens                a token that can read and write
  peerage token create report --role read --tokens-file tokens
  peerage token create shop --prefix shop: --channel 'shop.*' --tokens-file tokens
  peerage token list --tokens-file tokens
  peerage serve --tokens-file tokens")]
pub(crate) struct TokenCommand {
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand, Debug)]
enum What {
    /// Create a token, print it, and add its digest to the file
    Create {
        /// Token name: up to 64 printable characters, unique within the file
        name: String,
        /// Permissions of the token
        #[arg(long, default_value = "write")]
        role: RoleWord,
        #[command(flatten)]
        scope: ScopeFlags,
        /// Tokens file to append to; created if missing
        #[arg(long, value_name = "FILE", env = "PEERAGE_TOKENS_FILE", hide_env_values = true)]
        #[arg(value_parser = home::parser())]
        tokens_file: PathBuf,
    },
    /// List the names, roles and scopes of the tokens in a file
    List {
        /// File to read
        #[arg(long, value_name = "FILE", env = "PEERAGE_TOKENS_FILE", hide_env_values = true)]
        #[arg(value_parser = home::parser())]
        tokens_file: PathBuf,
    },
}

/// The flags that limit a token.
#[derive(Args, Debug, Default)]
struct ScopeFlags {
    /// Limit the token to this bucket; Redis database 1 is db1
    #[arg(long, value_name = "NAME")]
    bucket: Vec<String>,
    /// Limit the token to keys that begin with this; without --bucket, in the default bucket
    #[arg(long, value_name = "PREFIX")]
    prefix: Vec<String>,
    /// Limit the token to this channel; a final * stands for any ending
    #[arg(long, value_name = "NAME")]
    channel: Vec<String>,
}

/// Values of `--role`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum RoleWord {
    /// Read keys and cluster status
    Read,
    /// Read, write and delete keys
    Write,
    /// All commands, including those added by later versions
    Admin,
}

impl TokenCommand {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        match &self.what {
            What::Create { name, role, scope, tokens_file } => {
                let role = match role {
                    RoleWord::Read => Role::Read,
                    RoleWord::Write => Role::Write,
                    RoleWord::Admin => Role::Admin,
                };
                let token = create(name, role, scope, tokens_file)?;
                print(&format!("{token}\n"))?;
                eprintln!(
                    "the token is shown only once; {} stores its hash",
                    tokens_file.display()
                );
                Ok(())
            }
            What::List { tokens_file } => {
                let tokens = read(tokens_file)?;
                let lines = tokens.grants().zip(tokens.scopes()).map(|(grant, scope)| {
                    format!("{} {}{}\n", grant.role, grant.name, line_end(scope))
                });
                print(&lines.collect::<String>())
            }
        }
    }
}

impl ScopeFlags {
    fn parse(&self) -> Result<Option<AccessScope>, &'static str> {
        let flags =
            [("bucket", &self.bucket), ("prefix", &self.prefix), ("channel", &self.channel)];
        let mut words = Vec::new();
        for (label, values) in flags {
            words.extend(values.iter().map(|value| format!("{label}={value}")));
        }
        let scope = AccessScope::parse(&words.iter().map(String::as_str).collect::<Vec<_>>())?;
        // Nodes read the encoded form, which may be longer.
        AccessScope::parse(&line_end(scope.as_ref()).split_whitespace().collect::<Vec<_>>())
    }
}

/// What follows the name of a token in its line.
fn line_end(scope: Option<&AccessScope>) -> String {
    scope.map(|scope| format!(" {scope}")).unwrap_or_default()
}

/// Loads the configured tokens file, if any.
pub(in crate::cli) fn load(config: &Config) -> Result<Option<Tokens>, Failure> {
    let Some(path) = &config.tokens_file else { return Ok(None) };
    let tokens = read(path)?;
    if tokens.is_empty() {
        let text = format!(
            "{} contains no tokens, so no client could authenticate; add one with `peerage token \
             create NAME --tokens-file {0}`",
            path.display()
        );
        return Err(Failure::Usage(text));
    }
    Ok(Some(tokens))
}

/// The token that the data commands present: from `file`, or else from the environment.
pub(in crate::cli) fn to_show(file: Option<&Path>) -> Result<Option<String>, Failure> {
    let text = match file {
        Some(path) => Some(read_token(path)?),
        None => std::env::var(VARIABLE).ok(),
    };
    Ok(text.map(|text| text.trim().to_owned()).filter(|token| !token.is_empty()))
}

/// The one token in a client's file. A single line is never a comment.
fn read_token(path: &Path) -> Result<String, Failure> {
    let text = super::secret::read_private(path)?;
    let mut lines: Vec<&str> =
        text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    if lines.len() > 1 {
        lines.retain(|line| !line.starts_with('#'));
    }
    if lines.len() > 1 {
        let (path, count) = (path.display(), lines.len());
        return Err(Failure::Usage(format!("{path} has {count} tokens; keep only the one to use")));
    }
    Ok(lines.concat())
}

pub(in crate::cli) fn generate() -> Result<String, Failure> {
    Ok(URL_SAFE_NO_PAD.encode(random()?))
}

fn create(name: &str, role: Role, scope: &ScopeFlags, path: &Path) -> Result<String, Failure> {
    if !is_name(name) {
        let text = "a token name must be 1 to 64 visible ASCII characters, without spaces";
        return Err(Failure::Usage(String::from(text)));
    }
    let scope =
        scope.parse().map_err(|why| Failure::Usage(format!("{why}; no token was added")))?;
    let known = if path.exists() { read(path)? } else { Tokens::default() };
    if known.grants().any(|grant| grant.name == name) {
        let text = format!("{} already has a token named {name}", path.display());
        return Err(Failure::Usage(text));
    }
    let token = generate()?;
    let line = Grant::of(&token, role, name).line() + &line_end(scope.as_ref());
    text_file::append_line(path, &line)
        .map_err(|error| Failure::Failed(format!("cannot write {}: {error}", path.display())))?;
    Ok(token)
}

fn read(path: &Path) -> Result<Tokens, Failure> {
    read_with(path, None)
}

/// The tokens of a file, and perhaps one more.
pub(in crate::cli) fn read_with(path: &Path, more: Option<&Grant>) -> Result<Tokens, Failure> {
    let text = text_file::read(path, text_file::BYTES_MAX)
        .map_err(|error| Failure::Usage(format!("cannot read {}: {error}", path.display())))?;
    let lines: Vec<_> = text.lines().map(without_comment).chain(more.map(Grant::line)).collect();
    Tokens::parse(&lines.join("\n")).map_err(|bad| {
        Failure::Usage(format!("{} is not a valid tokens file: {bad}", path.display()))
    })
}

/// Drops a comment after the name, which is the third word and may itself begin with `#`.
fn without_comment(line: &str) -> String {
    let words = line.split_whitespace().enumerate();
    let words = words.take_while(|(index, word)| *index < 3 || !word.starts_with('#'));
    words.map(|(_, word)| word).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_added_under_its_name_and_only_its_digest_is_kept() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("tokens");
        let unlimited = ScopeFlags::default();
        let token = create("app", Role::Write, &unlimited, &path).unwrap();
        let other = create("report", Role::Read, &unlimited, &path).unwrap();
        assert_ne!(token, other);
        assert_eq!(token.len(), 43);
        let text = std::fs::read_to_string(&path).unwrap();
        assert!(!text.contains(&token));
        let grants: Vec<Grant> = read(&path).unwrap().grants().cloned().collect();
        assert_eq!(grants[0], Grant::of(&token, Role::Write, "app"));
        assert_eq!(grants[1], Grant::of(&other, Role::Read, "report"));
        for name in ["app", "", "a b"] {
            assert_eq!(
                create(name, Role::Read, &unlimited, &path).unwrap_err().code(),
                2,
                "{name}"
            );
        }
    }

    #[test]
    fn a_file_without_tokens_or_with_a_wrong_line_is_refused_by_name() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("tokens");
        let config = Config { tokens_file: Some(path.clone()), ..Config::default() };
        assert!(load(&config).unwrap_err().to_string().contains("cannot read"));
        std::fs::write(&path, "# none yet\n").unwrap();
        assert!(load(&config).unwrap_err().to_string().contains("contains no tokens"));
        std::fs::write(&path, "\nnonsense\n").unwrap();
        let failure = load(&config).unwrap_err();
        assert_eq!(failure.code(), 2);
        assert!(failure.to_string().contains("line 2"), "{failure}");
        assert_eq!(load(&Config::default()).unwrap(), None);
    }
}
