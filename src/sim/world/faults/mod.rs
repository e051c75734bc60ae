//! Fault injection. [`Planner`] draws the faults of a run, and [`World::on_fault`] routes each to
//! the part that it affects.

mod aimed;
mod client;
mod disk;
pub(crate) mod growth;
mod minority;
mod network;
pub(crate) mod operator;
mod outage;
mod planned;
mod planner;
mod process;
mod reload;
mod repair_speed;
mod ring;
mod sickness;
pub(crate) mod sites;
#[cfg(test)]
mod tests;

use peerage_core::store::FileName;

use super::World;
use crate::machines::Family;
use crate::machines::clock::WallClock;
use crate::machines::host::ActiveDiskFaults;
use crate::oracle::catch_up::CatchUp;
use crate::scenario::faults::{Fault, LinkFault, NodeFault};
use crate::trace::payload;
pub(super) use aimed::Aims;
pub(crate) use operator::Operator;
pub(crate) use planner::Planner;

impl World {
    /// Heals all recoverable faults and waits for paused nodes. A node with a corrupt disk is
    /// restarted, so that it loses its in-memory state and must detect the corruption.
    pub(crate) fn heal(&mut self) {
        for place in self.truth.budget.damaged.clone() {
            self.stop(place);
        }
        self.end_clone();
        self.env.network.heal();
        self.env.keep_cuts();
        self.env.network.faults.loss = 0;
        self.env.network.faults.corrupt = 0;
        self.env.network.faults.straggler = 0;
        self.env.network.faults.stale = 0;
        self.env.network.faults.queue = 0;
        // A fast clock may have expired a value since the oracle last read it.
        self.truth.note_time(&self.hosts, self.env.now_us);
        let mut settled_us = self.env.now_us;
        for place in 0..self.hosts.len() {
            let host = &self.hosts[place];
            let disk_us = host.disk_faults.settled_us(self.env.now_us);
            settled_us = settled_us.max(host.paused_until_us).max(disk_us);
            self.hosts[place].clock = WallClock::default();
            self.hosts[place].slow = (0, 1);
            self.hosts[place].disk.heal();
            self.end_impairment(place);
            self.hosts[place].disk_faults = ActiveDiskFaults::default();
            if self.truth.budget.damaged.contains(&place) {
                // Remove the index files, which would let recovery skip the corrupt records.
                self.hosts[place].disk.lose_files(|file| matches!(file, FileName::Sidecar(_)));
            }
            self.start(place);
        }
        self.truth.clocks.observe("heal", &self.hosts, self.env.now_us);
        // Events for paused nodes and slow disks were deferred until then. Let them run now, or
        // they would reach a healthy node late.
        self.lock_lifetimes.suspend_until(settled_us);
        self.repair_at_real_speed_soon();
        self.run_until(settled_us);
    }

    /// Returns whether the fault has taken effect. One that is only armed is counted when it does.
    #[expect(clippy::needless_pass_by_value, reason = "callers build the fault in place")]
    pub(crate) fn on_fault(&mut self, fault: Fault) -> bool {
        // Aiming leaves no trace, because a random run learns of the step only when it strikes.
        if let Fault::Node(place, aim @ NodeFault::Aim(_)) = fault {
            return self.on_node_fault(place, aim);
        }
        let text = format!("{fault:?}");
        self.env.trace.note(self.env.now_us, None, "fault", text.as_bytes(), || text.clone());
        self.env.trace.explain(|| payload::fault(&fault));
        // A reload harms nothing, so the watches over earlier faults go on.
        if let Fault::Node(place, reload @ NodeFault::Reload(..)) = fault {
            return self.on_node_fault(place, reload);
        }
        if !matches!(fault, Fault::Client(..) | Fault::Node(_, NodeFault::Bucket(_))) {
            self.end_clone();
        }
        self.truth.sample_health(&self.env, &self.hosts);
        self.catch_up = CatchUp::after(&fault, &self.truth, &self.hosts)
            .filter(|_| !self.env.options.is_rehearsal);
        let is_injected = self.apply_fault(fault.clone());
        self.env.keep_cuts();
        self.truth.sample_health(&self.env, &self.hosts);
        self.layouts.sample(&self.hosts, &mut self.truth);
        self.truth.clocks.observe(fault.word(), &self.hosts, self.env.now_us);
        if is_injected {
            self.env.books.faults.push(&fault, self.env.now_us);
            self.truth.note_damage(&fault, self.env.now_us);
        }
        is_injected
    }

    fn apply_fault(&mut self, fault: Fault) -> bool {
        let mut is_injected = true;
        match fault {
            Fault::Start(place) => self.start(place),
            Fault::Crash(place) => {
                is_injected = self.hosts[place].process.is_some();
                self.env.tally.crashes += 1;
                self.stop(place);
            }
            Fault::PowerLoss(places, unsynced) => {
                for place in places {
                    self.env.tally.power_losses += 1;
                    self.stop(place);
                    let mut rng = self.env.rng_now(Family::Disk, place, 0);
                    self.hosts[place].disk.lose_power(unsynced, &mut rng);
                    let host = &self.hosts[place];
                    self.truth.ledger.rescan(place, host.node, &host.disk);
                }
            }
            Fault::Partition(groups) => {
                self.env.tally.partitions += 1;
                self.env.network.partition(&groups, self.hosts.len());
            }
            Fault::OneWay(from, to) => {
                self.env.tally.partitions += 1;
                self.env.network.cut_one_way(from, to);
            }
            Fault::Heal => self.env.network.heal(),
            Fault::Pause(place, span_us) => {
                self.env.tally.pauses += 1;
                let until_us = &mut self.hosts[place].paused_until_us;
                *until_us = (self.env.now_us + span_us).max(*until_us);
            }
            Fault::Clock(place, jump_ms) => {
                self.env.tally.clock_jumps += 1;
                self.truth.note_time(&self.hosts, self.env.now_us);
                self.hosts[place].clock.skew_ms = jump_ms;
            }
            Fault::Link(from, to, fault) => {
                is_injected = fault != LinkFault::CutShort;
                network::inject(fault, &mut self.env, from, to);
            }
            Fault::Node(place, fault) => is_injected = self.on_node_fault(place, fault),
            Fault::Disk(place, fault) => is_injected = self.disks().inject(place, fault),
            Fault::Client(client, fault) => {
                is_injected = false;
                if let Some(client) = self.clients.json.get_mut(client) {
                    client.next_fault = Some(fault);
                }
            }
        }
        is_injected
    }
}
