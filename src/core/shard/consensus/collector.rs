//! Decides when the pages of a partition are checked for garbage (`commands/directory.rs`).
//!
//! The first reachable replica of a partition with pages sends the requests. Collections whose
//! heads it has seen go are freed at once, in many partitions at a time. A slow sweep of each
//! directory finds what that misses, as after a restart or a trim. A sweep comes soon after the
//! partition has changed, and then ever more rarely: a write may reach the leader only later.

use std::collections::BTreeMap;
use std::mem;

use super::client::routing;
use super::commands::{OWNERS_MAX, has_checked};
use crate::api::internal::Swept;
use crate::hash::PartitionId;
use crate::marks::sometimes;
use crate::shard::calls::Context;
use crate::shard::protocol::consensus::Sweep;
use crate::shard::protocol::{PAGE_BUCKET, Seq};
use crate::shard::replica::partition::dropped::DroppedHeads;
use crate::time::Mono;

/// The time between two surveys of the partitions, in milliseconds: normally, and while the heads
/// of collections are being dropped.
const SURVEY_MS: u64 = 1_000;
const BUSY_SURVEY_MS: u64 = 100;
/// The time between two surveys while writes may be waiting for the space.
const URGENT_SURVEY_MS: u64 = 20;
/// How long after the last dropped head further ones are expected, in milliseconds.
const BUSY_MS: u64 = 1_000;
/// The shortest and the longest time between two sweeps of a partition, in milliseconds.
const INTERVAL_MS_MIN: u64 = 2_000;
const INTERVAL_MS_MAX: u64 = 600_000;
/// Pause after a step of a sweep that found nothing, in milliseconds.
const IDLE_PAUSE_MS: u64 = 100;
/// The partitions in which a shard frees pages at a time.
const PARTITIONS_MAX: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct Collector {
    /// The partitions that this shard sweeps.
    partitions: BTreeMap<PartitionId, SweepSchedule>,
    next_survey: Mono,
    busy_until: Mono,
    /// Whether anything has happened since the last survey.
    has_news: bool,
    /// The collections that are yet to be checked.
    dropped: BTreeMap<PartitionId, DroppedHeads>,
    /// The partition whose turn it was last.
    last_served: Option<PartitionId>,
    /// The requests in flight. Each is repeated until it finds no more garbage.
    running: BTreeMap<PartitionId, Sweep>,
    /// The sweep in progress, and its next request.
    current: Option<(PartitionId, Sweep)>,
    /// Whether that request has found garbage.
    is_fruitful: bool,
    /// The end of the pause of the sweeps.
    resume: Option<Mono>,
}

#[derive(Clone, Copy, Debug)]
struct SweepSchedule {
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

    pub(super) fn on_timer(&mut self, cx: &mut Context<'_>) {
        let now = cx.now.mono;
        let is_due = self.resume.take_if(|resume| *resume <= now).is_some();
        if cx.view.has_evicting_buckets() && cx.table.pressure().is_urgent {
            self.next_survey = self.next_survey.min(now.plus_ms(URGENT_SURVEY_MS));
        }
        self.has_news = now < self.next_survey;
        if !self.has_news {
            self.survey(cx);
        } else if !is_due {
            return;
        }
        self.continue_sweep(cx);
        self.free_dropped(cx);
    }

    /// A request has ended; with `None` it has failed, and its work is left to a later sweep.
    pub(super) fn on_answer(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionId,
        swept: Option<Swept>,
    ) {
        let request = self.running.remove(&partition).expect("it was sent from here");
        let is_sweep = request.keys.is_empty();
        if swept.as_ref().is_some_and(|sweep| sweep.found_garbage) {
            self.is_fruitful |= is_sweep;
            return self.send(cx, partition, request);
        }
        if is_sweep {
            self.end_step(cx.now.mono, partition, swept);
        } else if let Some((swept, mut dropped)) = swept.zip(self.dropped.remove(&partition)) {
            dropped
                .heads
                .retain(|&generation, key| !has_checked(&request, &swept, generation, key));
            self.dropped.extend((!dropped.heads.is_empty()).then_some((partition, dropped)));
        }
        if self.current.is_some() {
            self.continue_sweep(cx);
        }
        self.free_dropped(cx);
    }

    fn send(&mut self, cx: &mut Context<'_>, partition: PartitionId, request: Sweep) {
        self.running.insert(partition, request.clone());
        routing::sweep(cx, partition, request);
    }

    /// Sends requests for dropped heads, to each partition in turn.
    fn free_dropped(&mut self, cx: &mut Context<'_>) {
        while self.running.len() < PARTITIONS_MAX {
            let first = PartitionId(self.last_served.map_or(0, |last| last.0 + 1));
            let mut waiting = self.dropped.range(first..).chain(self.dropped.range(..first));
            let next = waiting.find(|(partition, _)| !self.running.contains_key(partition));
            let Some((&partition, DroppedHeads { heads, .. })) = next else { return };
            let from = heads.keys().next().expect("no entry is empty").anchor().encode();
            let keys = heads.values().take(OWNERS_MAX).cloned().collect();
            sometimes!("the collector checked a collection as soon as its head was dropped");
            self.last_served = Some(partition);
            self.send(cx, partition, Sweep { from, keys });
        }
    }

    /// Sends the next request of a sweep, if one is due.
    fn continue_sweep(&mut self, cx: &mut Context<'_>) {
        if self.resume.is_some() {
            return;
        }
        if self.current.is_none()
            && let Some((&partition, schedule)) =
                self.partitions.iter_mut().min_by_key(|(_, schedule)| schedule.due)
            && schedule.due <= cx.now.mono
        {
            schedule.interval_ms = INTERVAL_MS_MAX.min(2 * schedule.interval_ms);
            self.current = Some((partition, Sweep::default()));
        }
        if let Some((partition, request)) = self.current.clone()
            && !self.running.contains_key(&partition)
        {
            self.send(cx, partition, request);
        }
    }

    fn end_step(&mut self, now: Mono, partition: PartitionId, swept: Option<Swept>) {
        self.current = None;
        if let Some(schedule) = self.partitions.get_mut(&partition) {
            schedule.due = now.plus_ms(schedule.interval_ms);
            if swept.is_none() {
                schedule.interval_ms = INTERVAL_MS_MIN;
            }
            let next = swept.and_then(|swept| swept.next);
            self.current = next.map(|from| (partition, Sweep { from, keys: Vec::new() }));
        }
        self.resume =
            Some(now.plus_ms(if mem::take(&mut self.is_fruitful) { 1 } else { IDLE_PAUSE_MS }));
    }

    /// Finds the partitions to sweep, those of them that have changed, and their dropped heads.
    fn survey(&mut self, cx: &mut Context<'_>) {
        let (now, known) = (cx.now.mono, mem::take(&mut self.partitions));
        let soon = now.plus_ms(INTERVAL_MS_MIN);
        for owned in
            cx.partitions.iter().filter(|owned| cx.table.count(owned.id(), PAGE_BUCKET) > 0)
        {
            let Some(quorums) = super::log_quorums(cx, owned.id()) else { continue };
            if quorums.current.iter().copied().find(|&node| cx.view.reaches(node)) != cx.view.me() {
                continue;
            }
            let changed =
                SweepSchedule { newest: owned.newest(), interval_ms: INTERVAL_MS_MIN, due: soon };
            let schedule = match known.get(&owned.id()) {
                Some(&old) if old.newest == changed.newest => old,
                Some(old) => SweepSchedule { due: old.due.min(soon), ..changed },
                None => changed,
            };
            self.partitions.insert(owned.id(), schedule);
        }
        for owned in cx.partitions.iter_mut().filter(|owned| !owned.dropped.heads.is_empty()) {
            let DroppedHeads { heads, has_expired } = mem::take(&mut owned.dropped);
            // The replica that sweeps may have purged a head while the leader still had it.
            if has_expired || self.partitions.contains_key(&owned.id()) {
                self.dropped.entry(owned.id()).or_default().extend(heads);
            }
            self.busy_until = now.plus_ms(BUSY_MS);
        }
        self.next_survey =
            now.plus_ms(if now < self.busy_until { BUSY_SURVEY_MS } else { SURVEY_MS });
    }
}
