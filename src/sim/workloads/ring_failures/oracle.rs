//! When a request must succeed, whatever the ring is doing.
//!
//! A member has *failed* once it was seen dead, paused, stopping or without its data. It still
//! counts after its return, because it may be catching up. Success is promised while each replica
//! set, old or new, has at most one failed member and a majority without it. The promise pauses
//! for [`NOTICE_US`] when a member goes down or returns, and ends with any other kind of fault.

use std::collections::{BTreeMap, BTreeSet};

use peerage_core::causality::NodeId;
use peerage_core::cluster::Layout;
use peerage_core::hash::PartitionId;

use crate::clients::io::Io;
use crate::machines::Env;
use crate::scenario::Place;
use crate::scenario::hardware::SLOW_DISK_US;

/// Time for a failure to be detected, and for a new member to connect to the others.
const NOTICE_US: u64 = 3_000_000;

#[derive(Debug, Default)]
pub(super) struct Oracle {
    down: BTreeSet<NodeId>,
    failed: BTreeSet<NodeId>,
    /// The other members that have a layout, and since when.
    working: BTreeMap<Place, u64>,
    /// The last sample at which a member had gone down or returned, or nothing was promised.
    disturbed_us: u64,
    /// The crashes, power losses and pauses so far. A short one can fall between two samples.
    interruptions: u64,
    /// Whether a member has been down during a ring change.
    pub(super) has_failure_in_change: bool,
}

impl Oracle {
    pub(super) fn sample(&mut self, io: &Io<'_>) {
        let (Some(layout), now_us) = (&io.truth.ring.newest, io.env.now_us) else { return };
        let (mut down, mut working) = (BTreeSet::new(), BTreeMap::new());
        for &node in layout.roles.keys() {
            match io.hosts.places.get(&node).copied().filter(|&place| is_up(io, place)) {
                None => _ = down.insert(node),
                Some(place)
                    if self.failed.contains(&node) || io.hosts[place].layout().is_none() => {}
                Some(place) => {
                    working.insert(place, self.working.get(&place).copied().unwrap_or(now_us));
                }
            }
        }
        self.failed.extend(&down);
        self.has_failure_in_change |= !down.is_empty() && layout.stage().is_some();
        // The removal of a dead member excuses nothing.
        self.down.retain(|node| layout.roles.contains_key(node));
        let interruptions = io.env.tally.crashes + io.env.tally.power_losses + io.env.tally.pauses;
        if (&down, interruptions) != (&self.down, self.interruptions)
            || has_other_faults(io.env)
            || !self.is_tolerated_by(layout)
        {
            self.disturbed_us = now_us;
        }
        (self.down, self.working, self.interruptions) = (down, working, interruptions);
    }

    pub(super) fn working_members(&self) -> Vec<Place> {
        self.working.keys().copied().collect()
    }

    /// Whether a request that began at this time, and ended by the last sample, had to succeed.
    pub(super) fn promises(&self, via: Place, began_us: u64) -> bool {
        let since_us = self.working.get(&via).map(|&since_us| since_us.max(self.disturbed_us));
        since_us.is_some_and(|since_us| since_us + NOTICE_US <= began_us)
    }

    fn is_tolerated_by(&self, layout: &Layout) -> bool {
        let sets_of = |id| [Some(layout.replica_set(id)), layout.joint_replica_set(id)];
        (0..layout.partitions).map(PartitionId).flat_map(sets_of).flatten().all(|set| {
            let failed = set.iter().filter(|node| self.failed.contains(node)).count();
            failed <= usize::from(set.len() >= 3)
        })
    }
}

fn is_up(io: &Io<'_>, place: Place) -> bool {
    let host = &io.hosts[place];
    host.process.as_ref().is_some_and(|process| !process.is_impaired())
        && host.paused_until_us <= io.env.now_us
        && (host.replaces || !io.truth.is_damaged(place))
}

/// Whether the network, a disk or a clock has had a fault.
fn has_other_faults(env: &Env) -> bool {
    let tally = &env.tally;
    let of_links = tally.partitions + tally.clogs + tally.cut_short;
    let of_disks = tally.disks_full + tally.disks_slow + tally.disk_errors;
    of_links + of_disks + tally.clock_jumps + tally.slow_nodes > 0
        || env.options.disk_us >= SLOW_DISK_US
        || !env.network.is_reliable(env.now_us, None)
}
