//! An old owner hands over what only it has, after a change has moved and before it settles.
//!
//! Quorum writes are with the new owners by then. The handover covers the rest: writes at level
//! `one`, and attempts whose outcome is unknown. The old owner coordinates no write any more, so it
//! records its clock and waits until a majority of the new owners in every site have all events of
//! that clock. Anti-entropy sends them what they lack. Owners without room are excused
//! (`coverage.rs`).

use std::collections::{BTreeMap, BTreeSet};

use super::Ring;
use super::coverage::{Coverage, OwnerClock};
use crate::causality::{Actor, NodeId};
use crate::hash::PartitionId;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::Context;
use crate::shard::protocol::{Message, RingMessage, Seq};
use crate::shard::replica::{Duty, Partition};
use crate::shard::replication::{AntiEntropy, BatchLocks};

/// Partitions whose owners are asked for their clocks in one round.
pub(super) const ASKED_MAX: usize = 256;

/// The handovers of one shard in the current ring epoch.
#[derive(Debug, Default)]
pub(super) struct Handovers {
    open: BTreeMap<PartitionId, Coverage>,
    done: BTreeSet<PartitionId>,
    /// The last dot that had been minted here when each handover began.
    minted: BTreeMap<PartitionId, (Option<Actor>, u64)>,
}

impl Handovers {
    pub(super) fn is_done(&self, partition: PartitionId) -> bool {
        self.done.contains(&partition)
    }

    /// Begins a handover again if a merge has minted a dot since, to spread the removal of a value.
    fn renew(&mut self, owned: &Partition) {
        let (id, minted) = (owned.id(), owned.last_minted());
        if self.minted.insert(id, minted) != Some(minted) {
            self.open.remove(&id);
            self.done.remove(&id);
        }
    }
}

impl Ring {
    pub(super) fn advance_handovers(&mut self, cx: &mut Context<'_>, locks: &BatchLocks) {
        let Some(view) = cx.view.get() else { return };
        let Some(layout) = view.layout.as_deref() else { return };
        let is_due = |owned: &&Partition| {
            owned.may(Duty::BeSource) && layout.must_hand_over(view.me, owned.id())
        };
        let mut open = Vec::new();
        for owned in cx.partitions.iter().filter(is_due) {
            self.handovers.renew(owned);
            open.extend((!self.handovers.is_done(owned.id())).then_some(owned.id()));
        }
        let mut asked = 0;
        for id in open {
            // A batch that was admitted before the move may still mint here.
            let has_begun = self.handovers.open.contains_key(&id);
            if !has_begun && locks.is_writing(id) {
                continue;
            }
            let Some(owned) = cx.partitions.owned(id) else { continue };
            let coverage = self.handovers.open.entry(id);
            let coverage = coverage.or_insert_with(|| Coverage::of(owned.clock().clone()));
            let owners = cx.view.replicas(id);
            if coverage.is_on_majorities(layout, owners) {
                self.handovers.open.remove(&id);
                self.handovers.done.insert(id);
            } else if asked < ASKED_MAX {
                let nodes = coverage.take_due(owners, cx.now.mono);
                asked += usize::from(!nodes.is_empty());
                ask_for_clocks(cx, id, nodes);
            }
        }
    }

    pub(super) fn on_clock(
        &mut self,
        cx: &mut Context<'_>,
        anti_entropy: &mut AntiEntropy,
        partition: PartitionId,
        owner: OwnerClock<'_>,
    ) {
        let OwnerClock { node: from, clock, .. } = owner;
        if !cx.view.replicas(partition).contains(&from) {
            return;
        }
        self.touch();
        self.purges.on_clock(partition, owner, cx.view.replicas(partition).len());
        if let Some(coverage) = self.handovers.open.get_mut(&partition)
            && !coverage.on_clock(owner)
        {
            sometimes!("an old owner had writes that a new owner lacked");
            anti_entropy.on_clock_summary(cx, from, partition, Some(clock), false);
        }
    }
}

pub(super) fn ask_for_clocks(cx: &mut Context<'_>, partition: PartitionId, nodes: Vec<NodeId>) {
    for node in nodes {
        if cx.view.reaches(node) {
            cx.send(Seq(0), node, Message::Ring(RingMessage::AskClock { partition }));
        }
    }
}

pub(super) fn on_ask_clock(cx: &mut Context<'_>, from: NodeId, partition: PartitionId) {
    if let Some(owned) = cx.partitions.able_to(Duty::BeSource, partition) {
        let (clock, depends_on) = (owned.clock().clone(), owned.newest());
        let mut is_full = !cx.may(Duty::TakeHandover);
        if planted(Bug::JoinWaitsForFullOwners) {
            is_full = false;
        }
        cx.send(depends_on, from, Message::Ring(RingMessage::Clock { partition, clock, is_full }));
    }
}
