//! `import`: loads JSON lines into the cluster over parallel connections.

use std::fs;
use std::io;

use clap::Args;

use super::json_lines;
use super::json_lines::{Line, Values};
use super::pipeline::{Pipeline, Tally};
use crate::cli::client::{ClientFlags, WriteLevel};
use crate::cli::failure::Failure;
use crate::cli::output::progress::Progress;
use crate::cli::output::text::counted;
use crate::cli::output::{Cell, Printer};

/// Arguments of `import`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Each line of FILE is {\"key\":K,\"value\":V}. A string value is stored as its characters; any other
value is stored as compact JSON, with numbers exactly as written. With \"encoding\":\"base64\", the
key and value are base64-encoded bytes. With \"ttl\":S, the value expires S seconds after it is
stored. Other fields and blank lines are ignored.

Examples:
  peerage import packages.jsonl
  peerage import packages.jsonl --addr 127.0.0.1:6379,127.0.0.1:6380
  zcat dump.jsonl.gz | peerage import -
  peerage import data.jsonl --json-values      `export --json-values` then gives the same lines
  peerage import data.jsonl --from-line 4001   resume an interrupted import

Overloaded or unreachable nodes are retried for about a minute. If a key appears twice, its last
line wins. Repeating an import writes the same values again.
Exit codes: 1 the listed lines were not stored, 3 the outcome of some lines is unknown.")]
pub(crate) struct Import {
    /// JSON lines to write; - reads stdin
    file: String,
    /// Store every value as JSON text, so strings keep their quotes
    #[arg(long)]
    json_values: bool,
    /// Skip the lines before this one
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

/// Maximum number of failed lines to list; the rest are only counted.
const FAILURES_SHOWN: usize = 20;

impl Import {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let source = json_lines::open(&self.file)?;
        let length = fs::metadata(&self.file).ok().filter(fs::Metadata::is_file);
        let progress = Progress::start("import", length.map(|metadata| metadata.len()));
        let mut client = self.client.client()?;
        let pipeline = Pipeline::new(&client, &self.level, usize::from(self.connections));
        let read = pipeline.run(&progress, |feed| self.feed(source, feed, &progress));
        let mut tally = pipeline.into_tally();
        let summary = progress.finish();
        let kept = client.join(std::mem::take(&mut tally.seen));
        self.show(&tally, &summary)?;
        read?;
        verdict(&tally)?;
        kept
    }

    /// Feeds lines to the pipeline until the input ends or the pipeline aborts.
    fn feed(
        &self,
        mut source: Box<dyn io::BufRead + Send>,
        feed: &mut super::pipeline::Feed<'_>,
        progress: &Progress,
    ) -> Result<(), Failure> {
        let values = Values::from_flag(self.json_values);
        let mut number = 0;
        while let Some(line) = json_lines::next_line(&mut source, &mut number)? {
            let bytes = line.as_ref().map_or(0, |text| text.len() as u64);
            if number < self.from_line {
                progress.advance(0, bytes);
                continue;
            }
            match line.and_then(|text| Line::parse(&text, values)) {
                Ok(line) => {
                    if !feed.give(number, bytes, line) {
                        break;
                    }
                }
                Err(why) => feed.fail(number, why),
            }
        }
        Ok(())
    }

    fn show(&self, tally: &Tally, summary: &str) -> Result<(), Failure> {
        eprintln!("import: {summary}; {} failed", counted(tally.failed, "line"));
        for (line, why) in tally.failures.iter().take(FAILURES_SHOWN) {
            eprintln!("  line {line}: {why}");
        }
        if tally.failed > FAILURES_SHOWN as u64 {
            eprintln!("  and {} more", tally.failed - FAILURES_SHOWN as u64);
        }
        let Some(format) = self.client.output else { return Ok(()) };
        let columns = &["stored", "failed", "retried"];
        let mut printer = Printer::new(format, columns, io::stdout().lock());
        let row = [tally.stored, tally.failed, tally.retried].map(Cell::Number);
        printer.row(&row).and_then(|()| printer.end()).map_err(Failure::output)?;
        Ok(())
    }
}

/// Maps the totals to the command's result.
fn verdict(tally: &Tally) -> Result<(), Failure> {
    if let Some(stop) = &tally.stop {
        let text = format!(
            "the import stopped: {}\n  Stored {}. To resume, run the same command with \
             --from-line {}.",
            stop.why,
            counted(tally.stored, "key"),
            stop.line
        );
        return Err(if stop.unknown { Failure::Unknown(text) } else { Failure::Failed(text) });
    }
    if tally.failed > 0 {
        return Err(Failure::Failed(format!(
            "{} failed; all other lines were stored. Fix the failed lines and import them again.",
            counted(tally.failed, "line")
        )));
    }
    Ok(())
}
