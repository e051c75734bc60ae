//! Fault injection. The fault schedule is generated before the run begins.
//!
//! The schedule is plain data: a run can replay it, and the shrinker can shorten it to a smaller
//! reproduction of the same bug.

pub(super) mod budget;
mod catalogue;
mod client;
mod disk;
mod network;
mod process;
mod ring;
mod sickness;
#[cfg(test)]
mod tests;

pub use self::ring::RingStep;
pub(super) use self::ring::RingWatch;
pub use catalogue::{Area, CATALOGUE, Kind, Part, Shape};
pub use client::ClientFault;
pub(super) use disk::Trouble;
pub use disk::{Astray, Death, DiskFault, Dying, Names, Rotting};
pub use network::LinkFault;
pub use process::NodeFault;
pub(super) use sickness::Stopping;

use rand::RngExt as _;
use rand::seq::SliceRandom as _;

use super::scenario::{Action, Step};
use super::trace::payload;
use super::world::clock::WallClock;
use super::world::disk::Unsynced;
use super::world::network::Place;
use super::world::rng::Family;
use super::world::{Happening, World};
use crate::store::FileName;

/// A fault, or the recovery from one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Starts the node's process if it is not running.
    Start(Place),
    /// Process crash; the OS page cache survives.
    Crash(Place),
    /// Power loss; some or all unsynced data is lost.
    PowerLoss(Vec<Place>, Unsynced),
    /// Network partition: only nodes in the same group can communicate. A node in several groups is
    /// a bridge.
    Partition(Vec<Vec<Place>>),
    /// One-way partition: drops all traffic from the first node to the second.
    OneWay(Place, Place),
    /// Heals all network partitions.
    Heal,
    /// Pauses a node for this many microseconds.
    Pause(Place, u64),
    /// Sets a node's wall-clock offset, in milliseconds.
    Clock(Place, i64),
    /// A disk fault.
    Disk(Place, DiskFault),
    /// A fault on the link from the first node to the second.
    Link(Place, Place, LinkFault),
    /// A node fault or operator action.
    Node(Place, NodeFault),
    /// A fault in the next request of the client with this index.
    Client(usize, ClientFault),
}

impl Fault {
    /// Power loss at one node, which keeps a random part of its unsynced data.
    pub(super) fn power_loss(place: Place) -> Self {
        Self::PowerLoss(vec![place], Unsynced::Random)
    }

    /// The nodes that the fault involves.
    pub fn places(&self) -> Vec<Place> {
        match self {
            Self::Node(place, NodeFault::Clone(of)) => vec![*place, *of],
            Self::Start(place)
            | Self::Crash(place)
            | Self::Pause(place, _)
            | Self::Clock(place, _)
            | Self::Disk(place, _)
            | Self::Node(place, _) => vec![*place],
            Self::PowerLoss(places, _) => places.clone(),
            Self::Partition(groups) => groups.concat(),
            Self::OneWay(from, to) | Self::Link(from, to, _) => vec![*from, *to],
            Self::Heal | Self::Client(..) => Vec::new(),
        }
    }
}

/// Generates the events of one fault, each with its delay in microseconds.
type Draw = fn(&mut World) -> Vec<(u64, Fault)>;

impl World {
    /// Generates the faults of the next `span_us` microseconds, sorted by time.
    pub(super) fn draw_faults(&mut self, span_us: u64) -> Vec<Step> {
        let options = self.scenario.options.clone();
        let mut steps = Vec::new();
        let families: [(&str, u64, Draw); 19] = [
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
            ("astray", options.astray_every_us, Self::draw_astray),
            ("disk full", options.disk_full_every_us, Self::draw_disk_full),
            ("slow disk", options.slow_disk_every_us, Self::draw_slow_disk),
            ("ring", options.ring_every_us, Self::draw_ring_change),
            ("stop", options.log.extras.stop_every_us, Self::draw_stop),
            ("sickness", options.log.extras.sickness_every_us, Self::draw_sickness),
            ("client", options.client_every_us, Self::draw_client_fault),
        ];
        for (name, every_us, draw) in families.into_iter().filter(|family| family.1 > 0) {
            // Each fault family has its own random stream, so disabling one does not change the
            // others.
            self.chance.draw_faults_of(name);
            let mut at_us = self.chance.fault.random_range(0..2 * every_us);
            while at_us < span_us {
                for (later_us, fault) in draw(self) {
                    steps.push(Step { at_us: at_us + later_us, action: Action::Fault(fault) });
                }
                at_us += self.chance.fault.random_range(1..2 * every_us);
            }
        }
        // Drop recoveries scheduled after the end; the end of the run heals everything.
        steps.retain(|step| step.at_us <= span_us);
        steps.sort_by_key(|step| step.at_us);
        steps
    }

    /// Injects faults during cluster bootstrap and then heals them, after which bootstrap must
    /// complete.
    pub(super) fn disturb_birth(&mut self) {
        let span_us = self.scenario.options.birth_trouble_us;
        if span_us == 0 {
            return;
        }
        self.chance.draw_faults_of("birth");
        for _ in 0..self.chance.fault.random_range(1..6_u8) {
            let at_us = self.chance.fault.random_range(0..span_us);
            let faults = match self.chance.fault.random_range(0..4_u8) {
                0 | 1 => self.draw_crash(),
                2 => self.draw_power_loss(),
                _ => self.draw_partition(),
            };
            for (later_us, fault) in faults {
                if at_us + later_us < span_us {
                    self.schedule(at_us + later_us, Happening::Fault(fault));
                }
            }
        }
        self.run_until(self.now_us + span_us);
        self.network.heal();
        self.keep_cuts();
        for place in 0..self.founders() {
            self.start(place);
        }
    }

    /// Heals all recoverable faults and waits for paused nodes. A node with a corrupt disk is
    /// restarted, so that it loses its in-memory state and must detect the corruption.
    pub(super) fn mend(&mut self) {
        for place in self.budget.damaged.clone() {
            self.stop(place);
        }
        self.end_copy();
        self.network.heal();
        self.keep_cuts();
        self.network.faults.loss = 0;
        self.network.faults.corrupt = 0;
        self.network.faults.straggler = 0;
        self.network.faults.stale = 0;
        self.network.faults.queue = 0;
        let mut settled_us = self.now_us;
        for place in 0..self.machines.len() {
            let machine = &self.machines[place];
            let disk_us = machine.trouble.settled_us(self.now_us);
            settled_us = settled_us.max(machine.paused_until_us).max(disk_us);
            self.machines[place].clock = WallClock::default();
            self.machines[place].slow = (0, 1);
            self.machines[place].disk.mend();
            self.end_impairment(place);
            self.machines[place].trouble = Trouble::default();
            if self.budget.damaged.contains(&place) {
                // Remove the index files, which would let recovery skip the corrupt records.
                self.machines[place].disk.lose_files(|file| matches!(file, FileName::Sidecar(_)));
            }
            self.start(place);
        }
        // Events for paused nodes and slow disks were deferred until then. Let them run now, or
        // they would reach a healthy node late.
        self.run_until(settled_us);
    }

    pub(super) fn on_fault(&mut self, fault: Fault) {
        self.trace.note(self.now_us, None, "fault", format!("{fault:?}").as_bytes(), || {
            format!("{fault:?}")
        });
        self.trace.explain(|| payload::fault(&fault));
        if !matches!(fault, Fault::Client(..) | Fault::Node(_, NodeFault::Bucket(_))) {
            self.end_copy();
        }
        match fault {
            Fault::Start(place) => self.start(place),
            Fault::Crash(place) => {
                self.tally.crashes += 1;
                self.stop(place);
            }
            Fault::PowerLoss(places, unsynced) => {
                for place in places {
                    self.tally.power_losses += 1;
                    self.stop(place);
                    let mut chance = self.chance.at(Family::Disk, place, self.now_us, 0);
                    self.machines[place].disk.lose_power(unsynced, &mut chance);
                    let machine = &self.machines[place];
                    self.ledger.read_anew(place, machine.node, &machine.disk);
                }
            }
            Fault::Partition(groups) => {
                self.tally.partitions += 1;
                self.network.partition(&groups, self.machines.len());
            }
            Fault::OneWay(from, to) => {
                self.tally.partitions += 1;
                self.network.cut_one_way(from, to);
            }
            Fault::Heal => self.network.heal(),
            Fault::Pause(place, span_us) => {
                self.tally.pauses += 1;
                self.machines[place].paused_until_us = self.now_us + span_us;
            }
            Fault::Clock(place, jump_ms) => {
                self.tally.clock_jumps += 1;
                self.note_time();
                self.machines[place].clock.skew_ms = jump_ms;
                self.health.add_clock_error(jump_ms.unsigned_abs().saturating_mul(1_000));
            }
            Fault::Link(from, to, fault) => self.on_link_fault(from, to, fault),
            Fault::Node(place, fault) => self.on_node_fault(place, fault),
            Fault::Disk(place, fault) => self.on_disk_fault(place, fault),
            Fault::Client(client, fault) => self.on_client_fault(client, fault),
        }
        self.keep_cuts();
        self.sample_health();
        self.look_at_layouts();
    }

    fn draw_place(&mut self) -> Place {
        self.chance.fault.random_range(0..self.machines.len())
    }

    fn draw_power_loss(&mut self) -> Vec<(u64, Fault)> {
        let mut places: Vec<Place> = (0..self.machines.len()).collect();
        places.shuffle(&mut self.chance.fault);
        let count = match self.chance.fault.random_range(0..3_u8) {
            0 => 1,
            1 => self.chance.fault.random_range(1..=places.len()),
            _ => places.len(),
        };
        places.truncate(count);
        let mut faults = vec![(0, Fault::PowerLoss(places.clone(), Unsynced::Random))];
        for place in places {
            faults.push((self.chance.fault.random_range(10_000..4_000_000), Fault::Start(place)));
        }
        faults
    }

    fn draw_pause(&mut self) -> Vec<(u64, Fault)> {
        let place = self.draw_place();
        let span_us = self.chance.fault.random_range(10_000..5_000_000);
        vec![(0, Fault::Pause(place, span_us))]
    }
}
