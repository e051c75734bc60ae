//! `import`: loads a file or another server into the cluster over parallel connections.

mod array;
#[cfg(test)]
mod fuzz;
pub(super) mod input;
mod parts;
mod pipeline;
mod remote;
mod source;
mod table;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::rc::Rc;
use std::{fs, io};

use clap::Args;
use encoding_rs::Encoding;

use super::client::{ClientFlags, WriteLevel};
use super::data::json_lines::{Schema, Values};
use super::data::parts::{Limits, Part};
use super::failure::Failure;
use super::output::progress::Progress;
use super::output::text::counted;
use super::output::{Cell, Printer};
use input::{Input, Meter};
use pipeline::{Feed, Pipeline, Tally};
use remote::Url;
use source::{Entry, Format, Options, Source};

/// Arguments of `import`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
FILE holds JSON Lines, a JSON array, CSV or TSV. It may be compressed with gzip, and in UTF-8 or
UTF-16. A record has a key and a value, and may have a ttl in seconds (-1 for none) and a bucket.
In JSON, a string value is stored as its characters; any other value is stored as compact JSON, with
numbers exactly as written. With the encoding base64, the key and value are base64-encoded bytes.
Other fields, empty rows and a title above the header are ignored.

Examples:
  peerage import packages.jsonl
  peerage import packages.jsonl.gz --addr 127.0.0.1:6379,127.0.0.1:6380
  zcat dump.jsonl.gz | peerage import -
  peerage import users.csv --key-column email --value-column name
  peerage import data.jsonl --json-values      `export --json-values` then gives the same lines
  peerage import data.jsonl --from-line 4001   resume an interrupted import
  peerage import --from redis://127.0.0.1:6400 string keys with their TTLs

Overloaded or unreachable nodes are retried for about a minute. If a key appears twice, its last
record wins. Repeating an import writes the same values again.
Exit codes: 1 the listed records were not stored, or the file is ambiguous and nothing was stored;
3 the outcome of some records is unknown.")]
pub(crate) struct Import {
    /// File to read; - reads stdin
    #[arg(required_unless_present = "from")]
    file: Option<String>,
    /// Server to copy instead: `redis://HOST:PORT[/DATABASE]`, with the password in `REDISCLI_AUTH`
    /// or in the URL, or `kvdb://HOST:PORT` for a Python KV Database
    #[arg(long, value_name = "URL")]
    #[arg(conflicts_with_all = [
        "file", "from_line", "key_column", "value_column", "no_header", "delimiter", "encoding",
    ])]
    from: Option<String>,
    /// Column or JSON field that holds the key [default: key]
    #[arg(long, value_name = "NAME")]
    key_column: Option<String>,
    /// Column or JSON field that holds the value [default: value]
    #[arg(long, value_name = "NAME")]
    value_column: Option<String>,
    /// The table has no header; columns are given by number, and default to 1 and 2
    #[arg(long)]
    no_header: bool,
    /// Character between the fields of a table, or `tab` [default: that of the header]
    #[arg(long, value_name = "CHARACTER", value_parser = parse_delimiter)]
    delimiter: Option<u8>,
    /// Encoding of a file that is neither UTF-8 nor UTF-16, such as windows-1252
    #[arg(long, value_name = "NAME", value_parser = parse_encoding)]
    encoding: Option<&'static Encoding>,
    /// Store every value as JSON text, so strings keep their quotes
    #[arg(long)]
    json_values: bool,
    /// Skip the lines, or the elements of an array, before this one
    #[arg(long, value_name = "LINE", default_value_t = 1)]
    from_line: u64,
    /// Number of connections, spread over the nodes of --addr
    #[arg(long, value_name = "N", default_value_t = 4)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=64))]
    connections: u16,
    #[command(flatten)]
    level: WriteLevel,
    #[command(flatten)]
    client: ClientFlags,
}

/// Maximum number of failed records to list; the rest are only counted.
const FAILURES_SHOWN: usize = 20;
/// Memory for the records of a pipe that are checked before the first is stored, in bytes.
const HELD_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Records between two updates of the progress bar.
const RECORDS_PER_UPDATE: u64 = 256;

/// A source, with the records that were taken from it to check them.
struct Opened<'a> {
    source: Box<dyn Source + 'a>,
    held: VecDeque<Entry>,
    /// Counts the bytes of a file.
    meter: Option<Rc<Meter>>,
}

impl Import {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let url = self.from.as_deref().map(Url::parse).transpose()?;
        let file = self.file.as_deref().unwrap_or("-");
        let about = fs::metadata(file).ok().filter(|about| about.is_file() && file != "-");
        let progress = Progress::start("import", about.as_ref().map(fs::Metadata::len));
        let mut client = self.client.outside_buckets().client()?;
        let mut opened = match url {
            Some(url) => {
                let source = url.open(Values::from_flag(self.json_values), &progress)?;
                Opened { source, held: VecDeque::new(), meter: None }
            }
            None => self.open(file, about.is_some())?,
        };
        let pipeline = Pipeline::new(&client, &self.level, usize::from(self.connections));
        let read = pipeline.run(&progress, |feed| self.feed(&mut opened, feed, &progress));
        let mut tally = pipeline.into_tally();
        let summary = progress.finish();
        let kept = client.join(std::mem::take(&mut tally.seen));
        self.show(&tally, &summary, &*opened.source)?;
        self.verdict(&tally, read, opened.source.unit())?;
        kept
    }

    /// Opens a file. If a late fault can make the whole file ambiguous, it is checked first: to its
    /// end if it can be read again, and otherwise as far as its records fit in memory.
    fn open(&self, file: &str, is_regular: bool) -> Result<Opened<'_>, Failure> {
        let refuse = |why| Failure::Failed(format!("{file}: {why}. Nothing was stored."));
        let (key, value) = (self.key_column.as_deref(), self.value_column.as_deref());
        let schema = Schema { values: Values::from_flag(self.json_values), key, value };
        let options = Options { schema, delimiter: self.delimiter, has_header: !self.no_header };
        let start = || -> Result<_, Failure> {
            let input = Input::open(file, self.encoding)?;
            let format = Format::of(&input.sample, options).map_err(refuse)?;
            let (needs_check, meter) = (format.needs_check(), Some(Rc::clone(&input.meter)));
            let source = format.read(input, schema);
            Ok((Opened { source, held: VecDeque::new(), meter }, needs_check))
        };
        let (mut opened, needs_check) = start()?;
        let mut bytes = 0;
        while needs_check && bytes < HELD_BYTES_MAX {
            let Some(entry) = opened.source.next().map_err(refuse)? else { return Ok(opened) };
            let size = entry.line.as_ref().map(|it| it.record.key.len() + it.record.value.len());
            bytes += size_of::<Entry>() + size.unwrap_or_else(String::len);
            opened.held.push_back(entry);
        }
        if needs_check && is_regular {
            opened.held = VecDeque::new();
            while opened.source.next().map_err(refuse)?.is_some() {}
            opened = start()?.0;
        }
        Ok(opened)
    }

    /// Feeds records to the pipeline until the source ends or the pipeline aborts.
    fn feed(
        &self,
        opened: &mut Opened<'_>,
        feed: &mut Feed<'_>,
        progress: &Progress,
    ) -> Result<(), Failure> {
        let mut limits = None;
        for count in 0_u64.. {
            let next =
                opened.held.pop_front().map_or_else(|| opened.source.next(), |it| Ok(Some(it)));
            let Some(Entry { number, line }) = next.map_err(Failure::Failed)? else { break };
            let is_due =
                count % RECORDS_PER_UPDATE == 0 || line.as_ref().is_ok_and(|it| it.part.is_some());
            if let Some(meter) = opened.meter.as_ref().filter(|_| is_due) {
                progress.reach(0, meter.position());
            }
            match line {
                _ if number < self.from_line => {}
                Ok(mut line) => {
                    line.bucket = line.bucket.or_else(|| self.client.bucket.clone());
                    if line.kind.is_some() && line.part.is_none() {
                        // If no node answers, the write fails with the reason.
                        let ask = || Limits::of(&mut self.client.outside_buckets().client()?);
                        let limits = limits.get_or_insert_with(|| ask().ok());
                        let (bucket, text) = (line.bucket.as_deref(), &line.record.value);
                        let is_large =
                            limits.as_ref().is_some_and(|it| it.needs_parts(bucket, text));
                        line.part = is_large.then_some(Part::ONLY);
                    }
                    if !feed.give(number, line) {
                        break;
                    }
                }
                Err(why) => feed.fail(number, why),
            }
        }
        Ok(())
    }

    fn show(&self, tally: &Tally, summary: &str, source: &dyn Source) -> Result<(), Failure> {
        let unit = source.unit();
        eprintln!("import: {summary}; {} failed", counted(tally.failed, unit));
        for (number, why) in tally.failures.iter().take(FAILURES_SHOWN) {
            eprintln!("  {unit} {number}: {why}");
        }
        if tally.failed > FAILURES_SHOWN as u64 {
            eprintln!("  and {} more", tally.failed - FAILURES_SHOWN as u64);
        }
        for note in source.notes() {
            eprintln!("import: {note}");
        }
        let Some(format) = self.client.output else { return Ok(()) };
        let columns = &["stored", "failed", "retried"];
        let mut printer = Printer::new(format, columns, io::stdout().lock());
        let row = [tally.stored, tally.failed, tally.retried].map(Cell::Number);
        printer.row(&row).and_then(|()| printer.end()).map_err(Failure::output)?;
        Ok(())
    }

    /// Maps the totals and the result of reading to the command's result.
    fn verdict(&self, tally: &Tally, read: Result<(), Failure>, unit: &str) -> Result<(), Failure> {
        let stored = counted(tally.stored, "key");
        if let Some(stop) = &tally.stop {
            let next = match self.from {
                Some(_) => String::from("It is safe to run the same command again"),
                None => format!("To resume, run the same command with --from-line {}", stop.line),
            };
            let text = format!("the import stopped: {}\n  Stored {stored}. {next}.", stop.why);
            return Err(if stop.unknown { Failure::Unknown(text) } else { Failure::Failed(text) });
        }
        read.map_err(|why| {
            Failure::Failed(format!("the import stopped: {why}\n  Stored {stored} before that."))
        })?;
        if tally.failed > 0 {
            return Err(Failure::Failed(format!(
                "{} failed; all other {unit}s were stored. Fix the failed {unit}s and import them \
                 again.",
                counted(tally.failed, unit)
            )));
        }
        Ok(())
    }
}

fn parse_delimiter(text: &str) -> Result<u8, &'static str> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        &[byte] if !b"\"\r\n".contains(&byte) => Ok(byte),
        _ => Err("expected one ASCII character, or `tab`"),
    }
}

fn parse_encoding(name: &str) -> Result<&'static Encoding, &'static str> {
    let encoding = Encoding::for_label_no_replacement(name.as_bytes());
    encoding.ok_or("expected a name such as utf-8, windows-1252, latin1 or shift_jis")
}
