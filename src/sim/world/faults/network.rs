//! Network partitions and link faults. Random per-message faults are in `machines/network.rs`.

use rand::RngExt as _;
use rand::seq::SliceRandom as _;

use super::Planner;
use super::planner::Plan;
use crate::machines::Env;
use crate::scenario::Place;
use crate::scenario::faults::{Fault, LinkFault};

pub(super) fn inject(fault: LinkFault, env: &mut Env, from: Place, to: Place) {
    match fault {
        LinkFault::Clog(span_us) => {
            env.tally.clogs += 1;
            env.network.clog(from, to, env.now_us + span_us);
        }
        LinkFault::CutShort => {
            env.tally.cut_short += 1;
            env.network.cut_short(from, to);
        }
    }
}

impl Planner<'_> {
    pub(super) fn draw_partition(&mut self) -> Plan {
        let nodes = self.options.nodes;
        let mut places: Vec<Place> = (0..nodes).collect();
        places.shuffle(&mut self.rng);
        let heals_us = self.rng.random_range(300_000..6_000_000);
        let border = self.rng.random_range(1..nodes.max(2));
        let (one, other) = places.split_at(border.min(nodes));
        let halves = || Fault::Partition(vec![one.to_vec(), other.to_vec()]);
        let fault = match self.rng.random_range(0..8_u8) {
            0 if nodes > 1 => Fault::OneWay(places[0], places[1]),
            1 if !other.is_empty() => {
                let bridge = other[0];
                let mut left = one.to_vec();
                left.push(bridge);
                Fault::Partition(vec![left, other.to_vec()])
            }
            // A ring: each node sees itself and two neighbours, a different majority of five for
            // each.
            2 if nodes > 2 => Fault::Partition(
                (0..nodes).map(|index| vec![places[index], places[(index + 1) % nodes]]).collect(),
            ),
            3 => Fault::Partition(vec![vec![places[0]], places[1..].to_vec()]),
            4 => return self.flapping(&halves()),
            5 => return self.alone_twice(places[0], &places[1..]),
            _ => halves(),
        };
        vec![(0, fault), (heals_us, Fault::Heal)]
    }

    /// The same partition repeatedly appears and heals.
    pub(super) fn flapping(&mut self, fault: &Fault) -> Plan {
        let mut at_us = 0;
        let mut faults = Vec::new();
        for _ in 0..self.rng.random_range(2..8_u8) {
            faults.push((at_us, fault.clone()));
            at_us += self.rng.random_range(20_000..800_000);
            faults.push((at_us, Fault::Heal));
            at_us += self.rng.random_range(20_000..800_000);
        }
        faults
    }

    /// A node is isolated, crashes, rejoins, and is isolated again before it has replicated
    /// everything that it wrote alone.
    fn alone_twice(&mut self, place: Place, others: &[Place]) -> Plan {
        let alone = Fault::Partition(vec![vec![place], others.to_vec()]);
        let ends = [Fault::Crash(place), Fault::Heal, Fault::Start(place), alone.clone()];
        let mut faults = vec![(0, alone)];
        let mut at_us = 0;
        for fault in ends {
            at_us += self.rng.random_range(1_000..2_500_000);
            faults.push((at_us, fault));
        }
        faults.push((at_us + self.rng.random_range(300_000..3_000_000), Fault::Heal));
        faults
    }

    pub(super) fn draw_link_fault(&mut self) -> Plan {
        let nodes = self.options.nodes;
        let from = self.draw_place();
        let to = (from + self.rng.random_range(1..nodes.max(2))) % nodes;
        if from == to {
            return Vec::new();
        }
        let fault = if self.rng.random() {
            LinkFault::Clog(self.rng.random_range(10_000..5_000_000))
        } else {
            LinkFault::CutShort
        };
        vec![(0, Fault::Link(from, to, fault))]
    }
}
