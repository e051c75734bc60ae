//! The file of Prometheus metrics.

use std::cell::Cell;
use std::path::Path;
use std::time::Duration;

use super::clocks::SKEW_MS_MAX;
use crate::tools::failure::Failure;
use crate::tools::host::Host;
use crate::tools::output_file::{self, Kind, PUBLIC, Replace};

/// How often a running full backup shows that it advances.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(15);

/// A collector that runs as another user reads the file.
const METRICS: Kind = Kind {
    name: "the metrics of a backup",
    matches: |start| start.starts_with(b"# HELP peerage_backup_"),
    mode: PUBLIC,
    is_shared: false,
};

#[derive(Default)]
pub(super) struct Metrics<'a> {
    pub(super) path: Option<&'a Path>,
    pub(super) interval_ms: u64,
    /// The time of the newest restore point, and the collections that it lacks.
    pub(super) time_ms: u64,
    pub(super) damaged: usize,
    /// When the running full backup last showed that, in monotonic and in Unix time.
    pub(super) progress: Cell<Option<(Duration, u64)>>,
}

impl Metrics<'_> {
    /// A time in the future would silence the alert, so the host's clock limits it.
    pub(super) fn set_time(&mut self, host: &Host, time_ms: u64) {
        self.time_ms = time_ms.min(host.clock.unix_ms().saturating_add(SKEW_MS_MAX));
    }

    /// Notes that a full backup has copied something.
    pub(super) fn advance(&self, host: &Host) {
        if self.path.is_some()
            && self.progress.get().is_none_or(|(at, _)| host.clock.since(at) >= PROGRESS_INTERVAL)
        {
            self.progress.set(Some((host.clock.now(), host.clock.unix_ms())));
            self.publish(host);
        }
    }

    /// Writes the file, or else warns.
    pub(super) fn publish(&self, host: &Host) {
        if let Err(error) = self.write(host) {
            host.note(&format!("backup: warning: {error}"));
        }
    }

    pub(super) fn write(&self, host: &Host) -> Result<(), Failure> {
        let Some(path) = self.path else { return Ok(()) };
        let (interval_s, damaged) = (self.interval_ms.div_ceil(1_000), self.damaged as u64);
        let progress_s = self.progress.get().map_or(0, |(_, unix_ms)| unix_ms / 1_000);
        let gauges = [
            ("timestamp_seconds", "The time of the newest restore point.", self.time_ms / 1_000),
            ("interval_seconds", "The time between restore points.", interval_s),
            ("damaged_collections", "The collections that the newest one lacks.", damaged),
            ("progress_timestamp_seconds", "When a running full backup last advanced.", progress_s),
        ];
        let lines = gauges.map(|(name, help, value)| {
            let name = format!("peerage_backup_{name}");
            format!("# HELP {name} {help}\n# TYPE {name} gauge\n{name} {value}\n")
        });
        output_file::write(host, path, &METRICS, Replace::OwnKindOnly, lines.concat().as_bytes())
    }
}
