//! One simulation run, from cluster bootstrap to the final checks, in two phases.
//!
//! In the safety phase, clients run while faults are injected. In the liveness phase, a core of
//! nodes is healed and must serve requests. Finally all nodes are healed, and reads from all
//! replicas are checked against the exact history. Source of the two phases: "VOPR", the simulator
//! of `TigerBeetle`.

pub(crate) mod account;
pub(crate) mod warnings;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use peerage_core::bounds;
use peerage_core::hash::Key;
use peerage_core::marks::{self, Marks};
use peerage_core::ordering::OrderBy;

use crate::checks::growth::check_full_join;
use crate::checks::purges::await_purges;
use crate::checks::ring_changes::finish_ring_changes;
use crate::checks::{
    both_sides, clock_size, contents, converged, intents, liveness, pages, scans, search, sites,
};
use crate::clients::application::Driver;
use crate::clients::{Clients, SCENARIO};
use crate::machines::events::Planned;
use crate::machines::{Process, SimEvent};
use crate::oracle::{GroundTruth, Violation, rollbacks};
use crate::scenario::{Action, Answered, Expectation, Place, Scenario, Step};
use crate::text::at_line;
use crate::trace::Trace;
use crate::trace::account::Account;
use crate::trace::tally::Tally;
use crate::workloads::buckets::create_buckets;
use crate::workloads::{
    self, cache, chains, commands, consumers, convergent, conversions, disaster, freshness, races,
    spanning, strict, transactions,
};
use crate::world::faults::Planner;
use crate::world::{POLL_US, SETTLING_US, World};

/// Time limit for hinted handoff after the last fault.
const HANDOFF_US: u64 = 30_000_000;
/// Longer than any request may take.
const STRAGGLERS_US: u64 = 5_000_000;
/// Time allowed for the garbage collection of retry markers.
const MARKERS_US: u64 = 10_000_000;
/// The bucket created to check that a healed cluster can agree on a layout.
const LAST_BUCKET: &str = "last";

/// The result of a run.
#[derive(Debug)]
pub struct Outcome {
    /// The scenario that was run.
    pub scenario: Scenario,
    /// All requests and faults, scripted or random, in time order.
    pub recorded: Vec<Step>,
    /// The invariant violations; empty if the run passed.
    pub violations: Vec<Violation>,
    /// Counters of the run.
    pub tally: Tally,
    /// What the run has checked, injected and excused.
    pub account: Account,
    /// Number of acknowledged writes.
    pub acknowledged: usize,
    /// Number of keys that more than one write competed for.
    pub contended: usize,
    /// The coverage points that the run reached.
    pub marks: Marks,
    /// The event trace.
    pub trace: Trace,
    /// When bootstrap completed, in virtual microseconds; step times count from here.
    pub born_us: u64,
    /// Virtual time at the end, in microseconds.
    pub ended_us: u64,
}

impl World {
    /// A new simulation, in which every founding node starts within the first 100 ms.
    pub(crate) fn new(scenario: Scenario, keep_trace: bool) -> Self {
        Self::assemble(scenario, keep_trace, workloads::clients)
    }
}

/// Runs a scenario from cluster bootstrap to the final checks.
///
/// # Panics
///
/// When its options name a bug in a build that has none, or it is a rehearsal.
pub fn run(scenario: Scenario, keep_trace: bool) -> Outcome {
    assert!(!scenario.uses_redis(), "only `Scenario::run` sends Redis commands");
    scenario.options.clone().in_force(|| execute(World::new(scenario, keep_trace)))
}

/// Runs a scenario whose clients an application drives. Also returns the application and the final
/// values of each key.
pub(crate) fn run_with(
    scenario: Scenario,
    driver: Driver,
) -> (Outcome, Driver, BTreeMap<Key, Vec<Bytes>>) {
    bounds::with(&scenario.options.bounds.changed(), || {
        let mut world = World::new(scenario, false);
        world.driver = Some(driver);
        run_phases(&mut world);
        let driver = world.driver.take().expect("the world keeps its driver");
        let values = std::mem::take(&mut world.truth.final_values);
        (into_outcome(world), driver, values)
    })
}

/// Runs a scenario until it violates `invariant`, and returns that violation, if any.
pub(crate) fn find_violation(scenario: Scenario, invariant: &'static str) -> Option<Violation> {
    let violations = scenario.options.clone().in_force(|| {
        let mut world = World::new(scenario, false);
        world.wanted = Some(invariant);
        execute(world).violations
    });
    violations.into_iter().find(|violation| violation.invariant == invariant)
}

fn execute(mut world: World) -> Outcome {
    run_phases(&mut world);
    into_outcome(world)
}

/// Runs all phases of a simulation.
pub(crate) fn run_phases(world: &mut World) {
    // Discard coverage points from earlier runs on this thread.
    marks::take();
    disturb_bootstrap(world);
    let founders: Vec<Place> = (0..world.env.options.founders()).collect();
    if world.wait(|world| world.hosts.is_one_cluster(&founders)) {
        create_buckets(world);
        convergent::create_bucket(world);
        cache::create_bucket(world);
        chains::create_bucket(world);
        spanning::create_bucket(world);
        commands::create_buckets(world);
        strict::create_buckets(world);
        freshness::create_bucket(world);
        conversions::open(world);
        work(world);
        world.clients.stop();
        check_full_join(world);
        finish_ring_changes(world);
        liveness::check_liveness(world);
        world.heal();
        check_final_state(world);
        strict::check_history(world);
    } else {
        let text = world.hosts.states();
        world.truth.violate("V1 a cluster bootstraps", text);
    }
    check_batches(world);
    let GroundTruth { ordered, history, clocks, .. } = &mut world.truth;
    world.clients.json.iter_mut().for_each(|client| client.ordered.finish(ordered));
    ordered.check(history, clocks);
    world.env.books.check("L1 L2 L3");
    convergent::cut::check_cut(world);
    disaster::strike(world);
    workloads::data_loss::strike(world);
    world.note_violations();
}

/// Collects the outcome of a finished simulation.
pub(crate) fn into_outcome(mut world: World) -> Outcome {
    world.truth.history.report_deferred();
    world.note_violations();
    let account = account::close(&mut world);
    world.env.tally.spared = world.truth.budget.spared;
    world.env.tally.excused_keys = account.excuses.keys_with_losses() as u64;
    Outcome {
        violations: world.truth.history.violations().to_vec(),
        tally: world.env.tally,
        account,
        acknowledged: world.truth.history.acknowledged()
            + world.truth.ordered.acknowledged
            + world.clients.acknowledged(),
        contended: world.truth.history.contended(),
        marks: marks::take(),
        born_us: world.env.bootstrapped_us,
        ended_us: world.env.now_us,
        scenario: world.scenario,
        recorded: world.env.recorded,
        trace: world.env.trace,
    }
}

impl Outcome {
    /// A scenario that replays this run, with all random requests and faults as explicit steps.
    pub fn to_scenario(&self) -> Scenario {
        self.scenario.with_steps(self.recorded.clone())
    }
}

/// Injects faults during bootstrap and then heals them, after which bootstrap must complete.
pub(crate) fn disturb_bootstrap(world: &mut World) {
    let span_us = world.env.options.bootstrap_faults_us;
    if span_us == 0 {
        return;
    }
    for (at_us, fault) in Planner::new(&world.scenario, &world.env.rng).draw_bootstrap_faults() {
        world.env.schedule(at_us, SimEvent::Fault(fault));
    }
    world.run_until(world.env.now_us + span_us);
    world.env.network.heal();
    world.env.keep_cuts();
    for place in 0..world.hosts.len() {
        // A newcomer that a power loss has started may have become a voter.
        if place < world.env.options.founders() || world.hosts[place].pid > 0 {
            world.start(place);
        }
    }
}

/// The safety phase: runs the workload and the faults for the scenario's duration.
fn work(world: &mut World) {
    schedule_work(world);
    world.run_workload();
    world.env.recorded.order_by_key(|step| step.at_us);
}

/// Schedules the steps and the faults from now on, and starts the random clients.
pub(crate) fn schedule_work(world: &mut World) {
    world.env.bootstrapped_us = world.env.now_us;
    warnings::check_pin(world);
    let mut planner = Planner::new(&world.scenario, &world.env.rng);
    let (drawn, scripted) = (planner.draw_faults(), &world.scenario.steps);
    let newcomers = planner.newcomer_starts(&[&drawn[..], scripted].concat());
    for (index, step) in drawn.iter().chain(scripted).enumerate() {
        match step.action.clone() {
            Action::Fault(fault) => {
                let scripted = index.checked_sub(drawn.len());
                let line = scripted.and_then(|index| world.env.trace.journal.lines.of_step(index));
                Planned { fault, is_scripted: scripted.is_some(), line }
                    .schedule(&mut world.env, step.at_us);
            }
            Action::Ask(operation) => {
                world.env.schedule(step.at_us, SimEvent::Ask(Box::new(operation)));
            }
        }
    }
    for (delay_us, start) in newcomers {
        world.env.schedule(delay_us, SimEvent::Fault(start));
    }
    world.with_clients(Clients::start);
}

/// Creates a bucket, and returns whether all members learn of it.
fn agrees_on_last_bucket(world: &mut World) -> bool {
    world.create_bucket(0, String::from(LAST_BUCKET), None);
    world.wait(|world| world.hosts.iter().all(|host| host.has_bucket(LAST_BUCKET)))
}

/// The final checks: reads every key from all replicas and compares it with its history.
fn check_final_state(world: &mut World) {
    let healed_us = world.env.now_us;
    let all: Vec<Place> = (0..world.hosts.len()).collect();
    if !world.wait(|world| world.hosts.is_one_cluster(&all) && world.clients.are_idle()) {
        let text = world.hosts.states();
        return world.truth.violate("V1 a healed cluster is live", text);
    }
    converged::await_expected_convergence(world, healed_us);
    if !world.wait(|world| !world.hosts.processes().any(Process::has_open_ballot)) {
        let text = world.hosts.states();
        return world.truth.violate("V1 a healed cluster leaves no ballot open", text);
    }
    if !agrees_on_last_bucket(world) {
        let epochs: Vec<_> =
            world.hosts.iter().map(|host| host.layout().map(|it| it.epoch)).collect();
        let text = format!("layouts {epochs:?}; {}", world.hosts.states());
        return world.truth.violate("V1 a healed cluster agrees on a layout", text);
    }
    both_sides::check_split(world);
    sites::check_cut_off_sites(world);
    await_requests_and_hints(world);
    converged::await_rebuilds(world);
    rollbacks::check_reports(&mut world.env, &mut world.truth);
    conversions::await_end(world);
    converged::await_convergence(world);
    intents::await_resolution(world);
    spanning::heartbeats::check_at_rest(world);
    await_purges(world);
    // Read twice: the first round triggers read repair, and the second must find what the first
    // returned. First wait for retry markers to be collected, because that rewrites records.
    world.run_until(
        world.puts.last_marker_us.map_or(0, |at_us| at_us + MARKERS_US).max(world.env.now_us),
    );
    for round in 0..2 {
        world.truth.final_values.clear();
        let end_us = world.env.now_us + SETTLING_US;
        while !undecided(world).is_empty() && world.env.now_us < end_us {
            let keys = undecided(world);
            world.with_clients(|clients, io| clients.send_final_reads(io, keys));
            world.run_until(world.env.now_us + POLL_US);
        }
        if let Some(key) = undecided(world).first().cloned() {
            let text = format!("no reply from all replicas within 20 s in round {round}");
            world.truth.history.violate("V1 a healed cluster serves reads", &key, text);
            return;
        }
    }
    world.env.books.check("D1 T1 V1");
    races::check_final_state(world);
    spanning::check_final_state(world);
    commands::check_final_state(world);
    strict::read_final_state(world);
    transactions::check_final_state(world);
    convergent::check_final_state(world);
    cache::check_final_state(world);
    chains::check_final_state(world);
    conversions::check_final_state(world);
    intents::await_resolution(world);
    // Wait for the second round's repairs to reach the disks.
    world.run_until(world.env.now_us + STRAGGLERS_US);
    converged::check_converged(world);
    clock_size::await_retirements(world);
    check_expected_values(world);
    pages::await_collection(world);
    // A stale copy of an announcement of a stop can outlive the healing, and then makes a node
    // avoid its peer for a few seconds. If that lasts, the checks below fail.
    world.wait(|world| world.hosts.is_one_cluster(&all));
    scans::check_at_rest(world);
    search::search_at_rest(world);
    consumers::check_at_rest(world);
    contents::check_repair(world);
}

/// Waits until no request or hint is under way.
pub(crate) fn await_requests_and_hints(world: &mut World) {
    // Requests whose clients have given up may still execute until their deadline.
    world.run_until(world.env.now_us + STRAGGLERS_US);
    let hints = |it: &World| it.hosts.processes().map(Process::hints).sum::<u64>();
    if !world.wait_long(HANDOFF_US, |world| hints(world) == 0) {
        let text =
            format!("hints were not delivered ({} left): {}", hints(world), world.hosts.states());
        world.truth.violate("H1 hints are delivered", text);
    }
    world.env.books.check("B1 H1");
}

/// Compares the final values with the scenario's expectations.
pub(crate) fn check_expected_values(world: &mut World) {
    for (index, expectation) in world.scenario.expects.clone().into_iter().enumerate() {
        let Expectation::Values(key, mut expected) = expectation else { continue };
        let mut found = world.truth.final_values.get(&key).cloned().unwrap_or_default();
        found.sort();
        expected.sort();
        if found != expected {
            let (found, expected) = (Answered::Values(found), Answered::Values(expected));
            let name = key.bytes.escape_ascii();
            let text = format!("expected {expected} for {name} at the end, but found {found}");
            let line = world.env.trace.journal.lines.expects.get(index).copied();
            world.truth.history.violate(SCENARIO, &key, at_line(line, &text));
        }
    }
}

/// The keys whose final read has not succeeded yet.
fn undecided(world: &World) -> Vec<Key> {
    let expected = world.scenario.expects.iter().filter_map(|expectation| match expectation {
        Expectation::Values(key, _) => Some(key),
        Expectation::Converged(_) => None,
    });
    let keys: BTreeSet<&Key> =
        world.truth.history.keys().chain(&world.truth.ordered.keys).chain(expected).collect();
    keys.into_iter().filter(|key| !world.truth.final_values.contains_key(*key)).cloned().collect()
}

/// Checks that each batch was stored entirely or not at all.
fn check_batches(world: &mut World) {
    for batch in std::mem::take(&mut world.truth.batches) {
        if let Some((key, text)) = world.truth.history.partial_batch(&batch) {
            let began_us = world.truth.history.began_us(batch[0]);
            world.truth.history.violate_write("B1 batches are atomic", &key, began_us, text);
        }
    }
}
