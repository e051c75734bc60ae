//! Counts the reports of a round towards the quorum of each partition.
//!
//! Neighbouring partitions with the same replicas and the same voters have their quorums together,
//! so the rule is applied once for all of them.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::{count_visit, demand, is_waived, quorum};
use crate::causality::NodeId;
use crate::hash::PartitionId;
use crate::planted::{Bug, planted};
use crate::shard::protocol::freshness::{Question, Report};
use crate::shard::protocol::partition_set::{PartitionSet, WORD, members};
use crate::shard::protocol::votes::{Counted, Required, SharedClocks, Source};
use crate::shard::view::ShardView;

/// Who must report for a question. It holds until the view changes.
#[derive(Debug)]
pub(super) struct Plan {
    question: Question,
    used: Range<u32>,
    /// The partitions for which each reachable node counts.
    duties: BTreeMap<NodeId, PartitionSet>,
    /// The partitions that need no quorum.
    waived: PartitionSet,
    /// The others that can have one.
    possible: PartitionSet,
    /// For each partition, those in its word of a set that have the same replicas.
    alike: Vec<u64>,
}

/// The votes of a round so far.
#[derive(Debug)]
pub(super) struct Tally {
    plan: Arc<Plan>,
    pub(super) required: Required,
    /// The partitions that lack a quorum, and can have one.
    pub(super) open: usize,
    /// The votes that reachable replicas have yet to send.
    pub(super) awaited: usize,
}

impl Plan {
    pub(super) fn new(view: &ShardView, question: Question, partitions: u16) -> Self {
        let used = view.partitions_of(question.bucket);
        let is_waived = is_waived(view, question) || planted(Bug::FreshnessWithoutQuorum);
        let mut duties: BTreeMap<NodeId, PartitionSet> = BTreeMap::new();
        let (mut waived, mut possible) = (PartitionSet::default(), PartitionSet::default());
        for id in (0..partitions).map(PartitionId) {
            let is_used = used.contains(&id.0.into());
            waived.set(id, is_waived || !is_used);
            if is_used {
                let quorum = quorum(view, question, id);
                for node in quorum.members().filter(|&node| view.reaches(node)) {
                    duties.entry(node).or_default().insert(id);
                }
                possible.set(id, !is_waived && quorum.is_reachable(view));
            }
        }
        Self { question, used, duties, waived, possible, alike: alike(view, partitions) }
    }

    pub(super) fn fits(&self, view: &ShardView, question: Question) -> bool {
        demand(self.question) == demand(question)
            && self.used == view.partitions_of(question.bucket)
    }

    pub(super) fn nodes(&self) -> Vec<NodeId> {
        self.duties.keys().copied().collect()
    }
}

/// See [`Plan::alike`].
fn alike(view: &ShardView, partitions: u16) -> Vec<u64> {
    let mut held: BTreeMap<NodeId, PartitionSet> = BTreeMap::new();
    let mut by_size: BTreeMap<usize, PartitionSet> = BTreeMap::new();
    for id in (0..partitions).map(PartitionId) {
        view.replicas(id).iter().for_each(|&node| held.entry(node).or_default().insert(id));
        by_size.entry(view.replicas(id).len()).or_default().insert(id);
    }
    let of = |id: PartitionId| {
        let (replicas, index) = (view.replicas(id), usize::from(id.0) / WORD);
        let as_large = by_size[&replicas.len()].word(index);
        replicas.iter().fold(as_large, |word, node| word & held[node].word(index))
    };
    (0..partitions).map(PartitionId).map(of).collect()
}

impl Tally {
    pub(super) fn new(plan: Arc<Plan>) -> Self {
        let required = Required { met: plan.waived.clone(), voters: BTreeMap::new() };
        let awaited = plan.duties.values().map(PartitionSet::len).sum();
        Self { required, open: plan.possible.len(), awaited, plan }
    }

    /// Counts a report of a node that has these clocks. Its first vote for a partition stands.
    pub(super) fn add(
        &mut self,
        view: &ShardView,
        node: NodeId,
        report: &Report,
        clocks: &SharedClocks,
    ) {
        let Some(duty) = self.plan.duties.get(&node) else { return };
        let voter = self.required.voters.entry(node).or_default();
        let partitions = duty.intersection(&report.served).difference(&voter.partitions);
        if partitions.is_empty() {
            return;
        }
        self.awaited -= partitions.len();
        voter.partitions.add(&partitions);
        let earlier = voter.reports.iter().filter(|it| it.source.shard == report.shard).count();
        let needed = partitions.difference(&self.required.met);
        voter.reports.push(Counted {
            source: Source { node, shard: report.shard, earlier },
            partitions,
            needed: needed.clone(),
            clocks: clocks.clone(),
            journal: report.journal,
        });
        for (index, word) in needed.words() {
            let met = self.with_quorum(view, index, word);
            self.required.met.insert_word(index, met);
            self.open -= (met & self.plan.possible.word(index)).count_ones() as usize;
        }
    }

    /// Which partitions in one word of a set have a quorum.
    fn with_quorum(&self, view: &ShardView, index: usize, mut rest: u64) -> u64 {
        let voted = |node| self.required.voters.get(&node).map(|voter| &voter.partitions);
        let mut met = 0;
        while let Some(id) = members(index, rest).next() {
            count_visit();
            let quorum = quorum(view, self.plan.question, id);
            let mut same = rest & self.plan.alike[usize::from(id.0)];
            for voted in quorum.members().filter_map(voted) {
                same &= if voted.contains(id) { voted.word(index) } else { !voted.word(index) };
            }
            if quorum.is_met(|node| voted(node).is_some_and(|voted| voted.contains(id))) {
                met |= same;
            }
            rest &= !same;
        }
        met
    }
}
