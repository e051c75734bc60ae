//! `watch`: prints the change feed, and resumes it on another node when one fails.

use std::ffi::OsString;
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use peerage_client::{Answer, Change, ChangeBatch, Kind, ValueType, is_temporary};
use peerage_server::logging;
use serde_json::Value;

use super::argument;
use crate::cli::client::{ClientFlags, ReadFlags};
use crate::cli::failure::Failure;
use crate::cli::output::delivery::Delivery;
use crate::cli::output::{Format, text};
use crate::cli::settings::{home, text_file};
use crate::tools::client::failure;
use crate::tools::output_file::{self, PRIVATE, Replace};

/// The pause after a round in which no node could answer.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// How often the node is checked. At a weak level, one that is cut off reports no error.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Values are cut to this many characters in the text format.
const VALUE_COLUMNS: usize = 100;

const CURSOR_FILE: output_file::Kind = output_file::Kind {
    name: "a cursor",
    matches: |start| {
        start.trim_ascii().iter().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(it))
    },
    mode: PRIVATE,
    is_shared: true,
};

/// Arguments of `watch`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Examples:
  peerage watch                                   every change from now on
  peerage watch user: --snapshot -o jsonl         every user, and then their changes
  peerage watch --cursor-file feed.cursor --once  what has changed since the last run
  peerage watch --addr 10.0.0.1,10.0.0.2          goes on when one of the nodes fails

Each line has the current state of a changed key, or its deletion. A key may be repeated, and states
in between may be skipped. `reset` means that the keys in some slots are sent again, because their
changes are no longer known. The formats are table (plain lines) and jsonl.")]
#[expect(clippy::struct_excessive_bools, reason = "they are independent flags")]
pub(crate) struct Watch {
    /// Only keys with this prefix
    prefix: Option<OsString>,
    /// PREFIX is in base64
    #[arg(long)]
    base64: bool,
    /// Begin with every key that exists, unless there is a cursor
    #[arg(long)]
    snapshot: bool,
    /// Resume from this cursor, which needs the same bucket and prefix
    #[arg(long, conflicts_with = "cursor_file", allow_hyphen_values = true)]
    cursor: Option<String>,
    /// Resume from the cursor in this file, and save it there once the reader of the output has
    /// taken a batch; created if missing
    #[arg(long, value_name = "FILE", value_parser = home::parser())]
    cursor_file: Option<PathBuf>,
    /// Print the cursor after each batch
    #[arg(long)]
    print_cursor: bool,
    /// Exit when nothing more is pending
    #[arg(long)]
    once: bool,
    #[command(flatten)]
    level: ReadFlags,
    #[command(flatten)]
    client: ClientFlags,
}

impl Watch {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        if !matches!(self.client.format(), Format::Table | Format::Jsonl) {
            let text = "the output of watch has no end; use -o table or -o jsonl";
            return Err(Failure::Usage(String::from(text)));
        }
        let client = self.client.sockets()?;
        let prefix = self.prefix.as_ref().map(|it| argument::bytes(it, self.base64)).transpose()?;
        let mut feed = client.changes().prefix(prefix.unwrap_or_default());
        if self.snapshot {
            feed = feed.with_snapshot();
        }
        if let Some(cursor) = self.first_cursor()? {
            feed = feed.from_cursor(cursor);
        }
        let delivery = self.cursor_file.is_some().then(Delivery::to_stdout).transpose();
        let mut delivery = delivery.map_err(Failure::output)?;
        // A wrong address is an error; a cluster that has answered once is waited for.
        let (mut has_started, mut is_failing) = (false, false);
        let (mut client, mut next_check) = (client.into_client(), Duration::ZERO);
        loop {
            if client.node_count() > 1 && client.host.clock.now() >= next_check {
                // A token with a scope may not ask for the status, and the feed shows other errors.
                drop(client.choose_node(&mut |_| Ok(())));
                next_check = client.host.clock.now() + CHECK_INTERVAL;
            }
            let answer = match client.ask_in_turn(&self.level.apply(feed.next_call())) {
                Ok(answer) => answer,
                Err(error) => {
                    let failure = failure(&error, Kind::Read);
                    if let (Some(file), Some("bad_cursor")) = (&self.cursor_file, error.code()) {
                        return Err(Failure::Usage(format!("{}: {failure}", file.display())));
                    }
                    if !has_started || !is_temporary(&error) {
                        return Err(failure);
                    }
                    if !std::mem::replace(&mut is_failing, true) {
                        logging::warning(&format!("{failure} Retrying."));
                    }
                    client.pause(RETRY_PAUSE);
                    continue;
                }
            };
            (has_started, is_failing) = (true, false);
            let batch = feed.accept(&answer).map_err(Failure::unreadable)?;
            let mut lines = Vec::new();
            self.print(&mut lines, &batch, &answer).map_err(Failure::output)?;
            if let Some((file, delivery)) = self.cursor_file.as_ref().zip(delivery.as_mut()) {
                delivery.deliver(&lines).map_err(Failure::output)?;
                let line = format!("{}\n", batch.cursor);
                output_file::write(
                    &client.host,
                    file,
                    &CURSOR_FILE,
                    Replace::OwnKindOnly,
                    line.as_bytes(),
                )?;
            } else {
                io::stdout().write_all(&lines).map_err(Failure::output)?;
            }
            if self.once && batch.is_caught_up {
                return Ok(());
            }
        }
    }

    fn first_cursor(&self) -> Result<Option<String>, Failure> {
        let Some(file) = &self.cursor_file else { return Ok(self.cursor.clone()) };
        let no_cursor = || {
            Failure::Usage(format!("{} holds no cursor; delete it to start again", file.display()))
        };
        match text_file::read(file, text_file::STATE_BYTES_MAX) {
            Ok(cursor) if cursor.trim().is_empty() => Err(no_cursor()),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => Err(no_cursor()),
            Ok(cursor) => Ok(Some(cursor.trim().to_owned())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(Failure::Usage(format!("{}: {error}", file.display()))),
        }
    }

    fn print(&self, out: &mut impl Write, batch: &ChangeBatch, answer: &Answer) -> io::Result<()> {
        let is_json = self.client.format() == Format::Jsonl;
        if is_json {
            let is_base64 = answer.text("encoding").as_deref() == Some("base64");
            for event in answer.list("events").unwrap_or_default() {
                if is_base64 {
                    writeln!(out, "{}", as_text_if_possible(serde_json::from_str(event.get())?))?;
                } else {
                    writeln!(out, "{}", event.get())?;
                }
            }
        } else {
            batch.changes.iter().try_for_each(|change| writeln!(out, "{}", line(change)))?;
        }
        let ChangeBatch { cursor, is_caught_up, .. } = batch;
        if self.print_cursor && is_json {
            let cursor = text::json_string(cursor);
            writeln!(out, r#"{{"event":"cursor","cursor":{cursor},"caught_up":{is_caught_up}}}"#)?;
        } else if self.print_cursor {
            writeln!(out, "cursor  {cursor}")?;
        }
        Ok(())
    }
}

/// An event of a reply in base64. One binary key must not hide the text of the others.
fn as_text_if_possible(mut event: Value) -> Value {
    let mut decoded = event.clone();
    if decode(&mut decoded).is_some() {
        return decoded;
    }
    event["encoding"] = "base64".into();
    event
}

/// Decodes the key and the values of an event or a sibling; `None` if one is not UTF-8.
fn decode(object: &mut Value) -> Option<()> {
    for (name, field) in object.as_object_mut()? {
        match (name.as_str(), field) {
            ("key" | "value", Value::String(encoded)) => {
                *encoded = String::from_utf8(text::from_base64(encoded).ok()?).ok()?;
            }
            ("siblings", Value::Array(siblings)) => siblings.iter_mut().try_for_each(decode)?,
            _ => {}
        }
    }
    Some(())
}

/// A change in the text format.
fn line(change: &Change) -> String {
    match change {
        Change::Set { key, value, expires_ms, .. } => {
            let value = match value {
                None => String::from("(a large collection; read it with `peerage get`)"),
                Some(value) if value.value_type == ValueType::String => {
                    text::printable_cut(&value.bytes, VALUE_COLUMNS)
                }
                Some(value) => {
                    let shown = text::printable_cut(&value.bytes, VALUE_COLUMNS);
                    format!("({}) {shown}", value.value_type.name())
                }
            };
            let expiry = expires_ms.map(|at_ms| format!("  (expires {})", text::utc(at_ms)));
            format!("set     {}  {value}{}", text::printable(key), expiry.unwrap_or_default())
        }
        Change::Delete { key, .. } => format!("delete  {}", text::printable(key)),
        Change::Reset { slots, .. } => {
            let ranges: Vec<_> =
                slots.iter().map(|it| format!("{}-{}", it.start(), it.end())).collect();
            format!("reset   slots {}", ranges.join(","))
        }
        _ => unreachable!("the client of this build has no other kind of change"),
    }
}
