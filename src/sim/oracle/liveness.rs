//! Liveness oracle, the second phase of a run. A subset of the nodes (the core) is healed while the
//! rest stay down, and must serve every key for which it has a quorum. Safety alone could be met by
//! never answering.

use std::collections::BTreeMap;

use peerage_core::api::Consistency;
use peerage_core::hash::{Key, PartitionId};
use rand::RngExt as _;
use rand::seq::SliceRandom as _;

use super::GroundTruth;
use super::both_sides::{self, IS_AVAILABLE};
use super::cluster::sites::SITE_IS_LIVE;
use crate::clients::{Answer, CLIENT_TIMEOUT_US, Client, Kind};
use crate::scenario::{Answered, Context, Operation, Request};
use crate::world::{Env, Hosts, POLL_US, Place, World};
use crate::{Conditional, Verb};

/// Time allowed for failure detection and reconnection.
const DETECTION_US: u64 = 3_000_000;
/// Time limit for the healed core to answer all requests, without [`comparison_us`].
const CORE_ANSWERS_US: u64 = 20_000_000;

/// Number of fresh keys written to check that the core accepts writes.
const PROBES: usize = 8;
/// At this disk latency or more, a request may time out in a healthy cluster.
pub(crate) const SLOW_DISK_US: u64 = 100_000;
/// The error codes of such a timeout; `damaged` if only corrupt replicas answered in time.
pub(crate) const LATE: [&str; 4] = ["unavailable", "timed_out", "outcome_unknown", "damaged"];
/// The invariant that an unresponsive core violates.
const MAJORITY_IS_LIVE: &str = "V1 a healed majority is live";

/// Checker requests to retry after a timeout or a retryable error. If every disk operation takes
/// 100 ms, an occasional timeout is acceptable, but the core must answer eventually.
#[derive(Debug, Default)]
pub(crate) struct CheckerRetries {
    until_us: u64,
    requests: Vec<Request>,
}

impl CheckerRetries {
    /// Whether a checker client asks again after a log did not answer in time. An election or a
    /// catch-up may be under way, but it must end before the deadline.
    pub(crate) fn takes(
        &mut self,
        now_us: u64,
        invariant: &str,
        request: &Request,
        code: &str,
    ) -> bool {
        let is_retried =
            invariant == MAJORITY_IS_LIVE && LATE.contains(&code) && now_us < self.until_us;
        self.requests.extend(is_retried.then(|| request.clone()));
        is_retried
    }
}

/// Heals a majority of the nodes, stops the rest, and requires replies for every key for which
/// the core has a quorum. In some runs the core is the whole cluster.
pub(crate) fn check_liveness(world: &mut World) {
    let nodes = world.hosts.len();
    // A node that has not joined yet may know only nodes that would stay down.
    let has_a_core = world.env.options.core_first && world.env.options.newcomers == 0;
    let smallest = if has_a_core { nodes / 2 + 1 } else { nodes };
    let mut core: Vec<Place> = (0..nodes).collect();
    core.shuffle(&mut world.env.rng.checker);
    let absent = core.split_off(world.env.rng.checker.random_range(smallest..=nodes));
    for place in absent {
        world.stop(place);
        world.hosts[place].is_kept_down = true;
    }
    world.heal();
    world.run_until(world.env.now_us + DETECTION_US);
    if world.wait(|world| world.hosts.is_one_cluster(&core)) {
        let questions = questions(&world.truth, &world.hosts, &core);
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

/// Sends requests at a level through the nodes of `core`. Each that fails violates `invariant`.
pub(super) fn require_replies(
    world: &mut World,
    core: &[Place],
    mut questions: Vec<Request>,
    (consistency, invariant): (Consistency, &'static str),
) {
    let limit_us = CORE_ANSWERS_US + comparison_us(world, core);
    let end_us = world.env.now_us + limit_us;
    // Stop retrying early enough for the last reply to arrive before the deadline.
    world.truth.retries.until_us = end_us - CLIENT_TIMEOUT_US;
    let checkers = world.clients.checkers();
    while world.env.now_us < end_us {
        questions.append(&mut world.truth.retries.requests);
        for client in checkers.clone() {
            if world.clients.json[client].is_idle()
                && let Some(request) = questions.pop()
            {
                let via = Some(core[world.env.rng.checker.random_range(0..core.len())]);
                let (level, expect) = (consistency.level(), Some(Answered::Ok));
                let operation = Operation { client, via, request, level, expect };
                world.with_clients(|clients, io| {
                    clients.json[client].begin_at(io, operation, consistency, invariant);
                });
            }
        }
        if questions.is_empty()
            && world.truth.retries.requests.is_empty()
            && world.clients.json[checkers.clone()].iter().all(Client::is_idle)
        {
            return;
        }
        world.run_until(world.env.now_us + POLL_US);
    }
    let (seconds, count) = (limit_us / 1_000_000, questions.len());
    let text = format!("requests without a reply within {seconds} s: {count}");
    world.truth.violate(invariant, text);
}

/// The time that small ranges add to a key comparison of the largest partition. A replica that is
/// behind cannot vote before that ends, and each range waits for a round trip and two operations
/// of the disks. With the range size of a real node this is zero.
pub(crate) fn comparison_us(world: &World, core: &[Place]) -> u64 {
    let mut records = BTreeMap::<(Place, PartitionId), u64>::new();
    for &place in core {
        for record in world.truth.ledger.current(place) {
            *records.entry((place, record.partition)).or_default() += 1;
        }
    }
    let options = &world.env.options;
    let ranges = records.into_values().max().unwrap_or(0) / u64::from(options.range_keys.max(1));
    let delay_us = options.network.delay_max_us + options.sites().latency_max_us();
    ranges * 2 * (options.disk_us + delay_us)
}

/// A read of every key and writes of some new keys, restricted to those for which the core has
/// a quorum of intact replicas.
fn questions(truth: &GroundTruth, hosts: &Hosts, core: &[Place]) -> Vec<Request> {
    let reads = truth.history.keys().cloned();
    let reads = reads.map(|key| Request::Get { key, siblings: true });
    let writes = (0..PROBES).map(|number| probe(truth, Key::plain(format!("probe{number}"))));
    let writes = writes.chain(ordered_probes(truth));
    let is_held = |request: &Request| {
        request.keys().into_iter().all(|key| holds_majority(truth, hosts, core, key))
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

pub(super) fn probe(truth: &GroundTruth, key: Key) -> Request {
    let value = format!("{} w{}", key.bytes.escape_ascii(), truth.writes).into();
    Request::Set { key, value, context: Context::Absent, ttl_us: 0 }
}

/// Queues a retry of a checker request that timed out on slow disks or behind a log, if time
/// remains. Returns whether it did.
pub(crate) fn retry_if_delayed(
    env: &mut Env,
    (hosts, truth): (&Hosts, &mut GroundTruth),
    invariant: &str,
    kind: &Kind,
    answer: &Answer,
) -> bool {
    let is_late = answer.code.as_deref().is_some_and(|code| LATE.contains(&code));
    let is_slow = env.options.disk_us >= SLOW_DISK_US;
    let is_of_checker = [MAJORITY_IS_LIVE, SITE_IS_LIVE, IS_AVAILABLE].contains(&invariant);
    if !is_of_checker || !is_late || env.now_us >= truth.retries.until_us {
        return false;
    }
    let waits = || matches!(kind, Kind::Read { key, .. } if awaits_catch_up(truth, hosts, key));
    if !is_slow && !env.books.excuses("a read waited for a voter to catch up", waits()) {
        return false;
    }
    let request = match kind {
        Kind::Read { key, siblings, .. } => Request::Get { key: key.clone(), siblings: *siblings },
        Kind::Write { key, .. } => probe(truth, key.clone()),
        Kind::Bulk { .. }
        | Kind::Query(_)
        | Kind::Outcome { .. }
        | Kind::Resend(_)
        | Kind::Ordered(_)
        | Kind::FinalRead { .. } => return false,
    };
    truth.retries.requests.push(request);
    true
}

/// Whether a replica has an open vote on a key, while a running one is behind it. The write may
/// have been acknowledged, and the log cannot decide it before enough replicas have caught up.
fn awaits_catch_up(truth: &GroundTruth, hosts: &Hosts, key: &Key) -> bool {
    let partition = truth.partition(key);
    let processes = || hosts.iter().filter_map(|host| host.process.as_ref());
    let clocks = || processes().filter_map(|it| Some((it, it.ready_replica(partition)?.1)));
    let mut voters = clocks().filter(|(it, _)| it.is_in_doubt(partition, key.token));
    voters.any(|(_, ahead)| clocks().any(|(_, behind)| behind.lacks(ahead) > 0))
}

/// Whether the core contains a majority of a key's replica set, not counting replicas that have
/// lost data.
fn holds_majority(truth: &GroundTruth, hosts: &Hosts, core: &[Place], key: &Key) -> bool {
    let (intact, replicas) = intact_replicas(truth, hosts, core, key);
    intact > replicas / 2
}

/// How many replicas of a key are in the core and have lost no data, and how many there are.
pub(super) fn intact_replicas(
    truth: &GroundTruth,
    hosts: &Hosts,
    core: &[Place],
    key: &Key,
) -> (usize, usize) {
    let Some(layout) = hosts[core[0]].layout() else { return (0, 0) };
    let replica_set = layout.replica_set(truth.partition(key));
    let counts = |place: &&Place| {
        let host = &hosts[**place];
        let is_whole = !host.is_rebuilding() && !truth.budget.damaged.contains(*place);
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
        let options = Options { core_first: true, ..Options::calm(3) };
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
