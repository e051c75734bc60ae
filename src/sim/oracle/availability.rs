//! Availability oracle, invariant V2: while a healthy majority exists, a write through the log
//! succeeds within a bound, through every healthy node.
//!
//! A prober picks a key and a healthy node, and increments the key through that node until it
//! succeeds. The bound counts from the last change in any node's condition.

use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

use crate::hash::Key;
use crate::sim::resp::replies::Reply;
use crate::sim::resp::{Poll, words};
use crate::sim::world::World;
use crate::sim::world::health::Condition;
use crate::sim::world::network::Place;
use crate::sim::world::rng::Family;

const AVAILABLE: &str = "V2 a healthy majority serves the log";
/// Time for a failure to be detected, for a request that it caught to time out, and for two more.
const BOUND_US: u64 = 8_000_000;
/// Keys that the probers use, enough to reach most partitions.
const KEYS: u32 = 16;

#[derive(Debug, Default)]
pub(in crate::sim) struct Probers {
    probes: Vec<Option<Probe>>,
    /// Probes that succeeded while some node was sick.
    served_beside_sickness: u64,
}

/// A write that has not succeeded yet.
#[derive(Debug)]
struct Probe {
    key: Key,
    via: Place,
    began_us: u64,
    is_waiting: bool,
    last_error: String,
}

impl World {
    pub(in crate::sim) fn start_probers(&mut self) {
        self.probers.probes.resize_with(self.connections.probers.len(), || None);
    }

    pub(in crate::sim) fn end_probes(&mut self) {
        self.probers.probes.fill_with(|| None);
    }

    /// Takes the reply of a prober, if it has one.
    pub(in crate::sim) fn check_prober(&mut self, index: usize) {
        let Some(mut probe) = self.probers.probes[index].take() else { return };
        if probe.is_waiting {
            let error = match self.poll_resp(self.connections.probers.start + index) {
                Poll::Waiting => None,
                Poll::Lost => Some(String::from("no reply")),
                Poll::Answered(mut replies) => {
                    let Some(Reply::Error(error)) = replies.pop() else {
                        let is_calm = self.health.is_calm_since(self.now_us);
                        self.probers.served_beside_sickness += u64::from(!is_calm);
                        return;
                    };
                    Some(error)
                }
            };
            if let Some(error) = error {
                (probe.is_waiting, probe.last_error) = (false, error);
            }
        }
        self.probers.probes[index] = Some(probe);
    }

    pub(in crate::sim) fn tick_probers(&mut self) {
        for (index, client) in self.connections.probers.clone().enumerate() {
            self.check_prober(index);
            let probe = self.probers.probes[index].take().filter(|probe| self.is_promised(probe));
            let Some(mut probe) = probe.or_else(|| self.draw_probe(client)) else { continue };
            if self.now_us > probe.began_us.max(self.health.steady_since_us) + BOUND_US {
                self.report_unavailable(&probe);
                continue;
            }
            if !probe.is_waiting {
                let increment = format!("INCR {}", probe.key.bytes.escape_ascii());
                let commands = ["SELECT 1", &increment].map(words);
                probe.is_waiting = self.send_resp(client, probe.via, &commands);
            }
            self.probers.probes[index] = Some(probe);
        }
    }

    fn draw_probe(&mut self, client: usize) -> Option<Probe> {
        // The reply to an abandoned probe may still come.
        self.hang_up_resp(client);
        let mut random = self.chance.at(Family::Wire, client, self.now_us, 3);
        let places = 0..self.machines.len();
        let healthy: Vec<_> =
            places.filter(|&it| self.health.of(it) == Condition::Healthy).collect();
        let probe = Probe {
            key: Key::plain(format!("log:probe{}", random.random_range(0..KEYS))),
            via: *healthy.choose(&mut random)?,
            began_us: self.now_us,
            is_waiting: false,
            last_error: String::from("no reply"),
        };
        self.is_promised(&probe).then_some(probe)
    }

    /// Whether the node of a probe and a majority of its key's replicas are healthy.
    fn is_promised(&self, probe: &Probe) -> bool {
        let Some(layout) = &self.ring.newest else { return false };
        let is_healthy = |place: &Place| self.health.of(*place) == Condition::Healthy;
        let replicas = layout.row(self.partition(&probe.key));
        let healthy = replicas.iter().filter(|node| self.places.get(node).is_some_and(is_healthy));
        !self.health.is_degraded() && is_healthy(&probe.via) && healthy.count() > replicas.len() / 2
    }

    fn report_unavailable(&mut self, Probe { key, via, last_error, .. }: &Probe) {
        let sick = (0..self.machines.len()).filter(|&it| self.health.of(it) == Condition::Sick);
        let sick: Vec<String> = sick.map(|place| format!("n{}", place + 1)).collect();
        let text = format!(
            "INCR through n{} has failed for {} s, with only [{}] sick; last: {last_error}",
            via + 1,
            BOUND_US / 1_000_000,
            sick.join(", ")
        );
        self.history.violate(AVAILABLE, key, text);
    }
}

#[cfg(test)]
mod tests {
    use crate::sim::run::live;
    use crate::sim::{Scenario, World};

    #[test]
    fn probes_go_on_beside_a_dead_minority_and_demand_nothing_of_a_dead_majority() {
        for (dead, is_served) in [(r#"["n1"]"#, true), (r#"["n1", "n2"]"#, false)] {
            let text = format!(
                "name = \"probes\"\nduration = \"10s\"\n[random]\nprobers = 1\n\
                 [[step]]\nat = \"0s\"\ndo = \"power_loss\"\nnodes = {dead}\n"
            );
            let mut world = World::new(Scenario::from_toml(&text).unwrap(), false);
            live(&mut world);
            assert_eq!(world.history.violations(), []);
            assert_eq!(world.probers.served_beside_sickness > 0, is_served);
        }
    }
}
