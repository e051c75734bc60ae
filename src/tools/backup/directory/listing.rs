//! The restore points of a directory.
//!
//! Their files are named `NUMBER-TIME.full` and `NUMBER-TIME.increment`. The numbers have no gaps,
//! and the state names the first and the last, so every missing file is noticed.

use std::io;
use std::path::{Path, PathBuf};

use super::state::{STATE, State};
use crate::tools::failure::Failure;
use crate::tools::host::Host;
use crate::tools::text::utc;

#[derive(Debug)]
pub(crate) struct Listing {
    folder: PathBuf,
    /// The oldest first.
    pub(crate) points: Vec<Point>,
    /// Those that have left the retention, and are not deleted yet.
    pub(crate) expired: Vec<Point>,
    /// `None` if it is missing or damaged. A restore can do without it.
    pub(crate) state: Option<State>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Point {
    pub(crate) number: u64,
    /// When its last read had ended, by the cluster's clock, in milliseconds since the Unix epoch.
    pub(crate) time_ms: u64,
    pub(crate) is_full: bool,
}

impl Point {
    pub(crate) fn kind(self) -> &'static str {
        if self.is_full { "full" } else { "increment" }
    }

    pub(crate) fn name(self) -> String {
        format!("{:010}-{}.{}", self.number, self.time_ms, self.kind())
    }

    fn parse(name: &str) -> Option<Self> {
        let (stem, kind) = name.split_once('.')?;
        let (number, time) =
            stem.split_once('-').filter(|it| it.0.len() < 16 && it.1.len() < 16)?;
        let (number, time_ms) = (number.parse().ok()?, time.parse().ok()?);
        let point = Self { number, time_ms, is_full: kind == "full" };
        (point.number > 0 && point.name() == name).then_some(point)
    }
}

impl Listing {
    pub(crate) fn read(host: &Host, folder: &Path) -> Result<Self, Failure> {
        // The state comes first, so that it names no point that was added after the listing.
        let state = State::read(host, &folder.join(STATE));
        let cannot = |error: io::Error| {
            Failure::Failed(format!("cannot read {}: {error}", folder.display()))
        };
        let mut expired: Vec<Point> = Vec::new();
        for name in host.files.list(folder).map_err(cannot)? {
            expired.extend(Point::parse(&name));
        }
        expired.sort_unstable();
        let oldest = state.as_ref().map_or(0, |it| it.oldest);
        let points = expired.split_off(expired.partition_point(|it| it.number < oldest));
        Ok(Self { folder: folder.into(), points, expired, state })
    }

    /// The number of the last point that was written, even if its file is missing.
    pub(crate) fn newest_number(&self) -> u64 {
        let known = self.state.as_ref().map_or(0, |it| it.newest);
        known.max(self.points.last().map_or(0, |it| it.number))
    }

    /// The chain that ends with the last point up to a time.
    pub(crate) fn chain_at(&self, at_ms: u64) -> Result<&[Point], Failure> {
        let count = self.points.partition_point(|it| it.time_ms <= at_ms);
        let Some(last) = self.points[..count].last() else {
            self.check_start()?;
            let folder = self.folder.display();
            return Err(Failure::Failed(match self.points.first() {
                None => format!("{folder} has no restore point of a continuous backup"),
                Some(first) => format!(
                    "{} is outside the retention of {folder}, which begins at {}",
                    utc(at_ms),
                    utc(first.time_ms)
                ),
            }));
        };
        let start = self.points[..count].iter().rposition(|it| it.is_full).unwrap_or(0);
        let chain = &self.points[start..count];
        if !chain[0].is_full {
            return Err(self.missing(chain[0].number - 1, None));
        }
        if let Some(pair) = chain.windows(2).find(|it| it[0].number + 1 != it[1].number) {
            return Err(self.missing(pair[0].number + 1, Some(pair[0])));
        }
        // A missing point right after the chain may be the one for this time.
        let next = self.points.get(count).map_or(self.newest_number() + 1, |it| it.number);
        if next != last.number + 1 && at_ms > last.time_ms {
            return Err(self.missing(last.number + 1, Some(*last)));
        }
        Ok(chain)
    }

    /// Fails if the oldest point of the retention is missing.
    pub(super) fn check_start(&self) -> Result<(), Failure> {
        let (oldest, first) = (self.state.as_ref().map(|it| it.oldest), self.points.first());
        let missing = oldest.filter(|&number| first.is_none_or(|it| it.number != number));
        missing.map_or(Ok(()), |number| Err(self.missing(number, None)))
    }

    fn missing(&self, number: u64, before: Option<Point>) -> Failure {
        let path = self.folder.join(format!("{number:010}-*"));
        Failure::Failed(format!("{} is missing{}", path.display(), advice(before)))
    }
}

/// Ends the message about a missing or damaged point.
pub(super) fn advice(before: Option<Point>) -> String {
    before.map_or_else(String::new, |it| {
        format!("; the restore point before it is {}", utc(it.time_ms))
    })
}
