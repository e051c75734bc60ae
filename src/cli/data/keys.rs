//! `get`, `set`, `del` and `mget`: single keys.

use std::ffi::OsString;
use std::io::{self, IsTerminal, Read, Write};
use std::path::PathBuf;

use clap::Args;
use peerage_client::{Answer, Call};
use peerage_core::api::collection::{self};
use peerage_core::limits;

use super::argument;
use super::conditional::{DelCondition, SetCondition, show_previous};
use super::request_id::IdFlag;
use crate::cli::client::{Client, ClientFlags, ReadFlags, WriteFlags};
use crate::cli::failure::Failure;
use crate::cli::output::{Cell, Format, Printer, text};
use crate::tools::parts::{self, Limits, Part, Upload};

/// Follows the key in the error of `get`. `peerage dev` reads it from a child process.
pub(crate) const NOT_FOUND: &str = ": key not found";
/// Precedes the context at the end of that error.
pub(crate) const CONTEXT_LABEL: &str = "; its context is ";

/// Arguments of `get`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Examples:
  peerage get user:1                        print the raw value
  peerage get photo > photo.jpg             no newline is added unless stdout is a terminal
  peerage get user:1 --siblings -o json     all concurrent values, and the context for `set`
  peerage get user:1 --level all            succeed only if every replica answers

Without --output, prints only the value. Exit code 1 if the key does not exist.
A collection above 32 MiB is printed in parts, one on each line or row; `set --type` reads those.")]
pub(crate) struct Get {
    /// Key to read
    key: OsString,
    /// Show all siblings (concurrent values) and the causal context that supersedes them
    #[arg(long)]
    siblings: bool,
    /// KEY is in base64
    #[arg(long)]
    base64: bool,
    #[command(flatten)]
    level: ReadFlags,
    #[command(flatten)]
    client: ClientFlags,
}

/// Arguments of `set`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Examples:
  peerage set user:1 Ada
  peerage set photo --value-file photo.jpg
  date | peerage set now -                  read the value from stdin, including its newline
  peerage set user:1 Ada --context TOKEN    replace only the values that `get --siblings` returned
  peerage set user:1 Bob --context ''       an empty context: the value becomes a sibling
  peerage set user:1 Ada --level all        durable on every replica before it is acknowledged
  peerage set session token --ttl 30        expire in 30 seconds
  peerage set tags '[\"a\",\"b\"]' --type set   a set; a hash is a JSON object
  peerage set lock me --if-absent --ttl 30  take a lock; exit code 1 if it is held
  peerage set user:1 Bob --if-match TOKEN   compare-and-set, with the context of `get --siblings`

Without --context, the write replaces all values that the coordinating replica has.
In a bucket with --allow-mult, it becomes their sibling.
Exit codes: 1 not applied, 3 outcome unknown.")]
pub(crate) struct Set {
    /// Key to write
    key: OsString,
    /// Value to write; - reads stdin
    #[arg(allow_hyphen_values = true, required_unless_present = "value_file")]
    value: Option<OsString>,
    /// Read the value from this file
    #[arg(long, value_name = "FILE", conflicts_with = "value")]
    value_file: Option<PathBuf>,
    /// Causal context from an earlier read; the write supersedes the values that it covers
    #[arg(long, value_name = "TOKEN", allow_hyphen_values = true)]
    context: Option<String>,
    /// Time to live in seconds, with up to three decimals [default: no expiry]
    #[arg(long, value_name = "SECONDS", value_parser = argument::seconds)]
    ttl: Option<String>,
    /// Store VALUE as a collection or a document, in JSON as `get` prints one [default: string]
    #[arg(long = "type", value_name = "TYPE")]
    #[arg(value_parser = ["string", "hash", "set", "list", "zset", "stream", "ReJSON-RL"])]
    kind: Option<String>,
    #[command(flatten)]
    condition: SetCondition,
    /// Print the value that was replaced (GETSET)
    #[arg(long)]
    get: bool,
    /// KEY and VALUE are in base64
    #[arg(long)]
    base64: bool,
    #[command(flatten)]
    id: IdFlag,
    #[command(flatten)]
    level: WriteFlags,
    #[command(flatten)]
    client: ClientFlags,
}

/// Arguments of `del`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Examples:
  peerage del user:1
  peerage del user:1 user:2 user:3          delete one by one, not atomically
  peerage del user:1 --context TOKEN        delete only the values that `get --siblings` returned
  peerage del lock --if-value me            release a lock; exit code 1 if it has another holder

Deleting a key that does not exist is not an error.
Exit code 1: the key named in the message was not deleted, but the keys before it were.")]
pub(crate) struct Del {
    /// Keys to delete
    #[arg(required = true)]
    keys: Vec<OsString>,
    /// Causal context from an earlier read; only the values that it covers are deleted
    #[arg(long, value_name = "TOKEN", allow_hyphen_values = true)]
    context: Option<String>,
    #[command(flatten)]
    condition: DelCondition,
    /// Print the value that was deleted (GETDEL); takes one key
    #[arg(long)]
    get: bool,
    /// Keys are in base64
    #[arg(long)]
    base64: bool,
    #[command(flatten)]
    id: IdFlag,
    #[command(flatten)]
    level: WriteFlags,
    #[command(flatten)]
    client: ClientFlags,
}

/// Arguments of `mget`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Examples:
  peerage mget user:1 user:2
  peerage mget user:1 user:2 -o csv

At the default level, the keys are read at one instant.
A missing key has no value (null in JSON) and is not an error.")]
pub(crate) struct Mget {
    /// Keys to read
    #[arg(required = true)]
    keys: Vec<OsString>,
    /// Keys are in base64
    #[arg(long)]
    base64: bool,
    #[command(flatten)]
    level: ReadFlags,
    #[command(flatten)]
    client: ClientFlags,
}

impl Get {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let key = argument::bytes(&self.key, self.base64)?;
        let call = if self.siblings {
            Call::siblings(&key)
        } else {
            Call::get(&key).json("summarize", "true")
        };
        let mut client = self.client.client()?;
        let answer = client.call(&self.level.apply(call))?;
        if let Some(bytes) = answer.number("bytes") {
            return self.show_large(&mut client, (&key, bytes), &answer);
        }
        if self.siblings { self.show_siblings(&key, &answer) } else { self.show(key, &answer) }
    }

    fn show(&self, key: Vec<u8>, answer: &Answer) -> Result<(), Failure> {
        let Some(value) = answer.bytes("value").map_err(Failure::unreadable)? else {
            return Err(not_found(&key));
        };
        let siblings = answer.number("siblings").unwrap_or(1);
        let Some(format) = self.client.output else {
            write_value(&value)?;
            if siblings > 1 {
                eprintln!("peerage: one of {siblings} concurrent values; see `get --siblings`");
            }
            return Ok(());
        };
        let mut printer = Printer::new(format, &["key", "value", "siblings"], io::stdout().lock());
        let row = [Cell::Bytes(key), Cell::Bytes(value), Cell::Number(siblings)];
        printer.row(&row).and_then(|()| printer.end()).map_err(Failure::output)?;
        Ok(())
    }

    fn show_large(
        &self,
        client: &mut Client,
        (key, bytes): (&[u8], u64),
        answer: &Answer,
    ) -> Result<(), Failure> {
        let siblings = Cell::Number(answer.number("siblings").unwrap_or(1));
        let columns = &["key", "value", "siblings"];
        let mut printer =
            self.client.output.map(|format| Printer::new(format, columns, io::stdout()));
        let print = |part: Part, mut value: Vec<u8>| match &mut printer {
            // A table stays in memory, and shows only the start of a value.
            Some(_) if !part.is_first() && self.client.output == Some(Format::Table) => Ok(()),
            Some(printer) => {
                let row = [Cell::Bytes(key.to_vec()), Cell::Bytes(value), siblings.clone()];
                printer.row(&row).map_err(Failure::output)
            }
            None => {
                value.extend((part != Part::ONLY && !io::stdout().is_terminal()).then_some(b'\n'));
                write_value(&value)
            }
        };
        if !parts::show(client, (key, bytes), &|call| self.level.apply(call), print)? {
            return Err(not_found(key));
        }
        printer.map_or(Ok(0), Printer::end).map(drop).map_err(Failure::output)
    }

    fn show_siblings(&self, key: &[u8], answer: &Answer) -> Result<(), Failure> {
        let values = answer.values().map_err(Failure::unreadable)?;
        let context = answer.text("context").unwrap_or_default();
        let absent = values.is_empty();
        let format = self.client.format();
        let mut printer =
            Printer::new(format, &["key", "sibling", "value", "context"], io::stdout().lock());
        for (number, value) in (1..).zip(values) {
            let row = [
                Cell::Bytes(key.to_vec()),
                Cell::Number(number),
                Cell::Bytes(value),
                Cell::Text(context.clone()),
            ];
            printer.row(&row).map_err(Failure::output)?;
        }
        printer.end().map_err(Failure::output)?;
        if absent {
            let text = text::printable_cut(key, 60);
            let words = format!("{text}{NOT_FOUND}{CONTEXT_LABEL}{context}");
            return Err(Failure::Failed(words));
        }
        Ok(())
    }
}

impl Set {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let key = argument::bytes(&self.key, self.base64)?;
        let (argument, file) = (self.value.as_ref(), self.value_file.as_ref());
        let is_plain = !self.get
            && self.context.is_none()
            && !self.condition.is_given()
            && !self.id.is_given();
        let value = if let Some(kind) = self.kind.as_ref().filter(|it| is_plain && *it != "string")
        {
            let (mut source, name) = argument::source(argument, file, self.base64)?;
            let mut read = || {
                let (mut text, most) = (Vec::new(), limits::VALUE_BYTES_CEILING as u64 + 1);
                let result = source.by_ref().take(most).read_to_end(&mut text).map(|_| text);
                result.map_err(|error| Failure::Failed(format!("cannot read {name}: {error}")))
            };
            let (mut text, mut client) = (read()?, self.client.client()?);
            let limits = Limits::of(&mut client)?;
            if limits.needs_parts(self.client.bucket.as_deref(), kind, &text) {
                let address = |call| self.with_ttl(self.level.apply(call));
                let mut upload = Upload::new(
                    &client.host,
                    (self.client.bucket.as_deref(), &key),
                    kind,
                    &limits,
                )?;
                while !text.is_empty() {
                    upload.write(&mut client, &text, &address)?;
                    text = read()?;
                }
                let answer = upload.finish(&mut client, &address)?;
                return show_written(&[(key, "stored", answer)], self.client.output);
            }
            text
        } else {
            argument::value(argument, file, self.base64)?
        };
        let call = with_context(Call::set(&key, &value), self.context.as_deref());
        let call = self.with_ttl(call);
        let call = self
            .kind
            .iter()
            .fold(call, |call, kind| call.text(collection::Kind::field_for(kind), kind));
        let call = self.condition.apply(if self.get { call.previous() } else { call });
        let call = self.id.apply(call)?;
        let answer = self.client.client()?.call(&self.level.apply(call))?;
        if self.get {
            return show_previous(key, &answer, self.client.output);
        }
        show_written(&[(key, "stored", answer)], self.client.output)
    }

    fn with_ttl(&self, call: Call) -> Call {
        self.ttl.iter().fold(call, |call, seconds| call.json("ttl", seconds))
    }
}

impl Del {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let keys = decoded(&self.keys, self.base64)?;
        if self.get && keys.len() > 1 {
            return Err(Failure::Usage(String::from("--get takes one key; nothing was deleted")));
        }
        let mut client = self.client.client()?;
        let mut written = Vec::with_capacity(keys.len());
        let mut ended = Ok(());
        // One request id for all keys, so that a retry of the command deletes none of them twice.
        let id = self.id.id()?;
        for key in keys {
            let call = self.condition.delete(&key, self.base64)?;
            let call = with_context(call, self.context.as_deref()).request_id(id);
            match client.call(&self.level.apply(if self.get { call.previous() } else { call })) {
                Ok(answer) if self.get => return show_previous(key, &answer, self.client.output),
                Ok(answer) => {
                    let done = if answer.claim("deleted") { "deleted" } else { "did not exist" };
                    written.push((key, done, answer));
                }
                Err(failure) => {
                    ended = Err(about(&key, failure));
                    break;
                }
            }
        }
        ended.and(show_written(&written, self.client.output))
    }
}

impl Mget {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let keys = decoded(&self.keys, self.base64)?;
        let mut client = self.client.client()?;
        let mut printer =
            Printer::new(self.client.format(), &["key", "value"], io::stdout().lock());
        for chunk in keys.chunks(limits::PAGE_KEYS_MAX) {
            for (key, value) in chunk.iter().zip(read_many(&mut client, chunk, &self.level)?) {
                let value = value.map_or(Cell::Nothing, Cell::Bytes);
                printer.row(&[Cell::Bytes(key.clone()), value]).map_err(Failure::output)?;
            }
        }
        printer.end().map_err(Failure::output)?;
        Ok(())
    }
}

/// Decodes all keys up front, so that a bad key fails the command before anything is sent.
fn decoded(keys: &[OsString], is_base64: bool) -> Result<Vec<Vec<u8>>, Failure> {
    keys.iter().map(|key| argument::bytes(key, is_base64)).collect()
}

/// The values of `keys`, in their order.
fn read_many(
    client: &mut Client,
    keys: &[Vec<u8>],
    level: &ReadFlags,
) -> Result<Vec<Option<Vec<u8>>>, Failure> {
    let answer = client.call(&level.apply(Call::mget(keys)))?;
    let values = answer.optional_values().map_err(Failure::unreadable)?;
    if values.len() != keys.len() {
        return Err(Failure::Failed(format!(
            "the node returned the wrong number of values ({} instead of {})",
            values.len(),
            keys.len()
        )));
    }
    Ok(values)
}

fn with_context(call: Call, context: Option<&str>) -> Call {
    match context {
        Some(context) => call.text("context", context),
        None => call,
    }
}

/// Prints write results: one sentence each, or rows if a format was requested.
fn show_written(
    written: &[(Vec<u8>, &str, Answer)],
    format: Option<Format>,
) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    let Some(format) = format else {
        for (key, done, answer) in written {
            let durable = answer.acks().map_or_else(String::new, |acks| {
                format!(", durable on {acks} {}", if acks == 1 { "node" } else { "nodes" })
            });
            writeln!(out, "{} {done}{durable}", text::printable_cut(key, 60))
                .map_err(Failure::output)?;
        }
        return Ok(());
    };
    let mut printer = Printer::new(format, &["key", "result", "acks", "context"], out);
    for (key, done, answer) in written {
        let row = [
            Cell::Bytes(key.clone()),
            Cell::Text((*done).to_owned()),
            answer.acks().map_or(Cell::Nothing, Cell::Number),
            answer.text("context").map_or(Cell::Nothing, Cell::Text),
        ];
        printer.row(&row).map_err(Failure::output)?;
    }
    printer.end().map_err(Failure::output)?;
    Ok(())
}

/// Prints a value: raw to a file or pipe, escaped and with a newline on a terminal.
pub(super) fn write_value(value: &[u8]) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    let written = if io::stdout().is_terminal() {
        writeln!(out, "{}", text::printable_lines(value))
    } else {
        out.write_all(value)
    };
    written.and_then(|()| out.flush()).map_err(Failure::output)
}

fn not_found(key: &[u8]) -> Failure {
    Failure::Failed(format!("{}{NOT_FOUND}", text::printable_cut(key, 60)))
}

fn about(key: &[u8], failure: Failure) -> Failure {
    let name = text::printable_cut(key, 60);
    match failure {
        Failure::Failed(words) => Failure::Failed(format!("{name}: {words}")),
        Failure::Damaged(words) => Failure::Damaged(words),
        Failure::Usage(words) => Failure::Usage(format!("{name}: {words}")),
        Failure::Unknown(words) => Failure::Unknown(format!("{name}: {words}")),
        Failure::OutputClosed => Failure::OutputClosed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_names_its_key_and_keeps_its_exit_code() {
        let failure = about(b"k\0", Failure::Unknown(String::from("lost")));
        assert_eq!(failure.code(), 3);
        assert_eq!(failure.to_string(), "k\\u{0}: lost");
    }
}
