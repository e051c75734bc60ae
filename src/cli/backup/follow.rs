//! `backup follow`: runs a continuous backup, and lists its restore points.

use std::io;
use std::path::PathBuf;

use clap::Args;

use super::location::KeyFlag;
use crate::cli::client::ClientFlags;
use crate::cli::failure::Failure;
use crate::cli::output::{Cell, Printer};
use crate::cli::parser::LOCATION;
use crate::cli::settings::home;
use crate::tools::backup::follow::{Added, ContinuousBackup};

const COLUMNS: &[&str] = &["time_ms", "started_ms", "kind", "keys", "bytes"];

/// Arguments of `backup follow`.
#[derive(Args, Debug)]
#[command(mut_arg("bucket", |it| it.hide(true)))]
pub(super) struct Follow {
    /// Directory or `s3://BUCKET/NAME` to keep current; it is created if necessary
    #[arg(id = LOCATION, value_name = "DIRECTORY", value_parser = home::parser())]
    directory: PathBuf,
    /// Time between two restore points
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = span_ms)]
    interval: u64,
    /// How far back a restore can go; older files are deleted
    #[arg(long, value_name = "TIME", default_value = "7d", value_parser = span_ms)]
    keep: u64,
    /// Time between two full backups; at most that of --keep
    #[arg(long, value_name = "TIME", default_value = "1d", value_parser = span_ms)]
    full_every: u64,
    /// Add one restore point, and exit
    #[arg(long)]
    once: bool,
    /// File for Prometheus metrics, such as the time of the newest restore point
    #[arg(long, value_name = "FILE", value_parser = home::parser())]
    metrics_file: Option<PathBuf>,
    #[command(flatten)]
    key: KeyFlag,
    #[command(flatten)]
    client: ClientFlags,
}

impl Follow {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let host = self.key.host_for(&self.directory)?;
        let mut client = super::client_for_all_buckets(&self.client, host)?;
        let backup = ContinuousBackup {
            directory: &self.directory,
            interval_ms: self.interval,
            keep_ms: self.keep,
            full_every_ms: self.full_every,
            once: self.once,
            metrics_file: self.metrics_file.as_deref(),
        };
        let mut printer = self.client.output.map(|it| Printer::new(it, COLUMNS, io::stdout()));
        // A closed output must not end the backup, least of all as a success.
        let unwritten = |error| Failure::Failed(format!("cannot write the output: {error}"));
        let outcome = backup.run(&mut client, &mut |added| {
            printer.as_mut().map_or(Ok(()), |it| it.row(&row(added))).map_err(unwritten)
        });
        if matches!(outcome, Ok(()) | Err(Failure::Damaged(_))) {
            printer.map(Printer::end).transpose().map_err(unwritten)?;
        }
        outcome
    }
}

fn row(added: &Added) -> [Cell; 5] {
    let [time, started] = [added.point.time_ms, added.started_ms].map(Cell::Time);
    let kind = Cell::Text(added.point.kind().into());
    [time, started, kind, Cell::Number(added.keys), Cell::Number(added.bytes)]
}

/// Parses a time span. It needs a unit, because `--keep 7` must not mean milliseconds.
fn span_ms(text: &str) -> Result<u64, String> {
    let ms = humantime::parse_duration(text).ok().and_then(|it| u64::try_from(it.as_millis()).ok());
    ms.filter(|&ms| ms > 0).ok_or_else(|| String::from("expected a time such as 10s, 5min or 7d"))
}
