//! Outages of minutes or hours, which outlast the real timeouts.
//!
//! An outage interrupts the workload: clients begin nothing, and no fault begins or ends. So it
//! prolongs the faults that are in force, and the times of steps do not count it. Idle nodes cost
//! little, but too much for hours, so an outage may end with a pause of all nodes.

use rand::RngExt as _;

use super::bounds::{Bounds, stream};
use super::faults::{Fault, Unsynced};
use super::options::Options;
use super::{Action, Place, Step};

const SECOND_US: u64 = 1_000_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Outage {
    /// When it begins, counted like the time of a step.
    pub(crate) at_us: u64,
    /// How long the nodes run on, and how long all of them are then paused.
    pub(crate) running_us: u64,
    pub(crate) paused_us: u64,
    /// Whether a random fault begins just before it.
    pub(crate) has_fault: bool,
}

impl Options {
    /// Gives an outage to a fifth of the seeds that have the real bounds and no plan of their own.
    pub(super) fn draw_outage(&mut self) {
        let mut rng = stream(self.seed, "outage");
        let has_plan = self.ring_failure || self.full_join || self.flooders > 0;
        if !rng.random_ratio(1, 5) || self.bounds != Bounds::default() || has_plan {
            return;
        }
        let spans_s = [(70, 0), (130, 0), (700, 0), (5, 900), (70, 7_200), (70, 86_400)];
        let (running_s, paused_s) = spans_s[rng.random_range(0..spans_s.len())];
        self.outage = Outage {
            at_us: rng.random_range(self.duration_us / 4..self.duration_us * 3 / 4),
            running_us: running_s * SECOND_US,
            paused_us: paused_s * SECOND_US,
            has_fault: true,
        };
    }

    /// The fault that an outage prolongs. Clients meet it on both sides of the outage.
    pub(crate) fn outage_steps(&self) -> Vec<Step> {
        let (mut rng, outage) = (stream(self.seed, "outage fault"), self.outage);
        if !outage.has_fault {
            return Vec::new();
        }
        let mut others: Vec<Place> = (0..self.founders()).collect();
        others.rotate_left(rng.random_range(0..self.founders()));
        let count = if rng.random() { 1 } else { rng.random_range(1..=others.len()) };
        let victims: Vec<Place> = others.drain(..count).collect();
        others.extend(self.founders()..self.nodes);
        let (fault, ends) = if rng.random() && !others.is_empty() {
            (Fault::Partition(vec![victims, others]), vec![Fault::Heal])
        } else {
            let starts = victims.iter().copied().map(Fault::Start).collect();
            (Fault::PowerLoss(victims, Unsynced::Random), starts)
        };
        let step = |at_us, fault| Step { at_us, action: Action::Fault(fault) };
        let mut margin_us = || rng.random_range(1..2 * SECOND_US);
        let mut steps = vec![step(outage.at_us.saturating_sub(margin_us()), fault)];
        steps.extend(ends.into_iter().map(|end| step(outage.at_us + margin_us(), end)));
        steps
    }
}
