//! Runs commands of the command line for the prompt, each in a child process.
//!
//! The child gets the addresses and credentials of the local cluster, and none of the variables
//! that could point it at another one.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, Read};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use clap::ArgMatches;
use serde::Deserialize;

use super::prompt::Reply;
use crate::cli::data::keys::{CONTEXT_LABEL, NOT_FOUND};
use crate::cli::failure::Failure;
use crate::cli::output::text;
use crate::cli::parser::{self, Grammar};

/// Stands for the context of the last `get --siblings` of a key, as in a scenario.
const LAST_READ: &str = "last_read";
/// The commands that print no table on a terminal.
const WITHOUT_TABLE: [&str; 7] = ["set", "del", "incr", "append", "bulk", "outcome", "export"];
/// The default limit of `cluster wait`, during which nobody can end a fault at the prompt.
const WAIT_LIMIT: &str = "--timeout=60";

/// The environment variables that lead a command to the cluster.
pub(super) type Variables = Vec<(&'static str, OsString)>;

pub(super) struct CommandLine {
    pub(super) grammar: Grammar,
    /// Looked up at the start, because the path is lost once the binary is rebuilt.
    program: io::Result<PathBuf>,
    /// The context of the last read with siblings, by bucket and key.
    contexts: BTreeMap<(String, String), String>,
}

/// A row of `get` in JSON.
#[derive(Deserialize)]
struct Row {
    value: String,
    encoding: Option<String>,
    siblings: Option<u64>,
    context: Option<String>,
}

impl CommandLine {
    pub(super) fn new(grammar: Grammar) -> Self {
        Self { grammar, program: std::env::current_exe(), contexts: BTreeMap::new() }
    }

    pub(super) fn run(
        &mut self,
        mut arguments: Vec<String>,
        variables: Result<Variables, Failure>,
    ) -> Result<Reply, Failure> {
        let matches = match self.grammar.matches(&arguments) {
            Ok(matches) => matches,
            Err(help) if help.exit_code() == 0 => return Ok(Reply::from(help.to_string())),
            Err(error) => return Err(Failure::Usage(error.to_string().trim_end().to_owned())),
        };
        let (name, options) = parser::innermost(&matches);
        check_fits_prompt(&name, options, &arguments)?;
        if name == "cluster wait" && given(options, "timeout").is_none() {
            arguments.push(String::from(WAIT_LIMIT));
        }
        self.fill_in_context(options, &mut arguments)?;
        let mut variables = variables?;
        if name == "get" {
            return self.get(options, &arguments, variables);
        }
        if !WITHOUT_TABLE.contains(&name.as_str()) {
            variables.push(("PEERAGE_OUTPUT", "table".into()));
        }
        self.output(&arguments, variables).map(Reply::from)
    }

    /// Prints values as the short form of `get` does, and remembers their context.
    fn get(
        &mut self,
        options: &ArgMatches,
        arguments: &[String],
        mut variables: Variables,
    ) -> Result<Reply, Failure> {
        if given(options, "output").is_some() {
            return self.output(arguments, variables).map(Reply::from);
        }
        variables.push(("PEERAGE_OUTPUT", "jsonl".into()));
        let (mut reply, mut context) = (Reply::default(), None);
        let printed = match self.output(arguments, variables) {
            Err(Failure::Failed(why)) if why.contains(NOT_FOUND) => {
                context = why.rsplit_once(CONTEXT_LABEL).map(|(_, token)| token.to_owned());
                reply.add_value(None, 0);
                why.rsplit_once('\n').map(|(warnings, _)| warnings.to_owned()).unwrap_or_default()
            }
            output => output?,
        };
        let (rows, notes): (Vec<_>, Vec<_>) =
            printed.lines().partition(|line| line.starts_with('{'));
        for line in rows {
            let row: Row = serde_json::from_str(line)
                .map_err(|error| Failure::unreadable(error.to_string()))?;
            let value = match row.encoding {
                Some(_) => text::from_base64(&row.value).unwrap_or_default(),
                None => row.value.into_bytes(),
            };
            reply.add_value(Some(&value), row.siblings.unwrap_or(1));
            context = row.context;
        }
        if context.is_some() && reply.values.len() > 1 {
            reply.text.push_str("(siblings; a set with --context last_read replaces them)\n");
        }
        self.contexts.extend(context.map(|context| (bucket_and_key(options), context)));
        reply.text.extend(notes.into_iter().flat_map(|note| [note, "\n"]));
        Ok(reply)
    }

    /// Replaces the words that scenarios have for a context by its token.
    fn fill_in_context(
        &self,
        options: &ArgMatches,
        arguments: &mut [String],
    ) -> Result<(), Failure> {
        let key = bucket_and_key(options);
        let has_several_keys =
            matches!(options.try_get_raw("keys"), Ok(Some(keys)) if keys.len() > 1);
        for (id, flag) in [("context", "--context"), ("version", "--if-match")] {
            let token = match given(options, id).as_deref() {
                Some("empty") => "",
                Some(LAST_READ) if has_several_keys => {
                    let why = "a context belongs to one key; nothing was deleted";
                    return Err(Failure::Usage(String::from(why)));
                }
                Some(LAST_READ) => self.contexts.get(&key).ok_or_else(|| {
                    let read = format!("get {} --siblings", key.1);
                    Failure::Failed(format!(
                        "{LAST_READ} needs `{read}` first; nothing was applied"
                    ))
                })?,
                Some(_) | None => continue,
            };
            match arguments.iter().position(|word| word.split('=').next() == Some(flag)) {
                Some(index) if arguments[index] == flag => arguments[index + 1] = token.into(),
                Some(index) => arguments[index] = format!("{flag}={token}"),
                None => {}
            }
        }
        Ok(())
    }

    /// Runs the command, and returns its stdout and stderr in the order of their lines.
    fn output(&self, arguments: &[String], variables: Variables) -> Result<String, Failure> {
        let failed = |error: &io::Error| Failure::Failed(format!("cannot run peerage: {error}"));
        let inherited = std::env::vars_os()
            .filter(|(name, _)| !name.as_encoded_bytes().starts_with(b"PEERAGE_"));
        let mut command = Command::new(self.program.as_ref().map_err(failed)?);
        command.args(arguments).env_clear().envs(inherited).envs(variables).stdin(Stdio::null());
        let (code, printed) = capture(command).map_err(|error| failed(&error))?;
        let failure = match code {
            Some(0) => return Ok(printed),
            Some(1) => Failure::Failed,
            Some(2) => Failure::Usage,
            Some(_) => Failure::Unknown,
            None => return Err(Failure::Unknown("interrupted; the outcome is unknown".into())),
        };
        Err(failure(printed.trim_start_matches("peerage: ").trim_end().to_owned()))
    }
}

/// The exit code of a process, and its output as whole lines.
fn capture(mut command: Command) -> io::Result<(Option<i32>, String)> {
    let ((mut reader, writer), mut bytes) = (io::pipe()?, Vec::new());
    let mut child = command.stdout(writer.try_clone()?).stderr(writer).spawn()?;
    // The pipe ends only once this process has closed its writers too.
    drop(command);
    let result = reader.read_to_end(&mut bytes);
    let code = child.wait()?.code();
    if result? > 0 && !bytes.ends_with(b"\n") {
        bytes.push(b'\n');
    }
    Ok((code, String::from_utf8_lossy(&bytes).into_owned()))
}

/// Refuses a command that would keep the prompt for long, or that needs a pipe.
fn check_fits_prompt(name: &str, options: &ArgMatches, words: &[String]) -> Result<(), Failure> {
    let is_on = |id| given(options, id).as_deref() == Some("true");
    let group = name.split(' ').next().unwrap_or_default();
    let why = if matches!(name, "watch" | "backup follow") && !is_on("once") {
        "never ends without --once"
    } else if matches!(group, "serve" | "dev" | "bench" | "sim") || is_on("follow") {
        "would block the prompt"
    } else if words.iter().any(|word| word == "-") {
        "has no pipe for - here"
    } else {
        return Ok(());
    };
    Err(Failure::Usage(format!("`peerage {name}` {why}; run it in another terminal")))
}

/// The first value of an argument, if the command has that argument.
fn given(options: &ArgMatches, id: &str) -> Option<String> {
    Some(options.try_get_raw(id).ok()??.next()?.to_string_lossy().into_owned())
}

fn bucket_and_key(options: &ArgMatches) -> (String, String) {
    let bucket = given(options, "bucket");
    let key = given(options, "key").or_else(|| given(options, "keys"));
    (bucket.unwrap_or_else(|| peerage_core::hash::DEFAULT_BUCKET.into()), key.unwrap_or_default())
}
