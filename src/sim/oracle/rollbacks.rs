//! Follows the restores and clones that a node may be unable to detect in time (I2).
//!
//! Without `--restored`, a restored disk whose witnesses are away looks like a restart, and a clone
//! whose original is away looks like a node that has moved. No store can refuse either. So the
//! oracle demands a report, and excuses the node's partitions from the moment that it serves. It
//! excuses nothing if the node serves before its check has timed out although a replica knew
//! better. Progress and convergence are never excused.

use std::collections::BTreeSet;

use peerage_core::bounds::Bound;
use peerage_core::cluster::{LayoutRingExt, RollbackStatus};
use peerage_core::hash::{Key, PartitionId};

use super::GroundTruth;
use crate::machines::{Env, Host, Hosts};
use crate::scenario::Place;
use crate::trace::excuses::{Cause, Reason};

const LOST: Reason = Reason::loss("an unannounced copy of a disk voted");
const STALE: Reason = Reason::anomaly("an unannounced copy of a disk answered");
/// The invariants of messages and votes, which fail only until the node knows. They name no key.
const MESSAGE_IDS: [&str; 2] = ["O1", "L3"];
/// The invariants of reads, which fail until then too.
const READ_IDS: [&str; 4] = ["B1", "Q1", "Q2", "S1"];
/// The invariants of requests that act on a stale read. Their violations show later.
const ORDER_IDS: [&str; 7] = ["A1", "D2", "D5", "K1", "L1", "O2", "T2"];
/// The invariants that show a fork: one dot for two writes.
const FORK_IDS: [&str; 4] = ["C3", "D3", "L2", "W3"];
/// The invariants that fail for good, like those of reads, only where a log has forked or a clone
/// has taken its writes with it.
const DATA_IDS: [&str; 4] = ["D1", "D4", "H1", "T1"];

#[derive(Clone, Debug, Default)]
pub(crate) struct Rollbacks(Vec<Rollback>);

#[derive(Clone, Debug)]
struct Rollback {
    /// The host that runs the copy, and the one that must report it. They differ for a clone.
    place: Place,
    owner: Place,
    /// Whether a fellow replica durably knows better than the owner's disk.
    has_witness: bool,
    /// When the copy began to serve, and for each partition whether it held that.
    served: Option<(u64, Vec<bool>)>,
    /// When the owner began to rebuild.
    ended_us: Option<u64>,
    is_reported: bool,
    forked: BTreeSet<PartitionId>,
}

impl Rollbacks {
    pub(crate) fn watch(&mut self, place: Place, owner: Place, has_witness: bool) {
        let (served, ended_us, is_reported, forked) = Default::default();
        self.0.push(Rollback { place, owner, has_witness, served, ended_us, is_reported, forked });
    }

    /// Whether a host runs a clone that was started out of its original's sight.
    pub(crate) fn has_hidden_clone(&self, place: Place) -> bool {
        self.0.iter().any(|it| it.place == place && it.owner != place && it.ended_us.is_none())
    }

    /// The excuse for a violation, if a copy that served explains it.
    pub(super) fn explain(
        &mut self,
        invariant: &str,
        key: &Key,
        now_us: u64,
    ) -> Option<(Reason, Cause)> {
        let id = invariant.split(' ').next()?;
        self.0.iter_mut().find_map(|rollback| {
            let (reason, from_us) = (rollback.reason(id, key)?, rollback.served.as_ref()?.0);
            let name = if rollback.place == rollback.owner { "restore" } else { "clone" };
            let cause = Cause::new(name, from_us..=rollback.ended_us.unwrap_or(now_us));
            Some((reason, cause.at(rollback.place)))
        })
    }
}

impl Rollback {
    fn reason(&mut self, id: &str, key: &Key) -> Option<Reason> {
        let ((_, held), is_serving) = (self.served.as_ref()?, self.ended_us.is_none());
        if MESSAGE_IDS.contains(&id) {
            return (is_serving && held.contains(&true)).then_some(STALE);
        }
        let partition = key.token.partition(u16::try_from(held.len()).ok()?);
        if key.bytes.is_empty() || !held[usize::from(partition.0)] {
            return None;
        }
        if FORK_IDS.contains(&id) {
            self.forked.insert(partition);
            return Some(LOST);
        }
        if READ_IDS.contains(&id) && is_serving {
            return Some(STALE);
        }
        let has_lost = self.place != self.owner || self.forked.contains(&partition);
        let is_of_data = READ_IDS.contains(&id) || DATA_IDS.contains(&id);
        (ORDER_IDS.contains(&id) || has_lost && is_of_data).then_some(LOST)
    }

    fn watch_copy(&mut self, host: &Host, now_us: u64) {
        let Some((view, layout)) = host.view().zip(host.layout()) else { return };
        let is_clone = self.place != self.owner;
        // A clone stores and acknowledges writes as soon as a member admits it.
        let is_admitted = is_clone && view.members.values().any(|member| member.reachable);
        self.has_witness |= is_admitted;
        if self.served.is_some() || view.recall != RollbackStatus::Whole && !is_admitted {
            return;
        }
        let has_waited = now_us >= host.started.0 + Bound::RollbackCheck.get() * 1_000;
        let is_blameless = has_waited || is_clone || !self.has_witness;
        let is_excused = |id| is_blameless && layout.holds(host.node, PartitionId(id));
        self.served = Some((now_us, (0..layout.partitions).map(is_excused).collect()));
    }

    fn watch_owner(&mut self, host: &Host, now_us: u64) {
        let Some((view, process)) = host.view().zip(host.process.as_ref()) else { return };
        if matches!(view.recall, RollbackStatus::Lost { .. }) && view.actor.is_some() {
            self.ended_us = Some(now_us);
            let mut members = process.ring_status().into_iter().flat_map(|ring| ring.members);
            self.is_reported = members.any(|it| it.name == view.name && !it.at_risk.is_empty());
        }
    }
}

/// Looks at a host after its process has run.
pub(crate) fn observe(truth: &mut GroundTruth, hosts: &Hosts, place: Place, now_us: u64) {
    for rollback in truth.history.rollbacks.0.iter_mut().filter(|it| it.ended_us.is_none()) {
        if place == rollback.place && hosts[place].node == hosts[rollback.owner].node {
            rollback.watch_copy(&hosts[place], now_us);
        }
        if place == rollback.owner {
            rollback.watch_owner(&hosts[place], now_us);
        }
    }
}

/// Checks a healed cluster for the report of every copy that has served despite a witness.
pub(crate) fn check_reports(env: &mut Env, truth: &mut GroundTruth) {
    for rollback in truth.history.rollbacks.0.clone() {
        if rollback.has_witness && rollback.served.is_some_and(|(_, held)| held.contains(&true)) {
            env.books.check("I2");
            if !rollback.is_reported {
                let text = format!("n{} named no partitions at risk", rollback.owner + 1);
                truth.violate("I2 a late rollback is reported", text);
            }
        }
    }
}
