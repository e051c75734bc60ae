//! The shrinker: minimises a failing scenario by delta debugging.
//!
//! Each candidate is an ordinary scenario, and is accepted if it violates the same invariant.
//! Removing something shifts the random draws of the rest, so a small candidate is tried with
//! several seeds before it is rejected. The largest reductions come first: other keys, steps after
//! the violation, whole fault kinds, whole clients, all but the last steps, random fault rates,
//! single steps, nodes, idle time, and finally the options. If many steps remain, it tries detours:
//! changes that first enlarge the scenario but may allow a smaller one.
//!
//! Source of the search over steps: Zeller and Hildebrandt, "Simplifying and Isolating
//! Failure-Inducing Input", 2002.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use peerage_core::api::Consistency;
use peerage_core::hash::Key;

use crate::oracle::Violation;
use crate::run::{find_violation, run};
use crate::scenario::bounds::Bounds;
use crate::scenario::faults::Fault;
use crate::scenario::hardware::{DiskFaults, NetworkFaults};
use crate::scenario::options::Options;
use crate::scenario::outage::Outage;
use crate::scenario::{Action, Context, Operation, Place, Request, Scenario, Step};

/// Run time after the last step, in microseconds.
const TAIL_US: u64 = 1_000_000;
/// Maximum seeds per candidate.
const SEEDS_MAX: usize = 8;
/// The number of Redis workloads.
const WORKLOADS: usize = 15;
/// Maximum seeds per candidate in the last phase.
const SEEDS_AT_LAST: usize = 32;
/// A scenario with this few steps is not worth a detour.
const ENOUGH: usize = 4;
/// A value size at which a few writes fill a segment.
const LONG_BYTES: usize = 8_000;
/// Steps are simplified one by one only in scenarios of up to this many steps.
const FEW: usize = 40;
/// Work budget per candidate: its steps times the seeds tried.
const STEPS_PER_CANDIDATE: usize = 1_000;

/// The progress of a minimisation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// Runs so far.
    pub runs: u64,
    /// Faults remaining.
    pub faults: usize,
    /// Operations remaining.
    pub operations: usize,
    /// Nodes remaining.
    pub nodes: usize,
}

impl Progress {
    /// The scenario's size: its number of steps, then of nodes.
    pub fn size(&self) -> (usize, usize) {
        (self.faults + self.operations, self.nodes)
    }
}

/// The smallest scenario found.
#[derive(Clone, Debug)]
pub struct Shrunk {
    /// The minimised scenario, which violates the same invariant.
    pub scenario: Scenario,
    /// The violation that it produces.
    pub violation: Violation,
    /// The runs spent and the final size.
    pub progress: Progress,
}

/// The number of clients of each Redis workload that the search tries to drop.
fn workloads(options: &mut Options) -> [&mut u8; WORKLOADS] {
    [
        &mut options.transactions,
        &mut options.probers,
        &mut options.spanning,
        &mut options.subscribers,
        &mut options.ring_probers,
        &mut options.racers,
        &mut options.mergers,
        &mut options.cachers,
        &mut options.consumers,
        &mut options.followers,
        &mut options.converters,
        &mut options.chain_writers,
        &mut options.trackers,
        &mut options.commands,
        &mut options.strict.clients,
    ]
}

/// Minimises a failing scenario; `None` if it does not fail.
///
/// `report` is called after every run, including each improvement. If it returns `false`, the
/// search stops with the best result so far. No run takes longer than the original scenario.
pub fn shrink(scenario: Scenario, report: &mut dyn FnMut(Progress) -> bool) -> Option<Shrunk> {
    let outcome = run(scenario, false);
    let violation = outcome.violations.first()?.clone();
    let (best, born_us) = (outcome.to_scenario(), outcome.born_us);
    let seeds_max = SEEDS_MAX;
    let mut search =
        Search { best, violation, born_us, runs: 1, seeds_max, is_over: false, report };
    search.everything();
    let progress = search.progress();
    let Search { mut best, violation, .. } = search;
    best.name = format!("{}, shrunk", best.name);
    Some(Shrunk { scenario: best, violation, progress })
}

struct Search<'a> {
    best: Scenario,
    violation: Violation,
    born_us: u64,
    runs: u64,
    /// Maximum seeds per candidate.
    seeds_max: usize,
    is_over: bool,
    report: &'a mut dyn FnMut(Progress) -> bool,
}

impl Search<'_> {
    fn everything(&mut self) {
        self.only_the_key();
        self.shorter();
        self.fewer_workloads();
        self.fewer_kinds();
        self.fewer_clients_and_keys();
        self.only_the_last();
        self.calmer();
        self.smaller();
        self.detour(|scenario| {
            let writes = scenario.steps.iter_mut().filter_map(value_of);
            writes.for_each(|value| *value = padded(value, LONG_BYTES));
        });
        self.seeds_max = SEEDS_AT_LAST;
        self.smaller();
        for _ in 0..2 {
            self.detour(|scenario| {
                scenario.options.seed = scenario.options.seed.wrapping_add(SEEDS_AT_LAST as u64);
            });
        }
        self.tighter();
    }

    /// Applies a change that does not shrink the scenario by itself, and minimises from there.
    /// Rolls back unless the result is smaller.
    fn detour(&mut self, change: impl Fn(&mut Scenario)) {
        let size = self.size();
        if size.0 <= ENOUGH {
            return;
        }
        let before = (self.best.clone(), self.violation.clone());
        let mut candidate = self.best.clone();
        change(&mut candidate);
        if self.attempt_other(candidate) {
            self.smaller();
        }
        if self.size() >= size {
            (self.best, self.violation) = before;
        }
    }

    /// Removes steps and nodes until no more can be removed.
    fn smaller(&mut self) {
        // Fewer nodes allow fewer steps, and vice versa.
        loop {
            let before = self.size();
            self.fewer_steps(|step| matches!(step.action, Action::Ask(_)));
            self.fewer_steps(|step| matches!(step.action, Action::Fault(_)));
            self.sooner();
            self.fewer_nodes();
            self.calmer();
            self.plainer();
            if self.size() >= before || self.is_over {
                break;
            }
        }
    }

    /// Drops the Redis workloads one by one, or else all but one of their clients. Their requests
    /// are drawn during the run, and are no steps.
    fn fewer_workloads(&mut self) {
        for index in 0..WORKLOADS {
            for most in [0, 1] {
                let mut candidate = self.best.clone();
                let counts = workloads(&mut candidate.options);
                *counts[index] = most.min(*counts[index]);
                self.attempt_other(candidate);
            }
        }
    }

    /// Drops all faults, and then each kind of them in turn.
    fn fewer_kinds(&mut self) {
        let mut candidate = self.best.clone();
        candidate.steps.retain(|step| matches!(step.action, Action::Ask(_)));
        if self.attempt_under(SEEDS_MAX, candidate) {
            return;
        }
        let kinds = |step: &Step| match &step.action {
            // A recovery step is pointless without its fault, so drop them together.
            Action::Fault(Fault::Start(_)) => Some("crash"),
            Action::Fault(Fault::Heal | Fault::OneWay(..)) => Some("partition"),
            Action::Fault(fault) => Some(fault.word()),
            Action::Ask(_) => None,
        };
        let found: BTreeSet<&str> = self.best.steps.iter().filter_map(kinds).collect();
        for kind in found {
            let mut candidate = self.best.clone();
            candidate.steps.retain(|step| kinds(step) != Some(kind));
            self.attempt_other(candidate);
        }
    }

    /// Drops whole clients, and the requests for keys other than that of the violation.
    fn fewer_clients_and_keys(&mut self) {
        let clients: Vec<usize> = (0..self.best.clients.len()).collect();
        self.fewer_of(&clients, |operation, gone| gone.contains(&operation.client));
        let asked = self.best.steps.iter().filter_map(question);
        let keys: BTreeSet<Key> =
            asked.flat_map(|operation| operation.request.keys()).cloned().collect();
        let keys: Vec<Key> = keys.into_iter().filter(|key| *key != self.violation.key).collect();
        self.fewer_of(&keys, |operation, gone| {
            operation.request.keys().into_iter().all(|key| gone.contains(key))
        });
    }

    /// Drops all requests of groups of clients or keys, starting with half of them.
    fn fewer_of<T: Clone>(&mut self, all: &[T], belongs: impl Fn(&Operation, &[T]) -> bool) {
        let mut left = all.to_vec();
        let mut chunk = left.len().div_ceil(2);
        while chunk > 0 && !self.is_over {
            let mut start = 0;
            while start < left.len() && !self.is_over {
                let gone = start..left.len().min(start + chunk);
                let mut candidate = self.best.clone();
                candidate.steps.retain(|step| {
                    question(step).is_none_or(|asked| !belongs(asked, &left[gone.clone()]))
                });
                if self.attempt_other(candidate) {
                    left.drain(gone);
                } else {
                    start += chunk;
                }
            }
            chunk /= 2;
        }
    }

    /// Keeps only the last few steps, requests or faults, as few as possible.
    fn only_the_last(&mut self) {
        let sorts: [fn(&Step) -> bool; 3] = [
            |_| true,
            |step| matches!(step.action, Action::Ask(_)),
            |step| matches!(step.action, Action::Fault(_)),
        ];
        for sort in sorts {
            let count = self.best.steps.iter().filter(|step| sort(step)).count();
            let mut kept = 4;
            while kept < count && !self.is_over {
                let mut candidate = self.best.clone();
                let mut left = count;
                candidate.steps.retain(|step| {
                    left -= usize::from(sort(step));
                    !sort(step) || left < kept
                });
                if self.attempt(candidate) {
                    break;
                }
                kept *= 2;
            }
        }
    }

    /// Removes idle time between steps.
    fn sooner(&mut self) {
        for longest_us in [20_000, 100_000, 500_000, 2_000_000] {
            let mut candidate = self.best.clone();
            let (mut before_us, mut at_us) = (0, 0);
            for step in &mut candidate.steps {
                at_us += (step.at_us - before_us).min(longest_us);
                before_us = step.at_us;
                step.at_us = at_us;
            }
            if self.attempt_other(candidate) {
                return;
            }
        }
    }

    /// Drops every request that does not involve the key of the violation.
    fn only_the_key(&mut self) {
        let key = self.violation.key.clone();
        let keeps = |step: &Step| match &step.action {
            Action::Fault(_) => true,
            // Keep scans, because the violation may be a scan that missed the key.
            Action::Ask(operation) => {
                let is_walk = matches!(operation.request, Request::Scan { .. });
                is_walk || operation.request.keys().contains(&&key)
            }
        };
        if !key.bytes.is_empty() {
            let mut candidate = self.best.clone();
            candidate.steps.retain(keeps);
            // This is the largest reduction, so it is worth many more seeds.
            self.attempt_under(4 * SEEDS_MAX, candidate);
        }
    }

    /// Drops the steps after the violation, and then as many trailing steps as possible.
    fn shorter(&mut self) {
        let born_us = self.born_us;
        let at_us = self.violation.at_us;
        let mut candidate = self.best.clone();
        candidate.steps.retain(|step| born_us + step.at_us <= at_us);
        self.attempt(candidate);
        let mut cut = self.best.steps.len() / 2;
        while cut > 0 && !self.is_over {
            let count = self.best.steps.len();
            let mut candidate = self.best.clone();
            candidate.steps.truncate(count.saturating_sub(cut));
            if !self.attempt(candidate) {
                cut /= 2;
            }
            cut = cut.min(self.best.steps.len() / 2);
        }
    }

    /// Turns off random fault rates and unusual options: all rates at once, then one by one.
    fn calmer(&mut self) {
        let calm = Options::calm(self.best.options.seed);
        let all = |options: &mut Options| {
            options.network = NetworkFaults::default();
            options.disk = DiskFaults::default();
        };
        let cuts: [&dyn Fn(&mut Options); 29] = [
            &all,
            &|options| options.network = NetworkFaults::default(),
            &|options| options.disk = DiskFaults::default(),
            &|options| options.network.loss = 0,
            &|options| options.network.dup = 0,
            &|options| options.network.corrupt = 0,
            &|options| options.network.straggler = 0,
            &|options| options.network.stale = 0,
            &|options| options.network.queue = 0,
            &|options| options.disk.write_error = 0,
            &|options| options.disk.sync_error = 0,
            &|options| options.disk.open_error = 0,
            &|options| options.disk.read_error = 0,
            &|options| options.disk.read_flip = 0,
            &|options| options.disk.reorder_directory_ops = false,
            &|options| options.disk_us = calm.disk_us,
            &|options| options.flooders = 0,
            &|options| options.costs = calm.costs,
            &|options| options.shards = 1,
            &|options| options.segment_bytes = calm.segment_bytes,
            &|options| options.cache_bytes = calm.cache_bytes,
            &|options| options.dot_log_entries = calm.dot_log_entries,
            &|options| options.range_keys = calm.range_keys,
            &|options| options.hint_bytes = calm.hint_bytes,
            &|options| options.bootstrap_faults_us = 0,
            &|options| options.bootstrap_crashes = 0,
            &|options| options.bootstrap_crashes = options.bootstrap_crashes.min(1),
            &|options| options.bootstrap_crashes = options.bootstrap_crashes.saturating_sub(1),
            &|options| options.majority_first = false,
        ];
        for cut in cuts {
            let mut candidate = self.best.clone();
            cut(&mut candidate.options);
            self.attempt_other(candidate);
        }
        self.real_bounds();
    }

    /// Drops the outage, and gives the bounds their real values: all at once, then one by one.
    fn real_bounds(&mut self) {
        let mut candidate = self.best.clone();
        candidate.options.outage = Outage::default();
        self.attempt_other(candidate);
        let mut candidate = self.best.clone();
        candidate.options.bounds = Bounds::default();
        self.attempt_other(candidate);
        for (bound, _) in self.best.options.bounds.changed() {
            let mut candidate = self.best.clone();
            candidate.options.bounds.set(bound, bound.real());
            self.attempt(candidate);
        }
    }

    /// Drops steps of one kind, in chunks of decreasing size.
    fn fewer_steps(&mut self, of: impl Fn(&Step) -> bool) {
        let count = |scenario: &Scenario| scenario.steps.iter().filter(|step| of(step)).count();
        let mut chunk = count(&self.best).div_ceil(2);
        while chunk > 0 && !self.is_over {
            let mut start = 0;
            let mut found = false;
            while start < count(&self.best) && !self.is_over {
                let mut candidate = self.best.clone();
                let mut number = 0;
                candidate.steps.retain(|step| {
                    let is_one = of(step);
                    let keeps = !is_one || !(start..start + chunk).contains(&number);
                    number += usize::from(is_one);
                    keeps
                });
                if self.attempt(candidate) {
                    found = true;
                } else {
                    start += chunk;
                }
            }
            chunk = if chunk == 1 && found { 1 } else { chunk / 2 };
        }
    }

    fn fewer_nodes(&mut self) {
        for nodes in 1..self.best.options.nodes {
            let mut candidate = self.best.clone();
            candidate.options.nodes = nodes;
            candidate.options.sites = self.best.options.sites().within(nodes);
            let replicas = usize::from(candidate.options.replicas);
            candidate.options.replicas =
                u8::try_from(replicas.min(nodes)).expect("the count has not grown");
            candidate.steps =
                candidate.steps.into_iter().filter_map(|s| within(s, nodes)).collect();
            if self.attempt_other(candidate) {
                return;
            }
        }
    }

    /// Simplifies each request: the default level, no context, no padding, one batch item.
    fn plainer(&mut self) {
        if self.best.steps.len() > FEW {
            return;
        }
        for index in 0..self.best.steps.len() {
            let Action::Ask(operation) = &self.best.steps[index].action else { continue };
            let mut plain = vec![operation.clone(); 3];
            plain[0].level = Consistency::default();
            if let Request::Set { value, .. } = &mut plain[2].request {
                *value = padded(value, 0);
            }
            match &mut plain[1].request {
                Request::Set { context, .. } | Request::Delete { context, .. } => {
                    *context = Context::Absent;
                }
                Request::Bulk { items, .. } => {
                    let key = items.iter().find(|(key, _)| *key == self.violation.key);
                    *items = key.or(items.first()).cloned().into_iter().collect();
                }
                Request::Expire { only_if, .. } => *only_if = "",
                Request::Get { .. }
                | Request::Scan { .. }
                | Request::Count
                | Request::Conditional(_)
                | Request::Explain { .. } => {}
            }
            for operation in plain {
                let mut candidate = self.best.clone();
                candidate.steps[index].action = Action::Ask(operation);
                self.attempt_other(candidate);
            }
        }
    }

    /// Drops unused clients.
    fn tighter(&mut self) {
        let mut candidate = self.best.clone();
        let mut clients = Vec::new();
        for step in &mut candidate.steps {
            let (Action::Ask(Operation { client, .. }) | Action::Fault(Fault::Client(client, _))) =
                &mut step.action
            else {
                continue;
            };
            let name = &self.best.clients[*client];
            *client = clients.iter().position(|other| other == name).unwrap_or_else(|| {
                clients.push(name.clone());
                clients.len() - 1
            });
        }
        candidate.clients = clients;
        self.attempt_other(candidate);
        let mut candidate = self.best.clone();
        candidate.options.keys = 1;
        candidate.options.ops_per_s = Options::calm(0).ops_per_s;
        self.attempt_other(candidate);
    }

    /// Tries a candidate unless it equals the current best; it may have the same number of steps.
    fn attempt_other(&mut self, candidate: Scenario) -> bool {
        candidate != self.best && self.attempt(candidate)
    }

    /// Runs a candidate, with several seeds if it is small and therefore fast.
    fn attempt(&mut self, candidate: Scenario) -> bool {
        let seeds = STEPS_PER_CANDIDATE / candidate.steps.len().max(1);
        self.attempt_under(seeds.clamp(1, self.seeds_max), candidate)
    }

    /// Runs a candidate with up to `seeds` seeds. If it violates the invariant, it becomes the
    /// best.
    fn attempt_under(&mut self, seeds: usize, mut candidate: Scenario) -> bool {
        let last_us = candidate.steps.last().map_or(0, |step| step.at_us);
        candidate.options.duration_us = candidate.options.duration_us.min(last_us + TAIL_US);
        let first = candidate.options.seed;
        for ahead in 0..seeds as u64 {
            if self.is_over {
                return false;
            }
            candidate.options.seed = first.wrapping_add(ahead);
            let run =
                AssertUnwindSafe(|| find_violation(candidate.clone(), self.violation.invariant));
            // A failed assertion in the core is a different bug.
            let broken = catch_unwind(run).unwrap_or_default();
            self.runs += 1;
            let is_broken = broken.is_some();
            if let Some(violation) = broken {
                self.violation = violation;
                self.best = candidate.clone();
            }
            let progress = self.progress();
            self.is_over |= !(self.report)(progress);
            if is_broken {
                return true;
            }
        }
        false
    }

    fn progress(&self) -> Progress {
        Progress {
            runs: self.runs,
            faults: self.best.faults(),
            operations: self.best.operations(),
            nodes: self.best.options.nodes,
        }
    }

    fn size(&self) -> (usize, usize) {
        self.progress().size()
    }
}

/// The request of a step, if it has one.
fn question(step: &Step) -> Option<&Operation> {
    match &step.action {
        Action::Ask(operation) => Some(operation),
        Action::Fault(_) => None,
    }
}

/// The value that a step writes, if it writes one.
fn value_of(step: &mut Step) -> Option<&mut Bytes> {
    match &mut step.action {
        Action::Ask(Operation { request: Request::Set { value, .. }, .. }) => Some(value),
        Action::Ask(_) | Action::Fault(_) => None,
    }
}

/// Pads a value with periods to `length` bytes, replacing any earlier padding.
fn padded(value: &Bytes, length: usize) -> Bytes {
    let end = value.iter().rposition(|byte| *byte != b'.').map_or(0, |last| last + 1);
    let mut value = value[..end].to_vec();
    value.resize(length.max(end), b'.');
    Bytes::from(value)
}

/// Adapts a step to a cluster with fewer nodes; `None` if it needs a removed node.
fn within(step: Step, nodes: usize) -> Option<Step> {
    let is_there = |place: &Place| *place < nodes;
    let Step { at_us, action } = step;
    let action = match action {
        Action::Fault(Fault::Partition(groups)) => {
            let groups =
                groups.into_iter().map(|group| group.into_iter().filter(is_there).collect());
            Action::Fault(Fault::Partition(
                groups.filter(|group: &Vec<_>| !group.is_empty()).collect(),
            ))
        }
        Action::Fault(Fault::PowerLoss(places, unsynced)) => {
            let places: Vec<Place> = places.into_iter().filter(is_there).collect();
            (!places.is_empty()).then_some(Action::Fault(Fault::PowerLoss(places, unsynced)))?
        }
        Action::Fault(fault) => {
            fault.places().iter().all(is_there).then_some(Action::Fault(fault))?
        }
        Action::Ask(mut operation) => {
            operation.via = operation.via.map(|place| place % nodes);
            Action::Ask(operation)
        }
    };
    Some(Step { at_us, action })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::Expectation;

    fn set(at_us: u64, name: &str, number: usize) -> Step {
        let key = Key::plain(name.to_owned());
        let value = Bytes::from(format!("{name} {number}"));
        let request = Request::Set { key, value, context: Context::Absent, ttl_us: 0 };
        let operation = Operation {
            client: number % 2,
            via: None,
            request,
            level: Consistency::Quorum,
            expect: None,
        };
        Step { at_us, action: Action::Ask(operation) }
    }

    /// Twenty irrelevant writes, and a last one that violates the expectation of an absent key.
    fn failing() -> Scenario {
        let mut scenario = Scenario::of("shrinks", Options::calm(5));
        scenario.options.clients = 0;
        scenario.options.duration_us = 3_000_000;
        scenario.clients = vec![String::from("a"), String::from("b")];
        let others = (0..20_u64).zip(0..).map(|(at, number)| set(at * 100_000, "other", number));
        scenario.steps.extend(others);
        let fault = |at_us, fault| Step { at_us, action: Action::Fault(fault) };
        scenario.steps.push(fault(2_100_000, Fault::Crash(2)));
        scenario.steps.push(set(2_200_000, "k", 1));
        scenario.steps.push(fault(2_300_000, Fault::Start(2)));
        scenario.expects.push(Expectation::Values(Key::plain("k"), Vec::new()));
        scenario
    }

    #[test]
    fn shrinking_removes_irrelevant_steps() {
        let shrunk = shrink(failing(), &mut |_| true).expect("it fails");
        assert_eq!((shrunk.scenario.faults(), shrunk.scenario.operations()), (0, 1));
        assert_eq!(shrunk.scenario.clients.len(), 1);
        assert_eq!(shrunk.scenario.options.nodes, 1);
        assert_eq!(run(shrunk.scenario, false).violations, [shrunk.violation]);
    }

    #[test]
    fn shrinking_minimises_the_padding_of_a_value() {
        let value = Bytes::from("w1...");
        assert_eq!(padded(&value, 0), "w1");
        assert_eq!(padded(&value, 4), "w1..");
        assert_eq!(padded(&padded(&value, 8), 1), "w1");
    }

    #[test]
    fn shrinking_stops_on_request() {
        let mut runs = 0;
        let shrunk = shrink(failing(), &mut |progress| {
            runs = progress.runs;
            progress.runs < 5
        });
        assert!(shrunk.is_some());
        assert_eq!(runs, 5);
    }

    #[test]
    fn a_passing_scenario_is_not_shrunk() {
        let mut scenario = failing();
        scenario.expects.clear();
        assert!(shrink(scenario, &mut |_| true).is_none());
    }
}
