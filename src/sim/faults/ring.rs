//! Ring changes as operator actions: nodes join, are removed and are replaced.
//!
//! A host whose node was removed stays down until it joins again, as a new node with an empty disk.
//! After the faults every change must finish, and then all such hosts join, so the final checks
//! always see a cluster of every host.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use sha2::{Digest as _, Sha256};

use super::{Fault, NodeFault, Part};
use crate::causality::NodeId;
use crate::cluster::Layout;
use crate::cluster::message::CODE_REMOVED;
use crate::cluster::ring::{CODE_UNKNOWN_MEMBER, Command};
use crate::limits::REPLICAS_MAX;
use crate::sim::scenario::{Action, Step};
use crate::sim::world::disk::SimDisk;
use crate::sim::world::network::Place;
use crate::sim::world::process::Process;
use crate::sim::world::rng::Family;
use crate::sim::world::{Happening, World};

/// Time limit for the ring changes that are under way when all faults are healed.
const FINISHING_US: u64 = 90_000_000;
/// Time after which the operator looks at a cluster that has not settled.
const OPERATOR_US: u64 = 15_000_000;
/// Time in which a command that was answered with `undecided` may still be decided.
const UNDECIDED_US: u64 = 3_000_000;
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
}

/// What the simulator knows about the ring of a run.
#[derive(Debug, Default)]
pub(in crate::sim) struct RingWatch {
    /// The newest layout that any node has.
    pub(in crate::sim) newest: Option<Arc<Layout>>,
    /// A layout of every ring epoch.
    pub(in crate::sim) by_epoch: BTreeMap<u32, Arc<Layout>>,
    /// The sum of the ring epochs of each node's shards, when it was last looked at.
    epochs: BTreeMap<Place, u64>,
    /// The lowest ring epoch in which each member may still count a quorum.
    pub(in crate::sim) oldest_epochs: BTreeMap<Place, u32>,
    /// Hosts whose node is no longer a member.
    removed: BTreeSet<Place>,
    /// Hosts that are to join again once they are removed.
    returning: BTreeSet<Place>,
    /// Hosts that a command may still remove.
    departing: BTreeSet<Place>,
    /// Members that were removed as dead, or forced out, so that they could hand nothing over.
    given_up: BTreeSet<NodeId>,
    /// Whether anything was ever lost that way.
    pub(in crate::sim) has_losses: bool,
    is_forced: bool,
    /// The replication factors that were asked for.
    pub(in crate::sim) factors: BTreeSet<u8>,
    has_commands: bool,
    /// Process runs that were started with their original seeds, before every host became a seed.
    first_seeds: BTreeMap<Place, u64>,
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
            (_, _) => return None,
        })
    }

    pub(in crate::sim) fn in_words(self) -> String {
        match self {
            Self::Join => String::from("joins the cluster"),
            Self::Remove => String::from("is to be removed"),
            Self::Replace => String::from("loses its disk and is replaced"),
            Self::SetReplicas(replicas) => format!("is asked for {replicas} replicas"),
            Self::Cancel => String::from("is asked to cancel the ring change"),
            Self::ForceRemove => String::from("is to be forced out"),
            Self::Stop => String::from("stops gracefully"),
            Self::FullMemory(0) => String::from("has free memory again"),
            Self::FullMemory(_) => String::from("runs out of memory"),
        }
    }
}

impl RingWatch {
    /// Whether any table has changed in this run.
    pub(in crate::sim) fn has_changed(&self) -> bool {
        self.by_epoch.last_key_value().is_some_and(|(&epoch, _)| epoch > 0)
    }

    pub(in crate::sim) fn is_removed(&self, place: Place) -> bool {
        self.removed.contains(&place)
    }
}

impl World {
    pub(super) fn on_ring_step(&mut self, place: Place, step: RingStep) {
        let name = self.machines[place].settings.name.clone();
        self.ring.has_commands |= !matches!(step, RingStep::Stop | RingStep::FullMemory(_));
        match step {
            RingStep::Stop => self.begin_stop(place),
            RingStep::FullMemory(span_us) => self.fill_memory(place, span_us),
            RingStep::Join => self.join(place),
            RingStep::Remove if self.may_shrink(self.fewest_copies(Some(place))) => {
                self.ring.departing.insert(place);
                self.ask_another(place, Command::Remove(name));
            }
            RingStep::Replace if self.may_lose(place) => self.replace(place),
            RingStep::SetReplicas(wanted) => {
                let wanted = u8::try_from(wanted).unwrap_or(u8::MAX).clamp(1, REPLICAS_MAX);
                if self.may_shrink(wanted.into()) {
                    self.ring.factors.insert(wanted);
                    self.command(place, Command::SetReplicas(wanted));
                }
            }
            RingStep::Cancel => self.command(place, Command::Cancel),
            RingStep::ForceRemove => {
                self.ring.is_forced = true;
                self.ask_another(place, Command::ForceRemove(vec![name]));
            }
            RingStep::Remove | RingStep::Replace => self.budget.spared += 1,
        }
    }

    /// Whether a step says when this host joins.
    pub(in crate::sim) fn joins_by_step(&self, place: Place) -> bool {
        let join = Action::Fault(Fault::Node(place, NodeFault::Ring(RingStep::Join)));
        self.recorded.iter().any(|Step { action, .. }| *action == join)
    }

    fn join(&mut self, place: Place) {
        if self.ring.removed.contains(&place) {
            self.renew(place);
        } else if self.ring.departing.contains(&place) {
            self.ring.returning.insert(place);
        } else if self.machines[place].process.is_some() {
            let name = self.machines[place].settings.name.clone();
            self.command(place, Command::Add(name));
        }
        self.start(place);
    }

    fn replace(&mut self, place: Place) {
        self.stop(place);
        self.tally.disks_replaced += 1;
        self.budget.damaged.insert(place);
        self.excuse_loss_of(place);
        self.renew(place);
        self.machines[place].replaces = true;
        self.start(place);
    }

    fn command(&mut self, place: Place, command: Command) {
        self.with(place, |process, now, out| process.on_command(now, command, out));
    }

    /// Sends a command about a node to some other member that is running.
    fn ask_another(&mut self, place: Place, command: Command) {
        let is_member = |other: &Place| {
            let view = self.machines[*other].process.as_ref().and_then(Process::view);
            *other != place && view.is_some_and(|view| view.layout.is_some())
        };
        let members: Vec<Place> = (0..self.machines.len()).filter(is_member).collect();
        let mut chance = self.chance.at(Family::Process, place, self.now_us, 2);
        if let Some(&member) = members.choose(&mut chance) {
            self.command(member, command);
        }
    }

    /// The fewest copies that a key has now or may have by any command so far, if `without` is
    /// removed too. Disks are only damaged, and nodes only lost, in a minority of that.
    pub(in crate::sim) fn fewest_copies(&self, without: Option<Place>) -> usize {
        let options = &self.scenario.options;
        let Some(layout) = &self.ring.newest else {
            return usize::from(options.replicas).min(options.founders());
        };
        let stays = |place: &Place| !self.ring.departing.contains(place) && without != Some(*place);
        let staying = (0..self.machines.len()).filter(stays);
        let owners = staying.filter(|&place| layout.owned_by(self.machines[place].node) > 0);
        let sets =
            layout.partition_ids().flat_map(|id| [Some(layout.row(id)), layout.joint_row(id)]);
        let factors = self.ring.factors.iter().map(|&factor| usize::from(factor));
        let replaced = usize::from(self.lost_members(layout).next().is_some());
        sets.flatten()
            .map(<[NodeId]>::len)
            .chain(factors)
            .fold(owners.count() + replaced, usize::min)
    }

    /// Members of the layout whose hosts have become other nodes.
    fn lost_members<'a>(&'a self, layout: &'a Layout) -> impl Iterator<Item = NodeId> + 'a {
        layout.roles.keys().copied().filter(|node| !self.places.contains_key(node))
    }

    /// Whether the damage so far would still be in a minority of so many copies.
    fn may_shrink(&self, copies: usize) -> bool {
        self.budget.damaged.len() <= copies.saturating_sub(1) / 2
    }

    /// Whether a member may be lost for good: the other voters must keep a majority.
    fn may_lose(&self, place: Place) -> bool {
        let is_whole = |layout: &Arc<Layout>| {
            layout.roles.contains_key(&self.machines[place].node)
                && self.lost_members(layout).next().is_none()
        };
        self.ring.newest.as_ref().is_some_and(is_whole)
            && !self.ring.departing.contains(&place)
            && self.budget.may_damage(place, self.fewest_copies(None))
    }

    /// Gives a host that is down a new identity and an empty disk.
    fn renew(&mut self, place: Place) {
        self.cut_loose(place);
        self.seed_with_all();
        self.promises.forget(place);
        self.hinted.retain(|(other, _), _| *other != place);
        let machine = &mut self.machines[place];
        self.places.remove(&machine.node);
        machine.settings.public_key = Sha256::digest(machine.settings.public_key).into();
        machine.node = machine.settings.node();
        machine.first_life = machine.life + 1;
        (machine.backup, machine.replaces, machine.is_rebuilding) = (None, false, false);
        let faults = machine.disk.faults.clone();
        machine.disk = SimDisk::default();
        machine.disk.faults = faults;
        self.places.insert(machine.node, place);
        self.ledger.replace(place, machine.node, &machine.disk);
        self.undurable.retain(|(other, ..), _| *other != place);
        self.ring.removed.remove(&place);
    }

    /// Any host may go away, so from now on every host has all others as its seeds.
    pub(in crate::sim) fn seed_with_all(&mut self) {
        let addrs: Vec<String> =
            self.machines.iter().map(|machine| machine.settings.cluster_addr.clone()).collect();
        for (place, machine) in self.machines.iter_mut().enumerate() {
            let settings = &mut machine.settings;
            let others = addrs.iter().filter(|addr| **addr != settings.cluster_addr);
            let before = std::mem::replace(&mut settings.seeds, others.cloned().collect());
            if before != settings.seeds {
                self.ring.first_seeds.insert(place, machine.life);
            }
        }
    }

    /// Excuses the writes that are gone with a node that could not hand over: those that no quorum
    /// acknowledged and that no intact owner has. A forced removal may lose any write.
    fn excuse_loss_of(&mut self, place: Place) {
        let Some(layout) = self.ring.newest.clone() else { return };
        let is_safe = |&(partition, dot): &_| {
            let owners = layout.row(partition).iter().filter_map(|node| self.places.get(node));
            let mut intact = owners.filter(|it| **it != place && !self.budget.damaged.contains(it));
            !self.ring.is_forced && self.history.is_firm(partition, dot)
                || intact.any(|&owner| self.ledger.has_held(owner, (partition, dot)))
        };
        let lost: Vec<_> = self.ledger.held(place).copied().filter(|it| !is_safe(it)).collect();
        for other in 0..self.machines.len() {
            self.history.were_not_stored(other, lost.clone());
        }
        self.history.forgot(place);
        self.ring.has_losses = true;
    }

    /// Handles the end of a process. Returns whether its node was removed, and so stays down.
    pub(in crate::sim) fn on_removal(&mut self, place: Place, why: &str) -> bool {
        self.watch_ring(place);
        // The member that it was to replace is gone, so the operator drops the flag, as advised.
        self.machines[place].replaces &= !why.starts_with(CODE_UNKNOWN_MEMBER);
        let is_removed = why.starts_with(CODE_REMOVED) && self.machines[place].own.is_none();
        if is_removed {
            self.retire(place);
        }
        is_removed
    }

    fn retire(&mut self, place: Place) {
        self.stop(place);
        if self.ring.is_forced || self.ring.given_up.contains(&self.machines[place].node) {
            self.excuse_loss_of(place);
        }
        self.seed_with_all();
        self.ledger.retire(place);
        self.ring.oldest_epochs.remove(&place);
        self.ring.departing.remove(&place);
        self.ring.removed.insert(place);
        if self.ring.returning.remove(&place) {
            let join = Fault::Node(place, NodeFault::Ring(RingStep::Join));
            self.schedule(REJOIN_US, Happening::Fault(join));
        }
    }

    /// Notes a node's layout, and audits all reads when one of its shards has a new ring epoch.
    pub(in crate::sim) fn watch_ring(&mut self, place: Place) {
        let Some(process) = &self.machines[place].process else { return };
        let Some(layout) = process.view().and_then(|view| view.layout.as_ref()) else { return };
        if self.ring.newest.as_ref().is_none_or(|newest| newest.epoch < layout.epoch) {
            let given_up = layout.roles.keys().filter(|&&node| layout.is_given_up(node));
            self.ring.given_up.extend(given_up);
            self.ring.by_epoch.entry(layout.ring_epoch()).or_insert_with(|| Arc::clone(layout));
            self.ring.newest = Some(Arc::clone(layout));
            // Until the next link, a batch that a sole replica shows may not be on its successor.
            self.history.rows_are_single &= layout.ring_epoch() == 0;
        }
        let oldest = self.ring.oldest_epochs.entry(place).or_default();
        if layout.ring_epoch() > 0 {
            *oldest = process.oldest_ring_epoch().max(*oldest);
            let epochs = process.ring_epochs();
            if self.ring.epochs.insert(place, epochs) != Some(epochs) {
                self.audit_all_reads();
            }
        }
    }

    /// Heals everything and lets the ring changes finish, and then the removed hosts join again.
    pub(in crate::sim) fn finish_ring_changes(&mut self) {
        if !self.ring.has_commands && self.scenario.options.newcomers == 0 {
            return;
        }
        self.ring.returning.clear();
        self.mend();
        let end_us = self.now_us + FINISHING_US;
        loop {
            if self.wait_long(OPERATOR_US, Self::is_ring_settled) {
                self.run_until(self.now_us + UNDECIDED_US);
            }
            let is_settled = self.is_ring_settled();
            let removed: Vec<Place> = self.ring.removed.iter().copied().collect();
            if is_settled && removed.is_empty() {
                return;
            }
            if !is_settled && self.now_us >= end_us {
                let text = format!("{}; {}", self.ring_states(), self.states());
                return self.complain("V1 a ring change finishes", text);
            }
            if is_settled {
                for place in removed {
                    self.join(place);
                }
            } else {
                self.act_as_operator();
            }
        }
    }

    /// Does what `status` and the refusals advise about a member that is lost for good: cancels the
    /// removal that keeps it from being replaced, or removes it if its replacement was cancelled.
    fn act_as_operator(&mut self) {
        self.restart_stranded_newcomers();
        let Some(layout) = self.ring.newest.clone() else { return };
        let Some(lost) = self.lost_members(&layout).find(|&node| !layout.is_given_up(node)) else {
            return;
        };
        let name = layout.roles[&lost].name.clone();
        let is_awaited = self.machines.iter().any(|machine| machine.settings.name == name);
        let has_others = layout.roles.keys().any(|&node| layout.is_given_up(node));
        if has_others {
            self.ask_another(self.machines.len(), Command::Cancel);
        } else if !is_awaited {
            self.ask_another(self.machines.len(), Command::Remove(name));
        }
    }

    /// A newcomer whose seed, the first host, has left cannot find the cluster. The operator
    /// restarts it with the seeds that every host has by now.
    fn restart_stranded_newcomers(&mut self) {
        if self.ring.removed.is_empty() {
            return;
        }
        for (place, life) in std::mem::take(&mut self.ring.first_seeds) {
            let machine = &self.machines[place];
            let view = machine.process.as_ref().and_then(Process::view);
            let is_stranded =
                view.is_some_and(|it| it.layout.is_none() && !it.reaches(self.machines[0].node));
            if machine.life == life && is_stranded {
                self.stop(place);
                self.start(place);
            }
        }
    }

    /// Whether every host that is not removed is a member with the newest layout, in which nothing
    /// is changing and nobody is lost.
    fn is_ring_settled(&self) -> bool {
        let Some(newest) = &self.ring.newest else { return false };
        let mut present = (0..).zip(&self.machines).filter(|(it, _)| !self.ring.is_removed(*it));
        !newest.is_changing()
            && self.lost_members(newest).next().is_none()
            && present.all(|(_, machine)| {
                let process = machine.process.as_ref().filter(|it| !it.has_commands());
                let layout = process.and_then(Process::view).and_then(|it| it.layout.as_ref());
                layout.is_some_and(|it| {
                    it.epoch == newest.epoch && it.roles.contains_key(&machine.node)
                })
            })
    }

    fn ring_states(&self) -> String {
        let status = self.machines.iter().find_map(|it| it.process.as_ref()?.ring_status());
        status.map(|status| format!("{status:?}")).unwrap_or_default()
    }

    /// A ring change, in half of the cases with a crash, a pause or a partition in the middle.
    pub(super) fn draw_ring_change(&mut self) -> Vec<(u64, Fault)> {
        let place = self.draw_place();
        let of = |place, step| Fault::Node(place, NodeFault::Ring(step));
        let back_us = self.chance.fault.random_range(1_000_000..8_000_000);
        let join = (back_us, of(place, RingStep::Join));
        let mut steps = match self.chance.fault.random_range(0..10_u8) {
            0..=2 => vec![(0, of(place, RingStep::Remove)), join],
            3 | 4 => {
                let remove = (500_000, of(place, RingStep::Remove));
                vec![(0, Fault::Crash(place)), remove, join]
            }
            5 | 6 => vec![(0, of(self.draw_bad_disk(), RingStep::Replace))],
            7 | 8 => {
                let replicas = [1, 2, 3, 3, 3, 4, 5][self.chance.fault.random_range(0..7)];
                vec![(0, of(place, RingStep::SetReplicas(replicas)))]
            }
            _ => vec![(0, of(place, RingStep::Join))],
        };
        if self.chance.fault.random_range(0..5_u8) == 0 {
            let later_us = self.chance.fault.random_range(0..2_000_000);
            steps.push((later_us, of(self.draw_place(), RingStep::Cancel)));
        }
        let trouble = match self.chance.fault.random_range(0..6_u8) {
            0 => self.draw_crash(),
            1 => self.draw_pause(),
            2 => self.draw_partition(),
            _ => Vec::new(),
        };
        let later_us = self.chance.fault.random_range(0..2_000_000);
        steps.extend(trouble.into_iter().map(|(at_us, fault)| (later_us + at_us, fault)));
        steps
    }
}
