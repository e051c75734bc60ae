//! Liveness oracle, the second phase of a run. A subset of the nodes (the core) is healed while the
//! rest stay down, and must serve every key for which it has a quorum. Safety alone could be met by
//! never answering.
//!
//! Two-phase commit blocks: a key stays locked while the partition that decides its transaction has
//! no majority. Such a key needs a quorum there too.

use std::collections::BTreeMap;

use peerage_core::api::Consistency;
use peerage_core::hash::{Key, PartitionId};
use rand::RngExt as _;
use rand::seq::SliceRandom as _;

use super::both_sides;
use crate::clients::{CLIENT_TIMEOUT_US, Client};
use crate::machines::{Hosts, Process};
use crate::oracle::GroundTruth;
use crate::oracle::late_replies::{MAJORITY_IS_LIVE, probe, watch_read};
use crate::scenario::ordered::{Conditional, Verb};
use crate::scenario::{Answered, Operation, Place, Request};
use crate::trace::reasons::NO_SOUND_MAJORITY;
use crate::world::{POLL_US, World};

/// Time allowed for failure detection and reconnection.
const DETECTION_US: u64 = 3_000_000;
/// Time limit for the healed core to answer all requests.
const CORE_ANSWERS_US: u64 = 20_000_000;

/// Number of fresh keys written to check that the core accepts writes.
const PROBES: usize = 8;

/// The time within which a rebuilt replica gets its vote back, if the other voters are up.
const READMISSION_US: u64 = 1_000_000;

/// Heals a majority of the nodes, stops the rest, and requires replies for every key for which
/// the core has a quorum. In some runs the core is the whole cluster.
pub(crate) fn check_liveness(world: &mut World) {
    let nodes = world.hosts.len();
    // A node that has not joined yet may know only nodes that would stay down.
    let has_a_core = world.env.options.majority_first && world.env.options.newcomers == 0;
    let smallest = if has_a_core { nodes / 2 + 1 } else { nodes };
    let mut core: Vec<Place> = (0..nodes).collect();
    core.shuffle(&mut world.env.rng.checker);
    let absent = core.split_off(world.env.rng.checker.random_range(smallest..=nodes));
    for place in absent {
        world.stop(place);
        world.hosts[place].is_kept_down = true;
    }
    let stopped_us = world.env.now_us;
    world.heal();
    world.run_until(world.env.now_us + DETECTION_US);
    if world.wait(|world| world.hosts.is_one_cluster(&core)) {
        let mut questions = questions(&world.truth, &world.hosts, &core);
        questions.retain(|request| {
            !request.keys().into_iter().any(|key| excuse_lost_vote(world, &core, key, stopped_us))
        });
        require_replies(world, &core, questions, (Consistency::Quorum, MAJORITY_IS_LIVE));
        both_sides::check_side(world, &core);
    } else {
        let text = format!("{:?} cannot find each other: {}", named(&core), world.hosts.states());
        world.truth.violate(MAJORITY_IS_LIVE, text);
    }
    for host in world.hosts.iter_mut() {
        host.is_kept_down = false;
    }
}

/// Excuses a key whose majority needs a replica that was rebuilt just before the other nodes
/// stopped. It has forgotten its promises, so no log may count on it until enough voters are back.
fn excuse_lost_vote(world: &mut World, core: &[Place], key: &Key, stopped_us: u64) -> bool {
    let (truth, hosts) = (&world.truth, &world.hosts);
    let loss_of_vote = |place: Place| {
        let mut shards = hosts[place].process.iter().flat_map(Process::running_shards);
        let cause = truth.repaired_after(place, stopped_us.saturating_sub(READMISSION_US));
        cause.filter(|_| shards.any(|shard| shard.lacks_vote(truth.partition(key))))
    };
    let voters: Vec<Place> =
        core.iter().copied().filter(|&it| loss_of_vote(it).is_none()).collect();
    let cause = core.iter().find_map(|&place| loss_of_vote(place));
    let cause =
        cause.filter(|_| voters.is_empty() || !holds_majorities(truth, hosts, &voters, key));
    world.env.books.excuse(NO_SOUND_MAJORITY, key, cause)
}

/// Sends requests at a level through the nodes of `core`. Each that fails violates `invariant`.
pub(super) fn require_replies(
    world: &mut World,
    core: &[Place],
    mut questions: Vec<Request>,
    (consistency, invariant): (Consistency, &'static str),
) {
    let end_us = world.env.now_us + CORE_ANSWERS_US;
    // Stop retrying early enough for the last reply to arrive before the deadline.
    world.truth.retries.until_us = end_us - CLIENT_TIMEOUT_US;
    let checkers = world.clients.checkers();
    let mut reads = BTreeMap::new();
    while world.env.now_us < end_us {
        questions.append(&mut world.truth.retries.requests);
        for client in checkers.clone() {
            if world.clients.json[client].is_idle()
                && let Some(request) = questions.pop()
            {
                if let Request::Get { key, .. } = &request {
                    reads.insert(client, key.clone());
                }
                let via = Some(core[world.env.rng.checker.random_range(0..core.len())]);
                let (level, expect) = (consistency, Some(Answered::Ok));
                let operation = Operation { client, via, request, level, expect };
                world.with_clients(|clients, io| {
                    clients.json[client].begin_unlisted(io, operation, invariant);
                });
            }
        }
        for key in reads.values() {
            watch_read(&mut world.truth, &world.hosts, key, world.env.now_us);
        }
        if questions.is_empty()
            && world.truth.retries.requests.is_empty()
            && world.clients.json[checkers.clone()].iter().all(Client::is_idle)
        {
            return;
        }
        world.run_until(world.env.now_us + POLL_US);
    }
    let (seconds, count) = (CORE_ANSWERS_US / 1_000_000, questions.len());
    let text = format!("requests without a reply within {seconds} s: {count}");
    world.truth.violate(invariant, text);
}

/// A read of every key and writes of some new keys, restricted to those for which the core has
/// a quorum of intact replicas.
fn questions(truth: &GroundTruth, hosts: &Hosts, core: &[Place]) -> Vec<Request> {
    let reads = truth.history.keys().cloned();
    let reads = reads.map(|key| Request::Get { key, siblings: true });
    let writes = (0..PROBES).map(|number| probe(truth, Key::plain(format!("probe{number}"))));
    let writes = writes.chain(ordered_probes(truth));
    let is_held = |request: &Request| {
        request.keys().into_iter().all(|key| holds_majorities(truth, hosts, core, key))
    };
    reads.chain(writes).filter(is_held).collect()
}

/// A write through the log of each ordered key's partition.
fn ordered_probes(truth: &GroundTruth) -> impl Iterator<Item = Request> {
    let probe = |key: &Key| {
        let tag = [&b"log:{"[..], &key.bytes, b"}"].concat();
        Request::Conditional(Conditional::new(Verb::GetDelete, Key::plain(tag)))
    };
    truth.ordered.keys.iter().filter(|key| !key.bytes.contains(&b'{')).map(probe)
}

/// Whether the core contains a majority of a key's partition, and of the home of any transaction
/// that has locked the key. Replicas that still lack lost data do not count.
fn holds_majorities(truth: &GroundTruth, hosts: &Hosts, core: &[Place], key: &Key) -> bool {
    let partition = truth.partition(key);
    let processes = core.iter().filter_map(|&place| hosts[place].process.as_ref());
    let shards = processes.flat_map(Process::running_shards);
    let homes = shards.flat_map(|shard| shard.homes_of_locks(partition, key.token));
    homes.chain([partition]).all(|partition| {
        let (intact, replicas) = intact_replicas(truth, hosts, core, partition);
        intact > replicas / 2
    })
}

/// How many replicas of a partition are in the core and are whole, and how many there are.
pub(super) fn intact_replicas(
    truth: &GroundTruth,
    hosts: &Hosts,
    core: &[Place],
    partition: PartitionId,
) -> (usize, usize) {
    let Some(layout) = hosts[core[0]].layout() else { return (0, 0) };
    let replica_set = layout.replica_set(partition);
    let counts = |place: &&Place| {
        let host = &hosts[**place];
        let is_whole = !host.is_rebuilding() && !truth.is_damaged(**place);
        replica_set.contains(&host.node) && is_whole
    };
    (core.iter().filter(counts).count(), replica_set.len())
}

/// The names of nodes.
fn named(places: &[Place]) -> Vec<String> {
    places.iter().map(|place| format!("n{}", place + 1)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::Scenario;
    use crate::scenario::options::Options;

    #[test]
    fn a_majority_that_cannot_form_is_one_violation_and_keeps_no_node_down() {
        let options = Options { majority_first: true, ..Options::calm(3) };
        let mut world = World::new(Scenario::of("no core", options), false);
        world.run_until(4_000_000);
        for place in [0, 1] {
            world.stop(place);
            world.hosts[place].is_kept_down = true;
        }
        check_liveness(&mut world);
        let broken: Vec<&str> =
            world.truth.history.violations().iter().map(|violation| violation.invariant).collect();
        assert_eq!(broken, [MAJORITY_IS_LIVE]);
        assert!(world.hosts.iter().all(|host| !host.is_kept_down));
    }
}
