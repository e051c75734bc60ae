//! Watches for the [`Conditions`] of a node, logs each change, and tells the other members.
//!
//! The shards and the log only leave figures and times here. The control thread judges them, so a
//! thread that hangs is noticed too. Only time that was watched counts towards a hang, because a
//! process that is paused as a whole has no stuck thread.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};

use peerage_core::causality::NodeId;
use peerage_core::config::Durability;
use peerage_core::limits::{
    DISK_SLOW_MS, DISK_STALLED_MS, MEMORY_WARNING_PERCENT, SHARD_STUCK_MS, SWEEP_MS,
    WRITE_TIMEOUT_MS,
};
use peerage_core::shard::{Resource, ShardId, ShardStatus};
use peerage_core::time::Mono;
use peerage_core::wire::{Condition, Conditions, peer};
use tokio::time::{Duration, sleep};

use super::memory_parts;
use super::shared::Shared;
use super::threads::shard::Mail;

/// A shard that has refused values is out of memory while it is this full, in thousandths. Below
/// that, only writes that wait for the disk can make it refuse, and only for a moment.
const FULL_PER_MILLE: u64 = 990;
/// The warning about memory is given again only after use has fallen by so many percent.
const WARNING_GAP_PERCENT: u64 = 5;
/// The most that the time between two looks counts towards a hang, in milliseconds.
const LOOK_MS_MAX: u64 = 1_000;

#[derive(Debug)]
pub(crate) struct Health {
    shards: Vec<ShardHealth>,
    disk_busy: Watchdog,
    /// Whether a shard has told the control plane that the node is not empty.
    pub(crate) has_data: AtomicBool,
    pub(crate) is_disk_filling: AtomicBool,
    /// Whether the log has warned that memory is filling. The lock keeps log lines in order.
    has_warned: Mutex<bool>,
}

/// Written only by its shard's thread, and aligned so that no two share a cache line.
#[derive(Debug, Default)]
#[repr(align(128))]
struct ShardHealth {
    alive: Watchdog,
    /// The disk's progress, while a put or a read waits too long for it.
    disk_wait: Watchdog,
    /// The bits of the conditions in its last status.
    conditions: AtomicU16,
    fill_per_mille: AtomicU64,
    is_out_of_memory: AtomicBool,
}

/// Measures for how long a thread stays at one step of its work.
#[derive(Debug, Default)]
struct Watchdog {
    /// A number that names the step, plus one; 0 while the thread has none.
    step: AtomicU64,
    /// The step and the time of the last look, and the microseconds that the step was watched.
    seen: Mutex<(u64, Mono, u64)>,
}

impl Health {
    pub(super) fn new(shards: u16) -> Self {
        let shards = (0..shards).map(|_| ShardHealth::default()).collect();
        Self {
            shards,
            disk_busy: Watchdog::default(),
            has_data: AtomicBool::new(false),
            is_disk_filling: AtomicBool::new(false),
            has_warned: Mutex::new(false),
        }
    }

    /// A shard's thread runs.
    pub(super) fn on_alive(&self, shard: ShardId, now: Mono) {
        self.shards[usize::from(shard.0)].alive.set(Some(now.0));
    }

    pub(super) fn set_status(&self, shard: ShardId, status: &ShardStatus) {
        let shard = &self.shards[usize::from(shard.0)];
        // A lack of room is published at once, by the WAL and by `set_memory`.
        let conditions =
            Conditions::of(status).without(Condition::DiskFull).without(Condition::OutOfMemory);
        shard.conditions.store(conditions.0, Relaxed);
        shard.disk_wait.set(status.disk_wait.map(|(progress, _)| progress));
    }

    /// Publishes how full a shard finds the memory, and whether it refuses values. Returns whether
    /// it has just run out of memory or got room again.
    pub(super) fn set_memory(&self, shard: ShardId, (per_mille, refuses): (usize, bool)) -> bool {
        let (shard, per_mille) = (&self.shards[usize::from(shard.0)], per_mille as u64);
        let was_out = shard.is_out_of_memory.load(Relaxed);
        let is_out = (refuses || was_out) && per_mille >= FULL_PER_MILLE;
        shard.fill_per_mille.store(per_mille, Relaxed);
        shard.is_out_of_memory.store(is_out, Relaxed);
        is_out != was_out
    }

    /// Publishes when the log's current disk operation began, if there is one.
    pub(super) fn set_disk_busy(&self, since: Option<Mono>) {
        self.disk_busy.set(since.map(|time| time.0));
    }

    /// The memory that the stores cannot give up, in thousandths of their budget.
    pub(super) fn fill_per_mille(&self) -> u64 {
        self.shards.iter().map(|shard| shard.fill_per_mille.load(Relaxed)).max().unwrap_or(0)
    }

    /// Every condition but a full or slow disk, which the log reports.
    pub(super) fn conditions(&self, now: Mono) -> Conditions {
        let is_hung = self.disk_busy.look(now) > DISK_STALLED_MS;
        let of_disk = Conditions::default().with(Condition::DiskStalled, is_hung);
        self.shards.iter().fold(of_disk, |all, shard| {
            let (silent_ms, waited_ms) = (shard.alive.look(now), shard.disk_wait.look(now));
            // A silent shard would not say that its wait has ended.
            let is_stalled = waited_ms > DISK_STALLED_MS + silent_ms;
            Conditions(all.0 | shard.conditions.load(Relaxed))
                .with(Condition::OutOfMemory, shard.is_out_of_memory.load(Relaxed))
                .with(Condition::ShardStuck, silent_ms > SHARD_STUCK_MS)
                .with(Condition::DiskStalled, is_stalled)
        })
    }
}

impl Watchdog {
    fn set(&self, step: Option<u64>) {
        self.step.store(step.map_or(0, |step| step + 1), Relaxed);
    }

    /// For how many milliseconds the current step has been watched.
    fn look(&self, now: Mono) -> u64 {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let (step, (last_step, last_look, watched_us)) = (self.step.load(Relaxed), *seen);
        let gap_us = now.0.saturating_sub(last_look.0).min(LOOK_MS_MAX * 1_000);
        let watched_us = if step != 0 && step == last_step { watched_us + gap_us } else { 0 };
        *seen = (step, now.max(last_look), watched_us);
        watched_us / 1_000
    }
}

/// Publishes a shard's flushes, and logs those that have newly turned out unfinished.
pub(super) fn publish_flushes(shared: &Shared, shard: ShardId, status: &ShardStatus) {
    let before = shared.stats.gauges.set_flushes(shard, status.flushes.clone());
    for flush in
        status.flushes.iter().filter(|flush| !flush.is_running() && !before.contains(flush))
    {
        tracing::warn!(node = %shared.name, "{flush}");
    }
}

/// Reviews the node's health a few times a second, forever.
pub(super) async fn watch(shared: Arc<Shared>) {
    let (mut told, mut told_full) = (BTreeSet::new(), BTreeMap::new());
    loop {
        review(&shared);
        shared.stats.gauges.expire_protocol_mismatches(shared.clock.mono());
        let (sick, full) = exchange(&shared);
        if full != told_full {
            for mailbox in &shared.shards {
                mailbox.post(Mail::Full(full.clone()), 0);
            }
            told_full = full;
        }
        if sick != told {
            for mailbox in &shared.shards {
                mailbox.post(Mail::Sick(sick.clone()), 0);
            }
            told = sick;
        }
        // A compaction may have freed memory, which an idle shard would not notice.
        for (shard, mailbox) in shared.health.shards.iter().zip(&shared.shards) {
            if shard.is_out_of_memory.load(Relaxed) {
                mailbox.ring();
            }
        }
        sleep(Duration::from_millis(SWEEP_MS)).await;
    }
}

/// Publishes the node's conditions and its memory use, and logs what has changed.
pub(super) fn review(shared: &Shared) {
    let (health, gauges) = (&shared.health, &shared.stats.gauges);
    let mut has_warned = health.has_warned.lock().unwrap_or_else(PoisonError::into_inner);
    let fill = health.fill_per_mille() / 10;
    let (memory, budget) = (&shared.memory, shared.memory.budget().total as u64);
    gauges.set_memory(budget, memory.clients() as u64, memory.stores() as u64, fill);
    gauges.set_memory_parts(memory_parts::charged(shared));
    if fill >= MEMORY_WARNING_PERCENT && !*has_warned {
        tracing::warn!(node = %shared.name,
            "{fill} % of the memory for keys is in use; new values are refused at 100 %"
        );
    }
    let gap = if *has_warned { WARNING_GAP_PERCENT } else { 0 };
    *has_warned = fill + gap >= MEMORY_WARNING_PERCENT;

    let now = current_conditions(shared);
    let before = gauges.set_conditions(now);
    for condition in now.iter().filter(|&condition| !before.has(condition)) {
        let (what, advice) =
            (condition.describe("this node"), condition.advice(&shared.view.borrow()));
        tracing::warn!(node = %shared.name, condition = condition.name(), "{what}; {advice}");
    }
    for condition in before.iter().filter(|&condition| !now.has(condition)) {
        tracing::info!(node = %shared.name, "{}", condition.recovery());
    }
}

fn current_conditions(shared: &Shared) -> Conditions {
    let (gauges, now) = (&shared.stats.gauges, shared.clock.mono());
    // A replicated write waits for its leader's fsync, and then for that of another replica.
    let syncs_twice =
        shared.config.durability == Durability::Always && !shared.view.borrow().members.is_empty();
    let fsyncs_per_write = if syncs_twice { 2 } else { 1 };
    let times_out =
        gauges.fsyncs().are_slower_than(u64::from(WRITE_TIMEOUT_MS) / fsyncs_per_write, now);
    shared
        .health
        .conditions(now)
        .with(Condition::DiskFull, gauges.figure("storage_full") > 0)
        .with(Condition::DiskSlow, gauges.fsyncs().are_slower_than(DISK_SLOW_MS, now))
        .with(Condition::DiskStalled, times_out)
        .with(Condition::DiskFilling, shared.health.is_disk_filling.load(Relaxed))
        .with(Condition::Slow, gauges.clocks().is_slow(shared.view.borrow().me))
        .with(Condition::ReloadFailed, !gauges.reload_failures().is_empty())
}

/// Sends the node's conditions over each link that has not carried them, and collects the peers'.
/// Returns the members that are sick, and what those that are full lack.
fn exchange(shared: &Shared) -> (BTreeSet<NodeId>, BTreeMap<NodeId, Resource>) {
    let own = shared.stats.gauges.conditions();
    let has_layout = shared.view.borrow().layout.is_some();
    let reported: BTreeMap<_, _> = shared.peers.change(|peers| {
        let links = peers.values().filter_map(|links| links.control.as_ref());
        for link in links.clone().filter(|_| has_layout) {
            if link.conditions_sent.load(Relaxed) != own.0
                && link.push(peer::encode_conditions(own))
            {
                link.conditions_sent.store(own.0, Relaxed);
            }
        }
        let all = links.map(|link| (link.node, Conditions(link.conditions_received.load(Relaxed))));
        all.filter(|(_, conditions)| conditions.0 != 0).collect()
    });
    let lack = |it: &Conditions| {
        let memory = it.has(Condition::OutOfMemory).then_some(Resource::Memory);
        it.has(Condition::DiskFull).then_some(Resource::Disk).or(memory)
    };
    let full = reported.iter().filter_map(|(&node, it)| Some((node, lack(it)?))).collect();
    let all = reported.clone().into_iter().chain([(shared.view.borrow().me, own)]);
    shared.stats.gauges.set_member_conditions(reported);
    (all.filter(|it| it.1.is_sick()).map(|it| it.0).collect(), full)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(health: &Health, ms: u64) -> Vec<Condition> {
        health.conditions(Mono(0).plus_ms(ms)).iter().collect()
    }

    #[test]
    fn one_silent_shard_and_one_long_disk_operation_are_noticed_until_they_end() {
        let health = Health::new(2);
        assert_eq!(at(&health, 10 * SHARD_STUCK_MS), [], "the threads have not started");
        let health = Health::new(2);
        health.on_alive(ShardId(0), Mono(0));
        health.set_disk_busy(Some(Mono(0)));
        for ms in (0..=SHARD_STUCK_MS).step_by(250) {
            health.on_alive(ShardId(1), Mono(0).plus_ms(ms));
            let expected = (ms > DISK_STALLED_MS).then_some(Condition::DiskStalled);
            assert_eq!(at(&health, ms), expected.as_slice());
        }
        health.set_disk_busy(None);
        assert_eq!(at(&health, SHARD_STUCK_MS + 1), [Condition::ShardStuck]);
        health.on_alive(ShardId(0), Mono(0).plus_ms(SHARD_STUCK_MS));
        assert_eq!(at(&health, SHARD_STUCK_MS + 1), []);
    }

    #[test]
    fn a_pause_of_the_whole_process_is_no_hang() {
        let health = Health::new(1);
        health.on_alive(ShardId(0), Mono(0));
        health.set_disk_busy(Some(Mono(0)));
        assert_eq!(at(&health, 0), []);
        assert_eq!(at(&health, 10 * SHARD_STUCK_MS), []);
    }

    #[test]
    fn memory_that_hovers_at_the_limit_is_reported_once() {
        let health = Health::new(2);
        let turns =
            [(500, true), (995, false), (999, true), (998, false), (1_001, true), (989, false)];
        let changes = turns.map(|turn| health.set_memory(ShardId(1), turn));
        assert_eq!(changes, [false, false, true, false, false, true]);
    }
}
