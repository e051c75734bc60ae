//! `import`: loads a file or another server into the cluster over parallel connections.

mod check;
mod databases;
mod file;
#[cfg(test)]
mod fuzz;
mod groups;
pub(super) mod input;
mod parts;
mod pipeline;
mod rdb;
mod record;
pub(super) mod remote;
mod shape;
mod sink;
mod source;
mod spool;
mod table;
#[cfg(test)]
mod tests;

use std::io;

use clap::Args;
use encoding_rs::Encoding;
use peerage_client::Call;
use peerage_core::hash::DEFAULT_BUCKET;

use super::client::{Client, ClientFlags, Level, WriteLevel};
use super::data::json_lines::{Column, Schema, Values};
use super::data::pages;
use super::data::parts::Part;
use super::failure::Failure;
use super::output::progress::Progress;
use super::output::text::counted;
use super::output::{Cell, Printer};
use check::{Repeats, Target};
use databases::Databases;
use file::{File, Opened};
use input::Input;
use pipeline::{Pipeline, Tally};
use record::Form;
use remote::{Remote, TlsFlags, Url};
use sink::Sink;
use source::{Entry, Options};
pub(super) use table::TYPE_COLUMN;
use table::{Apostrophes, Quotes};

/// Arguments of `import`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
FILE holds JSON Lines, a JSON array, one JSON object of keys and values, CSV, TSV, or an RDB file of
Redis or Valkey. It may be compressed with gzip, and in UTF-8 or UTF-16.
A record has a key and a value, and may have a ttl in seconds (-1 for none) and a bucket. Records
without a value are stored whole, under their key or id.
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
  peerage import users.csv --key-column email --records hash
  peerage import dump.rdb
  peerage import --from redis://127.0.0.1:6400 every key of every database
  peerage import --from redis://127.0.0.1:6400 --follow --verify

Overloaded or unreachable nodes are retried for about a minute. If a key appears twice, its last
record wins, with a warning. Repeating an import writes the same values again.
Exit codes: 1 the listed records were not stored, or the file is ambiguous or damaged and nothing
was stored, or the copy of a server is incomplete or differs; 3 the outcome of some records is
unknown.")]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command")]
pub(crate) struct Import {
    /// File to read; - reads stdin
    #[arg(required_unless_present = "from")]
    file: Option<String>,
    /// Server to copy instead: `redis://HOST:PORT[/DATABASE]` or `rediss://...`, with the password
    /// in `REDISCLI_AUTH` or in the URL, or `kvdb://HOST:PORT` for a Python KV Database
    #[arg(long, value_name = "URL")]
    #[arg(conflicts_with_all = [
        "file", "from_line", "key_column", "value_column", "no_header", "delimiter", "encoding",
        "ttl_column", "bucket_column", "records", "object", "quotes", "apostrophes",
    ])]
    from: Option<String>,
    /// After the copy, keep applying the changes of Redis and show the lag; Ctrl-C applies the last
    /// ones and ends
    #[arg(long, requires = "from", conflicts_with = "file")]
    follow: bool,
    /// At the end, read the server again and compare every value and TTL with its copy
    #[arg(long, requires = "from", conflicts_with = "file")]
    verify: bool,
    /// Go on although Redis is out of memory, so that it may evict keys or refuse writes
    #[arg(long, requires = "from", conflicts_with = "file")]
    allow_eviction: bool,
    /// The one database of Redis or of an RDB file to copy [default: all, or 0 with --bucket]
    #[arg(long, value_name = "N")]
    database: Option<u64>,
    #[command(flatten)]
    tls: TlsFlags,
    /// Column or JSON field that holds the key [default: key, or id in whole records]
    #[arg(long, value_name = "NAME")]
    key_column: Option<String>,
    /// Column or JSON field that holds the value [default: value]
    #[arg(long, value_name = "NAME")]
    value_column: Option<String>,
    /// Store each record or row whole [default: json, if records have no value]
    #[arg(long, value_name = "FORM", conflicts_with_all = ["value_column", "no_header"])]
    records: Option<Form>,
    /// Column or JSON field that holds the TTL, or `none` [default: ttl; none in whole records]
    #[arg(long, value_name = "NAME")]
    ttl_column: Option<String>,
    /// Column or JSON field that holds the bucket, or `none` [default: bucket; none in whole
    /// records]
    #[arg(long, value_name = "NAME")]
    bucket_column: Option<String>,
    /// The file is one JSON object of keys and values, even if it looks like a record
    #[arg(long, conflicts_with_all = [
        "key_column", "value_column", "ttl_column", "bucket_column", "records", "no_header",
        "delimiter",
    ])]
    object: bool,
    /// What quotes in a table mean [default: csv; literal in TSV where they enclose no cell]
    #[arg(long, value_name = "MEANING")]
    quotes: Option<Quotes>,
    /// What to do with an apostrophe before a formula in a table [default: remove it from the
    /// output of `-o excel`, else keep it]
    #[arg(long, value_name = "ACTION")]
    apostrophes: Option<Apostrophes>,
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
/// Records between two updates of the progress bar.
const RECORDS_PER_UPDATE: u64 = 256;

/// What is imported.
enum Origin<'a> {
    /// Records whose failures are reported by their numbers.
    Records(Opened<'a>),
    Rdb(Opened<'a>),
    Server(Box<dyn Remote>),
}

impl Import {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let url = self.from.as_deref().map(Url::parse).transpose()?;
        let name = self.file.as_deref().unwrap_or("-");
        let progress = Progress::start("import", file::length(name));
        let mut client = self.client.outside_buckets().client()?;
        let mut reader = client.fork(0)?;
        let mut origin = match &url {
            Some(url) => self.open_server(url)?,
            None => self.open_file(name, &mut reader)?,
        };
        let mut pipeline = Pipeline::new(&client, &self.level, usize::from(self.connections));
        let lists_keys = matches!(origin, Origin::Rdb(_)) || url.is_some_and(|it| it.is_redis);
        if lists_keys {
            pipeline.list_keys();
        }
        let mut different = 0;
        let read = pipeline.run(&progress, |feed| {
            let mut sink = Sink::new(feed, &self.client, &progress);
            match &mut origin {
                Origin::Records(opened) => self.feed(opened, &mut sink, true),
                Origin::Rdb(opened) => self.feed(opened, &mut sink, false),
                Origin::Server(server) => {
                    self.copy(&mut **server, reader, &mut sink).map(|count| different = count)
                }
            }
        });
        let mut tally = pipeline.into_tally();
        let summary = progress.finish();
        let kept = client.join(std::mem::take(&mut tally.seen));
        let (unit, notes) = match origin {
            Origin::Records(it) | Origin::Rdb(it) => {
                (it.source.unit(), [it.source.notes(), it.notes].concat())
            }
            Origin::Server(_) => ("key", Vec::new()),
        };
        self.show(&tally, &summary, unit, &notes)?;
        if different > 0 {
            return Err(Failure::Failed(format!(
                "the copy differs from its source in {}, as listed above. Stored {}. Stop the \
                 writers of both sides and import again.",
                counted(different, "key"),
                counted(tally.stored, "key")
            )));
        }
        self.verdict(&tally, read, Some(unit).filter(|_| !lists_keys))?;
        kept
    }

    /// Copies a server and checks the copy. Returns the number of keys that `--verify` finds wrong.
    fn copy(
        &self,
        server: &mut dyn Remote,
        client: Client,
        sink: &mut Sink<'_, '_>,
    ) -> Result<u64, Failure> {
        let mut target = Target { client, level: self.level.to_read_first(Level::Quorum) };
        let counts = server.copy(&mut target.client, sink);
        let counts = counts.map_err(|error| Failure::Failed(error.to_string()))?;
        if !sink.settle() {
            return Ok(0);
        }
        target.reconcile(&counts, sink)?;
        if self.verify { sink.verify(target, |sink| server.read_all(sink)) } else { Ok(0) }
    }

    fn open_server(&self, url: &Url) -> Result<Origin<'_>, Failure> {
        if !url.is_redis {
            if self.follow || self.database.is_some() || self.tls.is_given() {
                return Err(usage("--follow, --database and certificates apply only to Redis"));
            } else if self.allow_eviction {
                return Err(usage("--allow-eviction applies only to Redis"));
            }
            return url.open_kvdb(Values::from_flag(self.json_values)).map(Origin::Server);
        } else if self.json_values {
            return Err(usage("--json-values does not apply to Redis, whose values are bytes"));
        } else if url.database.zip(self.database).is_some_and(|(one, other)| one != other) {
            return Err(usage("the URL and --database name different databases"));
        }
        let databases = self.databases(url.database.or(self.database));
        let mut redis = url.open_redis(&self.tls, databases, self.allow_eviction)?;
        redis.is_followed = self.follow;
        Ok(Origin::Server(Box::new(redis)))
    }

    fn open_file<'a>(&'a self, name: &'a str, client: &mut Client) -> Result<Origin<'a>, Failure> {
        let (file, mut options) = (File::new(name, self.encoding)?, self.options());
        let input = file.start()?;
        if rdb::is_rdb(&input.sample) {
            if options != Options::DEFAULT {
                return Err(usage("flags for records and tables do not apply to an RDB file"));
            }
            return file.open_rdb(input, self.databases(self.database)).map(Origin::Rdb);
        } else if rdb::is_cut_in_header(name, &input.sample) {
            return Err(file.refuse("the RDB file is truncated within its header"));
        } else if self.database.is_some() {
            return Err(usage("--database applies only to Redis and to RDB files; use --bucket"));
        }
        let is_foreign = self.has_foreign_buckets(&input, client);
        if is_foreign {
            options.schema.bucket = Column::Ignored;
        }
        let mut opened = file.open_text(input, options)?;
        let note = "ignored the column bucket, which names no bucket of the cluster";
        opened.notes.extend(is_foreign.then(|| String::from(note)));
        Ok(Origin::Records(opened))
    }

    fn options(&self) -> Options<'_> {
        let schema = Schema {
            values: Values::from_flag(self.json_values),
            key: self.key_column.as_deref(),
            value: self.value_column.as_deref(),
            ttl: Column::from_flag(self.ttl_column.as_deref()),
            bucket: Column::from_flag(self.bucket_column.as_deref()),
        };
        Options {
            schema,
            delimiter: self.delimiter,
            has_header: !self.no_header,
            quotes: self.quotes,
            apostrophes: self.apostrophes,
            form: self.records,
            is_object: self.object,
        }
    }

    fn databases(&self, only: Option<u64>) -> Databases {
        Databases { only, bucket: self.client.bucket.clone() }
    }

    /// Whether a file from elsewhere only happens to have a column `bucket`: the user has named its
    /// value and a bucket, and its first records name none that exists.
    fn has_foreign_buckets(&self, input: &Input, client: &mut Client) -> bool {
        let is_named = self.value_column.is_some() || self.key_column.is_some();
        if !is_named || self.client.bucket.is_none() || self.bucket_column.is_some() {
            return false;
        }
        let names = file::first_buckets(input, self.options());
        let listed = (!names.is_empty()).then(|| client.call(&Call::read("BUCKETS")).ok());
        listed.flatten().and_then(|answer| answer.objects("buckets")).is_some_and(|listed| {
            let listed = listed.iter().filter_map(|bucket| bucket.text("name"));
            let mut all = listed.chain(pages::databases()).chain([String::from(DEFAULT_BUCKET)]);
            !all.any(|bucket| names.contains(&bucket))
        })
    }

    /// Feeds records to the pipeline until the source ends or the pipeline aborts.
    fn feed(
        &self,
        opened: &mut Opened<'_>,
        sink: &mut Sink<'_, '_>,
        has_columns: bool,
    ) -> Result<(), Failure> {
        let (mut count, mut ttls, mut buckets) = (0, 0, 0);
        let mut repeats = Repeats::default();
        while !sink.is_stopped() {
            let Some(Entry { number, line }) = opened.next().map_err(Failure::Failed)? else {
                break;
            };
            let is_due =
                count % RECORDS_PER_UPDATE == 0 || line.as_ref().is_ok_and(|it| it.part.is_some());
            if let Some(meter) = opened.meter.as_ref().filter(|_| is_due) {
                sink.progress.reach(0, meter.position());
            }
            count += 1;
            if number >= self.from_line {
                ttls += u64::from(line.as_ref().is_ok_and(|it| it.ttl.is_some()));
                buckets += u64::from(line.as_ref().is_ok_and(|it| it.bucket.is_some()));
                if has_columns
                    && let Ok(line) = &line
                    && line.part.is_none_or(Part::is_first)
                {
                    repeats.note(number, sink.bucket(line.bucket.as_deref()), &line.record.key);
                }
                sink.put_at(number, line);
            }
        }
        for source in opened.source.libraries().iter().filter(|_| !sink.is_stopped()) {
            sink.put_library(source);
        }
        opened.notes.extend(repeats.notes(opened.source.unit()));
        for (count, name, flag, effect) in [
            (ttls, "ttl", &self.ttl_column, "will expire"),
            (buckets, "bucket", &self.bucket_column, "went to a bucket"),
        ] {
            if has_columns && count > 0 && flag.is_none() {
                opened.notes.push(format!(
                    "{} {effect} as the column {name} says; --{name}-column none ignores it",
                    counted(count, "record")
                ));
            }
        }
        Ok(())
    }

    fn show(
        &self,
        tally: &Tally,
        summary: &str,
        unit: &str,
        notes: &[String],
    ) -> Result<(), Failure> {
        eprintln!("import: {summary}; {} failed", counted(tally.failed, unit));
        for (number, why) in tally.failures.iter().take(FAILURES_SHOWN) {
            eprintln!("  {unit} {number}: {why}");
        }
        if tally.failures.len() > FAILURES_SHOWN {
            eprintln!("  and {} more", tally.failed - FAILURES_SHOWN as u64);
        }
        for note in notes {
            eprintln!("import: {note}");
        }
        let Some(format) = self.client.output else { return Ok(()) };
        let columns = &["stored", "failed", "retried"];
        let mut printer = Printer::new(format, columns, io::stdout().lock());
        let row = [tally.stored, tally.failed, tally.retried].map(Cell::Number);
        printer.row(&row).and_then(|()| printer.end()).map_err(Failure::output)?;
        Ok(())
    }

    /// Maps the totals and the result of reading to the command's result. There is no `unit` if
    /// failures were listed by their keys.
    fn verdict(
        &self,
        tally: &Tally,
        read: Result<(), Failure>,
        unit: Option<&str>,
    ) -> Result<(), Failure> {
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
        let lacks_keys = tally.failures.values().all(|it| it.ends_with("missing key"));
        match unit {
            _ if tally.failed == 0 => Ok(()),
            Some(unit) if tally.stored == 0 && lacks_keys => Err(Failure::Failed(format!(
                "no {unit} has a key, so nothing was stored. Name the field that holds the key \
                     with --key-column."
            ))),
            Some(unit) => Err(Failure::Failed(format!(
                "{} failed; all other {unit}s were stored. Fix the failed {unit}s and import them \
                 again.",
                counted(tally.failed, unit)
            ))),
            None => Err(Failure::Failed(format!(
                "left out {}, as listed above; everything else was stored.",
                counted(tally.failed, "item")
            ))),
        }
    }
}

fn usage(text: &str) -> Failure {
    Failure::Usage(String::from(text))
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
