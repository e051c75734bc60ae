//! Decides when the pages of a partition are checked for garbage (`commands/directory.rs`).
//!
//! The first reachable replica of a partition with pages sends the requests, one at a time for the
//! whole shard. It sweeps soon after the partition has changed, and then ever more rarely: a write
//! that it saw may have reached the leader only later.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::commands::{Sweep, Swept};
use super::pages::PAGE_BUCKET;
use super::routing;
use crate::hash::PartitionId;
use crate::shard::{Context, Seq, Table};
use crate::time::Mono;

/// Time between two looks at the partitions, in milliseconds.
const SURVEY_MS: u64 = 1_000;
/// The shortest and the longest time between two sweeps of a partition, in milliseconds.
const INTERVAL_MS_MIN: u64 = 2_000;
const INTERVAL_MS_MAX: u64 = 600_000;
/// Pause after a request that found garbage, and after one that did not, in milliseconds.
const BUSY_PAUSE_MS: u64 = 2;
const IDLE_PAUSE_MS: u64 = 100;

#[derive(Debug, Default)]
pub(in crate::shard) struct Collector {
    /// The partitions that this shard sweeps.
    partitions: BTreeMap<PartitionId, Schedule>,
    next_survey: Mono,
    /// Whether anything has happened since the last survey.
    has_news: bool,
    /// The sweep in progress, and where it continues.
    current: Option<(PartitionId, Bytes)>,
    /// The end of the pause after the last request.
    resume: Option<Mono>,
    /// Whether a request is in flight.
    is_waiting: bool,
}

#[derive(Clone, Copy, Debug)]
struct Schedule {
    /// The newest put of the partition at the last survey.
    newest: Seq,
    interval_ms: u64,
    due: Mono,
}

impl Collector {
    pub(super) fn deadline(&self) -> Option<Mono> {
        let survey = (self.has_news || !self.partitions.is_empty()).then_some(self.next_survey);
        survey.into_iter().chain(self.resume).min()
    }

    /// A partition may have gained pages, or another replica may have to sweep it.
    pub(super) fn on_news(&mut self) {
        self.has_news = true;
    }

    /// The request has ended; with `None` it has failed, and the sweep starts again later.
    pub(super) fn on_answer(&mut self, now: Mono, swept: Option<Swept>) {
        let is_busy = swept.as_ref().is_some_and(|swept| swept.found_garbage);
        let (partition, _) = self.current.take().expect("a request belongs to a sweep");
        if let Some(schedule) = self.partitions.get_mut(&partition) {
            schedule.due = now.plus_ms(schedule.interval_ms);
            if swept.is_none() {
                schedule.interval_ms = INTERVAL_MS_MIN;
            }
            self.current = swept.and_then(|swept| swept.next).map(|next| (partition, next));
        }
        self.is_waiting = false;
        self.resume = Some(now.plus_ms(if is_busy { BUSY_PAUSE_MS } else { IDLE_PAUSE_MS }));
    }

    /// The next request, if one is due.
    fn next_request(&mut self, now: Mono) -> Option<(PartitionId, Sweep)> {
        self.resume.take_if(|resume| *resume <= now);
        if self.is_waiting || self.resume.is_some() {
            return None;
        }
        if self.current.is_none() {
            let first = self.partitions.iter_mut().min_by_key(|(_, schedule)| schedule.due);
            let (&partition, schedule) = first.filter(|(_, schedule)| schedule.due <= now)?;
            schedule.interval_ms = INTERVAL_MS_MAX.min(2 * schedule.interval_ms);
            self.current = Some((partition, Bytes::new()));
        }
        self.is_waiting = true;
        self.current.clone().map(|(partition, from)| (partition, Sweep { from, keys: Vec::new() }))
    }
}

pub(super) fn on_timer<T: Table>(cx: &mut Context<'_, T>, collector: &mut Collector) {
    let now = cx.now.mono;
    let is_due = collector.resume.is_some_and(|resume| resume <= now);
    collector.has_news = now < collector.next_survey;
    if !collector.has_news {
        collector.next_survey = now.plus_ms(SURVEY_MS);
        survey(cx, collector);
    } else if !is_due {
        return;
    }
    if let Some((partition, sweep)) = collector.next_request(now) {
        routing::sweep(cx, partition, sweep);
    }
}

/// Finds the partitions to sweep, and those of them that have changed.
fn survey<T: Table>(cx: &mut Context<'_, T>, collector: &mut Collector) {
    let (now, known) = (cx.now.mono, std::mem::take(&mut collector.partitions));
    let soon = now.plus_ms(INTERVAL_MS_MIN);
    for owned in cx.partitions.iter().filter(|it| cx.table.count(it.id(), PAGE_BUCKET) > 0) {
        let Some(quorums) = super::log_quorums(cx, owned.id()) else { continue };
        if quorums.current.iter().copied().find(|&node| cx.view.reaches(node)) != cx.view.me() {
            continue;
        }
        let changed = Schedule { newest: owned.newest(), interval_ms: INTERVAL_MS_MIN, due: soon };
        let schedule = match known.get(&owned.id()) {
            Some(&old) if old.newest == changed.newest => old,
            Some(old) => Schedule { due: old.due.min(soon), ..changed },
            None => changed,
        };
        collector.partitions.insert(owned.id(), schedule);
    }
}
