//! `salvage`: copies what is left of a damaged collection.

use std::ffi::OsString;
use std::io;

use clap::Args;
use peerage_client::{Answer, Call};
use peerage_core::api::collection::Kind;

use super::argument;
use crate::cli::client::{Client, ClientFlags};
use crate::cli::failure::Failure;
use crate::cli::output::{Cell, Printer};
use crate::tools::client::retry;
use crate::tools::parts::{self, Attempt, Limits, Upload};

/// Arguments of `salvage`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Examples:
  peerage salvage jobs jobs:salvaged
  peerage salvage jobs jobs --replace

Stop the writers of the key first. The copy has its type and expiry, and the elements of the pages
that can still be read. Those may be of different moments, so an element may be old, be back after
its removal, or occur twice in a list. A stream loses its consumer groups.
Exit codes: 0 the copy has as many elements as the key should have, 1 it has not or was not made.")]
pub(crate) struct Salvage {
    /// The damaged collection
    key: OsString,
    /// The key of the copy
    new_key: OsString,
    /// Overwrite the new key if it exists; it may be the damaged one
    #[arg(long)]
    replace: bool,
    /// Both keys are in base64
    #[arg(long)]
    base64: bool,
    #[command(flatten)]
    client: ClientFlags,
}

impl Salvage {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let key = argument::bytes(&self.key, self.base64)?;
        let new_key = argument::bytes(&self.new_key, self.base64)?;
        let client = &mut self.client.client()?;
        let original = describe(client, &key)?;
        let Some((kind, expected)) = original.text("type").zip(original.number("length")) else {
            return Err(refusal("the key holds no collection, or the node is too old for this"));
        };
        if !self.replace && !describe(client, &new_key)?.is_not_found() {
            return Err(refusal("the new key exists, and only --replace overwrites it"));
        }
        let first = inspection(&key, "salvage");
        let Attempt::Complete(Some(found)) = parts::read_parts(client, &key, &first)? else {
            return Err(refusal("the key was replaced or deleted meanwhile"));
        };
        let limits = Limits::of(client)?;
        let mut upload =
            Upload::new(&client.host, (self.client.bucket.as_deref(), &new_key), &kind, &limits)?;
        found.each(|_, part| match &part.value[..] {
            b"[]" | b"{}" => Err(refusal("no element is left")),
            text => upload.write(client, text, &|call| call),
        })?;
        upload.finish(client, &|call| match original.number("expires_ms") {
            Some(at_ms) => call.number("expires_at_ms", at_ms),
            None => call,
        })?;
        if kind == Kind::Stream.name() {
            eprintln!("salvage: warning: create the consumer groups of the stream again");
        }
        self.report(expected, describe(client, &new_key)?.number("length").unwrap_or(0))
    }

    fn report(&self, expected: u64, copied: u64) -> Result<(), Failure> {
        let mut printer =
            Printer::new(self.client.format(), &["expected", "copied"], io::stdout().lock());
        let row = [Cell::Number(expected), Cell::Number(copied)];
        let shown = printer.row(&row).and_then(|()| printer.end());
        if copied == expected {
            return shown.map(drop).map_err(Failure::output);
        }
        Err(Failure::Damaged(format!(
            "the copy was written, but has {copied} elements instead of {expected}"
        )))
    }
}

/// The first request of a `check` or a `salvage`.
pub(crate) fn inspection(key: &[u8], task: &str) -> Call {
    Call::read("GET_PART").bytes(&[("key", key)]).text("inspect", task)
}

/// The type, length and expiry of a key, which need none of its pages.
fn describe(client: &mut Client, key: &[u8]) -> Result<Answer, Failure> {
    retry::call(client, &inspection(key, "check"))
}

fn refusal(why: &str) -> Failure {
    Failure::Failed(format!("{why}; nothing was applied"))
}
