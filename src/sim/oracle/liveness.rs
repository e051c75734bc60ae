//! Liveness oracle, the second phase of a run. A subset of the nodes (the core) is healed while the
//! rest stay down, and must serve every key for which it has a quorum. Safety alone could be met by
//! never answering.

use rand::RngExt as _;
use rand::seq::SliceRandom as _;

use crate::api::Level;
use crate::hash::Key;
use crate::sim::clients::{Answer, Client, Kind, PATIENCE_US};
use crate::sim::scenario::{Answered, Context, Operation, Request};
use crate::sim::world::World;
use crate::sim::world::network::Place;
use crate::sim::{Conditional, Verb};

/// Time allowed for failure detection and reconnection.
const DETECTION_US: u64 = 3_000_000;
/// Time limit for the healed core to answer all requests.
const CORE_ANSWERS_US: u64 = 20_000_000;
/// Polling interval for pending requests.
const LOOK_US: u64 = 100_000;
/// Number of fresh keys written to check that the core accepts writes.
const PROBES: usize = 8;
/// At this disk latency or more, a request may time out in a healthy cluster.
pub(in crate::sim) const SLOW_DISK_US: u64 = 100_000;
/// The error codes of such a timeout; `damaged` if only corrupt replicas answered in time.
const LATE: [&str; 4] = ["unavailable", "timed_out", "outcome_unknown", "damaged"];
/// The invariant that an unresponsive core violates.
const PROMISE: &str = "V1 a healed core answers";

/// Checker requests to retry after a timeout or a retryable error. If every disk operation takes
/// 100 ms, an occasional timeout is acceptable, but the core must answer eventually.
#[derive(Debug, Default)]
pub(in crate::sim) struct Retries {
    until_us: u64,
    requests: Vec<Request>,
}

impl World {
    /// Heals a majority of the nodes, stops the rest, and requires replies for every key for which
    /// the core has a quorum. In some runs the core is the whole cluster.
    pub(in crate::sim) fn demand_liveness(&mut self) {
        let nodes = self.machines.len();
        // A node that has not joined yet may know only nodes that would stay down.
        let has_a_core = self.scenario.options.core_first && self.scenario.options.newcomers == 0;
        let smallest = if has_a_core { nodes / 2 + 1 } else { nodes };
        let mut core: Vec<Place> = (0..nodes).collect();
        core.shuffle(&mut self.chance.judge);
        let absent = core.split_off(self.chance.judge.random_range(smallest..=nodes));
        for place in absent {
            self.stop(place);
            self.machines[place].is_kept_down = true;
        }
        self.mend();
        self.run_until(self.now_us + DETECTION_US);
        if self.wait(|world| world.is_one_cluster(&core)) {
            self.question_core(&core);
        } else {
            let text = format!("{:?} cannot find each other: {}", named(&core), self.states());
            self.complain(PROMISE, text);
        }
        for machine in &mut self.machines {
            machine.is_kept_down = false;
        }
    }

    fn question_core(&mut self, core: &[Place]) {
        let mut questions = self.questions(core);
        let end_us = self.now_us + CORE_ANSWERS_US;
        // Stop retrying early enough for the last reply to arrive before the deadline.
        self.retries.until_us = end_us - PATIENCE_US;
        let judges = self.judges();
        while self.now_us < end_us {
            questions.append(&mut self.retries.requests);
            for client in judges.clone() {
                if self.clients[client].is_idle()
                    && let Some(request) = questions.pop()
                {
                    let via = Some(core[self.chance.judge.random_range(0..core.len())]);
                    let (level, expect) = (Level::Quorum, Some(Answered::Ok));
                    self.begin(Operation { client, via, request, level, expect }, PROMISE);
                }
            }
            if questions.is_empty()
                && self.retries.requests.is_empty()
                && self.clients[judges.clone()].iter().all(Client::is_idle)
            {
                return;
            }
            self.run_until(self.now_us + LOOK_US);
        }
        let text = format!("requests without a reply within 20 s: {}", questions.len());
        self.complain(PROMISE, text);
    }

    /// A read of every key and writes of some new keys, restricted to those for which the core has
    /// a quorum of intact replicas.
    fn questions(&self, core: &[Place]) -> Vec<Request> {
        let reads = self.history.keys().cloned();
        let reads = reads.map(|key| Request::Get { key, siblings: true });
        let writes = (0..PROBES).map(|number| self.probe(Key::plain(format!("probe{number}"))));
        let writes = writes.chain(self.ordered_probes());
        let is_held = |request: &Request| {
            request.keys().into_iter().all(|key| self.holds_majority(core, key))
        };
        reads.chain(writes).filter(is_held).collect()
    }

    /// A write through the log of each ordered key's partition.
    fn ordered_probes(&self) -> impl Iterator<Item = Request> {
        let probe = |key: &Key| {
            let tag = [&b"log:{"[..], &key.bytes, b"}"].concat();
            Request::Conditional(Conditional::new(Verb::GetDelete, Key::plain(tag)))
        };
        self.ordered.keys.iter().filter(|key| !key.bytes.contains(&b'{')).map(probe)
    }

    /// Whether a checker client asks again after a log did not answer in time. An election or a
    /// catch-up may be under way, but it must end before the deadline.
    pub(in crate::sim) fn is_retried_by_judge(
        &mut self,
        promise: &str,
        request: &Request,
        code: &str,
    ) -> bool {
        let is_retried =
            promise == PROMISE && LATE.contains(&code) && self.now_us < self.retries.until_us;
        self.retries.requests.extend(is_retried.then(|| request.clone()));
        is_retried
    }

    fn probe(&self, key: Key) -> Request {
        let value = format!("{} w{}", key.bytes.escape_ascii(), self.writes).into();
        Request::Set { key, value, context: Context::Absent, ttl_us: 0 }
    }

    /// Queues a retry of a checker request that timed out on slow disks, if time remains. Returns
    /// whether it did.
    pub(in crate::sim) fn is_asked_again(
        &mut self,
        promise: &str,
        kind: &Kind,
        answer: &Answer,
    ) -> bool {
        let is_late = answer.code.as_deref().is_some_and(|code| LATE.contains(&code));
        let is_slow = self.scenario.options.disk_us >= SLOW_DISK_US;
        if promise != PROMISE || !is_slow || !is_late || self.now_us >= self.retries.until_us {
            return false;
        }
        let request = match kind {
            Kind::Read { key, siblings, .. } => {
                Request::Get { key: key.clone(), siblings: *siblings }
            }
            Kind::Write { key, .. } => self.probe(key.clone()),
            Kind::Bulk { .. }
            | Kind::Look(_)
            | Kind::Outcome { .. }
            | Kind::Late(_)
            | Kind::Ordered(_)
            | Kind::Verdict { .. } => return false,
        };
        self.retries.requests.push(request);
        true
    }

    /// Whether the core contains a majority of a key's replica set, not counting replicas that have
    /// lost data.
    fn holds_majority(&self, core: &[Place], key: &Key) -> bool {
        let process = self.machines[core[0]].process.as_ref();
        let layout = process.and_then(|process| process.view()?.layout.clone());
        let Some(layout) = layout else { return false };
        let row = layout.row(self.partition(key));
        let counts = |place: &&Place| {
            let machine = &self.machines[**place];
            let is_whole = !machine.is_rebuilding && !self.budget.damaged.contains(*place);
            row.contains(&machine.node) && is_whole
        };
        core.iter().filter(counts).count() > row.len() / 2
    }
}

/// The names of nodes.
fn named(places: &[Place]) -> Vec<String> {
    places.iter().map(|place| format!("n{}", place + 1)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::scenario::Scenario;
    use crate::sim::scenario::options::Options;

    #[test]
    fn a_core_that_does_not_find_itself_is_one_violation_and_leaves_nobody_down() {
        let options = Options { core_first: true, ..Options::calm(3) };
        let mut world = World::new(Scenario::of("no core", options), false);
        world.run_until(4_000_000);
        for place in [0, 1] {
            world.stop(place);
            world.machines[place].is_kept_down = true;
        }
        world.demand_liveness();
        let broken: Vec<&str> =
            world.history.violations().iter().map(|violation| violation.invariant).collect();
        assert_eq!(broken, [PROMISE]);
        assert!(world.machines.iter().all(|machine| !machine.is_kept_down));
    }
}
