//! `import`: loads a file or another server into the cluster.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use clap::builder::PossibleValue;
use clap::{Args, ValueEnum};
use encoding_rs::Encoding;

use super::client::{ClientFlags, WriteFlags};
use super::failure::Failure;
use super::host::tls::TlsFlags;
use super::output::print_counts;
use super::process::{self, StopSignals};
use crate::tools::import::remote::{CutOver, Url};
use crate::tools::import::{
    self, Apostrophes, ExtraKeys, Form, Options, Policy, Quotes, SourceServer,
};
use crate::tools::json_lines::{Column, Schema, Values};

/// The variable from which `redis-cli` takes a password too.
const PASSWORD_VARIABLE: &str = "REDISCLI_AUTH";

/// Arguments of `import`.
#[derive(Args, Debug)]
#[command(mut_arg("level", |it| {
    it.help("Write consistency level [default: the bucket's; quorum for strict, unless --follow]")
}))]
#[command(after_long_help = "\
FILE holds JSON Lines, a JSON array, one JSON object of keys and values, CSV, TSV, or an RDB file of
Redis or Valkey. It may be compressed with gzip, and in UTF-8 or UTF-16.
A record has a key and a value, and may have a ttl in seconds (-1 for none) and a bucket. Records
without a value are stored whole, under their key or id.
In JSON, a string value is stored as its characters; any other value is stored as compact JSON, with
numbers exactly as written. With the encoding base64, the key and value are base64-encoded bytes.
Other fields are listed and ignored. Empty rows and a title above the header are skipped.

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
  peerage import --from redis://127.0.0.1:6400 --follow --replace --delete-extra

A key that exists with another value or TTL is kept and listed, unless --replace is given. If a
record differs only by expiring later, the key's TTL is extended, so an interrupted import can be
run again. If a key appears twice, its last record wins, with a warning.
Overloaded or unreachable nodes are retried for about a minute.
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
    /// At the end, read both sides again and compare every key, value and TTL
    #[arg(long, requires = "from", conflicts_with = "file")]
    verify: bool,
    /// Replace the keys and libraries of functions that exist and differ
    #[arg(long)]
    replace: bool,
    /// Delete the keys that the server lacks, in all 16 databases unless one is chosen; a server
    /// without any key is refused
    #[arg(long, requires = "from", conflicts_with = "file")]
    delete_extra: bool,
    /// Accept keys that the server lacks, which otherwise make --follow and --verify fail
    #[arg(long, requires = "from", conflicts_with_all = ["file", "delete_extra"])]
    keep_extra: bool,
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
    /// What to do with an apostrophe before a formula in a table [default: remove those that
    /// Peerage has added]
    #[arg(long, value_name = "ACTION")]
    apostrophes: Option<Apostrophes>,
    /// The table has no header; columns are given by number, and default to 1 and 2
    #[arg(long)]
    no_header: bool,
    /// Character between the fields of a table, or `tab` [default: that of the header]
    #[arg(long, value_name = "CHARACTER", value_parser = parse_delimiter)]
    delimiter: Option<u8>,
    /// Encoding of a file without a byte order mark, such as windows-1252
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
    level: WriteFlags,
    #[command(flatten)]
    client: ClientFlags,
}

impl Import {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let scheme = self.file.as_deref().and_then(|file| file.split_once("://"));
        if let Some((scheme @ ("redis" | "rediss" | "kvdb"), _)) = scheme {
            let text = format!("to copy a server, write `peerage import --from {scheme}://...`");
            return Err(Failure::Usage(text));
        }
        let url = self.from.as_deref().map(Url::parse).transpose()?;
        let mut client = self.client.outside_buckets().client()?;
        let import = import::Import {
            file: self.file.as_deref().unwrap_or("-"),
            encoding: self.encoding,
            options: self.options(),
            from_line: self.from_line,
            server: url.map(|url| self.server(url)).transpose()?,
            database: self.database,
            bucket: self.client.bucket.as_deref(),
            existing: Policy { replaces: self.replace, extra: self.extra_keys() },
            level: self.level.level(),
            connections: self.connections,
        };
        import.run(&mut client, |tally| {
            let Some(format) = self.client.output else { return Ok(()) };
            let counts = [tally.stored, tally.failed, tally.retried, tally.deleted.values().sum()];
            print_counts(format, &["stored", "failed", "retried", "deleted"], &counts)
        })
    }

    fn extra_keys(&self) -> ExtraKeys {
        if self.delete_extra {
            ExtraKeys::Delete
        } else if self.keep_extra {
            ExtraKeys::Keep
        } else {
            ExtraKeys::Report
        }
    }

    fn server(&self, mut url: Url) -> Result<SourceServer, Failure> {
        if let Some(why) = self.conflict_with(&url) {
            return Err(Failure::Usage(String::from(why)));
        }
        let from_variable = std::env::var(PASSWORD_VARIABLE).ok().filter(|it| !it.is_empty());
        url.password = url.password.or(from_variable.map(String::into_bytes));
        let cut_over: CutOver = Rc::new(catch_signals);
        Ok(SourceServer {
            tls: url.has_tls.then(|| self.tls.config()).transpose()?,
            url,
            cut_over: self.follow.then_some(cut_over),
            is_verified: self.verify,
            may_evict: self.allow_eviction,
        })
    }

    /// Why a flag does not suit this server.
    fn conflict_with(&self, url: &Url) -> Option<&'static str> {
        if !url.is_redis && (self.follow || self.database.is_some() || self.tls.is_given()) {
            Some("--follow, --database and certificates apply only to Redis")
        } else if !url.is_redis {
            self.allow_eviction.then_some("--allow-eviction applies only to Redis")
        } else if self.json_values {
            Some("--json-values does not apply to Redis, whose values are bytes")
        } else if url.database.zip(self.database).is_some_and(|(one, other)| one != other) {
            Some("the URL and --database name different databases")
        } else {
            (self.tls.is_given() && !url.has_tls).then_some("certificates need a rediss:// URL")
        }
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
}

impl ValueEnum for Form {
    fn value_variants<'a>() -> &'a [Self] {
        &[Self::Json, Self::Hash]
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        Some(match self {
            Self::Json => {
                PossibleValue::new("json").help("A string with the record as a JSON object")
            }
            Self::Hash => PossibleValue::new("hash").help("A hash with the record's fields"),
        })
    }
}

impl ValueEnum for Quotes {
    fn value_variants<'a>() -> &'a [Self] {
        &[Self::Csv, Self::Literal]
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        Some(match self {
            Self::Csv => PossibleValue::new("csv")
                .help("Quotes around a cell are removed, and doubled ones inside it become single"),
            Self::Literal => PossibleValue::new("literal").help("Quotes are ordinary characters"),
        })
    }
}

impl ValueEnum for Apostrophes {
    fn value_variants<'a>() -> &'a [Self] {
        &[Self::Keep, Self::Remove]
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        Some(match self {
            Self::Keep => PossibleValue::new("keep").help("Store cells as they are"),
            Self::Remove => PossibleValue::new("remove")
                .help("Remove those that keep a spreadsheet from running a cell as a formula"),
        })
    }
}

/// A flag that the first SIGINT or SIGTERM sets. The second one ends the process.
fn catch_signals() -> Result<Arc<AtomicBool>, Failure> {
    let runtime = process::runtime()?;
    let mut signals = runtime.block_on(async { StopSignals::new() })?;
    let flag = Arc::new(AtomicBool::new(false));
    let shared = Arc::clone(&flag);
    thread::spawn(move || {
        runtime.block_on(signals.next());
        shared.store(true, Ordering::Relaxed);
        runtime.block_on(signals.next());
        let text = "the import stopped at the second signal; the last changes may be missing";
        let failure = Failure::Failed(String::from(text));
        failure.report();
        std::process::exit(failure.code().into());
    });
    Ok(flag)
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
