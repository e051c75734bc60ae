//! The restore points of a directory.
//!
//! Their files are named `NUMBER-TIME.full` and `NUMBER-TIME.increment`. The numbers have no gaps,
//! and the state names the first and the last, so every missing file is noticed. The times go back
//! only where a clock was set back.
//!
//! A copy of a running backup has a state that is newer than its list of files. So the user may
//! accept that points are missing at the end, and a retention may begin after the last point.

use std::io;
use std::path::{Path, PathBuf};

use super::state::{NEXT_STATE, STATE, State};
use crate::tools::failure::Failure;
use crate::tools::host::Host;
use crate::tools::text::{counted, utc};

#[derive(Debug)]
pub(crate) struct Listing {
    folder: PathBuf,
    /// The oldest first.
    pub(crate) points: Vec<Point>,
    /// Those that have left the retention, and are not deleted yet.
    pub(crate) expired: Vec<Point>,
    /// The number at which the retention begins.
    pub(crate) oldest: u64,
    /// The last point that the state names; `None` without a state.
    announced: Option<u64>,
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
        // Until the first point is committed, the only state is the next one.
        let state = State::read(host, &folder.join(STATE));
        let first = || State::read(host, &folder.join(NEXT_STATE)).filter(|it| it.newest == 1);
        let announced = state.as_ref().map(|it| it.newest).or_else(|| first().map(|it| it.newest));
        let cannot = |error: io::Error| {
            Failure::Failed(format!("cannot read {}: {error}", folder.display()))
        };
        let mut expired: Vec<Point> = Vec::new();
        for name in host.files.list(folder).map_err(cannot)? {
            expired.extend(Point::parse(&name));
        }
        expired.sort_unstable();
        let named = state.as_ref().map(|state| state.oldest);
        let oldest = match (named, &expired[..]) {
            (Some(oldest), [.., last]) if oldest > last.number => {
                expired.iter().rfind(|point| point.is_full).map_or(oldest, |full| full.number)
            }
            (Some(oldest), _) => oldest,
            (None, all) => all.first().map_or(0, |first| first.number),
        };
        let points = expired.split_off(expired.partition_point(|point| point.number < oldest));
        let announced = announced.filter(|_| state.is_some() || !points.is_empty());
        Ok(Self { folder: folder.into(), points, expired, oldest, announced })
    }

    /// Takes back the expired points whose chains are still here, as they may be in a copy.
    pub(crate) fn with_expired_chains(mut self) -> Self {
        let mut usable: Vec<Point> = Vec::new();
        for point in self.expired.drain(..) {
            if point.is_full || usable.last().is_some_and(|last| last.number + 1 == point.number) {
                usable.push(point);
            }
        }
        self.oldest = usable.first().map_or(self.oldest, |first| first.number);
        self.points.splice(..0, usable);
        self
    }

    /// The number of the last point that is here.
    pub(crate) fn newest(&self) -> u64 {
        self.points.last().map_or(self.announced.unwrap_or(0), |point| point.number)
    }

    /// Fails if later points have been written, or may have been. If the user allows that, it only
    /// says where the directory ends.
    pub(crate) fn check_end(&self, host: &Host, allows_partial: bool) -> Result<(), Failure> {
        let Some(last) = self.points.last() else { return Ok(()) };
        let lacks = match self.announced {
            Some(announced) if announced <= last.number => return Ok(()),
            Some(announced) => counted(announced - last.number, "later point"),
            None => format!("an intact file `{STATE}`, so later points may be missing"),
        };
        let (folder, time, name) = (self.folder.display(), utc(last.time_ms), last.name());
        let text =
            format!("{folder} ends with the restore point of {time} ({name}) and lacks {lacks}");
        if allows_partial {
            host.note(&format!("warning: {text}"));
            return Ok(());
        }
        Err(Failure::Failed(format!(
            "{text}. A copy of a running backup may end early; --allow-partial accepts that"
        )))
    }

    /// The chain that ends with the latest point up to a time, or else with the last point.
    pub(crate) fn chain_at(&self, at_ms: Option<u64>) -> Result<&[Point], Failure> {
        let mut points = self.points.iter().enumerate();
        let found = match at_ms {
            Some(at_ms) => points
                .filter(|(_, point)| point.time_ms <= at_ms)
                .max_by_key(|(_, point)| point.time_ms),
            None => points.next_back(),
        };
        let Some((index, last)) = found else {
            self.check_start()?;
            let folder = self.folder.display();
            return Err(Failure::Failed(match self.points.first().zip(at_ms) {
                None => format!("{folder} has no restore point of a continuous backup"),
                Some((first, at_ms)) => format!(
                    "{} is outside the retention of {folder}, which begins at {}",
                    utc(at_ms),
                    utc(first.time_ms)
                ),
            }));
        };
        let chain = self.chain_to(index)?;
        // A missing point right after the chain may be the one for this time.
        if at_ms > Some(last.time_ms) {
            self.check_after(index)?;
        }
        Ok(chain)
    }

    /// The chain that ends with the point at an index.
    pub(crate) fn chain_to(&self, index: usize) -> Result<&[Point], Failure> {
        let start = self.points[..=index].iter().rposition(|point| point.is_full).unwrap_or(0);
        let chain = &self.points[start..=index];
        if !chain[0].is_full {
            return Err(self.missing(chain[0].number - 1, None));
        }
        if let Some(pair) = chain.windows(2).find(|it| it[0].number + 1 != it[1].number) {
            return Err(self.missing(pair[0].number + 1, Some(pair[0])));
        }
        Ok(chain)
    }

    /// Fails if there is a gap between the point at an index and the next.
    pub(super) fn check_after(&self, index: usize) -> Result<(), Failure> {
        match self.points[index..] {
            [point, next, ..] if next.number != point.number + 1 => {
                Err(self.missing(point.number + 1, Some(point)))
            }
            _ => Ok(()),
        }
    }

    /// Fails if the oldest point of the retention is missing.
    pub(super) fn check_start(&self) -> Result<(), Failure> {
        let first = self.points.first().map_or(0, |point| point.number);
        if first == self.oldest { Ok(()) } else { Err(self.missing(self.oldest, None)) }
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
