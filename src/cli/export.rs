//! `export`: dumps all keys, or those that match a filter, as JSON lines, CSV or an RDB file.

use std::io::{self, BufWriter, IsTerminal, Write};
use std::path::Path;

use clap::Args;

use super::client::{ClientFlags, ReadFlags};
use super::data::filter::Filter;
use super::failure::Failure;
use super::file_name::{Content, warn_if_misleading};
use super::host;
use super::output::text::counted;
use super::output::{Cell, Format, Printer, print_counts};
use crate::tools::backup::status::TIMEOUT_MS;
use crate::tools::export::rdb::{Counts, RdbExport};
use crate::tools::export::{self, Exported, JsonLines, PROGRESS_LENGTH, Rows};
use crate::tools::host::Progress;
use crate::tools::json_lines::{EXPIRY_FIELD, TYPE_COLUMN, Values};
use crate::tools::output_file::{self, Draft, Kind, PRIVATE, Replace};
use crate::tools::pages::Version;
use crate::tools::parts::Part;

/// An export does not say which cluster or keys it is of, and may look like the input of an import.
const EXPORT: Kind =
    Kind { name: "an export", matches: |_| false, mode: PRIVATE, is_shared: false };

/// Arguments of `export`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Writes one {\"key\":K,\"value\":V} line per key, in ring order. If a key or value is not UTF-8, its
line is base64-encoded and marked as such. A key with a TTL has the time of its expiry. Importing
the output restores the same bytes, types and expiry times.

Examples:
  peerage export > all.jsonl
  peerage export all.jsonl --prefix user:
  peerage export --json-values packages.jsonl   write values as JSON instead of as strings
  peerage export all.csv -o csv
  peerage export dump.rdb --rdb                 a file that Redis and Valkey load
  peerage export - --addr 127.0.0.1:6380 | sort > sorted.jsonl

With -o csv or -o excel, stdout or a FILE named *.csv gets a table. Otherwise -o is the format of a
summary. With --json-values every value must be JSON; use it for data stored by
`import --json-values`. Other values are reported and skipped, and the exit code is 1.
Each key is read at its own moment, so an element that moves between keys may be missing or doubled.
An export holds one bucket, and for each key the value that a read shows. The exit code is 1 if that
leaves out other buckets although --bucket was not given, or the siblings in a bucket with
--allow-mult or --view siblings. `peerage backup` keeps everything.

With --rdb the file holds databases 0 to 15 with their TTLs, and the functions. It is read like a
backup. --bucket takes one bucket; one that is no database becomes database 0.
A key with siblings gets the value that a read shows, and is named in a warning. So is a library
of functions that had to be converted for Redis. If one had to be left out, the exit code is 1.")]
#[command(mut_arg("level", |it| {
    it.help("Read consistency level [default: the bucket's level, or each with sites]")
}))]
#[command(mut_arg("bucket", |it| {
    it.env(None).help("Bucket to export [default: PEERAGE_BUCKET, or default; see --rdb]")
}))]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command")]
pub(crate) struct Export {
    /// File to write; - is stdout
    #[arg(default_value = "-")]
    file: String,
    /// Write values as raw JSON instead of as strings
    #[arg(long)]
    json_values: bool,
    /// Write an RDB file for Redis 7.0 or later, or Valkey
    #[arg(long, conflicts_with_all = ["json_values", "prefix", "pattern"])]
    rdb: bool,
    /// Exit with 0 although other buckets or siblings are left out
    #[arg(long)]
    allow_partial: bool,
    /// Replace FILE if it exists; an export that fails leaves it as it is
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    rdb_flags: RdbFlags,
    #[command(flatten)]
    filter: Filter,
    #[command(flatten)]
    level: ReadFlags,
    #[command(flatten)]
    client: ClientFlags,
}

/// The flags of `export` that need `--rdb`.
#[derive(Args, Clone, Copy, Debug, Default)]
struct RdbFlags {
    /// With --rdb, copy each key as it is when it is reached, so that writers never pause
    #[arg(long, requires = "rdb")]
    no_snapshot: bool,
    /// With --rdb, suit Redis 8.8 and Valkey 9.1 instead of Redis 7, which encodes stream values of
    /// exactly 16,378 or 2,097,146 bytes differently
    #[arg(long, requires = "rdb")]
    new_streams: bool,
}

impl Export {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        if self.rdb {
            return self.run_rdb();
        } else if self.table().is_some() && self.json_values {
            return Err(Failure::Usage(String::from("--json-values does not apply to CSV")));
        } else if self.file == "-" && self.client.output.is_some() && self.table().is_none() {
            return Err(Failure::Usage(String::from(
                "--output prints a summary to stdout, so the exported lines need a FILE",
            )));
        }
        let host = host::system();
        let progress = if self.file == "-" && io::stdout().is_terminal() {
            host.silent_progress("export")
        } else {
            host.progress("export", Some(PROGRESS_LENGTH))
        };
        let exported = self.with_output(|out| self.write(out, &progress), |it| self.verdict(it))?;
        eprintln!("export: {}", progress.finish());
        if self.table().is_none() && self.csv_format().is_some() {
            eprintln!("export: the file holds JSON Lines; for CSV, name it *.csv and add -o csv");
        } else if self.table().is_none() {
            warn_if_misleading("export", Path::new(&self.file), Content::JsonLines);
        }
        if let Some(format) = self.client.output.filter(|_| self.file != "-") {
            print_counts(format, &["exported", "left_out"], &[exported.keys, exported.skipped])?;
        }
        self.verdict(&exported)
    }

    /// Fails if the export is incomplete.
    fn verdict(&self, exported: &Exported) -> Result<(), Failure> {
        let values = counted(exported.skipped, "value");
        match (exported.skipped, self.table()) {
            (0, _) if self.allow_partial => Ok(()),
            (0, _) => exported.omissions.verdict(),
            (_, Some(_)) => Err(Failure::Failed(format!(
                "skipped {values} too large for one row; export JSON Lines to include every value"
            ))),
            (_, None) => Err(Failure::Failed(format!(
                "skipped {values} with invalid JSON; export without --json-values to include every \
                 value"
            ))),
        }
    }

    /// Writes to stdout, or to a file that gets its name only if `write` succeeds. To replace an
    /// earlier file, the export must also pass `verdict`.
    fn with_output<T>(
        &self,
        write: impl FnOnce(&mut dyn Write) -> Result<T, Failure>,
        verdict: impl Fn(&T) -> Result<(), Failure>,
    ) -> Result<T, Failure> {
        if self.file == "-" {
            let mut out = io::stdout().lock();
            let written = write(&mut out)?;
            return out.flush().map(|()| written).map_err(Failure::output);
        }
        let replace = if self.replace { Replace::Anything } else { Replace::EmptyOnly };
        let draft = Draft::begin(&host::system(), Path::new(&self.file), &EXPORT, replace)?;
        let written = write(&mut draft.file())?;
        if draft.replaces_data() {
            let kept = |why| Failure::Failed(format!("{} was not replaced: {why}", self.file));
            verdict(&written).map_err(kept)?;
        }
        draft.commit().map(|()| written)
    }

    /// `PEERAGE_BUCKET` may be meant for other commands, so it must not narrow an RDB file.
    fn bucket(&self) -> Result<Option<String>, Failure> {
        let from_variable = std::env::var("PEERAGE_BUCKET").ok().filter(|it| !it.is_empty());
        match (&self.client.bucket, from_variable) {
            (None, Some(name)) if self.rdb => Err(Failure::Usage(format!(
                "PEERAGE_BUCKET is set; add --bucket {name} to export only that bucket, or unset \
                 the variable to export all databases"
            ))),
            (chosen, from_variable) => Ok(chosen.clone().or(from_variable)),
        }
    }

    fn csv_format(&self) -> Option<Format> {
        self.client.output.filter(|format| [Format::Csv, Format::Excel].contains(format))
    }

    fn has_extension(&self, name: &str) -> bool {
        Path::new(&self.file).extension().is_some_and(|it| it.eq_ignore_ascii_case(name))
    }

    /// The format of the keys if they are written as a table.
    fn table(&self) -> Option<Format> {
        self.csv_format().filter(|_| self.file == "-" || self.has_extension("csv"))
    }

    fn write(&self, out: &mut dyn Write, progress: &Progress) -> Result<Exported, Failure> {
        let flags = ClientFlags { bucket: self.bucket()?, ..self.client.clone() };
        let (client, out) = (&mut flags.client()?, BufWriter::new(out));
        let export = export::Export {
            level: self.level.level(),
            filter: &|scan| self.filter.apply(scan),
            bucket: flags.bucket.as_deref(),
        };
        if let Some(format) = self.table() {
            let table = Printer::new(format, &["key", "value", TYPE_COLUMN, EXPIRY_FIELD], out);
            return export.write(client, table, progress);
        }
        let values = Values::from_flag(self.json_values);
        export.write(client, JsonLines { out, values }, progress)
    }

    fn run_rdb(&self) -> Result<(), Failure> {
        let path = Path::new(&self.file);
        let is_stdout = path == Path::new("-");
        if is_stdout && (io::stdout().is_terminal() || self.client.output.is_some()) {
            let text = "an RDB file on stdout needs a pipe or a file there, and no --output";
            return Err(Failure::Usage(String::from(text)));
        }
        let client = &mut self.client.outside_buckets().client_with_timeout(TIMEOUT_MS)?;
        let bucket = self.bucket()?;
        let export = RdbExport {
            host: client.host.clone(),
            bucket: bucket.as_deref(),
            level: self.level.level(),
            no_snapshot: self.rdb_flags.no_snapshot,
            new_streams: self.rdb_flags.new_streams,
            folder: output_file::scratch_folder(&client.host, path),
            is_in_node: false,
            warn: &|text| eprintln!("export: warning: {text}"),
        };
        let counts =
            self.with_output(|out| export.write(client, out), |it| self.rdb_verdict(it))?;
        warn_if_misleading("export", path, Content::Rdb);
        if let Some(format) = self.client.output {
            print_counts(
                format,
                &["exported", "with_siblings"],
                &[counts.keys, counts.with_siblings],
            )?;
        }
        self.rdb_verdict(&counts)
    }

    fn rdb_verdict(&self, counts: &Counts) -> Result<(), Failure> {
        match counts.libraries_left_out {
            0 if self.allow_partial => Ok(()),
            0 => counts.omissions.verdict(),
            count => Err(Failure::Failed(format!(
                "the export lacks {count} of the libraries of functions; Redis can load the rest"
            ))),
        }
    }
}

impl<W: Write> Rows for Printer<W> {
    fn write(
        &mut self,
        key: &[u8],
        part: Part,
        version: Version,
    ) -> io::Result<Result<(), String>> {
        if part != Part::ONLY {
            return Ok(Err(String::from("the collection is too large for one row")));
        }
        let kind = version.kind.map_or(Cell::Nothing, Cell::Text);
        let expiry = version.expires_ms.map_or(Cell::Nothing, Cell::Time);
        self.row(&[Cell::Bytes(key.into()), Cell::Bytes(version.value), kind, expiry]).map(Ok)
    }

    fn finish(self) -> io::Result<()> {
        self.end().map(drop)
    }
}
