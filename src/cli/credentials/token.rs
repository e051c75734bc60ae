//! Client authentication tokens: `peerage token` creates, lists and revokes them, `serve` loads
//! their digests, and the data commands present one. A token is printed only when it is created;
//! nodes store only its SHA-256.
//!
//! A start refuses a file with an invalid line. A revocation and a reload skip that line, so that
//! no mistake elsewhere in the file keeps a token alive.

use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use clap::{Args, Subcommand, ValueEnum};
use peerage_core::api::access::scope::AccessScope;
use peerage_core::api::{Grant, Role, Tokens, is_name};
use peerage_core::config::Config;

use super::secret::{print, random, shown};
use crate::cli::failure::Failure;
use crate::cli::host;
use crate::cli::settings::{home, text_file};
use crate::tools::output_file::{Draft, Kind, PRIVATE, Replace};

/// Environment variable that holds the token for the data commands.
pub(in crate::cli) const VARIABLE: &str = "PEERAGE_TOKEN";
/// An edit keeps every other line, and its command checks the whole file.
const TOKENS_FILE: Kind =
    Kind { name: "a tokens file", matches: |_| true, mode: PRIVATE, is_shared: true };

/// Arguments of `token`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
A node started with --tokens-file requires clients to authenticate: AUTH TOKEN or HELLO 3 AUTH NAME
TOKEN over RESP, {\"cmd\":\"AUTH\",\"token\":TOKEN} over newline-JSON, and PEERAGE_TOKEN or
--token-file for peerage commands. Give every node the same file. Nodes read it at startup and on
SIGHUP, so after `create` or `revoke`, copy it to every node and send each SIGHUP.

--bucket, --prefix and --channel limit a token to what they name. Each may be repeated. In a prefix
or channel, %20 is a space, %25 a percent sign, and so on for any byte.

Examples:
  peerage token create app --tokens-file tokens                a token that can read and write
  peerage token create report --role read --tokens-file tokens
  peerage token create shop --prefix shop: --channel 'shop.*' --tokens-file tokens
  peerage token list --tokens-file tokens
  peerage token revoke shop --tokens-file tokens
  peerage serve --tokens-file tokens --cluster-secret-file cluster.secret")]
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
        /// Tokens file to add to; created if missing
        #[arg(long, value_name = "FILE", env = "PEERAGE_TOKENS_FILE", hide_env_values = true)]
        #[arg(value_parser = home::parser())]
        tokens_file: PathBuf,
    },
    /// Remove a token from the file; a node refuses it once it has reloaded the file
    Revoke {
        /// Token name, as `peerage token list` shows it
        name: String,
        /// Tokens file to change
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
                let (token, draft) = prepare(name, role, scope, tokens_file)?;
                // A token that nobody has seen would only block its name.
                print(&format!("{token}\n"))?;
                draft.commit()?;
                eprintln!(
                    "the token is shown only once; {} stores its hash",
                    tokens_file.display()
                );
                Ok(())
            }
            What::Revoke { name, tokens_file } => {
                revoke(name, tokens_file)?;
                eprintln!(
                    "removed {name} from {}; it still works until you copy the file to every node \
                     and send each SIGHUP",
                    tokens_file.display()
                );
                if let Some(problem) = read_valid_lines(tokens_file, None)?.1 {
                    eprintln!("warning: {problem}");
                }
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
    if tokens.is_empty() { Err(Failure::Usage(no_tokens(path))) } else { Ok(Some(tokens)) }
}

fn no_tokens(path: &Path) -> String {
    format!(
        "{} contains no tokens, so no client can authenticate; add one with `peerage token create \
         NAME --tokens-file {0}`",
        path.display()
    )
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

/// Adds a token without a scope.
pub(super) fn create_unlimited(name: &str, role: Role, path: &Path) -> Result<String, Failure> {
    let (token, draft) = prepare(name, role, &ScopeFlags::default(), path)?;
    draft.commit().map(|()| token)
}

/// A new token, and the draft of the file that has it.
fn prepare(
    name: &str,
    role: Role,
    scope: &ScopeFlags,
    path: &Path,
) -> Result<(String, Draft), Failure> {
    if !is_name(name) {
        let text = "a token name must be 1 to 64 visible ASCII characters, without spaces";
        return Err(Failure::Usage(String::from(text)));
    }
    let scope =
        scope.parse().map_err(|why| Failure::Usage(format!("{why}; no token was added")))?;
    let draft = begin_edit(path)?;
    let mut text = if path.exists() { read_text(path)? } else { String::new() };
    if parse(path, &text, None)?.grants().any(|grant| grant.name == name) {
        let text = format!("{} already has a token named {name}", path.display());
        return Err(Failure::Usage(text));
    }
    let token = generate()?;
    if !text.is_empty() && !text.ends_with('\n') {
        text.push('\n');
    }
    text.extend([&Grant::of(&token, role, name).line(), &line_end(scope.as_ref()), "\n"]);
    draft.write_all(text.as_bytes())?;
    Ok((token, draft))
}

/// Removes the lines with this name, and any other line of the same token.
fn revoke(name: &str, path: &Path) -> Result<(), Failure> {
    let draft = begin_edit(path)?;
    let text = read_text(path)?;
    let digest_of = |line: &str| line.split_whitespace().next().map(str::to_ascii_lowercase);
    let is_named = |line: &&str| {
        !line.trim_start().starts_with('#') && line.split_whitespace().nth(2) == Some(name)
    };
    let mut digests: Vec<String> = text.lines().filter(is_named).filter_map(digest_of).collect();
    // Prose is no token, whatever its third word is.
    digests.retain(|it| it.len() == 64 && it.bytes().all(|byte| byte.is_ascii_hexdigit()));
    if digests.is_empty() {
        // The name is not repeated, because the token itself may have been given.
        return Err(Failure::Failed(format!(
            "{} has no token of that name, so nothing was revoked; `peerage token list` shows the \
             names",
            path.display()
        )));
    }
    let is_kept = |line: &&str| digest_of(line).is_none_or(|digest| !digests.contains(&digest));
    draft.write_all(text.split_inclusive('\n').filter(is_kept).collect::<String>().as_bytes())?;
    draft.commit()
}

/// Takes the lock, so that no concurrent edit can bring a revoked token back.
fn begin_edit(path: &Path) -> Result<Draft, Failure> {
    let draft = Draft::begin(&host::system(), path, &TOKENS_FILE, Replace::OwnKindOnly)?;
    if draft.is_stream() {
        return Err(Failure::Usage(format!("{} is not a regular file", path.display())));
    }
    Ok(draft)
}

fn read(path: &Path) -> Result<Tokens, Failure> {
    read_with(path, None)
}

/// The tokens of a file, and perhaps one more.
pub(in crate::cli) fn read_with(path: &Path, more: Option<&Grant>) -> Result<Tokens, Failure> {
    parse(path, &read_text(path)?, more)
}

/// The same for a running node: the tokens of the valid lines, and why a start would fail.
pub(in crate::cli) fn read_valid_lines(
    path: &Path,
    more: Option<&Grant>,
) -> Result<(Tokens, Option<String>), Failure> {
    let (tokens, bad) = Tokens::parse_valid_lines(&significant(&read_text(path)?, more));
    let bad = bad.map(|bad| format!("invalid lines of {} grant nothing: {bad}", path.display()));
    let problem = bad.or_else(|| tokens.is_empty().then(|| no_tokens(path)));
    Ok((tokens, problem))
}

fn read_text(path: &Path) -> Result<String, Failure> {
    text_file::read_lossy(path, text_file::BYTES_MAX)
        .map_err(|error| Failure::Usage(format!("cannot read {}: {error}", shown(path))))
}

fn parse(path: &Path, text: &str, more: Option<&Grant>) -> Result<Tokens, Failure> {
    Tokens::parse(&significant(text, more)).map_err(|bad| {
        Failure::Usage(format!("{} is not a valid tokens file: {bad}", path.display()))
    })
}

/// The lines without their comments, and perhaps one more.
fn significant(text: &str, more: Option<&Grant>) -> String {
    text.lines().map(without_comment).chain(more.map(Grant::line)).collect::<Vec<_>>().join("\n")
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
        let token = create_unlimited("app", Role::Write, &path).unwrap();
        let other = create_unlimited("report", Role::Read, &path).unwrap();
        assert_ne!(token, other);
        assert_eq!(token.len(), 43);
        let text = std::fs::read_to_string(&path).unwrap();
        assert!(!text.contains(&token));
        let grants: Vec<Grant> = read(&path).unwrap().grants().cloned().collect();
        assert_eq!(grants[0], Grant::of(&token, Role::Write, "app"));
        assert_eq!(grants[1], Grant::of(&other, Role::Read, "report"));
        for name in ["app", "", "a b"] {
            assert_eq!(create_unlimited(name, Role::Read, &path).unwrap_err().code(), 2, "{name}");
        }
    }

    #[test]
    fn a_revocation_removes_every_line_of_its_token_and_nothing_else() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("tokens");
        let [shop, other] = ["a", "b"].map(|digit| digit.repeat(64));
        let kept = format!("# the shop\nask the shop\n{other} read shop2 prefix=shop # shop\n");
        let copy = shop.to_uppercase();
        std::fs::write(&path, format!("{copy} admin copy\n{kept}{shop} write shop")).unwrap();
        revoke("shop", &path).unwrap();
        assert_eq!(revoke("shop", &path).unwrap_err().code(), 1);
        assert_eq!(std::fs::read_to_string(&path).unwrap(), kept);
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
