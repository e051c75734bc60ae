//! Keeps a directory current, with full backups and increments.
//!
//! An increment is the change feed up to a cut, so the nodes store nothing for it.
//!
//! Any failure may pass, so it is tried again. The exceptions are a directory that another backup
//! has locked or that needs another key, and wrong settings that show before the cluster has first
//! been reached.
//!
//! | where | what |
//! | --- | --- |
//! | here | the schedule and the retries |
//! | `capture` | the steps of reading one restore point |
//! | `feeds`, `events`, `collections` | its change feeds; their keys; its large collections |
//! | `single` | one such point as an ordinary backup |
//! | `recorder`, `copies`, `count` | writing its records; the pages they build on; their keys |
//! | `keeper` | resuming, committing and the retention |
//! | `clocks`, `metrics` | dates and ages; the file for Prometheus |

mod capture;
mod clocks;
mod collections;
mod copies;
mod count;
mod events;
mod feeds;
mod keeper;
mod metrics;
mod recorder;
pub(super) mod single;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use super::directory::listing::Point;
use super::directory::records::{Op, link};
use super::file::Compression;
use super::omission::{self, Omission};
use super::output::json;
use super::snapshots::Stop;
use super::status::Status;
use super::verify::Header;
use crate::tools::client::Client;
use crate::tools::failure::Failure;
use crate::tools::host::Host;
use crate::tools::text::{counted, utc};
use capture::Capture;
use clocks::{Ages, Readings, SKEW_MS_MAX};
use feeds::Feeds;
use keeper::Keeper;
use metrics::Metrics;
use recorder::Recorder;

/// Nodes remember only recent changes, so the feeds are read this often whatever the interval.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
const FAILURE_PAUSE: Duration = Duration::from_secs(2);
const FAILURE_PAUSE_MAX: Duration = Duration::from_mins(5);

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
    omitted: BTreeSet<Omission>,
}

/// What a run keeps through its failures.
struct Follower<'a> {
    settings: &'a ContinuousBackup<'a>,
    host: &'a Host,
    /// `None` at the start, and after a failure of the disk.
    keeper: Option<Keeper<'a>>,
    ages: Ages,
    metrics: Metrics<'a>,
    /// When the next point is due, in monotonic time.
    due: Duration,
    /// Whether the directory and its cluster have been reached, so that the settings are right.
    has_started: bool,
    /// Whether a write has failed since the last point.
    has_failed: bool,
    do_clocks_differ: bool,
}

/// Why no point was added.
enum Obstacle {
    Temporary(Failure),
    /// A person must act.
    Permanent(Failure),
}

impl ContinuousBackup<'_> {
    /// Adds restore points, and passes each to `on_added`. With `once`, it fails if the point that
    /// it has added lacks anything.
    pub(crate) fn run(
        &self,
        client: &mut Client,
        on_added: &mut dyn FnMut(&Added) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let (host, interval_ms) = (&client.host.clone(), self.interval_ms);
        let mut follower = Follower {
            settings: self,
            host,
            keeper: None,
            ages: Ages::default(),
            metrics: Metrics { path: self.metrics_file, interval_ms, ..Metrics::default() },
            due: host.clock.now(),
            has_started: false,
            has_failed: false,
            do_clocks_differ: false,
        };
        let (mut is_news, mut pause_max) = (true, FAILURE_PAUSE);
        loop {
            let began = host.clock.now().max(follower.due);
            let added = match follower.add_point(client) {
                Ok(added) => added,
                Err(Obstacle::Permanent(why)) => return Err(why),
                Err(Obstacle::Temporary(why)) if self.once => {
                    let why = why.to_string();
                    let why = why.trim_end_matches('.');
                    return Err(Failure::Failed(format!("{why}. No restore point was added.")));
                }
                Err(Obstacle::Temporary(why)) => {
                    warn_of_retry(host, &why.to_string());
                    // A full backup that never fits must not keep the cluster busy all the time.
                    client.pause(host.clock.since(began).clamp(FAILURE_PAUSE, pause_max));
                    (is_news, pause_max) = (true, FAILURE_PAUSE_MAX.min(2 * pause_max));
                    continue;
                }
            };
            let Added { point, keys, damaged, .. } = added;
            follower.due = host.clock.now().max(began + Duration::from_millis(interval_ms));
            follower.metrics.set_time(host, point.time_ms);
            follower.metrics.damaged = damaged;
            follower.metrics.publish(host);
            if is_news || point.is_full {
                let what = if point.is_full { "a full backup" } else { "an increment" };
                let (keys, time) = (counted(keys, "key"), utc(point.time_ms));
                host.note(&format!("backup: {what} of {keys} at {time}"));
            }
            (is_news, pause_max) = (false, FAILURE_PAUSE);
            match on_added(&added) {
                // The output may lie on a full disk too.
                Err(Failure::Failed(why)) if !self.once => {
                    host.note(&format!("backup: warning: {why}"));
                }
                reported => reported?,
            }
            if self.once {
                return omission::require_none(&added.omitted);
            }
        }
    }

    /// Repeats a step through the failures of the cluster. Returns the cluster's time before and
    /// after the attempt that succeeded.
    fn persist<'a>(
        &self,
        capture: &mut Capture<'a>,
        step: fn(&mut Capture<'a>) -> Result<(), Stop>,
    ) -> Result<(u64, u64), Failure> {
        let mut has_warned = false;
        loop {
            let why = match capture.persist(step) {
                Ok(times) => {
                    if has_warned {
                        capture.client.host.note("backup: the cluster answers again");
                    }
                    return Ok(times);
                }
                Err(Stop::Failed(why)) if capture.feeds.recorder.is_broken => return Err(why),
                Err(stop) => stop.reason(),
            };
            if self.once {
                return Err(Failure::Failed(why));
            }
            capture.client.change_node();
            capture.feeds.recorder.metrics = None;
            warn_of_retry(&capture.client.host, &why);
            capture.client.pause(FAILURE_PAUSE);
            has_warned = true;
        }
    }
}

impl<'a> Follower<'a> {
    fn add_point(&mut self, client: &mut Client) -> Result<Added, Obstacle> {
        let mut keeper = match self.keeper.take() {
            Some(keeper) => keeper,
            None => self.open()?,
        };
        let added = match self.find_cluster(client, &keeper.state.cluster) {
            Ok(status) => {
                self.has_started = true;
                keeper.state.cluster.clone_from(&status.cluster);
                let written = self.write_point(client, &mut keeper, &status);
                self.has_failed = written.is_err();
                self.metrics.progress.set(None);
                Ok(written.map_err(|why| {
                    keeper.discard_draft();
                    let folder = self.settings.directory.display();
                    Obstacle::Temporary(Failure::Failed(format!("{folder}: {why}")))
                })?)
            }
            Err(obstacle) => Err(obstacle),
        };
        self.keeper = Some(keeper);
        added
    }

    fn open(&mut self) -> Result<Keeper<'a>, Obstacle> {
        let (host, folder) = (self.host, self.settings.directory);
        let lock = match Keeper::lock(host, folder) {
            Ok(Some(lock)) => lock,
            Ok(None) => {
                let text = format!("another backup is writing to {}", folder.display());
                return Err(Obstacle::Permanent(Failure::Failed(text)));
            }
            Err(why @ Failure::Usage(_)) if !self.has_started => {
                return Err(Obstacle::Permanent(why));
            }
            Err(why) => return Err(Obstacle::Temporary(why)),
        };
        let keeper = Keeper::open(host, folder, lock).map_err(Obstacle::Temporary)?;
        keeper.check_key().map_err(Obstacle::Permanent)?;
        if !self.has_started {
            let last = keeper.listing.chain_at(None).ok().and_then(<[Point]>::last);
            self.metrics.set_time(host, last.map_or(0, |point| point.time_ms));
            if let Err(why @ Failure::Usage(_)) = self.metrics.write(host) {
                return Err(Obstacle::Permanent(why));
            }
        }
        Ok(keeper)
    }

    /// Chooses a node of the directory's cluster. A new directory has an empty id.
    fn find_cluster(&self, client: &mut Client, cluster: &str) -> Result<Status, Obstacle> {
        let (mut strangers, mut other) = (BTreeSet::new(), String::new());
        let chosen = client.choose_node(&mut |answer| {
            if let Some(id) = answer.text("cluster").filter(|id| id != cluster) {
                strangers.insert(answer.text("id"));
                other = id;
            }
            Status::parse(answer, cluster).map(drop)
        });
        // One such node may have lost its disk, while the others are only down.
        let enough = if self.settings.once { 1 } else { client.node_count() };
        let is_foreign = !self.has_started && !cluster.is_empty() && strangers.len() >= enough;
        match chosen.and_then(|answer| Status::parse(&answer, cluster)) {
            Ok(status) => Ok(status),
            Err(_) if is_foreign => Err(Obstacle::Permanent(Failure::Usage(format!(
                "{} holds backups of cluster {cluster}, not of {other}; use another directory",
                self.settings.directory.display()
            )))),
            Err(why) => Err(Obstacle::Temporary(why)),
        }
    }

    /// Deletes what has left the retention, and then adds the point that is due.
    fn write_point(
        &mut self,
        client: &mut Client,
        keeper: &mut Keeper<'_>,
        status: &Status,
    ) -> Result<Added, Failure> {
        let (host, settings, due) = (self.host, self.settings, self.due);
        let (readings, points) = (self.read_clocks(status.time_ms()), &keeper.listing.points);
        let (now_ms, keep) =
            (readings.date_after(points.last()), Duration::from_millis(settings.keep_ms));
        let old = self.ages.older_than(keep, points, readings, host.clock.now());
        keeper.prune(&old)?;
        let full_every_ms = settings.full_every_ms.min(settings.keep_ms);
        let mut draft = keeper.begin(&|full| full.time_ms.abs_diff(now_ms) >= full_every_ms)?;
        let feeds = Feeds {
            recorder: Recorder::new(host, &draft.file, Compression::Zstd, &mut draft.chain)?,
            positions: &mut keeper.state.feeds,
            partitions: status.partitions,
            cluster: &status.cluster,
        };
        let mut capture = Capture::new(client, feeds);
        let is_full = draft.before.is_none();
        if is_full {
            let version = String::from(env!("CARGO_PKG_VERSION"));
            let header = Header { version, cluster: status.cluster.clone(), started_ms: now_ms };
            capture.feeds.recorder.write(Op::Header, &[], &json(&header))?;
            capture.feeds.recorder.metrics = (!self.has_failed).then_some(&self.metrics);
        }
        let left = || due.saturating_sub(host.clock.now());
        while !is_full && left() > POLL_INTERVAL {
            capture.client.pause(POLL_INTERVAL);
            settings.persist(&mut capture, Capture::catch_up)?;
        }
        capture.client.pause(left());
        let (started_ms, cluster_ms) = settings.persist(&mut capture, Capture::attempt)?;
        let readings = Readings { cluster_ms, host_ms: host.clock.unix_ms() + 1 };
        let time_ms = readings.date_after(keeper.listing.points.last());
        let point = Point { number: keeper.listing.newest() + 1, time_ms, is_full };
        let (keys, damaged) = (capture.feeds.recorder.keys.total(), capture.damaged.len());
        let omitted = std::mem::take(&mut capture.feeds.recorder.omitted);
        capture.finish(&link(point, draft.before))?;
        let bytes = keeper.commit(draft, point)?;
        Ok(Added { point, started_ms: started_ms.min(time_ms), keys, bytes, damaged, omitted })
    }

    /// Warns when the two clocks begin to differ.
    fn read_clocks(&mut self, cluster_ms: u64) -> Readings {
        let host_ms = self.host.clock.unix_ms();
        let do_differ = cluster_ms.abs_diff(host_ms) > SKEW_MS_MAX;
        if !std::mem::replace(&mut self.do_clocks_differ, do_differ) && do_differ {
            let [cluster, host] = [cluster_ms, host_ms].map(utc);
            self.host.note(&format!(
                "backup: warning: the cluster's clock shows {cluster}, and this host's {host}"
            ));
        }
        Readings { cluster_ms, host_ms }
    }
}

fn warn_of_retry(host: &Host, why: &str) {
    host.note(&format!("backup: warning: {}; trying again", why.trim_end_matches('.')));
}
