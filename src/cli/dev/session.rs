//! Reads the lines of the prompt, from a terminal or a pipe, and prints their results as text or
//! as one JSON object each.
//!
//! # Scripting the prompt
//!
//! With `-o json`, `dev` prints one object when it is ready and one for each line of input. Each
//! has `ok` and `nodes`. A reply adds `output` and the `values` of `get`, or `error` and a `code`:
//! `not_understood`, `failed` or `outcome_unknown`. The Python package wraps this as a pytest
//! fixture.

use std::io::{self, BufRead, IsTerminal, Write as _};
use std::sync::Mutex;

use clap::ValueEnum;
use rustyline::DefaultEditor;
use rustyline::error::ReadlineError;
use serde_json::json;

use super::cluster::Cluster;
use super::command_line::CommandLine;
use super::prompt;
use crate::cli::failure::Failure;
use crate::cli::parser::Grammar;

const PROMPT: &str = "dev> ";

/// Values of `--output`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Output {
    /// Human-readable text
    Text,
    /// One JSON object when the cluster is ready, and one for each line of input
    Json,
}

/// Why the prompt ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ended {
    /// The user quit.
    Quit,
    /// Stdin reached end of file.
    EndOfInput,
}

/// Says that the cluster is ready.
pub(super) fn greet(cluster: &Cluster, output: Output) -> Result<(), Failure> {
    print(&match output {
        Output::Text => cluster.banner(),
        Output::Json => format!("{}\n", json!({"ok": true, "nodes": cluster.describe()})),
    })
}

/// Reads and runs commands until there are no more.
pub(super) fn run(
    cluster: &Mutex<Cluster>,
    grammar: Grammar,
    output: Output,
) -> Result<Ended, Failure> {
    if io::stdin().is_terminal() && output == Output::Text {
        run_terminal(cluster, grammar)
    } else {
        run_script(cluster, grammar, output)
    }
}

fn run_terminal(cluster: &Mutex<Cluster>, grammar: Grammar) -> Result<Ended, Failure> {
    let failed = |error: ReadlineError| Failure::Failed(format!("terminal error: {error}"));
    let mut editor = DefaultEditor::new().map_err(failed)?;
    let mut command_line = CommandLine::new(grammar);
    loop {
        match editor.readline(PROMPT) {
            Ok(line) => {
                // Run the line even if it cannot be added to the history.
                let _ = editor.add_history_entry(&line);
                match prompt::execute(cluster, &mut command_line, &line) {
                    Ok(None) => return Ok(Ended::Quit),
                    Ok(Some(reply)) => print(&reply.text)?,
                    Err(failure) => print(&format!("{failure}\n"))?,
                }
            }
            Err(ReadlineError::Interrupted) => print("(quit stops the cluster)\n")?,
            Err(ReadlineError::Eof) => return Ok(Ended::Quit),
            Err(error) => return Err(failed(error)),
        }
    }
}

/// Runs every line, and then fails if any was not understood.
fn run_script(
    cluster: &Mutex<Cluster>,
    grammar: Grammar,
    output: Output,
) -> Result<Ended, Failure> {
    let (mut ended, mut mistakes) = (Ended::EndOfInput, Vec::new());
    let mut command_line = CommandLine::new(grammar);
    for (line, number) in io::stdin().lock().lines().zip(1_u64..) {
        let line = line.map_err(|error| Failure::Failed(format!("cannot read stdin: {error}")))?;
        let line = line.trim_start_matches('\u{feff}');
        if output == Output::Text && !line.trim().is_empty() {
            print(&format!("{PROMPT}{line}\n"))?;
        }
        let result = prompt::execute(cluster, &mut command_line, line);
        let nodes = cluster.lock().expect("no command panics").describe();
        if let Err(Failure::Usage(why)) = &result {
            mistakes.push(format!("stdin:{number}: {why}"));
        }
        let quits = matches!(result, Ok(None));
        print(&match (output, result.map(Option::unwrap_or_default)) {
            (Output::Text, Ok(reply)) => reply.text,
            (Output::Text, Err(failure)) => format!("{failure}\n"),
            (Output::Json, result) => {
                let mut object = to_json(result);
                (object["command"], object["nodes"]) = (line.into(), nodes);
                format!("{object}\n")
            }
        })?;
        if quits {
            ended = Ended::Quit;
            break;
        }
    }
    if mistakes.is_empty() {
        return Ok(ended);
    }
    Err(Failure::Usage(format!("{}\n  only the other lines were run", mistakes.join("\n"))))
}

fn to_json(result: Result<prompt::Reply, Failure>) -> serde_json::Value {
    match result {
        Ok(reply) => json!({"ok": true, "output": reply.text.trim_end(), "values": reply.values}),
        Err(failure) => {
            let code = match failure {
                Failure::Usage(_) => "not_understood",
                Failure::Unknown(_) => "outcome_unknown",
                Failure::Failed(_) | Failure::Damaged(_) | Failure::OutputClosed => "failed",
            };
            json!({"ok": false, "code": code, "error": failure.to_string()})
        }
    }
}

/// Writes to stdout and flushes.
fn print(words: &str) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    let written = out.write_all(words.as_bytes()).and_then(|()| out.flush());
    written.map_err(Failure::output)
}
