//! Which fault has damaged the data of each node, and whether the node has repaired that.
//!
//! The fault budget never forgets a damaged disk. The oracles do: a node that has rebuilt all its
//! shards is judged like any other. But corrupt bytes stay in their file, so such a node may find
//! them again at its next start. A node that only believes that it has lost data has no excuse.

use std::collections::{BTreeMap, BTreeSet};

use peerage_core::hash::Key;

use super::GroundTruth;
use crate::machines::Hosts;
use crate::scenario::Place;
use crate::scenario::faults::Fault;
use crate::trace::excuses::Cause;

/// The faults that take a node's whole disk.
const DISK_LOSSES: [&str; 5] = ["wipe", "restore", "restore_with_flag", "replace", "force_remove"];
/// The faults that destroy a part of a disk at once.
const CORRUPTIONS: [&str; 2] = ["rot", "lost_file"];

#[derive(Debug, Default)]
pub(crate) struct Damages {
    last: BTreeMap<Place, Cause>,
    corrupted: BTreeMap<Place, Cause>,
    /// The nodes that await their repair, each with the shards that its process has rebuilt.
    unrepaired: BTreeMap<Place, BTreeSet<u16>>,
    /// When each node last finished a repair.
    repaired_us: BTreeMap<Place, u64>,
}

impl Damages {
    /// Records that a fault has taken data from a node.
    pub(crate) fn note_loss(&mut self, fault: &'static str, place: Place, now_us: u64) {
        self.last.insert(place, Cause::new(fault, now_us..=now_us).at(place));
        self.unrepaired.insert(place, BTreeSet::new());
    }

    /// The same for a fault that leaves corrupt files.
    pub(crate) fn note_corruption(&mut self, fault: &'static str, place: Place, now_us: u64) {
        self.note_loss(fault, place, now_us);
        self.corrupted.insert(place, self.last[&place]);
    }
}

impl GroundTruth {
    /// Must be called after a fault has taken effect.
    pub(crate) fn note_damage(&mut self, fault: &Fault, now_us: u64) {
        let name = fault.word();
        for place in fault.places().into_iter().filter(|place| self.budget.damaged.contains(place))
        {
            if CORRUPTIONS.contains(&name) {
                self.damages.note_corruption(name, place, now_us);
            } else if DISK_LOSSES.contains(&name) || !self.damages.last.contains_key(&place) {
                self.damages.note_loss(name, place, now_us);
            }
        }
    }

    /// The last fault that has damaged a node, even if that is repaired.
    pub(crate) fn last_damage(&self, place: Place) -> Option<Cause> {
        self.damages.last.get(&place).map(|cause| cause.until(self.history.now_us))
    }

    /// The fault whose damage a node has not repaired yet.
    pub(crate) fn unrepaired(&self, place: Place) -> Option<Cause> {
        self.last_damage(place).filter(|_| self.damages.unrepaired.contains_key(&place))
    }

    /// The fault whose damage a node has finished repairing after this time.
    pub(crate) fn repaired_after(&self, place: Place, at_us: u64) -> Option<Cause> {
        let is_recent = self.damages.repaired_us.get(&place).is_some_and(|&it| it > at_us);
        self.last_damage(place).filter(|_| is_recent)
    }

    /// Whether a node may lack data, so that the checks of progress cannot count on it.
    pub(crate) fn is_damaged(&self, place: Place) -> bool {
        let is_repaired = self.last_damage(place).is_some() && self.unrepaired(place).is_none();
        self.budget.damaged.contains(&place) && !is_repaired
    }

    /// The fault that has left corrupt files on a node's disk, or in its backup.
    pub(crate) fn corruption(&self, place: Place) -> Option<Cause> {
        self.damages.corrupted.get(&place).map(|cause| cause.until(self.history.now_us))
    }

    /// The cause, if a read of the node's current process has failed or returned a flipped bit.
    pub(crate) fn misread(&self, hosts: &Hosts, place: Place) -> Option<Cause> {
        let host = &hosts[place];
        (host.disk.misreads > 0)
            .then(|| Cause::new("a bad disk read", host.started.0..=self.history.now_us).at(place))
    }

    /// Checks that the deferred writes of a key have reached a replica, unless a fault has hit the
    /// only disk that held them.
    pub(crate) fn check_handed_over(&mut self, hosts: &Hosts, key: &Key) {
        let damage = |place| Some((place, self.last_damage(place).or(self.misread(hosts, place))?));
        let damage: Vec<_> =
            self.history.deferring_places(key).into_iter().filter_map(damage).collect();
        self.history.check_handed_over(key, &damage);
    }

    /// A new process has replayed its log.
    pub(crate) fn on_replayed(&mut self, place: Place) {
        if self.corruption(place).or(self.unrepaired(place)).is_some() {
            self.damages.unrepaired.insert(place, BTreeSet::new());
        }
    }

    /// A node says that it has lost data. If a fault explains that, its clocks now have gaps that
    /// were not there when object contexts were stripped against them, so it may accept superseded
    /// values again.
    pub(crate) fn on_loss_found(&mut self, hosts: &Hosts, place: Place) {
        if let Some(misread) = self.misread(hosts, place) {
            self.damages.note_loss(misread.name, place, misread.from_us);
        }
        if let Some(cause) = self.last_damage(place) {
            self.damages.unrepaired.insert(place, BTreeSet::new());
            self.history.forgot_after(cause.name, place);
            self.ledger.forget_dropped(place);
        }
    }

    /// A shard has rebuilt its data. That repairs only the faults from before its process began.
    pub(super) fn note_rebuilt(&mut self, hosts: &Hosts, place: Place, shard: u16) {
        let (host, damages) = (&hosts[place], &mut self.damages);
        let Some(shards) = damages.unrepaired.get_mut(&place) else { return };
        shards.insert(shard);
        if shards.len() == usize::from(host.shards)
            && damages.last[&place].from_us <= host.started.0
        {
            damages.unrepaired.remove(&place);
            damages.repaired_us.insert(place, self.history.now_us);
            self.history.note_repair(place);
        }
    }
}
