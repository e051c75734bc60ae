//! Whom a request asks, and when enough of them have answered.
//!
//! Reads, writes, batches, scans, searches and the consensus log all decide that through
//! [`Quorum`]. They tell it which nodes have answered, not how many, so the rule can change here
//! alone. While the owners of a partition change, a write needs a *joint* quorum: one in each of
//! the two replica sets.

use super::ShardView;
use super::coordinator::{byte, unavailable};
use crate::api::{Fault, Level, Request};
use crate::causality::NodeId;
use crate::hash::PartitionId;

/// How many replicas a request asks for, whatever the size of the replica set.
#[derive(Clone, Copy, Debug)]
pub(super) struct Demand {
    pub(super) level: Level,
    /// The request's `r` or `w`, which overrides the level.
    number: Option<u8>,
    is_write: bool,
}

/// The answers that a request needs from the replicas of one partition.
#[derive(Clone, Copy, Debug)]
pub(super) struct Quorum<'a> {
    consistency: Demand,
    replicas: &'a [NodeId],
    /// How many of `replicas` are needed.
    size: usize,
    /// The other replica set of a ring change, if it must have a quorum too.
    joint: Option<&'a [NodeId]>,
}

impl Demand {
    pub(super) const ONE: Self = Self { level: Level::One, number: None, is_write: false };
    const MAJORITY: Self = Self { level: Level::Quorum, ..Self::ONE };

    pub(super) fn of_read(request: &Request) -> Self {
        Self { level: request.level, number: request.r, is_write: false }
    }

    pub(super) fn of_write(request: &Request) -> Self {
        Self { level: request.level, number: request.w, is_write: true }
    }

    fn size(self, replicas: usize) -> usize {
        self.number.map_or(self.level.required(replicas), |it| usize::from(it).min(replicas))
    }
}

impl<'a> Quorum<'a> {
    /// The quorum of a request that was admitted. The replica set may have shrunk since.
    pub(super) fn new(consistency: Demand, replicas: &'a [NodeId]) -> Self {
        Self { consistency, replicas, size: consistency.size(replicas.len()), joint: None }
    }

    /// The quorum of a new request. Fails if its `r` or `w` does not fit the replica set.
    pub(super) fn checked(consistency: Demand, replicas: &'a [NodeId]) -> Result<Self, Fault> {
        let fits = |number: &u8| (1..=replicas.len()).contains(&usize::from(*number));
        let Some(number) = consistency.number.filter(|number| !fits(number)) else {
            return Ok(Self::new(consistency, replicas));
        };
        let which = String::from(if consistency.is_write { "w" } else { "r" });
        Err(Fault::BadLevel { which, number, row: byte(replicas.len()) })
    }

    pub(super) fn of_read(request: &Request, replicas: &'a [NodeId]) -> Result<Self, Fault> {
        Self::checked(Demand::of_read(request), replicas)
    }

    pub(super) fn of_write(request: &Request, replicas: &'a [NodeId]) -> Result<Self, Fault> {
        Self::checked(Demand::of_write(request), replicas)
    }

    /// Any one replica.
    pub(super) fn one(replicas: &'a [NodeId]) -> Self {
        Self::new(Demand::ONE, replicas)
    }

    pub(super) fn majority(replicas: &'a [NodeId]) -> Self {
        Self::new(Demand::MAJORITY, replicas)
    }

    pub(super) fn at_least(self, size: usize) -> Self {
        Self { size: self.size.max(size), ..self }
    }

    /// Also requires a quorum of the other replica set of a ring change, if there is one.
    pub(super) fn joint_with(self, joint: Option<&'a [NodeId]>) -> Self {
        Self { joint, ..self }
    }

    /// The number of answers that it needs in its first replica set.
    pub(super) fn size(self) -> usize {
        self.size
    }

    /// Whether it overlaps every majority.
    pub(super) fn is_majority(self) -> bool {
        self.size >= Self::majority(self.replicas).size
    }

    /// The replicas for which `has` holds; in a joint quorum, of the set that has fewer.
    pub(super) fn count(self, has: impl Fn(NodeId) -> bool) -> usize {
        let count = |set: &[NodeId]| set.iter().filter(|&&node| has(node)).count();
        count(self.replicas).min(self.joint.map_or(usize::MAX, count))
    }

    /// How many more nodes it needs besides those for which `has` holds.
    pub(super) fn missing(self, has: impl Fn(NodeId) -> bool) -> usize {
        self.sets().map(|set| set.size.saturating_sub(set.count(&has))).max().unwrap_or(0)
    }

    pub(super) fn is_met(self, has: impl Fn(NodeId) -> bool) -> bool {
        self.missing(has) == 0
    }

    /// The reachable replicas in the order in which to ask them: this node first, because it is
    /// nearest, then the others in preference order.
    pub(super) fn candidates(self, view: &ShardView) -> impl Iterator<Item = NodeId> {
        let me = view.me();
        let own = self.replicas.iter().copied().filter(move |&node| Some(node) == me);
        let others = self.replicas.iter().copied().filter(move |&node| Some(node) != me);
        own.chain(others).filter(|&node| view.reaches(node))
    }

    /// The candidates as a stack, with the first to ask on top and those in `silent` at the bottom.
    pub(super) fn candidate_stack(self, view: &ShardView, silent: &[NodeId]) -> Vec<NodeId> {
        let mut stack: Vec<NodeId> = self.candidates(view).collect();
        stack.reverse();
        stack.sort_by_key(|node| !silent.contains(node));
        stack
    }

    pub(super) fn is_reachable(self, view: &ShardView) -> bool {
        self.is_met(|node| view.reaches(node))
    }

    /// Fails if too few replicas are reachable, and names those that are not.
    pub(super) fn check_reachable(self, view: &ShardView) -> Result<(), Fault> {
        let Some(set) = self.sets().find(|set| !set.is_reachable(view)) else { return Ok(()) };
        Err(set.unavailable(view, set.count(|node| view.reaches(node))))
    }

    /// The same for a plain write, which needs a joint quorum during a ring change. At `sloppy`,
    /// fallback nodes count too, provided that one replica is reachable.
    pub(super) fn check_writable(self, view: &'a ShardView, id: PartitionId) -> Result<(), Fault> {
        let reaches = |node| view.reaches(node);
        for set in self.joint_with(view.joint_replicas(id)).sets() {
            let Err(fault) = set.check_reachable(view) else { continue };
            let fallbacks = view.fallbacks(id).into_iter().filter(|&node| reaches(node)).count();
            let is_sloppy = self.consistency.level == Level::Sloppy && set.count(reaches) > 0;
            if !is_sloppy || fallbacks < set.missing(reaches) {
                return Err(fault);
            }
        }
        Ok(())
    }

    /// The fault for having only so many answers, which names the unreachable replicas.
    pub(super) fn unavailable(self, view: &ShardView, answered: usize) -> Fault {
        let unreachable = self.replicas.iter().filter(|&&node| !view.reaches(node));
        let problem = |&node: &NodeId| format!("{} cannot be reached", view.name(node));
        unavailable(self.size, answered, &unreachable.map(problem).collect::<Vec<_>>())
    }

    /// The quorum in each of its replica sets.
    fn sets(self) -> impl Iterator<Item = Self> {
        let joint = self.joint.map(|replicas| Self::new(self.consistency, replicas));
        std::iter::once(self.joint_with(None)).chain(joint)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes<const N: usize>(ids: [u8; N]) -> [NodeId; N] {
        ids.map(|id| NodeId([id; 16]))
    }

    #[test]
    fn a_joint_quorum_needs_a_majority_of_both_replica_sets() {
        let (old, new) = (nodes([0, 1, 2]), nodes([1, 2, 3, 4, 5]));
        let quorum = Quorum::majority(&old).joint_with(Some(&new));
        for answered in 0..64_u32 {
            let has = |node: NodeId| answered >> node.0[0] & 1 == 1;
            let (in_old, in_new) = ((answered & 7).count_ones(), (answered >> 1).count_ones());
            assert_eq!(quorum.is_met(has), in_old >= 2 && in_new >= 3, "{answered:06b}");
        }
    }

    #[test]
    fn an_explicit_number_is_checked_at_admission_and_capped_afterwards() {
        let replicas = nodes([0, 1]);
        let three = Demand { number: Some(3), is_write: true, ..Demand::ONE };
        let fault = Fault::BadLevel { which: String::from("w"), number: 3, row: 2 };
        assert_eq!(Quorum::checked(three, &replicas).unwrap_err(), fault);
        assert_eq!(Quorum::new(three, &replicas).size(), 2);
    }
}
