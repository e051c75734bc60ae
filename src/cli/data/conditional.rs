//! Conditional writes: `incr`, `append`, and the conditions of `set` and `del`.

use std::ffi::OsString;
use std::io::{self, Write};

use clap::Args;
use peerage_client::{Answer, Call};

use super::argument;
use super::request_id::IdFlag;
use crate::cli::client::{ClientFlags, WriteFlags};
use crate::cli::failure::Failure;
use crate::cli::output::{Cell, Format, Printer};

/// Arguments of `incr`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Examples:
  peerage incr visits                       add 1 and print the new value
  peerage incr stock --by -3
  peerage incr price --by-float 0.25

A missing key counts as 0, and a key keeps its TTL. Needs a majority of the key's replicas.
Exit codes: 1 not applied, 3 outcome unknown.")]
pub(crate) struct Incr {
    /// Key of the counter
    key: OsString,
    /// Integer to add; may be negative
    #[arg(long, value_name = "N", default_value_t = 1, allow_negative_numbers = true)]
    by: i64,
    /// Floating-point number to add instead
    #[arg(long, value_name = "X", conflicts_with = "by", allow_negative_numbers = true)]
    by_float: Option<String>,
    /// KEY is in base64
    #[arg(long)]
    base64: bool,
    #[command(flatten)]
    id: IdFlag,
    #[command(flatten)]
    level: WriteFlags,
    #[command(flatten)]
    client: ClientFlags,
}

/// Arguments of `append`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Examples:
  peerage append log 'started;'             print the new length in bytes
  date | peerage append log -               read the suffix from stdin

A missing key is created, and a key keeps its TTL. Needs a majority of the key's replicas.
Exit codes: 1 not applied, 3 outcome unknown.")]
pub(crate) struct Append {
    /// Key to append to
    key: OsString,
    /// Bytes to append; - reads stdin
    #[arg(allow_hyphen_values = true)]
    value: OsString,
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

/// The conditions of `set`.
#[derive(Args, Debug)]
#[group(multiple = false, conflicts_with = "context")]
pub(super) struct SetCondition {
    /// Write only if the key does not exist (SET NX)
    #[arg(long = "if-absent")]
    absent: bool,
    /// Write only if the key exists (SET XX)
    #[arg(long = "if-present")]
    present: bool,
    /// Write only if the key still holds the version that this context came with
    #[arg(long = "if-match", value_name = "TOKEN", allow_hyphen_values = true)]
    version: Option<String>,
}

/// The conditions of `del`.
#[derive(Args, Debug)]
#[group(multiple = false, conflicts_with = "context")]
pub(super) struct DelCondition {
    /// Delete only if the key still holds the version that this context came with
    #[arg(long = "if-match", value_name = "TOKEN", allow_hyphen_values = true)]
    version: Option<String>,
    /// Delete only if the key holds this value
    #[arg(long = "if-value", value_name = "VALUE", allow_hyphen_values = true)]
    value: Option<OsString>,
}

impl Incr {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let key = argument::bytes(&self.key, self.base64)?;
        let call = match &self.by_float {
            Some(by) => Call::incr_float(&key, by),
            None => Call::incr(&key, self.by),
        };
        let answer = self.client.client()?.call(&self.level.apply(self.id.apply(call)?))?;
        let value = match self.by_float {
            Some(_) => answer.value().map_err(Failure::unreadable)?,
            None => answer.raw("value").map(|raw| raw.get().into()),
        };
        let value = String::from_utf8_lossy(&value.unwrap_or_default()).into_owned();
        show(key, &["key", "value"], value, self.client.output)
    }
}

impl Append {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let key = argument::bytes(&self.key, self.base64)?;
        let call = Call::append(&key, &argument::value(Some(&self.value), None, self.base64)?);
        let answer = self.client.client()?.call(&self.level.apply(self.id.apply(call)?))?;
        let length = answer.number("length").unwrap_or_default();
        show(key, &["key", "length"], length.to_string(), self.client.output)
    }
}

impl SetCondition {
    pub(super) fn is_given(&self) -> bool {
        self.absent || self.present || self.version.is_some()
    }

    pub(super) fn apply(&self, call: Call) -> Call {
        match &self.version {
            Some(token) => call.if_match(token),
            None if self.absent => call.if_absent(),
            None if self.present => call.if_present(),
            None => call,
        }
    }
}

impl DelCondition {
    /// The delete of `key` under this condition, if there is one.
    pub(super) fn delete(&self, key: &[u8], is_base64: bool) -> Result<Call, Failure> {
        Ok(match (&self.version, &self.value) {
            (Some(token), _) => Call::delete(key).if_match(token),
            (None, Some(value)) => Call::delete_if_value(key, &argument::bytes(value, is_base64)?),
            (None, None) => Call::delete(key),
        })
    }
}

/// Prints the value that a write with `--get` replaced; nothing if there was none.
pub(super) fn show_previous(
    key: Vec<u8>,
    answer: &Answer,
    format: Option<Format>,
) -> Result<(), Failure> {
    let previous = answer.bytes("previous").map_err(Failure::unreadable)?;
    match format {
        Some(format) => {
            let row = [Cell::Bytes(key), previous.map_or(Cell::Nothing, Cell::Bytes)];
            show_row(format, &["key", "previous"], &row)
        }
        None => previous.map_or(Ok(()), |value| super::keys::write_value(&value)),
    }
}

/// Prints a number alone, or as a row if a format was requested.
fn show(
    key: Vec<u8>,
    columns: &'static [&'static str],
    number: String,
    format: Option<Format>,
) -> Result<(), Failure> {
    match format {
        Some(format) => show_row(format, columns, &[Cell::Bytes(key), Cell::Json(number)]),
        None => writeln!(io::stdout().lock(), "{number}").map_err(Failure::output),
    }
}

fn show_row(format: Format, columns: &'static [&'static str], row: &[Cell]) -> Result<(), Failure> {
    let mut printer = Printer::new(format, columns, io::stdout().lock());
    printer.row(row).and_then(|()| printer.end()).map(drop).map_err(Failure::output)
}
