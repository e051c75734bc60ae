//! One simulation run, from cluster bootstrap to the final checks, in two phases.
//!
//! In the safety phase, clients run while faults are injected. In the liveness phase, a core of
//! nodes is healed and must serve requests. Finally all nodes are healed, and reads from all
//! replicas are checked against the exact history. Source of the two phases: "VOPR", the simulator
//! of `TigerBeetle`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::application::Driver;
use super::clients::{Client, SCENARIO};
use super::oracle::Violation;
use super::scenario::{Action, Answered, Expectation, Scenario, Step};
use super::trace::Trace;
use super::world::host::Machine;
use super::world::network::Place;
use super::world::process::Process;
use super::world::{Tally, World};
use crate::hash::Key;
use crate::marks::{self, Marks};
use crate::planted;

/// Time limit for bootstrap, and for a healed cluster to serve again.
const SETTLING_US: u64 = 20_000_000;
/// Time limit for other nodes to complete the logged batches of failed coordinators.
const FINISHING_US: u64 = 60_000_000;
/// Time limit for hinted handoff after the last fault.
const HANDOFF_US: u64 = 30_000_000;
/// Longer than any request may take.
const STRAGGLERS_US: u64 = 5_000_000;
/// Time allowed for the garbage collection of retry markers.
const NOTES_US: u64 = 10_000_000;
/// The bucket created to check that a healed cluster can agree on a layout.
const LAST_BUCKET: &str = "last";
/// Polling interval when waiting for a condition.
const LOOK_US: u64 = 100_000;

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

/// Runs a scenario from cluster bootstrap to the final checks.
///
/// # Panics
///
/// When its options name a bug in a build that has none.
pub fn run(scenario: Scenario, keep_trace: bool) -> Outcome {
    planted::with(scenario.options.bug(), || carry_out(World::new(scenario, keep_trace)))
}

/// Runs a scenario whose clients an application drives. Also returns the application and the final
/// values of each key.
pub(super) fn run_with(
    scenario: Scenario,
    driver: Driver,
) -> (Outcome, Driver, BTreeMap<Key, Vec<Bytes>>) {
    let mut world = World::new(scenario, false);
    world.driver = Some(driver);
    live(&mut world);
    let driver = world.driver.take().expect("the world keeps its driver");
    let values = std::mem::take(&mut world.verdicts);
    (come_to(world), driver, values)
}

/// Runs a scenario until it violates the invariant `promise`, and returns that violation, if any.
pub(super) fn break_promise(scenario: Scenario, promise: &'static str) -> Option<Violation> {
    let violations = planted::with(scenario.options.bug(), || {
        let mut world = World::new(scenario, false);
        world.wanted = Some(promise);
        carry_out(world).violations
    });
    violations.into_iter().find(|violation| violation.invariant == promise)
}

fn carry_out(mut world: World) -> Outcome {
    live(&mut world);
    come_to(world)
}

/// Runs all phases of a simulation.
pub(super) fn live(world: &mut World) {
    // Discard coverage points from earlier runs on this thread.
    marks::take();
    world.disturb_birth();
    if world.wait(World::is_founded) {
        world.create_ordered_buckets();
        world.work();
        world.end_work();
        world.finish_ring_changes();
        world.demand_liveness();
        world.mend();
        world.judge();
    } else {
        let text = world.states();
        world.complain("V1 a cluster is born", text);
    }
    world.check_batches();
    world.check_linearizability();
    world.note_violations();
}

/// Collects the outcome of a finished simulation.
fn come_to(mut world: World) -> Outcome {
    world.tally.spared = world.budget.spared;
    world.tally.excused_keys = world.history.excused() as u64;
    Outcome {
        violations: world.history.violations().to_vec(),
        tally: world.tally,
        acknowledged: world.history.acknowledged()
            + world.ordered.acknowledged
            + world.races.acknowledged
            + world.transactions.acknowledged(),
        contended: world.history.contended(),
        marks: marks::take(),
        born_us: world.born_us,
        ended_us: world.now_us,
        scenario: world.scenario,
        recorded: world.recorded,
        trace: world.trace,
    }
}

impl Outcome {
    /// A scenario that replays this run, with all random requests and faults as explicit steps.
    pub fn written_down(&self) -> Scenario {
        self.scenario.written_down(self.recorded.clone())
    }
}

impl World {
    /// The safety phase: runs the workload and the faults for the scenario's duration.
    fn work(&mut self) {
        self.born_us = self.now_us;
        let until_us = self.now_us + self.scenario.options.duration_us;
        let mut faults = self.draw_faults(self.scenario.options.duration_us);
        self.recorded.clone_from(&faults);
        let steps = std::mem::take(&mut self.scenario.steps);
        self.recorded
            .extend(steps.iter().filter(|s| matches!(s.action, Action::Fault(_))).cloned());
        faults.extend(steps.iter().cloned());
        self.scenario.steps = steps;
        self.plan(faults);
        self.start_newcomers();
        self.begin_work();
        self.run_until(until_us);
        self.recorded.sort_by_key(|step| step.at_us);
    }

    /// Runs until `holds` is true. Returns `false` if that takes longer than [`SETTLING_US`].
    pub(super) fn wait(&mut self, holds: impl Fn(&Self) -> bool) -> bool {
        self.wait_long(SETTLING_US, holds)
    }

    pub(super) fn wait_long(&mut self, longest_us: u64, holds: impl Fn(&Self) -> bool) -> bool {
        let end_us = self.now_us + longest_us;
        while self.now_us < end_us {
            if holds(self) {
                return true;
            }
            self.run_until(self.now_us + LOOK_US);
            self.look_at_layouts();
        }
        holds(self)
    }

    /// The number of batch logs on all nodes.
    fn logged_batches(&self) -> usize {
        let processes = self.machines.iter().filter_map(|machine| machine.process.as_ref());
        processes.map(Process::logged_batches).sum()
    }

    /// The number of hints on all nodes.
    fn hints(&self) -> u64 {
        self.machines
            .iter()
            .filter_map(|machine| machine.process.as_ref())
            .map(Process::hints)
            .sum()
    }

    /// Describes the state of every node, for error messages.
    pub(super) fn states(&self) -> String {
        self.machines.iter().map(Machine::state).collect::<Vec<_>>().join("; ")
    }

    /// Whether the founding nodes have formed one cluster.
    fn is_founded(&self) -> bool {
        self.is_one_cluster(&(0..self.founders()).collect::<Vec<_>>())
    }

    /// Whether every node is a member of one cluster that lists all.
    fn is_born(&self) -> bool {
        self.is_one_cluster(&(0..self.machines.len()).collect::<Vec<_>>())
    }

    /// Whether these nodes are members of one cluster that lists all, and reach one another.
    pub(super) fn is_one_cluster(&self, places: &[Place]) -> bool {
        places.iter().all(|&place| {
            let process = self.machines[place].process.as_ref();
            let Some(view) = process.and_then(Process::view) else { return false };
            let layout = view.layout.as_ref();
            let reaches = |place: &Place| view.reaches(self.machines[*place].node);
            layout.is_some_and(|layout| layout.roles.len() >= places.len())
                && view.actor.is_some()
                && places.iter().all(reaches)
        })
    }

    /// The final checks: reads every key from all replicas and compares it with its history.
    fn judge(&mut self) {
        let mended_us = self.now_us;
        if !self.wait(|world| world.is_born() && world.clients.iter().all(Client::is_idle)) {
            let text = self.states();
            return self.complain("V1 a mended cluster works", text);
        }
        self.await_expected_equality(mended_us);
        self.ask_for_bucket(0, String::from(LAST_BUCKET));
        if !self.wait(|world| world.all_have_bucket(LAST_BUCKET)) {
            let text = self.states();
            return self.complain("V1 a mended cluster agrees on a layout", text);
        }
        // Requests whose clients have given up may still execute until their deadline.
        self.run_until(self.now_us + STRAGGLERS_US);
        if !self.wait_long(FINISHING_US, |world| world.logged_batches() == 0) {
            let text = format!(
                "batch logs were not cleared ({} left): {}",
                self.logged_batches(),
                self.states()
            );
            self.complain("B1 a logged batch is finished", text);
        }
        if !self.wait_long(HANDOFF_US, |world| world.hints() == 0) {
            let text =
                format!("hints were not delivered ({} left): {}", self.hints(), self.states());
            self.complain("H1 hints arrive", text);
        }
        self.await_equality();
        self.await_purges();
        self.excuse_what_is_being_rebuilt();
        // Read twice: the first round triggers read repair, and the second must find what the first
        // returned. First wait for retry markers to be collected, because that rewrites records.
        self.run_until(self.noted_us.map_or(0, |at_us| at_us + NOTES_US).max(self.now_us));
        for round in 0..2 {
            self.verdicts.clear();
            let end_us = self.now_us + SETTLING_US;
            while !self.undecided().is_empty() && self.now_us < end_us {
                let keys = self.undecided();
                let is_free = |it: &usize| {
                    self.clients[*it].is_idle() && !self.connections.all().contains(it)
                };
                let idle: Vec<usize> = (0..self.clients.len()).filter(is_free).collect();
                for (client, key) in idle.into_iter().zip(keys) {
                    self.ask_verdict(client, key);
                }
                self.run_until(self.now_us + LOOK_US);
            }
            if let Some(key) = self.undecided().first().cloned() {
                let text = format!("no reply from all replicas within 20 s in round {round}");
                self.history.violate("V1 a mended cluster answers", &key, text);
                return;
            }
        }
        self.judge_races();
        self.judge_transactions();
        // Wait for the second round's repairs to reach the disks.
        self.run_until(self.now_us + STRAGGLERS_US);
        self.check_converged();
        self.check_expected_values();
        self.look_at_rest();
        self.search_at_rest();
    }

    /// Compares the final values with the scenario's expectations.
    fn check_expected_values(&mut self) {
        for expectation in self.scenario.expects.clone() {
            let Expectation::Values(key, mut expected) = expectation else { continue };
            let mut found = self.verdicts.get(&key).cloned().unwrap_or_default();
            found.sort();
            expected.sort();
            if found != expected {
                let (found, expected) = (Answered::Values(found), Answered::Values(expected));
                let text = format!("expected {expected} at the end, found {found}");
                self.history.violate(SCENARIO, &key, text);
            }
        }
    }

    /// The keys whose final read has not succeeded yet.
    fn undecided(&self) -> Vec<Key> {
        let expected = self.scenario.expects.iter().filter_map(|expectation| match expectation {
            Expectation::Values(key, _) => Some(key),
            Expectation::Converged(_) => None,
        });
        let keys: BTreeSet<&Key> =
            self.history.keys().chain(&self.ordered.keys).chain(expected).collect();
        keys.into_iter().filter(|key| !self.verdicts.contains_key(*key)).cloned().collect()
    }

    /// Checks that each batch was stored entirely or not at all.
    fn check_batches(&mut self) {
        for batch in std::mem::take(&mut self.batches) {
            if let Some((key, text)) = self.history.half_done(&batch) {
                self.history.violate("B1 batches are all or nothing", &key, text);
            }
        }
    }

    pub(super) fn complain(&mut self, invariant: &'static str, text: String) {
        self.history.violate(invariant, &Key::plain(""), text);
    }
}
