//! `backup list`: shows the restore points of a continuous backup.

use std::io;
use std::path::PathBuf;

use clap::Args;
use indicatif::HumanBytes;

use super::{PartialFlag, location};
use crate::cli::failure::Failure;
use crate::cli::output::{Cell, Format, Printer};
use crate::cli::parser::LOCATION;
use crate::cli::settings::home;
use crate::tools::backup::list::{Listed, list};
use crate::tools::text::counted;

const COLUMNS: &[&str] = &["time_ms", "kind", "bytes", "restorable", "file"];

/// Arguments of `backup list`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
`restore --at` takes each time as it is shown. A point is restorable if all files that it builds on
are present. The exit code is 1 if one is not, or if the newest points are missing. Only `verify`
checks the contents of the files.")]
pub(super) struct List {
    /// Directory or `s3://BUCKET/NAME` of a continuous backup
    #[arg(id = LOCATION, value_name = "DIRECTORY", value_parser = home::parser())]
    directory: PathBuf,
    #[command(flatten)]
    partial: PartialFlag,
    /// Output format [default: table on a terminal, jsonl elsewhere]
    #[arg(long, short, value_name = "FORMAT", env = "PEERAGE_OUTPUT", hide_env_values = true)]
    output: Option<Format>,
    /// Ignored: listing a backup needs no cluster
    #[arg(long, value_name = "HOST:PORT", hide = true)]
    addr: Vec<String>,
}

impl List {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let host = &location::host_for(&self.directory)?;
        let (points, listing) = list(host, &self.directory)?;
        let shown = self.show(&points);
        match points.iter().filter(|listed| !listed.has_chain).count() {
            0 => listing.check_end(host, self.partial.allow_partial).and(shown),
            count => Err(Failure::Failed(format!(
                "{} cannot be restored, because an earlier file is missing",
                counted(count, "point")
            ))),
        }
    }

    fn show(&self, points: &[Listed]) -> Result<(), Failure> {
        let format = self.output.unwrap_or_else(Format::default_for_stdout);
        let mut printer = Printer::new(format, COLUMNS, io::stdout().lock());
        for &Listed { point, bytes, has_chain } in points {
            let row = [
                Cell::Time(point.time_ms),
                Cell::Text(point.kind().into()),
                Cell::Number(bytes),
                Cell::Bool(has_chain),
                Cell::Text(point.name()),
            ];
            printer.row(&row).map_err(Failure::output)?;
        }
        printer.end().map(drop).map_err(Failure::output)?;
        let size = HumanBytes(points.iter().map(|listed| listed.bytes).sum());
        let count = counted(points.len(), "restore point");
        eprintln!("list: {count}, {size}; only `peerage backup verify` checks their contents");
        Ok(())
    }
}
