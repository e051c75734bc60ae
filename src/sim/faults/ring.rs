//! Ring changes as operator actions: nodes join, are removed and are replaced.
//!
//! A host whose node was removed stays down until it joins again, as a new node with an empty disk.
//! After the faults every change must finish, and then all such hosts join, so the final checks
//! always see a cluster of every host.

use peerage_core::cluster::message::CODE_REMOVED;
use peerage_core::cluster::ring::{CODE_UNKNOWN_MEMBER, Command};
use rand::RngExt as _;

use super::growth::Resource;
use super::planner::Plan;
use super::{Fault, NodeFault, Part, Planner, operator, sites};
use crate::oracle::cluster::ring_watch;
use crate::oracle::liveness;
use crate::world::{Place, Process, SimEvent, World};

/// Time limit for the ring changes that are under way when all faults are healed, without the
/// time that tiny comparison ranges add to each host's copy.
const FINISHING_US: u64 = 90_000_000;
/// Time after which the operator looks at a cluster that has not settled.
const OPERATOR_US: u64 = 15_000_000;
/// Time in which a command that was answered with `undecided` may still be decided.
const UNDECIDED_US: u64 = 3_000_000;
/// Time after which the operator forces a crashed node out.
const FORCE_US: u64 = 2_500_000;
/// Delay before a removed host that is to join again starts.
const REJOIN_US: u64 = 300_000;

/// A ring change that concerns the node of its step, or a fault of that node that the exhaustive
/// [`NodeFault`] has no variant for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RingStep {
    /// The node starts with a seed and takes its share. A node that is being removed does so
    /// afterwards, as a new one.
    Join,
    /// Another member is asked to remove the node, living or dead.
    Remove,
    /// The node loses its disk and its identity, and an empty one of its name replaces it.
    Replace,
    /// The node is asked for this replication factor.
    SetReplicas(u64),
    /// The node is asked to cancel the running change.
    Cancel,
    /// Another member is asked to force the node out.
    ForceRemove,
    /// The node stops gracefully, and stays a member.
    Stop,
    /// The node's memory is full for this many microseconds.
    FullMemory(u64),
    /// Every node of the node's site loses its disk and its identity, and stays down.
    LoseSite,
    /// A member of another site is asked to remove the node's site; by force, if that was lost.
    RemoveSite,
    /// The node is asked to raise the cluster to the newest feature level.
    Upgrade,
    /// The node's disk has only its reserve left, until the joins of the run have completed.
    DiskStaysFull,
    /// The node's memory is full until then, or until it restarts during the workload.
    MemoryStaysFull,
    /// The running node gets this memory budget in MiB, and this repair rate in KiB a second.
    Reload(u64, u64),
}

impl RingStep {
    pub(super) fn parts(self) -> (&'static str, Vec<Part>) {
        match self {
            Self::Join => ("join", Vec::new()),
            Self::Remove => ("remove", Vec::new()),
            Self::Replace => ("replace", Vec::new()),
            Self::SetReplicas(replicas) => ("set_replicas", vec![Part::Number(replicas)]),
            Self::Cancel => ("cancel", Vec::new()),
            Self::ForceRemove => ("force_remove", Vec::new()),
            Self::Stop => ("stop", Vec::new()),
            Self::FullMemory(span_us) => ("memory_full", vec![Part::Time(span_us)]),
            Self::Reload(memory, rate) => {
                ("reload", vec![Part::Number(memory), Part::Number(rate)])
            }
            Self::LoseSite => ("lose_site", Vec::new()),
            Self::RemoveSite => ("remove_site", Vec::new()),
            Self::Upgrade => ("upgrade", Vec::new()),
            Self::DiskStaysFull => ("disk_stays_full", Vec::new()),
            Self::MemoryStaysFull => ("memory_stays_full", Vec::new()),
        }
    }

    pub(super) fn of_parts(name: &str, parts: &[Part]) -> Option<Self> {
        Some(match (name, parts) {
            ("join", []) => Self::Join,
            ("remove", []) => Self::Remove,
            ("replace", []) => Self::Replace,
            ("set_replicas", [Part::Number(replicas)]) => Self::SetReplicas(*replicas),
            ("cancel", []) => Self::Cancel,
            ("force_remove", []) => Self::ForceRemove,
            ("stop", []) => Self::Stop,
            ("memory_full", [Part::Time(span_us)]) => Self::FullMemory(*span_us),
            ("reload", [Part::Number(memory), Part::Number(rate)]) => Self::Reload(*memory, *rate),
            ("lose_site", []) => Self::LoseSite,
            ("remove_site", []) => Self::RemoveSite,
            ("upgrade", []) => Self::Upgrade,
            ("disk_stays_full", []) => Self::DiskStaysFull,
            ("memory_stays_full", []) => Self::MemoryStaysFull,
            (_, _) => return None,
        })
    }

    pub(crate) fn describe(self) -> String {
        match self {
            Self::Join => String::from("joins the cluster"),
            Self::Remove => String::from("is to be removed"),
            Self::Replace => String::from("loses its disk and is replaced"),
            Self::SetReplicas(replicas) => format!("is asked for {replicas} replicas"),
            Self::Cancel => String::from("is asked to cancel the ring change"),
            Self::ForceRemove => String::from("is to be forced out"),
            Self::Stop => String::from("stops gracefully"),
            Self::FullMemory(0) => String::from("has free memory again"),
            Self::FullMemory(_) | Self::MemoryStaysFull => String::from("runs out of memory"),
            Self::DiskStaysFull => String::from("runs out of disk space"),
            Self::Reload(memory, rate) => {
                format!("gets {memory} MiB of memory, and repairs at {rate} KiB/s")
            }
            Self::LoseSite => String::from("is destroyed with its whole site"),
            Self::RemoveSite => String::from("is to be removed with its whole site"),
            Self::Upgrade => String::from("is asked to upgrade the cluster"),
        }
    }
}

impl World {
    /// Returns whether the step has taken effect, or its command has reached a running node.
    pub(super) fn on_ring_step(&mut self, place: Place, step: RingStep) -> bool {
        if self.awaits_upgrade(step) {
            return false;
        }
        self.operator.has_commands |= !matches!(
            step,
            RingStep::Upgrade | RingStep::Stop | RingStep::FullMemory(_) | RingStep::Reload(..)
        );
        match step {
            RingStep::Stop => self.begin_stop(place),
            RingStep::FullMemory(span_us) => self.fill_memory(place, span_us),
            RingStep::DiskStaysFull => self.keep_full(place, Resource::Disk),
            RingStep::MemoryStaysFull => self.keep_full(place, Resource::Memory),
            RingStep::Reload(memory, rate) => {
                self.with(place, |process, _, out| process.reload(memory, rate, out));
            }
            RingStep::Join => self.join(place),
            RingStep::Upgrade => return self.upgrade(place),
            RingStep::LoseSite => return self.lose_site(self.truth.sites.of(place)),
            RingStep::Replace if operator::may_lose(&self.truth, &self.hosts, place) => {
                self.stop(place);
                self.env.tally.disks_replaced += 1;
                self.truth.budget.damaged.insert(place);
                self.operator.excuse_loss_of(&mut self.truth, &self.hosts, place);
                self.renew(place);
                self.hosts[place].replaces = true;
                self.start(place);
            }
            RingStep::Replace
            | RingStep::Remove
            | RingStep::SetReplicas(_)
            | RingStep::Cancel
            | RingStep::RemoveSite
            | RingStep::ForceRemove => {
                let Self { operator, env, hosts, truth, .. } = self;
                let command = operator.decide(env, hosts, truth, (place, step));
                let is_heard =
                    command.as_ref().is_some_and(|it| self.hosts[it.0].process.is_some());
                self.command(command);
                return is_heard;
            }
        }
        self.hosts[place].process.is_some()
    }

    /// Stops nodes for good, whatever the fault budget says.
    pub(crate) fn destroy(&mut self, places: &[Place]) {
        self.operator.is_forced = true;
        for &place in places {
            self.stop(place);
            self.truth.ring.departing.insert(place);
            self.operator.excuse_loss_of(&mut self.truth, &self.hosts, place);
        }
    }

    fn join(&mut self, place: Place) {
        if self.truth.budget.lost_site == Some(self.truth.sites.of(place)) {
            // Its name is taken until the site is removed.
            return;
        }
        if self.operator.is_removed(place) {
            self.renew(place);
        } else if self.truth.ring.departing.contains(&place) {
            self.operator.returning.insert(place);
        } else {
            self.command(Some((place, Command::Add(self.hosts[place].settings.name.clone()))));
        }
        self.start(place);
    }

    fn command(&mut self, command: Option<(Place, Command)>) {
        let Some((place, command)) = command else { return };
        self.with(place, |process, now, out| process.on_command(now, command, out));
    }

    /// Turns a host that is down into a new node.
    pub(super) fn renew(&mut self, place: Place) {
        self.close_links_to(place);
        self.promises.forget(place);
        self.puts.forget(place);
        self.operator.renew(&mut self.truth, &mut self.hosts, place);
    }

    /// Handles the end of a process. Returns whether its node was removed, and so stays down.
    pub(crate) fn on_removal(&mut self, place: Place, why: &str) -> bool {
        ring_watch::observe(&mut self.truth, &self.hosts, place);
        // The member that it was to replace is gone, so the operator drops the flag, as advised.
        self.hosts[place].replaces &= !why.starts_with(CODE_UNKNOWN_MEMBER);
        if !why.starts_with(CODE_REMOVED) || self.hosts[place].original.is_some() {
            return false;
        }
        self.stop(place);
        if self.operator.retire(&mut self.truth, &mut self.hosts, place) {
            let join = Fault::Node(place, NodeFault::Ring(RingStep::Join));
            self.env.schedule(REJOIN_US, SimEvent::Fault(join));
        }
        true
    }
}

/// The time that a scenario's own rate limit adds to a copy of the largest node. Each replica may
/// have to send each record, and all may fall to one shard, which has only its share of the rate.
fn throttled_copy_us(world: &World) -> u64 {
    /// About what a record takes in a listing and an answer, besides its values.
    const RECORD_BYTES: usize = 200;
    let options = &world.env.options;
    let bytes_per_s = options.log.extras.sync_bytes_per_s / u64::from(options.shards);
    if bytes_per_s == 0 {
        return 0;
    }
    let stored_bytes = |place: Place| {
        let records = world.truth.ledger.current(place);
        let values = records.flat_map(|record| &record.object.entries);
        values.map(|entry| RECORD_BYTES + entry.payload.len()).sum::<usize>()
    };
    let bytes = (0..world.hosts.len()).map(stored_bytes).max().unwrap_or(0) as u64;
    bytes * u64::from(options.replicas) * 1_000_000 / bytes_per_s
}

/// Heals everything and lets the ring changes finish, and then the removed hosts join again.
pub(crate) fn finish_ring_changes(world: &mut World) {
    if !world.operator.has_commands && world.env.options.newcomers == 0 {
        return;
    }
    world.operator.returning.clear();
    world.heal();
    let places: Vec<Place> = (0..world.hosts.len()).collect();
    let copies_us = places.len() as u64 * liveness::comparison_us(world, &places);
    let end_us = world.env.now_us + FINISHING_US + copies_us + throttled_copy_us(world);
    let is_settled = |it: &World| it.operator.is_settled(&it.truth, &it.hosts);
    loop {
        if let Some(site) = world.truth.budget.lost_site {
            world.on_ring_step(world.truth.sites.places(site)[0], RingStep::RemoveSite);
        }
        if world.wait_long(OPERATOR_US, is_settled) {
            world.run_until(world.env.now_us + UNDECIDED_US);
        }
        let is_settled = is_settled(world);
        let removed: Vec<Place> = world.operator.removed.iter().copied().collect();
        let new_site = (0..world.truth.sites.len()).find(|&it| !world.truth.ring.stocked_sites[it]);
        if is_settled && removed.is_empty() && new_site.is_none() {
            return;
        }
        if (!is_settled || removed.is_empty()) && world.env.now_us >= end_us {
            let status = world.hosts.processes().find_map(Process::ring_status);
            let text = format!("{status:?}; {}", world.hosts.states());
            return world.truth.violate("V1 a ring change finishes", text);
        }
        if let Some(site) = new_site.filter(|_| is_settled && removed.is_empty()) {
            let (place, step) = sites::first_replicas(&world.env.options, site);
            world.on_ring_step(place, step);
        } else if is_settled {
            for place in removed {
                world.join(place);
            }
        } else if world.truth.budget.lost_site.is_none() {
            restart_stranded_newcomers(world);
            let layout = world.truth.ring.newest.as_ref();
            world.command(layout.and_then(|it| operator::advice(&world.env, &world.hosts, it)));
        }
    }
}

/// A newcomer whose seed, the first host, has left cannot find the cluster. The operator
/// restarts it with the seeds that every host has by now.
fn restart_stranded_newcomers(world: &mut World) {
    if world.operator.removed.is_empty() {
        return;
    }
    for (place, pid) in std::mem::take(&mut world.operator.first_seeds) {
        let host = &world.hosts[place];
        let view = host.view();
        let is_stranded =
            view.is_some_and(|it| it.layout.is_none() && !it.reaches(world.hosts[0].node));
        if host.pid == pid && is_stranded {
            world.stop(place);
            world.start(place);
        }
    }
}

impl Planner<'_> {
    /// A ring change, in half of the cases with a crash, a pause or a partition in the middle.
    pub(super) fn draw_ring_change(&mut self) -> Plan {
        let place = self.draw_place();
        let of = |place, step| Fault::Node(place, NodeFault::Ring(step));
        let back_us = self.rng.random_range(1_000_000..8_000_000);
        let join = (back_us, of(place, RingStep::Join));
        let mut steps = match self.rng.random_range(0..12_u8) {
            0..=2 => vec![(0, of(place, RingStep::Remove)), join],
            3 | 4 => {
                let remove = (500_000, of(place, RingStep::Remove));
                vec![(0, Fault::Crash(place)), remove, join]
            }
            5 | 6 => vec![(0, of(self.draw_bad_disk(), RingStep::Replace))],
            7 | 8 => {
                let replicas = [1, 2, 3, 3, 3, 4, 5][self.rng.random_range(0..7)];
                vec![(0, of(place, RingStep::SetReplicas(replicas)))]
            }
            9 | 10 => {
                let place = self.draw_bad_disk();
                let force = (FORCE_US, of(place, RingStep::ForceRemove));
                vec![
                    (0, Fault::Crash(place)),
                    force,
                    (FORCE_US + back_us, of(place, RingStep::Join)),
                ]
            }
            _ => vec![(0, of(place, RingStep::Join))],
        };
        if self.rng.random_range(0..5_u8) == 0 {
            let later_us = self.rng.random_range(0..2_000_000);
            steps.push((later_us, of(self.draw_place(), RingStep::Cancel)));
        }
        let disk_faults = match self.rng.random_range(0..6_u8) {
            0 => self.draw_crash(),
            1 => self.draw_pause(),
            2 => self.draw_partition(),
            _ => Vec::new(),
        };
        let later_us = self.rng.random_range(0..2_000_000);
        steps.extend(disk_faults.into_iter().map(|(at_us, fault)| (later_us + at_us, fault)));
        steps
    }
}
