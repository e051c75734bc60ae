//! Faults that hit a node at the instant at which it reaches a coverage point.
//!
//! The rare states of a node last microseconds, so a fault at a random time almost never meets one.
//! A step aims at one point on one node, and strikes once. A random run cannot know which points it
//! will reach, so it aims at a random set of those that have been rare so far, on every node. What
//! it hits first is recorded as such a step. That replays exactly, because aiming changes nothing
//! and the set only shrinks while the run waits.

use peerage_core::marks::NAMES;
use rand::RngExt as _;

use crate::machines::{Env, Family, SimEvent};
use crate::scenario::faults::{Aim, Blow, Fault, NodeFault};
use crate::scenario::{Action, Place, Step};
use crate::world::World;

/// The random-stream key of these draws.
const STREAM: u64 = 0x6169_6d65_6400_0000;

#[derive(Debug)]
pub(crate) struct Aims {
    /// The steps that wait for their points.
    armed: Vec<(Place, Aim)>,
    /// In how many events each point has been reached.
    hits: Vec<u32>,
    /// The time since bootstrap of the last random strike.
    struck_us: u64,
}

impl Aims {
    pub(crate) fn new() -> Self {
        Self { armed: Vec::new(), hits: vec![0; NAMES.len()], struck_us: 0 }
    }

    pub(super) fn arm(&mut self, place: Place, aim: Aim) {
        self.armed.push((place, aim));
    }

    /// The random fault that waits for this point, if any, and since when it has waited.
    fn drawn(&self, env: &Env, point: usize) -> Option<(u64, Aim)> {
        let every_us = Some(env.options.aim_every_us).filter(|&us| us > 0)?;
        let mut rng = env.rng.at(Family::Process, 0, self.struck_us, STREAM);
        let since_us = self.struck_us + rng.random_range(1..2 * every_us);
        let hits_max = [4, 16, 64, 256][rng.random_range(0..4)];
        let mut rng = env.rng.at(Family::Process, 0, since_us, STREAM + 1 + point as u64);
        (since_us <= env.elapsed_us() && self.hits[point] <= hits_max && rng.random_ratio(1, 3))
            .then(|| {
                let blow = Blow::ALL[rng.random_range(0..Blow::ALL.len())];
                let longest_us = if rng.random() { 300_000 } else { 4_000_000 };
                let span_us = rng.random_range(10_000..longest_us);
                (since_us, Aim { point: NAMES[point], blow, span_us })
            })
    }
}

impl World {
    /// A node has just reached the coverage point of this index.
    pub(crate) fn on_point(&mut self, place: Place, point: usize) {
        if !self.env.is_working() {
            return;
        }
        self.aims.hits[point] = self.aims.hits[point].saturating_add(1);
        let is_due = |(target, aim): &(Place, Aim)| *target == place && aim.point == NAMES[point];
        if let Some(index) = self.aims.armed.iter().position(is_due) {
            let (_, aim) = self.aims.armed.remove(index);
            self.strike(place, aim, true);
        }
        if let Some((at_us, aim)) = self.aims.drawn(&self.env, point) {
            let fault = Fault::Node(place, NodeFault::Aim(aim));
            self.env.books.plan(fault.word(), false);
            self.env.recorded.push(Step { at_us, action: Action::Fault(fault) });
            self.aims.struck_us = self.env.elapsed_us();
            self.strike(place, aim, false);
        }
    }

    fn strike(&mut self, place: Place, Aim { point, blow, span_us }: Aim, is_scripted: bool) {
        self.env.books.inject("aim", is_scripted);
        self.env.note(place, "point", point.as_bytes());
        let others = (0..self.hosts.len()).filter(|&other| other != place).collect();
        let (fault, recovery) = match blow {
            Blow::Crash => (Fault::Crash(place), Some(Fault::Start(place))),
            Blow::PowerLoss => (Fault::power_loss(place), Some(Fault::Start(place))),
            Blow::Pause => (Fault::Pause(place, span_us), None),
            Blow::Cut => (Fault::Partition(vec![vec![place], others]), Some(Fault::Heal)),
        };
        self.env.schedule(0, SimEvent::Fault(fault));
        // The end of the workload heals everything, and a later recovery would disturb the checks.
        let is_in_time = self.env.elapsed_us() + span_us <= self.env.options.duration_us;
        if let Some(recovery) = recovery.filter(|_| is_in_time) {
            self.env.schedule(span_us, SimEvent::Fault(recovery));
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::run::run;
    use crate::scenario::Scenario;

    #[test]
    fn random_aims_become_steps_of_a_file_that_replays_the_run() {
        let text = "name = \"aims\"\nduration = \"4s\"\n\
                    [random]\nclients = 2\nops_per_s = 20\naim_every = \"300ms\"\n";
        let first = run(Scenario::from_toml(text).unwrap(), false);
        let strikes = first.account.faults["aim"];
        assert!(strikes.injected >= 2, "{strikes:?}");
        let second = run(Scenario::from_toml(&first.to_scenario().to_toml()).unwrap(), false);
        assert_eq!(second.account.faults["aim"], strikes);
        assert_eq!(second.trace.hash(), first.trace.hash());
    }

    #[test]
    fn a_step_strikes_once_and_only_at_its_point() {
        for (point, crashes) in [("a node was declared down", 2), ("the disk was full", 1)] {
            let text = format!(
                "name = \"aim\"\nduration = \"15s\"\nnodes = 2\n\
                 [[step]]\nat = \"0s\"\ndo = \"aim\"\nnode = \"n1\"\npoint = \"{point}\"\n\
                 for = \"1s\"\n[[step]]\nat = \"1s\"\ndo = \"crash\"\nnode = \"n2\"\n"
            );
            assert_eq!(run(Scenario::from_toml(&text).unwrap(), false).tally.crashes, crashes);
        }
    }
}
