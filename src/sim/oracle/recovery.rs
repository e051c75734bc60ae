//! Crash recovery oracle, invariants W1 to W6.
//!
//! Recovery finds everything that was durable (W1). A crash or power loss never looks like
//! corruption (W2, W6): only a disk that lost stored data or misread it may be reported as corrupt.
//! A failed write or fsync stops the process (W4), but a full disk does not (W5).

use std::collections::BTreeMap;

use crate::causality::PartitionClock;
use crate::hash::PartitionId;
use crate::sim::world::World;
use crate::sim::world::network::Place;
use crate::store::{Damage, DiskError};

impl World {
    /// Checks the result of a process's log replay.
    pub(in crate::sim) fn check_recovery(
        &mut self,
        place: Place,
        damage: &Damage,
        clocks: &BTreeMap<PartitionId, PartitionClock>,
    ) {
        let machine = &self.machines[place];
        if self.budget.damaged.contains(&place) || machine.disk.misreads > 0 {
            return;
        }
        let missing = self.ledger.held(place).find(|(partition, dot)| {
            clocks.get(partition).is_none_or(|clock| !clock.contains(*dot))
        });
        if let Some((_, dot)) = missing.copied() {
            let text = format!("n{} did not recover {dot}, which was on its disk", place + 1);
            self.complain("W1 a start finds all that was durable", text);
        }
        if !damage.is_none() {
            let text = format!("n{} found {damage:?}", place + 1);
            self.complain("W2 what a crash leaves is no damage", text);
        }
    }

    /// Checks that a process has stopped after handling a failed write or fsync.
    pub(in crate::sim) fn check_failure(&mut self, (place, life): (Place, u64), what: &str) {
        if self.is_alive(place, life) {
            let text = format!("n{} kept running after {what} failed", place + 1);
            self.complain("W4 a failed write or sync ends the process", text);
        }
    }

    /// Checks the reason for which a process stopped itself.
    pub(in crate::sim) fn check_end(&mut self, place: Place, why: &str) {
        if why.contains(&DiskError::Full.to_string()) {
            let text = format!("n{} ended: {why}", place + 1);
            self.complain("W5 a full disk ends no process", text);
        }
    }
}
