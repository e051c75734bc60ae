//! Follows the restores and clones that a node may be unable to detect in time (I2).
//!
//! Without `--restored`, a restored disk whose witnesses are away looks like a restart, and a clone
//! whose original is away looks like a node that has moved. No store can refuse either. So the
//! oracle demands a report, and excuses some violations once the copy serves:
//!
//! * Only *exposed* keys are excused: those of the node's partitions that were written between the
//!   making of the copy and the start of the rebuild, or in a forked log until its repair.
//! * Stale reads, and requests that act on them, are excused until the rebuild starts.
//! * Lost data is excused only if the log of the key has forked, or a clone has stored the key.
//!   That lasts until the content check has run after the rebuild.
//! * The repair of such a key may come at any time, because it needs every replica and a quiet key.
//! * A violation that shows later must concern a write from those periods, or an older one.
//!
//! Nothing is excused if the node serves before its check has timed out although a replica knew
//! better. Progress and convergence are never excused.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use peerage_core::bounds::Bound;
use peerage_core::causality::NodeId;
use peerage_core::cluster::RollbackStatus;
use peerage_core::hash::{Key, PartitionId};
use peerage_core::shard::{Batch, LEDGER_BUCKET};

use super::GroundTruth;
use crate::machines::{Env, Host, Hosts};
use crate::scenario::Place;
use crate::trace::excuses::{Cause, Reason};
use crate::trace::reasons::{CLONE_OR_ROLLBACK, COPY_ANSWERED, COPY_VOTED};

/// How long a put may wait for its disk, or a reply be under way.
const IN_FLIGHT_US: u64 = 1_000_000;
/// The time after a rebuild in which the content check must repair a fork.
const REPAIR_US: u64 = 5_000_000;

#[derive(Clone, Debug, Default)]
pub(crate) struct Rollbacks {
    each: Vec<Rollback>,
    backups_us: BTreeMap<Place, u64>,
    /// When any node last stored an event of each key name.
    written_us: BTreeMap<Bytes, u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum CopyKind {
    #[default]
    Restore,
    /// A clone that starts out of its original's sight.
    HiddenClone,
    /// A clone that every member must refuse, but whose check may time out before one has. It
    /// exposes only the keys that it stores by itself.
    HastyClone,
}

#[derive(Clone, Debug, Default)]
struct Rollback {
    kind: CopyKind,
    /// The host that runs the copy, and the one that must report it. They differ for a clone.
    place: Place,
    owner: Place,
    /// Whether a fellow replica durably knows better than the owner's disk.
    has_witness: bool,
    /// When the copy began to serve, and for each partition whether it held that.
    served: Option<(u64, Vec<bool>)>,
    /// When a clone was stopped.
    stopped_us: Option<u64>,
    /// When the owner began to rebuild, and when it had finished.
    ended_us: Option<u64>,
    rebuilt_us: Option<u64>,
    is_reported: bool,
    /// The members that have admitted a clone, and whether the original has met one of them after
    /// its startup check. During that check, a clone looks like a forgotten start.
    admitted_by: BTreeSet<NodeId>,
    could_tell: bool,
    exposed: BTreeSet<Bytes>,
    /// The keys that were written later, while the branches of a fork could still differ.
    exposed_to_fork: BTreeSet<Bytes>,
    /// The keys that a clone has stored. The other oracles ignore its disk.
    on_clone: BTreeSet<Bytes>,
    forked: BTreeSet<PartitionId>,
}

impl Rollbacks {
    pub(crate) fn note_backup(&mut self, place: Place, now_us: u64) {
        self.backups_us.insert(place, now_us);
    }

    pub(crate) fn watch_restore(&mut self, place: Place, has_witness: bool) {
        let exposed = self.written_since(self.backups_us.get(&place).copied().unwrap_or(0));
        self.each.push(Rollback {
            place,
            owner: place,
            has_witness,
            exposed,
            ..Rollback::default()
        });
    }

    pub(crate) fn watch_clone(&mut self, kind: CopyKind, place: Place, owner: Place, now_us: u64) {
        let is_hidden = kind == CopyKind::HiddenClone;
        let exposed = if is_hidden { self.written_since(now_us) } else { BTreeSet::new() };
        self.each.push(Rollback { kind, place, owner, exposed, ..Rollback::default() });
    }

    fn written_since(&self, copied_us: u64) -> BTreeSet<Bytes> {
        let later = self.written_us.iter().filter(|(_, at_us)| **at_us + IN_FLIGHT_US >= copied_us);
        let mut names = BTreeSet::new();
        names.extend(later.map(|(name, _)| name.clone()));
        names
    }

    /// Must be called for every put, also of a clone.
    pub(crate) fn on_put(&mut self, place: Place, batch: &Batch, now_us: u64) {
        for record in batch.records.iter().filter(|record| !record.dots.is_empty()) {
            self.note_write(place, &record.key.bytes, now_us);
        }
    }

    fn note_write(&mut self, place: Place, name: &Bytes, now_us: u64) {
        self.written_us.insert(name.clone(), now_us);
        for rollback in &mut self.each {
            if rollback.ended_us.is_some() {
                if rollback.kind != CopyKind::HastyClone
                    && now_us <= after(rollback.rebuilt_us, REPAIR_US)
                {
                    rollback.exposed_to_fork.insert(name.clone());
                }
                continue;
            }
            if rollback.is_clone_at(place) {
                rollback.on_clone.insert(name.clone());
            }
            if rollback.is_clone_at(place) || rollback.kind != CopyKind::HastyClone {
                rollback.exposed.insert(name.clone());
            }
        }
    }

    /// A replica has voted for another write under a dot that was decided.
    pub(super) fn note_fork(&mut self, partition: PartitionId) {
        for rollback in &mut self.each {
            if rollback.served.is_some() && rollback.rebuilt_us.is_none() {
                rollback.forked.insert(partition);
            }
        }
    }

    /// A clone that no member has admitted leaves nothing to rebuild.
    pub(crate) fn end_clone(&mut self, place: Place, now_us: u64) {
        for clone in self.each.iter_mut().filter(|rollback| rollback.is_clone_at(place)) {
            clone.stopped_us = Some(now_us);
            if !clone.has_witness {
                (clone.ended_us, clone.rebuilt_us) = (Some(now_us), Some(now_us));
            }
        }
    }

    pub(crate) fn has_hidden_clone(&self, place: Place) -> bool {
        self.each.iter().any(|copy| copy.kind == CopyKind::HiddenClone && copy.is_clone_at(place))
    }

    /// The copy that has exposed a key, with the period in which its requests may be out of order.
    pub(super) fn disorder(&self, key: &Key, now_us: u64) -> Option<Cause> {
        let causes = self.each.iter().filter_map(|rollback| {
            let partition = rollback.partition_if_exposed(key, false)?;
            rollback.cause(rollback.disordered_until_us(key, partition).min(now_us))
        });
        causes.reduce(|first, last| first.until(last.until_us.max(first.until_us)))
    }

    /// The excuse for a violation that concerns a write of the time `written_us`, if a copy that
    /// served explains it.
    pub(super) fn explain(
        &mut self,
        invariant: &str,
        key: &Key,
        written_us: u64,
        now_us: u64,
    ) -> Option<(Reason, Cause)> {
        let id = invariant.split(' ').next()?;
        self.each.iter_mut().find_map(|rollback| {
            let reason = rollback.reason(id, key, written_us, now_us)?;
            Some((reason, rollback.cause(rollback.ended_us.unwrap_or(now_us))?))
        })
    }
}

/// A time after an event, or never if the event has not happened.
fn after(event_us: Option<u64>, span_us: u64) -> u64 {
    event_us.map_or(u64::MAX, |at_us| at_us + span_us)
}

impl Rollback {
    fn is_clone_at(&self, place: Place) -> bool {
        self.kind != CopyKind::Restore && self.place == place && self.stopped_us.is_none()
    }

    fn cause(&self, until_us: u64) -> Option<Cause> {
        let name = if self.kind == CopyKind::Restore { "restore" } else { "clone" };
        Some(Cause::new(name, self.served.as_ref()?.0..=until_us).at(self.place))
    }

    fn partition_if_exposed(&self, key: &Key, shows_fork: bool) -> Option<PartitionId> {
        let (_, held) = self.served.as_ref()?;
        let partition = key.token.partition(u16::try_from(held.len()).ok()?);
        let is_forked = shows_fork || self.forked.contains(&partition);
        let is_exposed = self.exposed.contains(&key.bytes)
            || is_forked && self.exposed_to_fork.contains(&key.bytes);
        // A violation without a key has an empty name, and so has the ledger of a log.
        let is_named = !key.bytes.is_empty() || key.bucket == LEDGER_BUCKET;
        (is_exposed && is_named && held[usize::from(partition.0)]).then_some(partition)
    }

    fn may_have_lost(&self, key: &Key, partition: PartitionId) -> bool {
        self.forked.contains(&partition) || self.on_clone.contains(&key.bytes)
    }

    fn disordered_until_us(&self, key: &Key, partition: PartitionId) -> u64 {
        if self.may_have_lost(key, partition) {
            after(self.rebuilt_us, REPAIR_US)
        } else {
            after(self.ended_us, IN_FLIGHT_US)
        }
    }

    fn reason(&mut self, id: &str, key: &Key, written_us: u64, now_us: u64) -> Option<Reason> {
        let is_on_clone = self.on_clone.contains(&key.bytes);
        if id == "O1" {
            // Acknowledgements between nodes name no key, and hints have keys of their own.
            let has_counted = self.kind == CopyKind::HiddenClone || is_on_clone;
            return (has_counted && now_us <= after(self.stopped_us, IN_FLIGHT_US))
                .then_some(COPY_ANSWERED);
        }
        // One dot names two writes.
        let shows_fork = matches!(id, "C3" | "D3" | "L2");
        let partition = self.partition_if_exposed(key, shows_fork)?;
        let is_timely = written_us <= self.disordered_until_us(key, partition);
        match id {
            _ if shows_fork && now_us <= after(self.rebuilt_us, REPAIR_US) => {
                self.forked.insert(partition);
                Some(COPY_VOTED)
            }
            "C3" if self.forked.contains(&partition) => Some(COPY_VOTED),
            // A read is stale.
            "B1" | "Q1" | "Q2" | "S1" if self.ended_us.is_none() => Some(COPY_ANSWERED),
            // A request has acted on a stale read.
            "A1" | "D2" | "D5" | "L1" | "O2" | "T2" => is_timely.then_some(COPY_VOTED),
            // A write is gone, or the history does not know it.
            "B1" | "D1" | "D4" | "Q1" | "Q2" | "S1" | "T1" | "W3" => {
                (is_timely && self.may_have_lost(key, partition)).then_some(COPY_VOTED)
            }
            // A hint was delivered to the clone.
            "H1" => (is_on_clone && self.ended_us.is_none()).then_some(COPY_ANSWERED),
            _ => None,
        }
    }

    fn watch_copy(&mut self, host: &Host, now_us: u64) {
        let Some((view, layout)) = host.view().zip(host.layout()) else { return };
        let is_hidden = self.kind == CopyKind::HiddenClone;
        // A clone stores and acknowledges writes as soon as a member admits it.
        let is_admitted = is_hidden && view.members.values().any(|member| member.reachable);
        self.has_witness |= is_admitted;
        if is_hidden {
            let reached = view.members.iter().filter(|(_, member)| member.reachable);
            self.admitted_by.extend(reached.map(|(&node, _)| node));
        }
        if self.served.is_some() || view.recall != RollbackStatus::Whole && !is_admitted {
            return;
        }
        let has_waited = now_us >= host.started.0 + Bound::RollbackCheck.get() * 1_000;
        let is_blameless =
            has_waited || is_hidden || self.kind == CopyKind::Restore && !self.has_witness;
        let is_excused = |id| is_blameless && layout.holds(host.node, PartitionId(id));
        self.served = Some((now_us, (0..layout.partitions).map(is_excused).collect()));
    }

    /// The clone, if its original has learned of it only during a startup check.
    fn met_at_start(&self) -> Option<Cause> {
        let period_us = self.served.as_ref()?.0..=self.ended_us?;
        (self.kind == CopyKind::HiddenClone && !self.could_tell)
            .then(|| Cause::new("clone", period_us).at(self.owner))
    }

    fn watch_owner(&mut self, host: &Host, now_us: u64) {
        let Some((view, process)) = host.view().zip(host.process.as_ref()) else { return };
        self.could_tell |= self.ended_us.is_none()
            && view.recall == RollbackStatus::Whole
            && self.admitted_by.iter().any(|&node| node != host.node && view.reaches(node));
        if self.ended_us.is_some() {
            self.rebuilt_us = (view.recall == RollbackStatus::Whole).then_some(now_us);
        } else if matches!(view.recall, RollbackStatus::Lost { .. }) && view.actor.is_some() {
            self.ended_us = Some(now_us);
            let mut members = process.ring_status().into_iter().flat_map(|ring| ring.members);
            self.is_reported = members.any(|it| it.name == view.name && !it.at_risk.is_empty());
        }
    }
}

/// Looks at a host after its process has run.
pub(crate) fn observe(truth: &mut GroundTruth, hosts: &Hosts, place: Place, now_us: u64) {
    for rollback in truth.history.rollbacks.each.iter_mut().filter(|it| it.rebuilt_us.is_none()) {
        let is_copy = place == rollback.place && hosts[place].node == hosts[rollback.owner].node;
        if is_copy && rollback.ended_us.is_none() {
            rollback.watch_copy(&hosts[place], now_us);
        }
        if place == rollback.owner && rollback.kind != CopyKind::HastyClone {
            rollback.watch_owner(&hosts[place], now_us);
        }
    }
}

/// Checks a healed cluster for the report of every copy that has served despite a witness.
pub(crate) fn check_reports(env: &mut Env, truth: &mut GroundTruth) {
    for rollback in truth.history.rollbacks.each.clone() {
        if rollback.has_witness && rollback.served.as_ref().is_some_and(|it| it.1.contains(&true)) {
            env.books.check("I2");
            if !rollback.is_reported
                && !env.books.excuse_keyless(CLONE_OR_ROLLBACK, rollback.met_at_start())
            {
                let text = format!("n{} named no partitions at risk", rollback.owner + 1);
                truth.violate("I2 a late rollback is reported", text);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND_US: u64 = 1_000_000;

    #[test]
    fn a_restore_excuses_only_its_keys_and_the_writes_of_its_time() {
        let mut rollbacks = Rollbacks::default();
        rollbacks.note_write(0, &Bytes::from("old"), SECOND_US);
        rollbacks.note_backup(0, 5 * SECOND_US);
        rollbacks.note_write(0, &Bytes::from("new"), 6 * SECOND_US);
        rollbacks.watch_restore(0, true);
        let restore = &mut rollbacks.each[0];
        restore.served = Some((10 * SECOND_US, vec![true]));
        (restore.ended_us, restore.rebuilt_us) = (Some(15 * SECOND_US), Some(16 * SECOND_US));
        let mut explains = |id, key, written_s: u64, now_s: u64| {
            let key = Key::plain(key);
            rollbacks.explain(id, &key, written_s * SECOND_US, now_s * SECOND_US).is_some()
        };
        assert!(explains("T2", "new", 6, 40));
        assert!(!explains("T2", "old", 1, 40) && !explains("T2", "new", 30, 40));
        assert!(!explains("Q1", "new", 6, 17) && !explains("D1", "new", 6, 40), "nothing forked");
        assert!(!explains("C3", "new", 90, 90), "nothing forked");
        assert!(!explains("L2", "new", 30, 30) && explains("L2", "new", 17, 17));
        assert!(explains("C3", "new", 90, 90) && !explains("C3", "old", 90, 90));
        assert!(explains("D1", "new", 6, 40));
        assert!(!explains("D1", "new", 30, 40) && !explains("D1", "old", 1, 40));
    }
}
