//! Upgrades a layout that an earlier release stored, without a command.
//!
//! A node cannot raise the level on its own disk, because the hash chain covers it. The upgrade is
//! the next link instead: [`Layout::successor`] always has the newest level, and a voter proposes
//! it as soon as it reaches a majority (`settling.rs`). Paxos first completes any layout that was
//! undecided, at that layout's level, and the voter then proposes again. Members that were down
//! pull the chain.
//!
//! Until then the node runs only its control plane. Joins, ring changes and commands wait, except
//! for a forced removal, whose link is the upgrade too. The upgrade changes no table, so a running
//! ring change goes on from its stage.
//!
//! Invariant: the shards get no layout below [`LEVEL_MAX`], and no actor while the upgrade is due.
//! So a node serves either with an earlier release or at the newest level, and nodes of the two
//! kinds have no links. That is a network partition, which needs no new ring epoch to be safe.

use std::collections::BTreeSet;

use super::Layout;
use super::encoding::LEVEL_MAX;
use crate::causality::NodeId;
use crate::cluster::Context;
use crate::cluster::ring::RingView;

impl Layout {
    /// Whether the layout has the format of an earlier release.
    pub(in crate::cluster) fn needs_upgrade(&self) -> bool {
        self.feature_level < LEVEL_MAX
    }

    /// Raises the level to the newest. The table of level 1 is fixed, so the members that joined
    /// later have a capacity but own nothing. They become standbys, which wait for `cluster add`.
    pub(super) fn upgrade(&mut self) {
        if std::mem::replace(&mut self.feature_level, LEVEL_MAX) > 1 {
            return;
        }
        let owners: BTreeSet<NodeId> = self.table.iter().flatten().copied().collect();
        for (_, role) in self.roles.iter_mut().filter(|(node, _)| !owners.contains(node)) {
            role.capacity = 0;
        }
    }
}

impl RingView<'_> {
    /// Whether this node is to propose the upgrade. One that has lost its vote needs its proposer
    /// to recover that first.
    pub(super) fn must_upgrade(&self) -> bool {
        let is_voter = |layout: &Layout| layout.voters.contains(&self.cx.me);
        self.cx.is_upgrading() && self.cx.chain.layout().is_some_and(is_voter) && self.may_vote()
    }

    /// What the upgrade waits for, for the operator.
    pub(in crate::cluster) fn describe_upgrade(&self) -> String {
        let text = "the cluster serves once it has upgraded the layout of an earlier release";
        let layout = self.cx.chain.layout().filter(|_| !self.is_starting);
        match layout.and_then(|layout| self.check_majority(layout).err()) {
            Some(refusal) => format!("{text}; {}", refusal.text),
            None => text.to_owned(),
        }
    }
}

/// Logs the upgrade, if `next` is the link that makes it.
pub(super) fn log(cx: &mut Context, next: &Layout) {
    if !cx.is_upgrading() || next.needs_upgrade() {
        return;
    }
    cx.out.info("upgraded the layout of an earlier release");
    let had_fixed_table = cx.chain.layout().is_some_and(|layout| layout.feature_level == 1);
    for role in next.roles.values().filter(|role| had_fixed_table && role.capacity == 0) {
        cx.out.warn(format!("{0} owns nothing until `peerage cluster add {0}`", role.name));
    }
}
