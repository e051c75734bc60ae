//! Generates the faults of a run from its seed and options alone, before they happen.
//!
//! The schedule is plain data: a run can replay it, and the shrinker can shorten it to a smaller
//! reproduction of the same bug. Each kind of fault is drawn in the file that injects it.

use peerage_core::ordering::OrderBy;
use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::SliceRandom as _;

use crate::machines::{Family, SimRng};
use crate::scenario::faults::{Fault, NodeFault, RingStep, Unsynced};
use crate::scenario::options::Options;
use crate::scenario::{Action, Place, Scenario, Step};

/// Time that bootstrap takes once all nodes are running.
const BOOTSTRAP_US: u64 = 1_300_000;

/// Faults, each with its delay in microseconds.
pub(crate) type Plan = Vec<(u64, Fault)>;
/// Generates the events of one fault.
type Draw<'a> = fn(&mut Planner<'a>) -> Plan;

pub(crate) struct Planner<'a> {
    pub(crate) options: &'a Options,
    pub(super) named_clients: usize,
    pub(super) streams: &'a SimRng,
    /// The stream of the kind of fault that is being drawn.
    pub(super) rng: Xoshiro256PlusPlus,
}

impl<'a> Planner<'a> {
    pub(crate) fn new(scenario: &'a Scenario, streams: &'a SimRng) -> Self {
        let (options, named_clients) = (&scenario.options, scenario.clients.len());
        Self { options, named_clients, streams, rng: streams.stream("birth") }
    }

    /// Starts the founders, and crashes and restarts some while Paxos promises are being made. Each
    /// crash comes after all nodes have been up for about as long as bootstrap takes.
    pub(crate) fn first_starts(&self) -> Plan {
        let founders = self.options.founders();
        let delay = |place| self.streams.at(Family::Process, place, 0, 0).random_range(0..100_000);
        let mut plan: Plan = (0..founders).map(|it| (delay(it), Fault::Start(it))).collect();
        let mut at_us = 0;
        for index in 0..self.options.bootstrap_crashes {
            let mut rng = self.streams.at(Family::Process, index, 0, 1);
            let place = rng.random_range(0..founders);
            at_us += rng.random_range(BOOTSTRAP_US / 2..2 * BOOTSTRAP_US);
            let fault = if rng.random() { Fault::Crash(place) } else { Fault::power_loss(place) };
            plan.push((at_us, fault));
            at_us += rng.random_range(1_000..300_000);
            plan.push((at_us, Fault::Start(place)));
        }
        plan
    }

    /// Crashes, power losses and network partitions during bootstrap.
    pub(crate) fn draw_bootstrap_faults(mut self) -> Plan {
        let (mut plan, span_us) = (Plan::new(), self.options.bootstrap_faults_us);
        for _ in 0..self.rng.random_range(1..6_u8) {
            let at_us = self.rng.random_range(0..span_us);
            let faults = match self.rng.random_range(0..4_u8) {
                0 | 1 => self.draw_crash(),
                2 => self.draw_power_loss(),
                _ => self.draw_partition(),
            };
            plan.extend(faults.into_iter().map(|(later_us, fault)| (at_us + later_us, fault)));
        }
        plan.retain(|(at_us, _)| *at_us < span_us);
        plan
    }

    /// Starts the newcomers while the workload runs, unless one of `steps` says when they join.
    pub(crate) fn newcomer_starts(&self, steps: &[Step]) -> Plan {
        let has_no_step = |&place: &Place| {
            let join = Action::Fault(Fault::Node(place, NodeFault::Ring(RingStep::Join)));
            steps.iter().all(|step| step.action != join)
        };
        let start = |place| {
            let mut rng = self.streams.at(Family::Process, place, 0, 0);
            (rng.random_range(0..=self.options.duration_us / 2), Fault::Start(place))
        };
        let newcomers = self.options.founders()..self.options.nodes;
        let starts: Plan = newcomers.filter(has_no_step).map(start).collect();
        let additions = self.site_additions(&starts, steps);
        [starts, additions].concat()
    }

    /// Generates the faults of the workload, sorted by time.
    pub(crate) fn draw_faults(&mut self) -> Vec<Step> {
        let (options, span_us) = (self.options, self.options.duration_us);
        let mut steps = self.draw_skews();
        let families: [(&str, u64, Draw<'a>); 22] = [
            ("crash", options.crash_every_us, Self::draw_crash),
            ("power", options.power_every_us, Self::draw_power_loss),
            ("partition", options.partition_every_us, Self::draw_partition),
            ("pause", options.pause_every_us, Self::draw_pause),
            ("clock", options.clock_every_us, Self::draw_clock),
            ("link", options.link_every_us, Self::draw_link_fault),
            ("slow node", options.slow_node_every_us, Self::draw_slow_node),
            ("settings", options.settings_every_us, Self::draw_settings),
            ("operator", options.operator_every_us, Self::draw_operator),
            ("layout", options.layout_every_us, Self::draw_bucket),
            ("rot", options.rot_every_us, Self::draw_rot),
            ("disk error", options.disk_error_every_us, Self::draw_disk_error),
            ("astray", options.bad_write_every_us, Self::draw_bad_write),
            ("disk full", options.disk_full_every_us, Self::draw_disk_full),
            ("slow disk", options.slow_disk_every_us, Self::draw_slow_disk),
            ("ring", options.ring_every_us, Self::draw_ring_change),
            ("stop", options.stop_every_us, Self::draw_stop),
            ("sickness", options.sickness_every_us, Self::draw_sickness),
            ("site cut", options.site_cut_every_us, Self::draw_site_cut),
            ("site change", options.site_change_every_us, Self::draw_site_change),
            ("reload", options.reload_every_us, Self::draw_reload),
            ("client", options.client_every_us, Self::draw_client_fault),
        ];
        for (name, every_us, draw) in families.into_iter().filter(|family| family.1 > 0) {
            // Each fault family has its own random stream, so disabling one does not change the
            // others.
            self.rng = self.streams.stream(name);
            let mut at_us = self.rng.random_range(0..2 * every_us);
            while at_us < span_us {
                for (later_us, fault) in draw(self) {
                    steps.push(Step { at_us: at_us + later_us, action: Action::Fault(fault) });
                }
                at_us += self.rng.random_range(1..2 * every_us);
            }
        }
        steps.extend(crate::scenario::ring_failure::draw_steps(options));
        steps.extend(crate::scenario::absent_witness::draw_steps(options));
        steps.extend(options.outage_steps());
        self.draw_full_join(&mut steps);
        self.draw_broken_minorities(&mut steps);
        // Drop recoveries scheduled after the end; the end of the run heals everything.
        steps.retain(|step| step.at_us <= span_us);
        steps.order_by_key(|step| step.at_us);
        if options.keeps_assumptions() {
            steps = steps.into_iter().filter_map(Step::within_assumptions).collect();
        }
        steps
    }

    pub(super) fn draw_place(&mut self) -> Place {
        self.rng.random_range(0..self.options.nodes)
    }

    fn draw_power_loss(&mut self) -> Plan {
        let mut places: Vec<Place> = (0..self.options.nodes).collect();
        places.shuffle(&mut self.rng);
        let count = match self.rng.random_range(0..3_u8) {
            0 => 1,
            1 => self.rng.random_range(1..=places.len()),
            _ => places.len(),
        };
        places.truncate(count);
        let mut faults = vec![(0, Fault::PowerLoss(places.clone(), Unsynced::Random))];
        for place in places {
            faults.push((self.rng.random_range(10_000..4_000_000), Fault::Start(place)));
        }
        faults
    }

    pub(super) fn draw_pause(&mut self) -> Plan {
        let place = self.draw_place();
        let span_us = self.rng.random_range(10_000..5_000_000);
        vec![(0, Fault::Pause(place, span_us))]
    }
}
