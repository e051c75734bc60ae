//! Long spells in which the links of a minority stay broken, so that V2 has much to demand.

use peerage_core::api::Mode;
use rand::RngExt as _;
use rand::seq::SliceRandom as _;

use super::Planner;
use super::planner::Plan;
use crate::scenario::faults::{Fault, LinkFault, NodeFault, RingStep};
use crate::scenario::{Action, Place, Step};

/// When the first spell begins. Most logs have a leader by then.
const FIRST_US: u64 = 2_000_000;
/// Longer than V2 waits.
const SPELL_US: u64 = 13_500_000;
/// The time between two spells, in which a ring change may begin.
const GAP_US: u64 = 500_000;

impl Planner<'_> {
    pub(super) fn draw_broken_minorities(&mut self, steps: &mut Vec<Step>) {
        if !self.options.broken_minority || self.options.nodes < 3 {
            return;
        }
        self.rng = self.streams.stream("minority");
        let mut from_us = FIRST_US - GAP_US;
        while from_us + SPELL_US < self.options.duration_us {
            for (later_us, fault) in self.draw_spell() {
                steps.push(Step { at_us: from_us + later_us, action: Action::Fault(fault) });
            }
            from_us += GAP_US + SPELL_US;
        }
    }

    fn draw_spell(&mut self) -> Plan {
        let mut places: Vec<Place> = (0..self.options.nodes).collect();
        let hits_primary = self.options.mode == Mode::PrimarySecondary && self.rng.random();
        places[usize::from(hits_primary)..].shuffle(&mut self.rng);
        let (few, most) = places.split_at(self.rng.random_range(1..=(places.len() - 1) / 2));
        let links = few.iter().flat_map(|&one| most.iter().map(move |&other| (one, other)));
        let faults = match self.rng.random_range(0..6_u8) {
            0 => vec![Fault::Partition(vec![few.to_vec(), most.to_vec()])],
            1 => links.map(|(mute, other)| Fault::OneWay(mute, other)).collect(),
            2 => links.map(|(deaf, other)| Fault::OneWay(other, deaf)).collect(),
            3 => vec![Fault::Link(few[0], most[0], LinkFault::Clog(SPELL_US))],
            // A part of the majority still reaches the minority.
            _ => vec![Fault::Partition(vec![[few, &most[1..]].concat(), most.to_vec()])],
        };
        let mut plan: Plan = faults.into_iter().map(|fault| (GAP_US, fault)).collect();
        plan.push((GAP_US + SPELL_US, Fault::Heal));
        if places.len() > 3 && self.rng.random() {
            let removal = Fault::Node(self.draw_place(), NodeFault::Ring(RingStep::Remove));
            plan.push((self.rng.random_range(0..2 * GAP_US), removal));
        }
        plan
    }
}
