//! Keeps a directory current, with full backups and increments.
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
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use peerage_core::api::Capability;

use super::directory::listing::Point;
use super::directory::records::{Op, link};
use super::output::{cannot_write, json};
use super::snapshots::Stop;
use super::status::{self, Status};
use super::verify::Header;
use crate::tools::client::Client;
use crate::tools::failure::Failure;
use crate::tools::host::{Access, Host};
use crate::tools::text::{counted, utc};
use capture::Capture;
use keeper::Keeper;
use recorder::Recorder;

/// Nodes remember only recent changes, so the feeds are read this often whatever the interval.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// The attempts in a row that may be overtaken before that counts as a failure.
const ATTEMPTS_MAX: u32 = 16;
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const FAILURE_PAUSE: Duration = Duration::from_secs(2);

/// The settings of a continuous backup.
pub(crate) struct ContinuousBackup<'a> {
    pub(crate) directory: &'a Path,
    /// The time between two restore points.
    pub(crate) interval_ms: u64,
    /// How far back a restore can go.
    pub(crate) keep_ms: u64,
    /// The time between two full backups.
    pub(crate) full_every_ms: u64,
    /// Whether it ends after one restore point, or at the first failure.
    pub(crate) once: bool,
    pub(crate) metrics_file: Option<&'a Path>,
}

/// A restore point that has been added.
pub(crate) struct Added {
    pub(crate) point: Point,
    /// It has every write that a majority held at this time.
    pub(crate) started_ms: u64,
    pub(crate) keys: u64,
    pub(crate) bytes: u64,
    damaged: usize,
}

impl ContinuousBackup<'_> {
    /// Adds restore points, and passes each to `on_added`. With `once`, it returns the number of
    /// damaged collections that the point lacks.
    pub(crate) fn run(
        &self,
        client: &mut Client,
        on_added: &mut dyn FnMut(&Added) -> Result<(), Failure>,
    ) -> Result<usize, Failure> {
        let host = &client.host.clone();
        let mut keeper = Keeper::open(host, self.directory)?;
        self.write_metrics(host, keeper.last.map_or(0, |it| it.time_ms), 0)
            .map_err(Failure::Usage)?;
        let mut status = self.status(client, &keeper.state.cluster)?;
        keeper.state.cluster.clone_from(&status.cluster);
        let (mut due, mut is_first) = (host.clock.now(), true);
        loop {
            let added @ Added { point, keys, damaged, .. } =
                self.add_point(client, &mut keeper, &status, due)?;
            due = host.clock.now().max(due + Duration::from_millis(self.interval_ms));
            status.clock.now_ms = point.time_ms;
            if let Err(why) = self.write_metrics(host, point.time_ms, damaged) {
                host.note(&format!("backup: warning: {why}"));
            }
            if std::mem::take(&mut is_first) || point.is_full {
                let what = if point.is_full { "a full backup" } else { "an increment" };
                host.note(&format!(
                    "backup: {what} of {} at {}",
                    counted(keys, "key"),
                    utc(point.time_ms)
                ));
            }
            on_added(&added)?;
            if self.once {
                return Ok(damaged);
            }
        }
    }

    /// Adds the point that is due at a time. `status` has the time of the one before it.
    fn add_point(
        &self,
        client: &mut Client,
        keeper: &mut Keeper<'_>,
        status: &Status,
        due: Duration,
    ) -> Result<Added, Failure> {
        let (host, now_ms) = (keeper.host, status.clock.now_ms);
        let file = keeper.begin(now_ms.saturating_sub(self.full_every_ms.min(self.keep_ms)))?;
        let mut capture = Capture {
            client,
            recorder: Recorder::new(host, &file, &mut keeper.chain)?,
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
        let left = || due.saturating_sub(host.clock.now());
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
        keeper.commit(&file, point, ended_ms.saturating_sub(self.keep_ms))?;
        let bytes = file.size().map_err(cannot_write)?;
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
                Err(Stop::Failed(why)) => why.to_string(),
                Err(Stop::SnapshotFailed(why)) => why,
            };
            let why = why.trim_end_matches('.');
            if self.once || capture.recorder.is_broken {
                return Err(Failure::Failed(format!("{why}. No restore point was added.")));
            }
            capture.client.host.note(&format!("backup: warning: {why}; trying again"));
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
        } else if !Capability::Cuts.exists_at(status.feature_level) {
            let text = "a continuous backup needs feature level 5; run `peerage cluster upgrade`";
            return Err(Failure::Failed(String::from(text)));
        }
        Ok(status)
    }

    fn write_metrics(&self, host: &Host, time_ms: u64, damaged: usize) -> Result<(), String> {
        let Some(path) = self.metrics_file else { return Ok(()) };
        let gauges = [
            ("timestamp_seconds", "The time of the newest restore point.", time_ms / 1_000),
            (
                "interval_seconds",
                "The time between restore points.",
                self.interval_ms.div_ceil(1_000),
            ),
            ("damaged_collections", "The collections that the newest one lacks.", damaged as u64),
        ];
        let lines = gauges.map(|(name, help, value)| {
            let name = format!("peerage_backup_{name}");
            format!("# HELP {name} {help}\n# TYPE {name} gauge\n{name} {value}\n")
        });
        let next = path.with_added_extension("next");
        let written = host
            .files
            .open(&next, Access::Write)
            .and_then(|mut file| file.write_all(lines.concat().as_bytes()))
            .and_then(|()| host.files.rename(&next, path));
        written.map_err(|error| format!("cannot write {}: {error}", path.display()))
    }
}
