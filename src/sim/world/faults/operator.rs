//! The simulated operator of ring changes: which commands are safe, and which hosts have left.
//!
//! It decides and keeps the books. The world stops and starts the processes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use peerage_core::cluster::Layout;
use peerage_core::cluster::ring::Command;
use peerage_core::limits::REPLICAS_MAX;
use rand::seq::IndexedRandom as _;
use sha2::{Digest as _, Sha256};

use super::growth::Resource;
use crate::machines::{Env, Family, Hosts, Process, SimDisk};
use crate::oracle::GroundTruth;
use crate::scenario::Place;
use crate::scenario::faults::RingStep;

#[derive(Debug, Default)]
pub(crate) struct Operator {
    /// The nodes that get no more room until the joins have completed.
    pub(crate) kept_full: BTreeMap<Place, Resource>,
    /// Hosts whose node is no longer a member.
    pub(crate) removed: BTreeSet<Place>,
    /// Hosts that are to join again once they are removed.
    pub(crate) returning: BTreeSet<Place>,
    pub(super) is_forced: bool,
    pub(crate) has_commands: bool,
    /// Processes that were started with their original seeds, before every host became a seed.
    pub(crate) first_seeds: BTreeMap<Place, u64>,
}

impl Operator {
    pub(crate) fn is_removed(&self, place: Place) -> bool {
        self.removed.contains(&place)
    }

    /// The command of a step and the node to send it to, unless the fault budget forbids it.
    pub(super) fn decide(
        &mut self,
        env: &Env,
        hosts: &Hosts,
        truth: &mut GroundTruth,
        (place, step): (Place, RingStep),
    ) -> Option<(Place, Command)> {
        let name = hosts[place].settings.name.clone();
        // The damage so far must stay in a minority of the copies.
        let may_shrink =
            |copies: usize| truth.budget.damaged_beside(place) <= copies.saturating_sub(1) / 2;
        match step {
            RingStep::Remove if may_shrink(truth.fewest_copies(hosts, place, Some(place))) => {
                truth.ring.departing.insert(place);
                Some((other_member(env, hosts, place)?, Command::Remove(name)))
            }
            RingStep::SetReplicas(wanted) => {
                let wanted = u8::try_from(wanted).unwrap_or(u8::MAX).clamp(1, REPLICAS_MAX);
                may_shrink(wanted.into()).then(|| {
                    truth.ring.factors.insert((truth.sites.of(place), wanted));
                    if truth.sites.is_empty() {
                        return (place, Command::SetReplicas(wanted));
                    }
                    let site = truth.sites.name(truth.sites.of(place)).to_owned();
                    (place, Command::SetSiteReplicas { site, replicas: wanted })
                })
            }
            RingStep::Cancel => Some((place, Command::Cancel)),
            RingStep::ForceRemove => {
                let (via, command) =
                    (other_member(env, hosts, place)?, Command::ForceRemove(vec![name]));
                if may_lose(truth, hosts, place) {
                    // It is a minority, so no write that a majority acknowledged may be lost.
                    truth.budget.damaged.insert(place);
                    truth.ring.departing.insert(place);
                    self.excuse_loss_of(truth, hosts, place);
                } else if truth.sites.is_empty() {
                    self.is_forced = true;
                } else if let Some(plan) = hosts[via].process.as_ref()?.plan(&command) {
                    // The loss of a write that a majority acknowledged is excused only if foretold.
                    self.is_forced |= plan.partitions_lost + plan.partitions_at_risk > 0;
                    self.excuse_loss_of(truth, hosts, place);
                }
                Some((via, command))
            }
            RingStep::RemoveSite if !truth.sites.is_empty() => {
                let (site, sites) = (truth.sites.of(place), truth.sites);
                let force = truth.budget.lost_site == Some(site);
                truth.ring.departing.extend(sites.places(site).into_iter().filter(|_| !force));
                let via = member(env, hosts, place, |other| sites.of(other) != site)?;
                Some((via, Command::RemoveSite { site: sites.name(site).to_owned(), force }))
            }
            RingStep::Remove | RingStep::Replace | RingStep::RemoveSite => {
                truth.budget.spared += 1;
                None
            }
            RingStep::Join | RingStep::LoseSite => None,
        }
    }

    /// Gives a host that is down a new identity and an empty disk.
    pub(super) fn renew(&mut self, truth: &mut GroundTruth, hosts: &mut Hosts, place: Place) {
        self.seed_with_all(hosts);
        self.removed.remove(&place);
        let host = &mut hosts[place];
        host.settings.public_key = Sha256::digest(host.settings.public_key).into();
        let (old, new) = (host.node, host.settings.node());
        (host.node, host.first_pid) = (new, host.pid + 1);
        (host.backup, host.replaces) = (None, false);
        let faults = host.disk.faults.clone();
        host.disk = SimDisk::default();
        host.disk.faults = faults;
        truth.ledger.replace(place, new, &host.disk);
        hosts.places.remove(&old);
        hosts.places.insert(new, place);
    }

    /// Notes that the node of a host was removed. Returns whether the host is to join again.
    pub(super) fn retire(
        &mut self,
        truth: &mut GroundTruth,
        hosts: &mut Hosts,
        place: Place,
    ) -> bool {
        if self.is_forced || truth.ring.given_up.contains(&hosts[place].node) {
            self.excuse_loss_of(truth, hosts, place);
        }
        self.seed_with_all(hosts);
        truth.ledger.retire(place);
        truth.ring.oldest_epochs.remove(&place);
        truth.ring.departing.remove(&place);
        self.removed.insert(place);
        self.returning.remove(&place)
    }

    /// Any host may go away, so from now on every host has all others as its seeds.
    fn seed_with_all(&mut self, hosts: &mut Hosts) {
        let addrs: Vec<String> =
            hosts.iter().map(|host| host.settings.cluster_addr.clone()).collect();
        for (place, host) in hosts.iter_mut().enumerate() {
            let settings = &mut host.settings;
            let others = addrs.iter().filter(|addr| **addr != settings.cluster_addr);
            let before = std::mem::replace(&mut settings.seeds, others.cloned().collect());
            if before != settings.seeds {
                self.first_seeds.insert(place, host.pid);
            }
        }
    }

    /// Excuses the writes that are gone with a node that could not hand over: those that no quorum
    /// acknowledged and that no intact owner has. A forced removal may lose any write.
    pub(super) fn excuse_loss_of(&self, truth: &mut GroundTruth, hosts: &Hosts, place: Place) {
        let Some(layout) = truth.ring.newest.clone() else { return };
        let is_safe = |&(partition, dot): &_| {
            let owners =
                layout.replica_set(partition).iter().filter_map(|node| hosts.places.get(node));
            let mut intact =
                owners.filter(|it| **it != place && !truth.budget.damaged.contains(it));
            // A new owner discards its copy if a forced removal ends its ring change.
            let has_discarded = |owner: Place| {
                let process = hosts[owner].process.as_ref();
                let ready = process.and_then(|it| it.ready_replica(partition));
                ready.is_some_and(|(_, clock)| !clock.contains(dot))
            };
            !self.is_forced && truth.history.is_at_quorum(partition, dot)
                || intact
                    .any(|&it| truth.ledger.has_held(it, (partition, dot)) && !has_discarded(it))
        };
        let lost: Vec<_> = truth.ledger.held(place).copied().filter(|it| !is_safe(it)).collect();
        let fault = "replace or force_remove";
        truth.history.note_gone(fault, place, lost);
        truth.history.forgot_after(fault, place);
        truth.ring.has_losses = true;
    }

    /// Whether every host that is not removed is a member with the newest layout, in which nothing
    /// is undecided or changing, and nobody is lost.
    pub(crate) fn is_settled(&self, truth: &GroundTruth, hosts: &Hosts) -> bool {
        let Some(newest) = &truth.ring.newest else { return false };
        let mut present = (0..).zip(hosts.iter()).filter(|(it, _)| !self.is_removed(*it));
        !newest.is_changing()
            && hosts.lost_members(newest).next().is_none()
            && present.all(|(_, host)| {
                let process =
                    host.process.as_ref().filter(|it| !it.has_commands() && !it.has_open_ballot());
                let layout = process.and_then(Process::view).and_then(|it| it.layout.as_ref());
                layout
                    .is_some_and(|it| it.epoch == newest.epoch && it.roles.contains_key(&host.node))
            })
    }
}

/// Whether a member may be lost for good: the other voters must keep a majority.
pub(super) fn may_lose(truth: &GroundTruth, hosts: &Hosts, place: Place) -> bool {
    let is_whole = |layout: &Arc<Layout>| {
        layout.roles.contains_key(&hosts[place].node) && hosts.lost_members(layout).next().is_none()
    };
    truth.ring.newest.as_ref().is_some_and(is_whole)
        && !truth.ring.departing.contains(&place)
        && truth.budget.may_damage(place, truth.fewest_copies(hosts, place, None))
}

/// What `status` and the refusals advise about a member that is lost for good: to cancel the
/// removal that keeps it from being replaced, or to remove it if no replacement is on its way.
pub(crate) fn advice(env: &Env, hosts: &Hosts, layout: &Layout) -> Option<(Place, Command)> {
    let lost = hosts.lost_members(layout).find(|&node| !layout.is_given_up(node))?;
    let name = layout.roles[&lost].name.clone();
    let is_awaited = hosts.iter().any(|host| host.replaces && host.settings.name == name);
    let command = if layout.roles.keys().any(|&node| layout.is_given_up(node)) {
        Command::Cancel
    } else {
        (!is_awaited).then_some(Command::Remove(name))?
    };
    Some((other_member(env, hosts, hosts.len())?, command))
}

/// A random running member other than `place`.
fn other_member(env: &Env, hosts: &Hosts, place: Place) -> Option<Place> {
    member(env, hosts, place, |other| other != place)
}

/// A random running member that fits, for a command about `place`.
fn member(env: &Env, hosts: &Hosts, place: Place, fits: impl Fn(Place) -> bool) -> Option<Place> {
    let is_member = |&other: &Place| fits(other) && hosts[other].layout().is_some();
    let members: Vec<Place> = (0..hosts.len()).filter(is_member).collect();
    members.choose(&mut env.rng_now(Family::Process, place, 2)).copied()
}
