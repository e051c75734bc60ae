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
use crate::tools::backup::create::scratch_folder;
use crate::tools::backup::status::TIMEOUT_MS;
use crate::tools::export::rdb::RdbExport;
use crate::tools::export::{self, JsonLines, PROGRESS_LENGTH, Rows};
use crate::tools::host::Progress;
use crate::tools::json_lines::{TYPE_COLUMN, Values};
use crate::tools::pages::Version;
use crate::tools::parts::Part;

/// Arguments of `export`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Writes one {\"key\":K,\"value\":V} line per key, in ring order. If a key or value is not UTF-8, its
line is base64-encoded and marked as such. Importing the output restores the same bytes.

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
An export holds one bucket, and no TTLs or siblings; `peerage backup` keeps everything.

With --rdb the file holds databases 0 to 15 with their TTLs, and the functions. It is read like a
backup, at quorum by default. --bucket takes one bucket; one that is no database becomes database 0.
A key with siblings gets the value that a read shows, and is named in a warning. So is a library
of functions that had to be converted for Redis. If one had to be left out, the exit code is 1.")]
#[command(mut_arg("level", |it| {
    it.help("Read consistency level [default: the bucket's level, or each with sites]")
}))]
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
    /// With --rdb, copy each key as it is when it is reached, which takes no memory on the nodes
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
        let (count, left_out) = if self.file == "-" {
            self.write(&mut io::stdout().lock(), &progress)?
        } else {
            let path = Path::new(&self.file);
            export::replace(&host, path, |mut file| self.write(&mut file, &progress))?
        };
        eprintln!("export: {}", progress.finish());
        if self.table().is_none() && self.csv_format().is_some() {
            eprintln!("export: the file holds JSON Lines; for CSV, name it *.csv and add -o csv");
        } else if self.table().is_none() {
            warn_if_misleading("export", Path::new(&self.file), Content::JsonLines);
        }
        if let Some(format) = self.client.output.filter(|_| self.file != "-") {
            print_counts(format, &["exported", "left_out"], &[count, left_out])?;
        }
        let values = counted(left_out, "value");
        match (left_out, self.table()) {
            (0, _) => Ok(()),
            (_, Some(_)) => Err(Failure::Failed(format!(
                "skipped {values} too large for one row; export JSON Lines to include every value"
            ))),
            (_, None) => Err(Failure::Failed(format!(
                "skipped {values} with invalid JSON; export without --json-values to include every \
                 value"
            ))),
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

    /// Writes all keys, and returns the numbers of written and of skipped values.
    fn write(&self, out: &mut dyn Write, progress: &Progress) -> Result<(u64, u64), Failure> {
        let (client, out) = (&mut self.client.client()?, BufWriter::new(out));
        let export = export::Export {
            level: self.level.level(),
            filter: &|scan| self.filter.apply(scan),
            has_bucket: self.client.bucket.is_some(),
        };
        if let Some(format) = self.table() {
            let table = Printer::new(format, &["key", "value", TYPE_COLUMN], out);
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
        let export = RdbExport {
            host: client.host.clone(),
            bucket: self.client.bucket.as_deref(),
            level: self.level.level(),
            no_snapshot: self.rdb_flags.no_snapshot,
            new_streams: self.rdb_flags.new_streams,
            folder: scratch_folder(&client.host, path),
            is_in_node: false,
            warn: &|text| eprintln!("export: warning: {text}"),
        };
        let counts = if is_stdout {
            export.write_stream(client, &mut io::stdout().lock())?
        } else {
            export.write_file(client, path)?
        };
        warn_if_misleading("export", path, Content::Rdb);
        if let Some(format) = self.client.output {
            print_counts(
                format,
                &["exported", "with_siblings"],
                &[counts.keys, counts.with_siblings],
            )?;
        }
        match counts.libraries_left_out {
            0 => Ok(()),
            count => Err(Failure::Failed(format!(
                "the file lacks {count} of the libraries of functions; Redis can load the rest"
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
        self.row(&[Cell::Bytes(key.into()), Cell::Bytes(version.value), kind]).map(Ok)
    }

    fn finish(self) -> io::Result<()> {
        self.end().map(drop)
    }
}
