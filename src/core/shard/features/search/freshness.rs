//! The first round of a fresh search: it learns which writes the search must see.
//!
//! Each partition is searched on one replica, which may lack a write that the others have
//! acknowledged. So the coordinator first collects the partition's clock from a read quorum. That
//! quorum overlaps the quorum of every acknowledged write, and the replica that searches must have
//! all events of those clocks.

use std::collections::{BTreeMap, BTreeSet};

use super::cover::{Cover, Timing, incomplete};
use crate::api::{Fault, Request};
use crate::causality::NodeId;
use crate::hash::PartitionId;
use crate::search::protocol::Clocks;
use crate::shard::protocol::byte;
use crate::shard::view::{Demand, Quorum, ReplicaSet, ShardView};
use crate::time::Mono;

/// The clocks that have been collected.
#[derive(Debug)]
pub(super) struct Freshness {
    /// The partitions that still lack a quorum, with their replicas.
    open: BTreeMap<PartitionId, ReplicaSet>,
    consistency: Demand,
    /// The latest answer of each node, and the partitions for which it counts.
    answers: BTreeMap<NodeId, Clocks>,
    ask_at: Mono,
}

impl Freshness {
    /// The round for a search at the level of `read`. If one replica is a quorum, it has nothing to
    /// do: the replica that searches is that quorum.
    pub(super) fn new(view: &ShardView, cover: &Cover, read: &Request) -> Result<Self, Fault> {
        let mut open = BTreeMap::new();
        for id in cover.ids() {
            let replica_set = view.replica_set(id).ok_or_else(|| view.no_cluster())?;
            if Quorum::of_read(view, read, &replica_set)?.size() > 1 {
                open.insert(id, replica_set);
            }
        }
        Ok(Self {
            open,
            consistency: Demand::of_read(read),
            answers: BTreeMap::new(),
            ask_at: Mono(0),
        })
    }

    pub(super) fn wake(&self) -> Mono {
        self.ask_at
    }

    pub(super) fn on_answer(&mut self, from: NodeId, mut clocks: Clocks) {
        clocks.retain(|id, _| self.open.get(id).is_some_and(|set| set.contains(&from)));
        self.answers.entry(from).or_default().extend(clocks);
    }

    /// Returns the nodes to ask now, or `None` once `cover` has been told what to require.
    pub(super) fn advance(
        &mut self,
        view: &ShardView,
        now: Mono,
        timing: Timing,
        cover: &mut Cover,
    ) -> Result<Option<BTreeSet<NodeId>>, Fault> {
        let mut to_ask = BTreeSet::new();
        for (id, replica_set) in std::mem::take(&mut self.open) {
            let clock_of = |node: &NodeId| Some((*node, self.answers.get(node)?.get(&id)?));
            let clocks = || replica_set.iter().filter_map(clock_of);
            let quorum = Quorum::new(view, self.consistency, &replica_set);
            let has_answered = |node| clock_of(&node).is_some();
            let is_hopeless = !quorum.is_met(|node| has_answered(node) || view.reaches(node));
            if quorum.is_met(has_answered) {
                clocks().for_each(|(_, clock)| cover.require(id, clock));
                clocks().for_each(|(node, clock)| cover.record_clock(id, node, clock));
            } else if timing.settles_for_less(now) || is_hopeless && timing.partial_from.is_some() {
                cover.leave_out(id);
            } else if is_hopeless {
                quorum.check_reachable(view)?;
                unreachable!("fewer replicas than needed are reachable");
            } else {
                to_ask.extend(quorum.candidates(view).filter(|&node| !has_answered(node)));
                self.open.insert(id, replica_set);
            }
        }
        if self.open.is_empty() {
            return Ok(None);
        }
        if now < self.ask_at {
            return Ok(Some(BTreeSet::new()));
        }
        self.ask_at = now.plus_ms(timing.resend_ms);
        Ok(Some(to_ask))
    }

    /// Why the round did not end in time.
    pub(super) fn fault(&self, view: &ShardView) -> Fault {
        let Some((id, replica_set)) = self.open.first_key_value() else {
            return Fault::TimedOut;
        };
        let is_silent =
            |node: &NodeId| self.answers.get(node).is_none_or(|answer| !answer.contains_key(id));
        let name = |node| format!("{} did not report its writes in time", view.name(node));
        let quorum = Quorum::new(view, self.consistency, replica_set);
        let reasons: Vec<String> = quorum.members().filter(is_silent).map(name).collect();
        let (answered, needed) = (quorum.members().count() - reasons.len(), quorum.size());
        incomplete(self.open.len(), &reasons, byte(answered), byte(needed))
    }
}
