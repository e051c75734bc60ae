//! `export`: dumps all keys, or those that match a filter, as JSON lines or CSV. The RDB file
//! is made from a backup, in `backup/rdb/`.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufWriter, IsTerminal, Write};
use std::path::Path;

use clap::Args;
use peerage_client::Call;
use peerage_core::api::collection::KindExt;
use peerage_core::api::{Level, collection};
use peerage_core::hash::{DEFAULT_BUCKET, Token};
use peerage_core::limits;

use super::json_lines::{PART_VALUE, Record, Values};
use super::pages::{self, Filter, FullPage, Large, Stored, Version};
use super::parts::{self, Part};
use crate::cli::backup::{level, rdb};
use crate::cli::client::{Client, ClientFlags, ReadLevel};
use crate::cli::failure::Failure;
use crate::cli::import::TYPE_COLUMN;
use crate::cli::output::progress::Progress;
use crate::cli::output::text::{self, counted};
use crate::cli::output::{Cell, Format, Printer};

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
A key with siblings gets the value that a read shows, and is named in a warning.")]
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
    rdb_flags: rdb::RdbFlags,
    #[command(flatten)]
    filter: Filter,
    #[command(flatten)]
    level: ReadLevel,
    #[command(flatten)]
    client: ClientFlags,
}

/// Low bits of a ring token that the progress bar drops, so that its arithmetic cannot overflow.
const TOKEN_SHIFT: u32 = 44;
/// Maximum number of skipped values to list; the rest are only counted.
const FAILURES_SHOWN: u64 = 20;

impl Export {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        if self.rdb {
            return rdb::export(Path::new(&self.file), &self.client, &self.level, self.rdb_flags);
        } else if self.table().is_some() && self.json_values {
            return Err(Failure::Usage(String::from("--json-values does not apply to CSV")));
        } else if self.file == "-" && self.client.output.is_some() && self.table().is_none() {
            return Err(Failure::Usage(String::from(
                "--output prints a summary to stdout, so the exported lines need a FILE",
            )));
        }
        let progress = if self.file == "-" && io::stdout().is_terminal() {
            Progress::silent("export")
        } else {
            Progress::start("export", Some(u64::MAX >> TOKEN_SHIFT))
        };
        let (count, left_out) = if self.file == "-" {
            self.write(BufWriter::new(io::stdout().lock()), &progress)?
        } else {
            self.write_file(Path::new(&self.file), &progress)?
        };
        eprintln!("export: {}", progress.finish());
        if self.table().is_none() && (self.has_extension("csv") || self.csv_format().is_some()) {
            eprintln!("export: the file holds JSON Lines; for CSV, name it *.csv and add -o csv");
        } else if self.has_extension("rdb") {
            eprintln!("export: the file holds JSON Lines; for an RDB file, add --rdb");
        }
        if let Some(format) = self.client.output.filter(|_| self.file != "-") {
            let mut printer = Printer::new(format, &["exported", "left_out"], io::stdout().lock());
            let row = [Cell::Number(count), Cell::Number(left_out)];
            printer.row(&row).and_then(|()| printer.end()).map_err(Failure::output)?;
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

    /// Writes to a temporary file and renames it when complete, so that an aborted export leaves
    /// the previous one intact.
    fn write_file(&self, path: &Path, progress: &Progress) -> Result<(u64, u64), Failure> {
        let found = fs::metadata(path).ok();
        if found.as_ref().is_some_and(|found| !found.is_file()) {
            // Write directly to a pipe or device.
            return self.write(BufWriter::new(create(path)?), progress);
        }
        let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let mut part = path.clone().into_os_string();
        part.push(".part");
        let part = Path::new(&part);
        let file = create(part)?;
        if let Some(found) = found {
            // Keep the permissions of the file that is being replaced.
            file.set_permissions(found.permissions()).map_err(Failure::output)?;
        }
        let written = self.write(BufWriter::new(&file), progress).and_then(|counts| {
            let named = file.sync_all().and_then(|()| fs::rename(part, &path));
            named.map(|()| counts).map_err(Failure::output)
        });
        if written.is_err() {
            if file.metadata().is_ok_and(|part| part.len() > 0) {
                eprintln!("export: the partial output is in {}", part.display());
            } else {
                let _ = fs::remove_file(part);
            }
        }
        written
    }

    /// Writes all lines, and returns the numbers of written lines and skipped values.
    fn write(&self, out: impl Write, progress: &Progress) -> Result<(u64, u64), Failure> {
        let mut client = self.client.client()?;
        let level = level::to_copy(&mut client, "export", &self.level);
        let level = level.map_err(|failure| interrupted(0, failure))?;
        let mut out = match self.table() {
            Some(format) => {
                Out::Table(Box::new(Printer::new(format, &["key", "value", TYPE_COLUMN], out)))
            }
            None => Out::Lines(out, Values::from_flag(self.json_values)),
        };
        let (mut count, mut left_out) = (0, 0);
        let (mut next, mut omissions) = (Some(0), Omissions::default());
        while let Some(cursor) = next {
            let scan = pages::with_siblings(Call::scan(cursor, limits::PAGE_KEYS_MAX as u64));
            let scan = self.filter.apply(level.apply(scan))?;
            let page = client.call(&scan).and_then(|answer| FullPage::of(&answer));
            let page = page.map_err(|failure| interrupted(count, failure))?;
            let before = count;
            for (index, Stored { key, shown, siblings }) in page.records.into_iter().enumerate() {
                let large = page.large.get(&index);
                omissions.ttls += u64::from(shown.expires_ms.is_some());
                omissions.siblings +=
                    u64::from(!siblings.is_empty() || large == Some(&Large::Sibling));
                let mut write = |part: Part, version| {
                    match out.write(&key, part, version).map_err(Failure::output)? {
                        Ok(()) => count += u64::from(part.is_first()),
                        Err(_) if !part.is_first() => {}
                        Err(why) => {
                            left_out += 1;
                            if left_out <= FAILURES_SHOWN {
                                eprintln!("export: {}: {why}", text::printable_cut(&key, 60));
                            }
                        }
                    }
                    Ok(())
                };
                if !matches!(large, Some(Large::Shown(_))) {
                    write(Part::ONLY, shown)?;
                } else if let Some(found) =
                    parts::download(&mut client, &key, &|call| level.apply(call))
                        .map_err(|failure| interrupted(before, failure))?
                {
                    found.each(write)?;
                }
            }
            next = page.next;
            let reached = next.and_then(Token::at_cursor).unwrap_or(Token::MAX);
            progress.reach(count - before, reached.0 >> TOKEN_SHIFT);
        }
        out.finish().map_err(Failure::output)?;
        if self.client.bucket.is_none() {
            omissions.buckets = other_buckets(&mut client);
        }
        if let Some(warning) = omissions.warning() {
            progress.suspend(|| eprintln!("export: warning: {warning}"));
        }
        Ok((count, left_out))
    }
}

/// Where the keys go.
enum Out<W: Write> {
    Lines(W, Values),
    Table(Box<Printer<W>>),
}

impl<W: Write> Out<W> {
    /// Writes a value or one part of it. The inner error says why this format cannot hold it.
    fn write(
        &mut self,
        key: &[u8],
        part: Part,
        version: Version,
    ) -> io::Result<Result<(), String>> {
        let Version { kind, value, .. } = version;
        match self {
            Self::Lines(out, values) => match values.line(&Record { key: key.into(), value }) {
                Ok(line) => writeln!(out, "{}", with_part(with_type(line, kind), part)).map(Ok),
                Err(why) => Ok(Err(why)),
            },
            Self::Table(printer) if part == Part::ONLY => {
                let kind = kind.map_or(Cell::Nothing, Cell::Text);
                printer.row(&[Cell::Bytes(key.into()), Cell::Bytes(value), kind]).map(Ok)
            }
            Self::Table(_) => Ok(Err(String::from("the collection is too large for one row"))),
        }
    }

    fn finish(self) -> io::Result<()> {
        match self {
            Self::Lines(mut out, _) => out.flush(),
            Self::Table(printer) => printer.end().map(drop),
        }
    }
}

/// What an export does not hold.
#[derive(Debug, Default)]
struct Omissions {
    /// Exported keys that have a TTL.
    ttls: u64,
    /// Exported keys that have siblings.
    siblings: u64,
    /// Other buckets that hold keys.
    buckets: Vec<String>,
}

impl Omissions {
    fn warning(&self) -> Option<String> {
        let mut parts = Vec::new();
        for (what, keys) in [("TTLs", self.ttls), ("siblings", self.siblings)] {
            parts.extend((keys > 0).then(|| format!("the {what} of {}", counted(keys, "key"))));
        }
        if !self.buckets.is_empty() {
            let names = text::printable_cut(self.buckets.join(", ").as_bytes(), 200);
            parts.push(format!("the keys of other buckets ({names})"));
        }
        let advice = "`peerage backup create` keeps everything";
        (!parts.is_empty()).then(|| format!("left out {}; {advice}", parts.join(", ")))
    }
}

/// The buckets besides `default` that hold keys, as far as the node can say.
fn other_buckets(client: &mut Client) -> Vec<String> {
    let listed = client.call(&Call::read("BUCKETS")).ok().and_then(|it| it.objects("buckets"));
    let listed = listed.into_iter().flatten().filter_map(|bucket| bucket.text("name"));
    let mut names: BTreeSet<String> = listed.chain(pages::databases()).collect();
    names.remove(DEFAULT_BUCKET);
    // One at a time: in a pipeline they would share one timeout, which a busy node misses.
    let holds_keys = |name: &String| {
        let answer = client.call(&Call::read("COUNT").level(Level::One).text("bucket", name));
        answer.ok().and_then(|it| it.number("count")) > Some(0)
    };
    names.into_iter().filter(holds_keys).collect()
}

/// Adds the type of a collection to its line.
fn with_type(mut line: String, kind: Option<String>) -> String {
    if let Some(kind) = kind {
        let field = collection::Kind::field_for(&kind);
        line.insert_str(line.len() - 1, &format!(",\"{field}\":{}", text::json_string(&kind)));
    }
    line
}

/// Marks the line of a part. It has no `value`, so an older version refuses to import it.
fn with_part(line: String, part: Part) -> String {
    if part == Part::ONLY {
        return line;
    }
    let mut line = line.replacen(",\"value\":", &format!(",\"{PART_VALUE}\":"), 1);
    line.insert_str(line.len() - 1, &format!(",\"part\":{},\"parts\":{}", part.number, part.count));
    line
}

fn create(path: &Path) -> Result<File, Failure> {
    let cannot = |error| Failure::Usage(format!("cannot create {}: {error}", path.display()));
    File::create(path).map_err(cannot)
}

fn interrupted(count: u64, failure: Failure) -> Failure {
    match failure {
        Failure::Failed(why) | Failure::Damaged(why) => Failure::Failed(format!(
            "the export stopped after {} and is incomplete: {why}",
            counted(count, "key")
        )),
        Failure::Usage(_) | Failure::Unknown(_) | Failure::OutputClosed => failure,
    }
}
