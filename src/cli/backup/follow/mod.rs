//! `backup follow`: keeps a directory current, with full backups and increments.
//!
//! An increment is the change feed, corrected by snapshots, so the nodes store nothing for it.
//!
//! | where | what |
//! | --- | --- |
//! | here | the schedule, retries and metrics |
//! | `capture` | reading one restore point, and why its transactions are whole |
//! | `events`, `collections` | its keys; the pages of its large collections |
//! | `recorder` | writing its records |
//! | `keeper` | resuming, committing and the retention |

mod capture;
mod collections;
mod events;
mod keeper;
mod recorder;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;
use std::{fs, io};

use clap::Args;
use tokio::time::Instant;

use super::directory::listing::Point;
use super::directory::records::{Op, link};
use super::output::{cannot_write, json};
use super::snapshots::{ADVICE, Stop};
use super::status::{self, Status, TIMEOUT_MS};
use super::verify::Header;
use crate::cli::client::{Client, ClientFlags};
use crate::cli::failure::Failure;
use crate::cli::output::text::{counted, utc};
use crate::cli::output::{Cell, Printer};
use crate::cli::settings::home;
use capture::Capture;
use keeper::Keeper;
use recorder::Recorder;

/// The feature level that has cuts.
const FEATURE_LEVEL: u32 = 5;
/// Nodes remember only recent changes, so the feeds are read this often whatever the interval.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// The attempts in a row that may be overtaken before that counts as a failure.
const ATTEMPTS_MAX: u32 = 16;
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const FAILURE_PAUSE: Duration = Duration::from_secs(2);
const COLUMNS: &[&str] = &["time_ms", "started_ms", "kind", "keys", "bytes"];

/// Arguments of `backup follow`.
#[derive(Args, Debug)]
#[command(mut_arg("bucket", |it| it.hide(true)))]
pub(super) struct Follow {
    /// Directory to keep current; it is created if necessary
    #[arg(value_parser = home::parser())]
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
    client: ClientFlags,
}

/// A restore point that has been added.
struct Added {
    point: Point,
    /// It has every write that a majority held at this time.
    started_ms: u64,
    keys: u64,
    bytes: u64,
    damaged: usize,
}

impl Follow {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let mut client = self.client.outside_buckets().client_with_timeout(TIMEOUT_MS)?;
        let mut keeper = Keeper::open(&self.directory)?;
        self.write_metrics(keeper.last.map_or(0, |it| it.time_ms), 0).map_err(Failure::Usage)?;
        let mut status = self.status(&mut client, &keeper.state.cluster)?;
        keeper.state.cluster.clone_from(&status.cluster);
        let mut printer = self.client.output.map(|it| Printer::new(it, COLUMNS, io::stdout()));
        let (mut due, mut is_first) = (Instant::now(), true);
        loop {
            let Added { point, started_ms, keys, bytes, damaged } =
                self.add_point(&mut client, &mut keeper, &status, due)?;
            due = Instant::now().max(due + Duration::from_millis(self.interval));
            status.clock.now_ms = point.time_ms;
            if let Err(why) = self.write_metrics(point.time_ms, damaged) {
                eprintln!("backup: warning: {why}");
            }
            if std::mem::take(&mut is_first) || point.is_full {
                let what = if point.is_full { "a full backup" } else { "an increment" };
                eprintln!("backup: {what} of {} at {}", counted(keys, "key"), utc(point.time_ms));
            }
            if let Some(printer) = &mut printer {
                let [time, started] = [point.time_ms, started_ms].map(Cell::Time);
                let kind = Cell::Text(point.kind().into());
                let row = [time, started, kind, Cell::Number(keys), Cell::Number(bytes)];
                printer.row(&row).map_err(Failure::output)?;
            }
            if self.once {
                printer.map(Printer::end).transpose().map_err(Failure::output)?;
                let text = format!("the backup lacks {}", counted(damaged, "damaged collection"));
                return if damaged == 0 { Ok(()) } else { Err(Failure::Damaged(text)) };
            }
        }
    }

    /// Adds the point that is due at a time. `status` has the time of the one before it.
    fn add_point(
        &self,
        client: &mut Client,
        keeper: &mut Keeper<'_>,
        status: &Status,
        due: Instant,
    ) -> Result<Added, Failure> {
        let now_ms = status.clock.now_ms;
        let file = keeper.begin(now_ms.saturating_sub(self.full_every.min(self.keep)))?;
        let mut capture = Capture {
            client,
            recorder: Recorder::new(&file, &mut keeper.chain)?,
            feeds: &mut keeper.state.feeds,
            partitions: status.partitions,
            keys: 0,
            damaged: BTreeSet::new(),
        };
        let is_full = keeper.last.is_none();
        if is_full {
            let version = String::from(env!("CARGO_PKG_VERSION"));
            let header = Header { version, cluster: status.cluster.clone(), started_ms: now_ms };
            capture.recorder.write(Op::Header, &[], &json(&header))?;
        }
        let left = || due.saturating_duration_since(Instant::now());
        while !is_full && left() > POLL_INTERVAL {
            capture.client.pause(POLL_INTERVAL);
            self.persist(&mut capture, &status.cluster, |it| it.catch_up().map(drop))?;
        }
        capture.client.pause(left());
        let (started_ms, ended_ms) =
            self.persist(&mut capture, &status.cluster, Capture::attempt)?;
        let time_ms = ended_ms.max(keeper.listing.points.last().map_or(0, |it| it.time_ms + 1));
        let point = Point { number: keeper.listing.newest_number() + 1, time_ms, is_full };
        let (keys, damaged) = (capture.keys, capture.damaged.len());
        capture.finish(&link(point, keeper.last))?;
        keeper.commit(&file, point, ended_ms.saturating_sub(self.keep))?;
        let bytes = file.metadata().map_err(cannot_write)?.len();
        Ok(Added { point, started_ms, keys, bytes, damaged })
    }

    /// Repeats a step through the failures of the cluster. Returns the cluster's time before and
    /// after the attempt that succeeded.
    fn persist<'a>(
        &self,
        capture: &mut Capture<'a>,
        cluster: &str,
        step: fn(&mut Capture<'a>) -> Result<(), Stop>,
    ) -> Result<(u64, u64), Failure> {
        let attempt = |capture: &mut Capture<'a>| -> Result<(u64, u64), Stop> {
            let started_ms = self.status(capture.client, cluster)?.clock.now_ms;
            step(capture)?;
            // The clock is rounded down, and the point must have no write that is later.
            Ok((started_ms, self.status(capture.client, cluster)?.clock.now_ms + 1))
        };
        let mut attempts = 0;
        loop {
            attempts += 1;
            let why = match attempt(capture) {
                Ok(times) => return Ok(times),
                Err(Stop::SnapshotLost) if attempts < ATTEMPTS_MAX => {
                    capture.client.pause(RETRY_PAUSE * attempts);
                    continue;
                }
                Err(Stop::SnapshotLost) => {
                    String::from("a partition has no majority, or leaders or buckets keep changing")
                }
                Err(Stop::Failed(why @ Failure::Usage(_))) => return Err(why),
                Err(Stop::Failed(why)) => why.to_string().replace(ADVICE, ""),
            };
            let why = why.trim_end_matches('.');
            if self.once || capture.recorder.is_broken {
                return Err(Failure::Failed(format!("{why}. No restore point was added.")));
            }
            eprintln!("backup: warning: {why}; trying again");
            capture.client.pause(FAILURE_PAUSE);
            attempts = 0;
        }
    }

    /// The state of the cluster, if it is the directory's. A new directory has an empty id.
    fn status(&self, client: &mut Client, cluster: &str) -> Result<Status, Failure> {
        let status = status::read(client)?;
        if !cluster.is_empty() && status.cluster != cluster {
            return Err(Failure::Usage(format!(
                "{} holds backups of cluster {cluster}, not of {}; use another directory",
                self.directory.display(),
                status.cluster
            )));
        } else if status.feature_level < FEATURE_LEVEL {
            let text = "a continuous backup needs feature level 5; run `peerage cluster upgrade`";
            return Err(Failure::Failed(String::from(text)));
        }
        Ok(status)
    }

    fn write_metrics(&self, time_ms: u64, damaged: usize) -> Result<(), String> {
        let Some(path) = &self.metrics_file else { return Ok(()) };
        let gauges = [
            ("timestamp_seconds", "The time of the newest restore point.", time_ms / 1_000),
            ("interval_seconds", "The time between restore points.", self.interval.div_ceil(1_000)),
            ("damaged_collections", "The collections that the newest one lacks.", damaged as u64),
        ];
        let lines = gauges.map(|(name, help, value)| {
            let name = format!("peerage_backup_{name}");
            format!("# HELP {name} {help}\n# TYPE {name} gauge\n{name} {value}\n")
        });
        let next = path.with_added_extension("next");
        let written = fs::write(&next, lines.concat()).and_then(|()| fs::rename(&next, path));
        written.map_err(|error| format!("cannot write {}: {error}", path.display()))
    }
}

/// Parses a time span. It needs a unit, because `--keep 7` must not mean milliseconds.
fn span_ms(text: &str) -> Result<u64, String> {
    let ms = humantime::parse_duration(text).ok().and_then(|it| u64::try_from(it.as_millis()).ok());
    ms.filter(|&ms| ms > 0).ok_or_else(|| String::from("expected a time such as 10s, 5min or 7d"))
}
