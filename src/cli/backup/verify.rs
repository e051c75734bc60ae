//! `backup verify`: checks a backup, and lists its buckets.

use std::io;
use std::path::PathBuf;

use clap::Args;

use super::PartialFlag;
use super::location::KeyFlag;
use crate::cli::failure::Failure;
use crate::cli::output::{Cell, Format, Printer};
use crate::cli::parser::LOCATION;
use crate::cli::settings::home;
use crate::tools::backup::verify::Contents;
use crate::tools::backup::{self, omission};

/// Arguments of `backup verify`.
#[derive(Args, Debug)]
pub(super) struct Verify {
    /// Backup file, directory or `s3://BUCKET/NAME` to check; - reads stdin
    #[arg(id = LOCATION, value_name = "PATH", value_parser = home::parser())]
    path: PathBuf,
    #[command(flatten)]
    partial: PartialFlag,
    #[command(flatten)]
    key: KeyFlag,
    /// Output format [default: table on a terminal, jsonl elsewhere]
    #[arg(long, short, value_name = "FORMAT", env = "PEERAGE_OUTPUT", hide_env_values = true)]
    output: Option<Format>,
    /// Ignored: checking a backup needs no cluster
    #[arg(long, value_name = "HOST:PORT", hide = true)]
    addr: Vec<String>,
}

impl Verify {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let host = &self.key.host_for(&self.path)?;
        let contents = backup::check(host, &self.path, self.partial.allow_partial)?;
        let complete = omission::require_none(&contents.omitted);
        let verdict = if complete.is_ok() { "intact" } else { "readable, but incomplete" };
        eprintln!("verify: {} is {verdict}: {}", self.path.display(), contents.summary());
        complete.and(show(&contents, self.output.unwrap_or_else(Format::default_for_stdout)))
    }
}

/// Prints a row for each bucket.
pub(super) fn show(contents: &Contents, format: Format) -> Result<(), Failure> {
    let columns = &["bucket", "keys", "with_siblings", "with_ttl", "hashes_and_sets"];
    let mut printer = Printer::new(format, columns, io::stdout().lock());
    for (bucket, counts) in &contents.buckets {
        let numbers = [counts.keys, counts.with_siblings, counts.with_ttl, counts.typed];
        let mut row = vec![Cell::Text(bucket.name.clone())];
        row.extend(numbers.map(Cell::Number));
        printer.row(&row).map_err(Failure::output)?;
    }
    printer.end().map(drop).map_err(Failure::output)
}
