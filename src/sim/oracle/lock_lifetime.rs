//! Invariant SP7: once majorities are back, no lock outlives its owner by more than 3 s.
//!
//! The oracle reads the locks in the memory of each replica, whether a client waits for them or
//! not. An owner is gone when no process runs its transaction. The time counts while healthy
//! majorities of the lock's partition and of its home reach the replica, and no fault begins or
//! ends. The bound grows by the latency and the processor time of finishing a transaction.
//!
//! A log may be slow to serve although it has such a majority: beside lost messages, a ring change
//! or a fault that the nodes cannot see. The time that V2 allows for that is then added. So it is
//! while the replica catches up with the log, because its lock stands in for the missing values,
//! and while a majority of either log needs a replica that must catch up before it can vote. No
//! catch-up is timed while the ranges or the repair rate are tiny (`world/faults/repair_speed.rs`).

use std::collections::BTreeMap;
use std::mem;

use peerage_core::causality::Dot;
use peerage_core::cluster::Layout;
use peerage_core::hash::PartitionId;
use peerage_core::shard::{LockOwner, LockingIntent, Shard};

use super::GroundTruth;
use super::catch_up::position;
use super::majority::{Topology, is_majority_of};
use crate::machines::{Env, Hosts, Process};
use crate::scenario::Place;
use crate::trace::excuses::Cause;
use crate::trace::reasons::SLOW_MAJORITY;

const FREED: &str = "SP7 no lock outlives its owner";
const BOUND_US: u64 = 3_000_000;
const SLOW_LOG_US: u64 = 12_000_000;
/// The messages in a row of a question to the owner, and of an election and a round in two logs.
const HOPS: u64 = 24;
const SAMPLE_US: u64 = 200_000;

/// The locks of an intent at one replica.
type Holding = (Place, PartitionId, LockingIntent);

#[derive(Debug, Default)]
pub(crate) struct LockLifetimes {
    next_sample_us: u64,
    orphans: BTreeMap<Holding, Orphan>,
}

/// Locks whose owner is gone.
#[derive(Clone, Copy, Debug)]
struct Orphan {
    /// Since when both logs have had majorities, and since when nothing has slowed them down.
    servable_us: u64,
    unhindered_us: u64,
    /// What has slowed them down last.
    hindrance: Option<Cause>,
    /// How far the log and that of the home had come by the first of these times.
    goal: Option<Dot>,
    home_goal: Option<Dot>,
    bound_us: u64,
}

impl LockLifetimes {
    /// Samples the locks if that is due.
    #[inline]
    pub(crate) fn observe(&mut self, env: &mut Env, truth: &mut GroundTruth, hosts: &Hosts) {
        if truth.ordered.has_seen_intents && env.now_us >= self.next_sample_us {
            self.next_sample_us = env.now_us + SAMPLE_US;
            self.sample(env, truth, hosts);
        }
    }

    /// Faults that were healed still hold events back until this time.
    pub(crate) fn suspend_until(&mut self, until_us: u64) {
        self.next_sample_us = self.next_sample_us.max(until_us);
        self.orphans.clear();
    }

    fn sample(&mut self, env: &mut Env, truth: &mut GroundTruth, hosts: &Hosts) {
        let (now_us, known) = (env.now_us, mem::take(&mut self.orphans));
        env.books.check("SP7");
        let orphans = orphans(hosts);
        if orphans.is_empty() {
            return;
        }
        truth.sample_health(env, hosts);
        let bound_us = bound_us(env, orphans.len());
        let is_lossy = !env.options.network.is_reliable();
        let has_unseen_fault = !are_faults_known(&truth.health.topology, hosts);
        for holding @ (place, partition, intent) in orphans {
            let has_majorities = |layout: &Layout| {
                let majority = |id| truth.health.topology.majority(hosts, layout, id, place);
                majority(intent.home).is_some()
                    && majority(partition).is_some_and(|group| group.contains(&hosts[place].node))
            };
            let Some(layout) = truth.ring.newest.as_ref().filter(|layout| has_majorities(layout))
            else {
                continue;
            };
            let is_current = |orphan: &Orphan| orphan.servable_us >= truth.health.topology_since_us;
            let timed = known.get(&holding).copied().filter(is_current);
            let mut orphan = timed.unwrap_or_else(|| {
                env.books.judge("SP7 a lock without an owner was timed");
                let end =
                    |id| (0..hosts.len()).filter_map(|other| position(hosts, other, id)).max();
                Orphan {
                    servable_us: now_us,
                    unhindered_us: now_us,
                    hindrance: None,
                    goal: end(partition),
                    home_goal: end(intent.home),
                    bound_us,
                }
            });
            let lacks_voters = [(partition, orphan.goal), (intent.home, orphan.home_goal)]
                .into_iter()
                .any(|log| lacks_voters(&truth.health.topology, hosts, layout, place, log));
            let is_behind = position(hosts, place, partition) < orphan.goal;
            if (is_behind || lacks_voters) && !env.options.has_real_repair_speed() {
                continue;
            }
            let hindrances = [
                (is_lossy, "lost messages"),
                (has_unseen_fault, "a fault that the nodes cannot see"),
                (layout.is_changing(), "a ring change"),
                (is_behind, "catching up"),
                (lacks_voters, "a voter that is catching up"),
            ];
            if let Some((_, name)) = hindrances.into_iter().find(|(applies, _)| *applies) {
                orphan.hindrance = Some(Cause::new(name, orphan.servable_us..=now_us).at(place));
                orphan.unhindered_us = now_us;
            }
            let since_us = orphan.unhindered_us.min(orphan.servable_us + SLOW_LOG_US);
            if now_us > since_us + orphan.bound_us {
                let (node, id, ms) =
                    (place + 1, partition.0, (now_us - orphan.servable_us) / 1_000);
                let text = format!("in partition {id}, n{node} has kept {intent:?} for {ms} ms");
                self.next_sample_us = u64::MAX;
                return truth.violate(FREED, text);
            }
            if now_us > orphan.servable_us + orphan.bound_us {
                env.books.excuse_keyless(SLOW_MAJORITY, orphan.hindrance);
            }
            self.orphans.insert(holding, orphan);
        }
    }
}

/// The time to free a lock while so many have no owner.
fn bound_us(env: &Env, orphans: usize) -> u64 {
    let options = &env.options;
    let hop_us = options.network.delay_max_us + options.disk_us + options.sites().latency_max_us();
    let costs = env.costs();
    let work_us = orphans as u64 * (costs.input_us + costs.message_us);
    BOUND_US + HOPS * (hop_us + work_us)
}

fn orphans(hosts: &Hosts) -> Vec<Holding> {
    let shards = |place: Place| hosts[place].process.iter().flat_map(Process::running_shards);
    let runs = |owner: LockOwner| {
        let place = hosts.places.get(&owner.node);
        place.is_some_and(|&place| shards(place).any(|shard| shard.runs(owner)))
    };
    let mut all = Vec::new();
    for place in 0..hosts.len() {
        let intents = shards(place).flat_map(Shard::locking_intents);
        all.extend(intents.map(|(partition, intent)| (place, partition, intent)));
    }
    all.retain(|(.., intent)| !runs(intent.owner));
    all
}

/// Whether too few of the replicas that work with `place` have applied a log up to its goal.
fn lacks_voters(
    topology: &Topology,
    hosts: &Hosts,
    layout: &Layout,
    place: Place,
    (id, goal): (PartitionId, Option<Dot>),
) -> bool {
    let mut voters = topology.majority(hosts, layout, id, place).unwrap_or_default();
    voters.retain(|node| position(hosts, hosts.places[node], id) >= goal);
    !is_majority_of(&voters, layout.replica_set(id))
}

/// Whether each healthy node takes just those members for reachable that can work with it.
fn are_faults_known(topology: &Topology, hosts: &Hosts) -> bool {
    (0..hosts.len()).filter(|&place| topology.is_healthy(place)).all(|place| {
        let view = hosts[place].process.as_ref().and_then(Process::view);
        view.into_iter().flat_map(|view| &view.members).all(|(node, member)| {
            let works = |&other: &Place| {
                hosts[other].node == *node
                    && topology.is_healthy(other)
                    && topology.are_linked(place, other)
            };
            member.reachable == hosts.places.get(node).is_some_and(works)
        })
    })
}
