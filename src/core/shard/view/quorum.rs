//! Whom a request asks, and when enough of them have answered.
//!
//! Reads, writes, batches, scans, searches and the consensus log all decide that through
//! [`Quorum`]. They tell it which nodes have answered, not how many, so the rule can change here
//! alone. While the owners of a partition change, a write needs a *joint* quorum: one in each of
//! the two replica sets.
//!
//! At `local` only the replicas in this node's site are asked and counted. A write is forwarded
//! only within that site, so its coordinator and its leader mean the same one. At `each`, every
//! site needs a majority of its own, except one whose replicas are all being removed as dead.

use super::{Demand, ShardView};
use crate::api::{Consistency, Fault, Request};
use crate::causality::NodeId;
use crate::cluster::SiteId;
use crate::hash::PartitionId;
use crate::planted::{Bug, planted};
use crate::shard::protocol::{byte, unavailable};

/// The answers that a request needs from the replicas of one partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Quorum<'a> {
    demand: Demand,
    scope: Scope<'a>,
    replicas: &'a [NodeId],
    /// How many of `replicas` are needed.
    size: usize,
    /// The other replica set of a ring change, if it must have a quorum too.
    joint: Option<&'a [NodeId]>,
}

/// Which replicas of a set count, and how they are grouped.
#[derive(Clone, Copy, Debug)]
enum Scope<'a> {
    All,
    Site(&'a ShardView, SiteId),
    EachSite(&'a ShardView),
}

impl<'a> Quorum<'a> {
    /// The quorum of a request that was admitted. The replica set may have shrunk since.
    #[inline(always)]
    pub(crate) fn new(view: &'a ShardView, demand: Demand, replicas: &'a [NodeId]) -> Self {
        if demand.is_by_site() && view.has_sites() {
            return Self::by_site(view, demand, replicas);
        }
        Self { demand, scope: Scope::All, replicas, size: demand.size(replicas.len()), joint: None }
    }

    #[inline(never)]
    fn by_site(view: &'a ShardView, demand: Demand, replicas: &'a [NodeId]) -> Self {
        let scope = if demand.is_local() {
            Scope::Site(view, view.own_site())
        } else {
            Scope::EachSite(view)
        };
        Self::within(scope, demand, replicas)
    }

    /// The quorum of a new request. Fails if its level, `r` or `w` does not fit the replica set.
    #[inline(always)]
    pub(crate) fn checked(
        view: &'a ShardView,
        demand: Demand,
        replicas: &'a [NodeId],
    ) -> Result<Self, Fault> {
        if demand.is_local() || demand.number.is_some() {
            Self::check(view, demand, replicas)?;
        }
        Ok(Self::new(view, demand, replicas))
    }

    #[inline(never)]
    fn check(view: &'a ShardView, demand: Demand, replicas: &'a [NodeId]) -> Result<(), Fault> {
        if demand.is_local() && !Self::new(view, demand, replicas).has_members() {
            return Err(view.no_local_replicas());
        }
        let fits = |number: &u8| (1..=replicas.len()).contains(&usize::from(*number));
        let Some(number) = demand.number.filter(|number| !fits(number)) else { return Ok(()) };
        let which = String::from(if demand.is_write { "w" } else { "r" });
        Err(Fault::BadLevel { which, number, row: byte(replicas.len()) })
    }

    #[inline(always)]
    pub(crate) fn of_read(
        view: &'a ShardView,
        request: &Request,
        replicas: &'a [NodeId],
    ) -> Result<Self, Fault> {
        Self::checked(view, Demand::of_read(request), replicas)
    }

    #[inline(always)]
    pub(crate) fn of_write(
        view: &'a ShardView,
        request: &Request,
        replicas: &'a [NodeId],
    ) -> Result<Self, Fault> {
        Self::checked(view, Demand::of_write(request), replicas)
    }

    /// Any one replica.
    pub(crate) fn one(replicas: &'a [NodeId]) -> Self {
        Self::within(Scope::All, Demand::ONE, replicas)
    }

    /// A majority of all replicas, whatever their sites.
    #[inline]
    pub(crate) fn majority(replicas: &'a [NodeId]) -> Self {
        let demand = Demand::MAJORITY;
        Self { demand, scope: Scope::All, replicas, size: demand.size(replicas.len()), joint: None }
    }

    /// A majority of the replicas in the site of `node`.
    pub(crate) fn near(view: &'a ShardView, node: NodeId, replicas: &'a [NodeId]) -> Self {
        Self::within(Scope::Site(view, view.site_of(node)), Demand::MAJORITY, replicas)
    }

    /// A majority in every site.
    pub(crate) fn each(view: &'a ShardView, replicas: &'a [NodeId]) -> Self {
        Self::new(view, Demand::at(Consistency::Each), replicas)
    }

    #[inline]
    fn within(scope: Scope<'a>, demand: Demand, replicas: &'a [NodeId]) -> Self {
        let quorum = Self { demand, scope, replicas, size: 0, joint: None };
        // A site without replicas never has a quorum.
        let size = match scope {
            Scope::All => demand.size(replicas.len()),
            Scope::Site(..) => demand.size(quorum.members().count()).max(1),
            Scope::EachSite(_) => quorum.groups().map(Self::size).sum::<usize>().max(1),
        };
        Self { size, ..quorum }
    }

    pub(crate) fn at_least(self, size: usize) -> Self {
        Self { size: self.size.max(size), ..self }
    }

    /// Also requires a quorum of the other replica set of a ring change, if there is one.
    pub(crate) fn joint_with(self, joint: Option<&'a [NodeId]>) -> Self {
        Self { joint, ..self }
    }

    /// The number of answers that this quorum needs from `replicas`. During a ring change, the
    /// answers needed from `joint` are counted separately.
    pub(crate) fn size(self) -> usize {
        self.size
    }

    /// Whether this quorum overlaps every majority of the replicas that count.
    pub(crate) fn is_majority(self) -> bool {
        self.size >= Self::within(self.scope, Demand::MAJORITY, self.replicas).size
    }

    /// Whether the request is ordered with transactions, and so waits for their locks.
    pub(crate) fn awaits_intents(self) -> bool {
        // A strict read asks a majority even if its `r` is lower.
        let is_raised = || self.demand.is_strict && !self.demand.is_local() && self.is_majority();
        self.demand.needs_majority(self.replicas.len()) || is_raised()
    }

    /// Whether a replica's answer counts.
    pub(crate) fn includes(self, node: NodeId) -> bool {
        match self.scope {
            Scope::All | Scope::EachSite(_) => true,
            Scope::Site(view, site) => view.site_of(node) == site,
        }
    }

    /// The replicas of the first set whose answers count.
    pub(crate) fn members(self) -> impl Iterator<Item = NodeId> {
        self.replicas.iter().copied().filter(move |&node| self.includes(node))
    }

    pub(crate) fn has_members(self) -> bool {
        self.members().next().is_some()
    }

    /// The replicas for which `has` holds; in a joint quorum, of the set that has fewer.
    #[inline]
    pub(crate) fn count(self, has: impl Fn(NodeId) -> bool) -> usize {
        if self.is_flat() {
            return self.replicas.iter().filter(|&&node| has(node)).count();
        }
        self.count_by_sets(&has)
    }

    /// The rare case is not generic, so that it is compiled once.
    fn count_by_sets(self, has: &dyn Fn(NodeId) -> bool) -> usize {
        let count = |set: Self| set.members().filter(|&node| has(node)).count();
        self.sets().map(count).min().unwrap_or(0)
    }

    /// How many more nodes it needs besides those for which `has` holds.
    #[inline]
    pub(crate) fn missing(self, has: impl Fn(NodeId) -> bool) -> usize {
        if self.is_flat() {
            return self.size.saturating_sub(self.count(has));
        }
        self.missing_by_sets(&has)
    }

    fn missing_by_sets(self, has: &dyn Fn(NodeId) -> bool) -> usize {
        let lacks =
            |set: Self| set.size.saturating_sub(set.members().filter(|&node| has(node)).count());
        let missing = |set: Self| match set.scope {
            Scope::EachSite(_) if planted(Bug::EachIgnoresSites) => lacks(set),
            Scope::EachSite(_) => lacks(set).max(set.groups().map(lacks).sum()),
            Scope::All | Scope::Site(..) => lacks(set),
        };
        self.sets().map(missing).max().unwrap_or(0)
    }

    #[inline]
    pub(crate) fn is_met(self, has: impl Fn(NodeId) -> bool) -> bool {
        self.missing(has) == 0
    }

    /// The reachable replicas in the order in which to ask them: this node first, because it is
    /// nearest, then the rest of its site with the slow ones last, then the others. Each part is in
    /// preference order.
    pub(crate) fn candidates(self, view: &ShardView) -> impl Iterator<Item = NodeId> {
        let me = view.me();
        let own = self.members().filter(move |&node| Some(node) == me);
        let near = self.members().filter(move |&node| Some(node) != me && view.is_near(node));
        let near = near.filter(|&node| !view.is_slow(node));
        let slow = view.slow.iter().copied();
        let near = near.chain(slow.filter(move |&node| Some(node) != me && self.includes(node)));
        let far = self.members().filter(|&node| !view.is_near(node));
        own.chain(near).chain(far).filter(|&node| view.reaches(node))
    }

    pub(crate) fn is_reachable(self, view: &ShardView) -> bool {
        self.is_met(|node| view.reaches(node))
    }

    /// Fails if too few replicas are reachable, and names those that are not.
    pub(crate) fn check_reachable(self, view: &ShardView) -> Result<(), Fault> {
        if self.is_reachable(view) {
            return Ok(());
        }
        let Some(set) = self.sets().find(|set| !set.is_reachable(view)) else { return Ok(()) };
        let group = set.groups().find(|group| !group.is_reachable(view)).unwrap_or(set);
        Err(group.unavailable(view, group.count(|node| view.reaches(node))))
    }

    /// Checks that enough replicas are reachable for a plain write, which needs a joint quorum
    /// during a ring change. At `sloppy`, fallback nodes count too for replicas of this site,
    /// provided that one replica is reachable.
    pub(crate) fn check_writable(self, view: &'a ShardView, id: PartitionId) -> Result<(), Fault> {
        let reaches = |node| view.reaches(node);
        for set in self.joint_with(view.joint_replicas(id)).sets() {
            let Err(fault) = set.check_reachable(view) else { continue };
            let fallbacks = view.fallbacks(id).into_iter().filter(|&node| reaches(node)).count();
            let replaceable = set.count(|node| !reaches(node) && view.may_hint_for(node));
            let is_sloppy = self.demand.allows_hints() && set.count(reaches) > 0;
            if !is_sloppy || fallbacks.min(replaceable) < set.missing(reaches) {
                return Err(fault);
            }
        }
        Ok(())
    }

    /// The fault for having only so many answers, which names the unreachable replicas.
    fn unavailable(self, view: &ShardView, answered: usize) -> Fault {
        let unreachable = self.members().filter(|&node| !view.reaches(node));
        let problem = |node| view.unreachable(node);
        unavailable(self.size, answered, &unreachable.map(problem).collect::<Vec<_>>())
    }

    /// Whether this quorum is required as the second half of a joint quorum. A site that has just
    /// gained its first replicas has none in the old set. A site that is about to lose its last
    /// replicas has none in the new set, and a write that only this site acknowledged could miss
    /// the copy.
    pub(crate) fn binds_jointly(self) -> bool {
        let is_leaving = |view: &ShardView| self.demand.is_write && view.is_losing_replicas();
        self.has_members() || matches!(self.scope, Scope::Site(view, _) if is_leaving(view))
    }

    /// Whether this quorum has one replica set and ignores sites, as nearly every quorum does.
    fn is_flat(self) -> bool {
        matches!(self.scope, Scope::All) && self.joint.is_none()
    }

    /// The quorum in each of its replica sets.
    fn sets(self) -> impl Iterator<Item = Self> {
        let joint = self.joint.map(|replicas| Self::within(self.scope, self.demand, replicas));
        std::iter::once(self.joint_with(None)).chain(joint.filter(|set| set.binds_jointly()))
    }

    /// At `each`, the quorum in each site of the first replica set. Empty at other levels.
    fn groups(self) -> impl Iterator<Item = Self> {
        let view = if let Scope::EachSite(view) = self.scope { Some(view) } else { None };
        view.into_iter().flat_map(move |view| {
            let group =
                move |site| Self::within(Scope::Site(view, site), self.demand, self.replicas);
            view.living_sites(self.replicas).map(group)
        })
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
        let (view, replicas) = (ShardView::default(), nodes([0, 1]));
        let three = Demand { number: Some(3), is_write: true, ..Demand::ONE };
        let fault = Fault::BadLevel { which: String::from("w"), number: 3, row: 2 };
        assert_eq!(Quorum::checked(&view, three, &replicas).unwrap_err(), fault);
        assert_eq!(Quorum::new(&view, three, &replicas).size(), 2);
    }
}
