//! Which owners of a partition know all that a former owner knew.
//!
//! A full owner cannot catch up, and gets room only when it deletes the partitions that it gave
//! away. Full nodes would therefore wait for one another, so neither a handover nor a purge waits
//! for one. Every quorum write is on a majority of the owners by then, and any other write is on at
//! least one. Anti-entropy brings the full owner up to date once it has room.

use std::collections::BTreeSet;

use super::RETRY_MS;
use crate::causality::{NodeId, PartitionClock};
use crate::cluster::Layout;
use crate::marks::sometimes;
use crate::shard::view::Quorum;
use crate::time::Mono;

#[derive(Debug, Default)]
pub(super) struct Coverage {
    pub(super) goal: PartitionClock,
    /// The join of the clocks that owners have sent.
    pub(super) known: PartitionClock,
    pub(super) covered_by: BTreeSet<NodeId>,
    /// The other owners that had no room at their last answer.
    full: BTreeSet<NodeId>,
    /// When the owners that do not cover the goal are asked for their clocks.
    pub(super) ask_at: Mono,
}

/// An owner's answer to a request for its clock.
#[derive(Clone, Copy)]
pub(super) struct OwnerClock<'a> {
    pub(super) node: NodeId,
    pub(super) clock: &'a PartitionClock,
    pub(super) is_full: bool,
}

impl Coverage {
    pub(super) fn of(goal: PartitionClock) -> Self {
        Self { goal, ..Self::default() }
    }

    /// Takes in an owner's clock, and returns whether it covers the goal.
    pub(super) fn on_clock(&mut self, OwnerClock { node, clock, is_full }: OwnerClock<'_>) -> bool {
        let covers = clock.lacks(&self.goal) == 0;
        self.known.join(clock);
        self.full.remove(&node);
        if covers {
            self.covered_by.insert(node);
        } else if is_full && !self.covered_by.contains(&node) {
            sometimes!("a full owner lacked writes of an old owner");
            self.full.insert(node);
        }
        covers
    }

    /// Whether a majority of the owners in every site covers the goal, or all that can.
    pub(super) fn is_on_majorities(&self, layout: &Layout, owners: &[NodeId]) -> bool {
        let is_able = |&&node: &&NodeId| !layout.is_given_up(node) && !self.is_excused(node);
        layout.sites().all(|site| {
            let owners = layout.in_site(owners, site);
            let able = owners.iter().filter(is_able).count();
            let covered = owners.iter().filter(|node| self.covered_by.contains(node)).count();
            covered >= able.min(Quorum::majority(&owners).size())
        })
    }

    /// Whether every owner that has room covers the goal.
    pub(super) fn is_on_all(&self, owners: &[NodeId]) -> bool {
        owners.iter().all(|&node| self.covered_by.contains(&node) || self.is_excused(node))
    }

    /// Whether an owner is full, and can get what it lacks from the other owners later.
    fn is_excused(&self, node: NodeId) -> bool {
        self.full.contains(&node) && self.known.lacks(&self.goal) == 0
    }

    /// The owners to ask now.
    pub(super) fn take_due(&mut self, owners: &[NodeId], now: Mono) -> Vec<NodeId> {
        if now < self.ask_at {
            return Vec::new();
        }
        self.ask_at = now.plus_ms(RETRY_MS);
        owners.iter().copied().filter(|node| !self.covered_by.contains(node)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::causality::{Actor, Dot};

    fn clock(seqs: &[u64]) -> PartitionClock {
        let mut clock = PartitionClock::new();
        for &seq in seqs {
            clock.add(Dot { actor: Actor(1), seq });
        }
        clock
    }

    #[test]
    fn a_full_owner_is_excused_only_while_it_is_full_and_another_has_what_it_lacks() {
        let owners = [NodeId([1; 16]), NodeId([2; 16])];
        let mut coverage = Coverage::of(clock(&[1, 2]));
        let mut hear = |owner: usize, seqs: &[u64], is_full| {
            coverage.on_clock(OwnerClock { node: owners[owner], clock: &clock(seqs), is_full });
            coverage.is_on_all(&owners)
        };
        assert!(!hear(0, &[1], true));
        assert!(!hear(1, &[], true), "nobody has the second write");
        assert!(hear(1, &[2], true));
        assert!(!hear(0, &[1], false));
        assert!(hear(0, &[1, 2], false));
    }
}
