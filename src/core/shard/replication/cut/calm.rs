//! Decides which partitions of a collect are calm.

use std::ops::Range;

use smallvec::SmallVec;

use crate::causality::{NodeId, PartitionClock};
use crate::hash::PartitionId;
use crate::ordering::OrderBy;
use crate::planted::{Bug, planted};
use crate::shard::calls::cuts::{Collected, ReplicaState};
use crate::shard::protocol::cut::{Contents, ExpiryState};
use crate::shard::protocol::survey::Finding;
use crate::shard::replication::read::survey::Survey;
use crate::shard::view::{Quorum, ShardView};

/// Why a partition is not calm, the gravest last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Obstacle {
    Changed,
    Expiring,
    InDoubt,
    Different,
    NoMajority,
}

/// A calm partition with keys, if only expired ones, and the replicas to list them, the best first.
#[derive(Debug)]
pub(super) struct Sources {
    pub(super) partition: PartitionId,
    pub(super) keys: u64,
    pub(super) stored: u32,
    pub(super) nodes: SmallVec<[NodeId; 3]>,
    /// The writes that they have seen, if the collect has asked for clocks.
    pub(super) events: PartitionClock,
}

#[derive(Debug)]
pub(super) struct Judgement {
    pub(super) collected: Collected,
    pub(super) sources: Vec<Sources>,
    pub(super) obstacles: Vec<(Obstacle, PartitionId)>,
    /// The rest concerns only the partitions that are not calm.
    pub(super) has_changed: bool,
    pub(super) expiry: ExpiryState,
    pub(super) stuck: Vec<PartitionId>,
    pub(super) in_doubt: Vec<(NodeId, PartitionId)>,
    /// The partitions and keys that a flush has left; `None` if there is no flush.
    pub(super) flush_backlog: Option<u64>,
}

/// One report, compared with the previous collect.
#[derive(Clone, Copy, Debug)]
struct Replica {
    node: NodeId,
    contents: Contents,
    events: u64,
    is_in_doubt: bool,
    before: Option<ReplicaState>,
    class: usize,
}

/// What a collect must show besides a calm majority, or need not show.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Rules {
    /// All reports are of one instant, so no previous collect is needed.
    pub(super) is_atomic: bool,
    /// Expired keys are only hidden, so no replica may have a write that could keep one alive.
    pub(super) hides_expired: bool,
    /// Replicas may differ, and the cut has whatever any of them has.
    pub(super) joins_all: bool,
}

pub(super) fn judge(
    view: &ShardView,
    survey: &Survey,
    partitions: Range<u32>,
    previous: Option<&Collected>,
    mut rules: Rules,
) -> Judgement {
    rules.is_atomic |= planted(Bug::CutCollectsOnce);
    let ring_epoch = view.ring_epoch();
    let previous = previous.filter(|it| it.ring_epoch == ring_epoch && it.partitions == partitions);
    let replicas = Vec::with_capacity(partitions.len());
    let mut found = Judgement {
        collected: Collected { ring_epoch, partitions: partitions.clone(), replicas },
        sources: Vec::new(),
        obstacles: Vec::new(),
        has_changed: previous.is_none(),
        expiry: ExpiryState::Settled,
        stuck: Vec::new(),
        in_doubt: Vec::new(),
        flush_backlog: None,
    };
    let mut replicas = Vec::new();
    for (index, number) in partitions.enumerate() {
        let partition = PartitionId(number.try_into().expect("it numbers a partition"));
        let members = view.replicas(partition);
        let states = previous.map_or(&[][..], |previous| &previous.replicas[index][..]);
        replicas.clear();
        for &(node, ref report) in survey.reports(number) {
            if let Finding::Contents(contents, _) = report.finding
                && members.contains(&node)
            {
                let before = states.iter().find(|state| state.node == node).copied();
                replicas.push(Replica {
                    node,
                    contents,
                    events: report.events,
                    is_in_doubt: report.is_in_doubt,
                    before,
                    class: if rules.joins_all { 0 } else { replicas.len() },
                });
            }
        }
        classify(&mut replicas);
        found.collected.replicas.push(replicas.iter().map(Replica::state).collect());
        let all = rules.joins_all.then(|| replicas.clone());
        match keep_calm(&mut replicas, Quorum::majority(members).size(), rules) {
            Ok(()) => {
                replicas = all.unwrap_or(replicas);
                found.add_sources(view, (survey, partition), &mut replicas);
            }
            Err(obstacle) => found.add_obstacle(obstacle, partition, &replicas),
        }
    }
    found
}

impl Judgement {
    /// Inexact counts differ in the expiries and deletes that their replicas have noticed, and
    /// never in the values that they have seen. So the one with the fewest keys is right.
    fn add_sources(
        &mut self,
        view: &ShardView,
        (survey, partition): (&Survey, PartitionId),
        calm: &mut [Replica],
    ) {
        if calm.iter().all(|replica| replica.contents.clock.is_none()) {
            return;
        }
        calm.order_by_key(|&Replica { node, contents, .. }| {
            let distance = (!view.is_me(node), !view.is_near(node));
            (contents.is_damaged, contents.keys, contents.clock.is_none(), distance)
        });
        let nodes = calm.iter().map(|replica| replica.node).collect();
        let stored = calm.iter().fold(0, |all, replica| all | replica.contents.stored);
        let mut events = PartitionClock::new();
        for (node, report) in survey.reports(partition.0.into()) {
            if let Finding::Contents(_, Some(clock)) = &report.finding
                && calm.iter().any(|replica| replica.node == *node)
            {
                events.join(clock);
            }
        }
        self.sources.push(Sources {
            partition,
            keys: calm[0].contents.keys,
            stored,
            nodes,
            events,
        });
    }

    fn add_obstacle(&mut self, obstacle: Obstacle, partition: PartitionId, replicas: &[Replica]) {
        self.obstacles.push((obstacle, partition));
        self.has_changed |= replicas.iter().any(|it| it.before.is_some() && !it.is_unchanged());
        self.expiry = replicas.iter().map(|it| it.contents.expiry).fold(self.expiry, Ord::max);
        if !matches!(obstacle, Obstacle::NoMajority | Obstacle::Expiring)
            && replicas.iter().all(Replica::is_unchanged)
        {
            self.stuck.push(partition);
        }
        let flushing = replicas.iter().filter(|it| it.contents.is_flushing);
        if let Some(keys) = flushing.map(|it| it.contents.keys).min() {
            *self.flush_backlog.get_or_insert(0) += 1 + keys;
        }
        let in_doubt = replicas.iter().filter(|replica| replica.is_in_doubt);
        self.in_doubt.extend(in_doubt.map(|replica| (replica.node, partition)));
    }
}

impl Replica {
    fn state(&self) -> ReplicaState {
        ReplicaState { node: self.node, version: self.contents.version, class: self.class }
    }

    /// Its class in the previous collect, if it has not changed since.
    fn lasting_class(&self) -> Option<usize> {
        self.before.filter(|state| state.version == self.contents.version).map(|state| state.class)
    }

    fn is_unchanged(&self) -> bool {
        self.lasting_class().is_some()
    }

    /// Whether both have seen the same writes to the buckets, or store nothing of them.
    fn has_same_writes(&self, other: &Self) -> bool {
        self.contents.clock == other.contents.clock
            || self.is_unchanged() && self.lasting_class() == other.lasting_class()
    }

    /// This is not transitive: a replica that takes its only key as expired is like one that has
    /// missed the key, and like one that takes it as alive.
    fn has_same_keys(&self, other: &Self) -> bool {
        let (ours, theirs) = (self.contents, other.contents);
        // A purge changes no clock, and a value that a minority has purged can still be read.
        let may_be_equal = !ours.is_exact || !theirs.is_exact || ours.keys == theirs.keys;
        may_be_equal && self.class == other.class || ours.is_empty() && theirs.is_empty()
    }
}

/// Gives one class to the replicas that have the same writes. Each begins with a class of its own.
fn classify(replicas: &mut [Replica]) {
    for later in 1..replicas.len() {
        for earlier in 0..later {
            if replicas[earlier].has_same_writes(&replicas[later]) {
                let (from, to) = (replicas[later].class, replicas[earlier].class);
                replicas.iter_mut().filter(|it| it.class == from).for_each(|it| it.class = to);
            }
        }
    }
}

/// Leaves only the replicas of a calm majority, or else names the mildest obstacle to one.
fn keep_calm(replicas: &mut Vec<Replica>, majority: usize, rules: Rules) -> Result<(), Obstacle> {
    if replicas.len() < majority {
        return Err(Obstacle::NoMajority);
    }
    let mut mildest = Obstacle::Different;
    for index in 0..replicas.len() {
        let model = replicas[index];
        if let Some(obstacle) = model.obstacle_among(replicas, majority, rules) {
            mildest = mildest.min(obstacle);
        } else {
            replicas.retain(|it| it.obstacle(&model, rules).is_none());
            return Ok(());
        }
    }
    Err(mildest)
}

impl Replica {
    /// Why it cannot belong to a calm majority of replicas that are like `model`.
    fn obstacle(&self, model: &Self, rules: Rules) -> Option<Obstacle> {
        if !rules.joins_all && !self.has_same_keys(model) {
            Some(Obstacle::Different)
        } else if self.is_in_doubt {
            Some(Obstacle::InDoubt)
        } else if self.contents.expiry != ExpiryState::Settled {
            Some(Obstacle::Expiring)
        } else {
            (!rules.is_atomic && !self.is_unchanged()).then_some(Obstacle::Changed)
        }
    }

    /// Why it and the replicas like it are no calm majority.
    fn obstacle_among(&self, all: &[Self], majority: usize, rules: Rules) -> Option<Obstacle> {
        let mut obstacles: SmallVec<[_; 5]> =
            all.iter().map(|it| it.obstacle(self, rules)).collect();
        obstacles.order_by_key(|obstacle| *obstacle);
        let alike = || all.iter().filter(|it| it.has_same_keys(self));
        let events = alike().map(|it| it.events).max();
        // The open vote of a replica that is behind is open at its leader too, or decided.
        let may_be_extended = rules.hides_expired
            && all.iter().any(|it| (Some(it.events), it.is_in_doubt) > (events, false));
        let is_exact = |it: &&Self| it.contents.is_exact;
        let counts = || alike().filter(is_exact).map(|it| it.contents.keys);
        let differs = !rules.joins_all && counts().min() != counts().max();
        let obstacle = obstacles[majority - 1].max(self.obstacle(self, rules));
        obstacle
            .or(differs.then_some(Obstacle::Different))
            .or(may_be_extended.then_some(Obstacle::InDoubt))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A replica with one key at version 1, and its version and class in the previous collect.
    fn replica(index: u8, clock: u64, (version, class): (u32, usize)) -> Replica {
        let node = NodeId([index; 16]);
        let (clock, is_exact, is_damaged) = (Some(clock), true, false);
        let contents = Contents {
            version: 1,
            clock,
            keys: 1,
            is_exact,
            stored: 1,
            is_damaged,
            is_flushing: false,
            expiry: ExpiryState::Settled,
        };
        let before = Some(ReplicaState { node, version, class });
        Replica { node, contents, events: 1, is_in_doubt: false, before, class: index.into() }
    }

    fn calm(mut replicas: Vec<Replica>) -> Result<Vec<u8>, Obstacle> {
        classify(&mut replicas);
        keep_calm(&mut replicas, 2, Rules::default())?;
        Ok(replicas.iter().map(|replica| replica.node.0[0]).collect())
    }

    #[test]
    fn a_partition_is_calm_if_a_majority_is_equal_unchanged_and_not_in_doubt() {
        let (first, equal) = (replica(0, 7, (1, 0)), replica(1, 7, (1, 1)));
        let (behind, changed) = (replica(2, 6, (1, 2)), replica(1, 7, (0, 0)));
        assert_eq!(calm(vec![first, equal, behind]), Ok(vec![0, 1]));
        assert_eq!(calm(vec![first]), Err(Obstacle::NoMajority));
        assert_eq!(calm(vec![first, behind]), Err(Obstacle::Different));
        assert_eq!(calm(vec![first, changed, behind]), Err(Obstacle::Changed));
        let in_doubt = Replica { is_in_doubt: true, ..equal };
        assert_eq!(calm(vec![first, in_doubt, behind]), Err(Obstacle::InDoubt));
    }

    #[test]
    fn expired_keys_are_not_hidden_while_a_minority_may_extend_their_ttls() {
        let rules = Rules { hides_expired: true, ..Rules::default() };
        let behind = replica(2, 6, (1, 2));
        let (ahead, in_doubt) =
            (Replica { events: 2, ..behind }, Replica { is_in_doubt: true, ..behind });
        for (third, is_calm) in [(behind, true), (ahead, false), (in_doubt, false)] {
            let mut replicas = vec![replica(0, 7, (1, 0)), replica(1, 7, (1, 1)), third];
            classify(&mut replicas);
            assert_eq!(keep_calm(&mut replicas, 2, rules).is_ok(), is_calm);
        }
    }

    #[test]
    fn a_purge_counts_only_on_a_majority() {
        let (first, second) = (replica(0, 7, (1, 0)), replica(1, 7, (1, 1)));
        let third = replica(2, 7, (1, 2));
        let purged = Replica { contents: Contents { keys: 0, ..third.contents }, ..third };
        assert_eq!(calm(vec![first, purged]), Err(Obstacle::Different));
        assert_eq!(calm(vec![first, second, purged]), Ok(vec![0, 1]));
    }

    #[test]
    fn a_replica_with_a_fast_clock_does_not_make_a_stale_one_equal_to_the_majority() {
        let current = |index| replica(index, 7, (1, index.into()));
        let [fast, stale] = [0, 1].map(current);
        let expiry = ExpiryState::Pending;
        let expired = Contents { keys: 0, is_exact: false, expiry, ..fast.contents };
        let empty = Contents { keys: 0, clock: None, stored: 0, ..stale.contents };
        let odd = [Replica { contents: expired, ..fast }, Replica { contents: empty, ..stale }];
        let mut replicas = [&odd[..], &[2, 3, 4].map(current)].concat();
        classify(&mut replicas);
        assert_eq!(keep_calm(&mut replicas, 3, Rules::default()), Ok(()));
        assert!(replicas.iter().all(|replica| replica.contents.keys == 1), "{replicas:?}");
    }

    #[test]
    fn replicas_stay_equal_while_only_other_buckets_change_their_clocks() {
        let first = replica(0, 7, (1, 0));
        assert_eq!(calm(vec![first, replica(1, 8, (1, 0))]), Ok(vec![0, 1]));
        assert_eq!(calm(vec![first, replica(1, 8, (0, 0))]), Err(Obstacle::Different));
    }
}
