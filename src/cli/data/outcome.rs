//! `outcome`: looks up by request id whether a write was applied.

use std::ffi::OsString;
use std::io::{self, Write};

use clap::Args;
use peerage_client::{Answer, Call};
use peerage_core::api::RequestId;

use super::argument;
use super::request_id::parse;
use crate::cli::client::ClientFlags;
use crate::cli::failure::Failure;
use crate::cli::output::{Cell, Printer, text};

/// Arguments of `outcome`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Examples:
  peerage outcome 01977a534b7c7def8123456789abcdef user:1

Asks every replica of KEY whether the write with this request id was applied. An unknown-outcome
error includes the id. `applied`: a replica has the write. `not_applied`: no replica has it, and
none will accept it from now on. `unknown`: a replica did not answer or may have forgotten it; ask
again, or read the key. Nodes remember request ids for ten minutes.
Exit codes: 0 applied, 1 not applied and never will be, 3 unknown.")]
pub(crate) struct Outcome {
    /// Request id of the write
    #[arg(value_parser = parse)]
    id: RequestId,
    /// Key of the write; for `bulk`, any one of its keys
    key: OsString,
    /// KEY is in base64
    #[arg(long)]
    base64: bool,
    #[command(flatten)]
    client: ClientFlags,
}

impl Outcome {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let key = argument::bytes(&self.key, self.base64)?;
        let answer = self.client.client()?.call(&Call::outcome(self.id, &key))?;
        self.show(key, &answer)
    }

    fn show(&self, key: Vec<u8>, answer: &Answer) -> Result<(), Failure> {
        let outcome = answer.text("outcome").unwrap_or_default();
        let detail = answer.text("detail").unwrap_or_default();
        let name = text::printable_cut(&key, 60);
        let mut out = io::stdout().lock();
        if let Some(format) = self.client.output {
            let mut printer = Printer::new(format, &["key", "outcome", "detail"], out);
            let row = [Cell::Bytes(key), Cell::Text(outcome.clone()), Cell::Text(detail.clone())];
            printer.row(&row).and_then(|()| printer.end()).map_err(Failure::output)?;
        } else {
            writeln!(out, "{outcome}").map_err(Failure::output)?;
        }
        match outcome.as_str() {
            "applied" => Ok(()),
            "not_applied" => Err(Failure::Failed(format!("{name}: {detail}."))),
            _ => Err(Failure::Unknown(format!("{name}: outcome unknown; {detail}."))),
        }
    }
}
