//! Faults of whole sites: cuts, outages, their loss, and their removal and addition.
//!
//! A lost site takes with it what no other site has stored. That is excused, unless a majority of
//! another site was promised to have it.

use peerage_core::hash::PartitionId;
use rand::RngExt as _;
use rand::seq::SliceRandom as _;

use super::Planner;
use super::planner::Plan;
use crate::oracle::GroundTruth;
use crate::scenario::faults::{Fault, NodeFault, RingStep, Unsynced};
use crate::scenario::options::Options;
use crate::scenario::sites::in_site;
use crate::scenario::{Action, Place, Step};
use crate::world::World;

/// When the operator gives a new site its replicas, counted from the start of its last node. The
/// later attempts do nothing if an earlier one has succeeded.
const ADDITION_US: [u64; 3] = [2_000_000, 5_000_000, 9_000_000];

impl World {
    /// Destroys every node of a site, if the others can be expected to go on without it.
    pub(super) fn lose_site(&mut self, site: usize) -> bool {
        if !self.may_lose_site(site) {
            self.truth.budget.spared += 1;
            return false;
        }
        let places = self.truth.sites.places(site);
        for &place in &places {
            self.stop(place);
        }
        excuse_loss(&mut self.truth, self.hosts.len(), site);
        for place in places {
            self.env.tally.disks_replaced += 1;
            self.renew(place);
            self.operator.removed.insert(place);
            self.operator.returning.remove(&place);
            self.truth.ring.oldest_epochs.remove(&place);
            self.truth.ring.departing.remove(&place);
        }
        self.truth.budget.lost_site = Some(site);
        true
    }

    /// Whether the other sites are intact and have all data and the newest layout. Clients of the
    /// log rely on a majority of all replicas, so with those at most half of them may be lost.
    pub(super) fn may_lose_site(&self, site: usize) -> bool {
        let Self { env, hosts, truth, .. } = self;
        let Some(layout) = &truth.ring.newest else { return false };
        let is_outside = |place: &Place| truth.sites.of(*place) != site;
        let is_informed = |it: Place| hosts[it].layout().is_some_and(|it| it.epoch == layout.epoch);
        let all = layout.replica_set(PartitionId(0));
        let lost = in_site(&truth.sites, layout, all, site).len();
        let options = &env.options;
        let uses_log = options.conditional > 0
            || options.transactions > 0
            || options.racers > 0
            || options.spanning > 0
            || options.commands > 0
            || options.strict.clients > 0
            || options.flooders > 0;
        (1..all.len()).contains(&lost)
            && (2 * lost <= all.len() || !uses_log && truth.ordered.keys.is_empty())
            && !layout.is_changing()
            && hosts.lost_members(layout).next().is_none()
            && !truth.budget.damaged.iter().chain(&truth.ring.departing).any(is_outside)
            && (0..hosts.len()).filter(is_outside).any(is_informed)
    }
}

/// Excuses the events that only a site has.
fn excuse_loss(truth: &mut GroundTruth, nodes: usize, site: usize) {
    let GroundTruth { history, ledger, sites, ring, .. } = truth;
    history.on_site_gone(site);
    let (places, others): (Vec<Place>, Vec<Place>) =
        (0..nodes).partition(|&it| sites.of(it) == site);
    for &place in &places {
        let is_safe = |&event: &_| {
            history.is_in_some_site(event)
                || others.iter().any(|&other| ledger.has_held(other, event))
        };
        let lost = ledger.held(place).copied().filter(|event| !is_safe(event)).collect();
        history.note_gone("lose_site", place, lost);
        history.forgot_after("lose_site", place);
    }
    ring.has_losses = true;
}

/// The step that gives a site without replicas as many as the other sites began with.
pub(crate) fn first_replicas(options: &Options, site: usize) -> (Place, RingStep) {
    let places = options.sites().places(site);
    (places[0], RingStep::SetReplicas(u64::from(options.replicas).min(places.len() as u64)))
}

fn fault((place, step): (Place, RingStep)) -> Fault {
    Fault::Node(place, NodeFault::Ring(step))
}

impl Planner<'_> {
    /// Adds each site whose nodes are all among these `starts`, unless one of `steps` does so.
    pub(super) fn site_additions(&self, starts: &Plan, steps: &[Step]) -> Plan {
        let (sites, mut plan) = (self.options.sites(), Plan::new());
        for site in 0..sites.len() {
            let start = |place| starts.iter().find(|it| it.1 == Fault::Start(place)).map(|it| it.0);
            let last_us =
                sites.places(site).into_iter().try_fold(0, |us, it| Some(start(it)?.max(us)));
            let adds = |step: &Step| {
                let Action::Fault(Fault::Node(place, NodeFault::Ring(step))) = step.action else {
                    return false;
                };
                matches!(step, RingStep::SetReplicas(_)) && sites.of(place) == site
            };
            if let Some(last_us) = last_us.filter(|_| !steps.iter().any(adds)) {
                let add = fault(first_replicas(self.options, site));
                plan.extend(ADDITION_US.map(|later_us| (last_us + later_us, add.clone())));
            }
        }
        plan.retain(|(at_us, _)| *at_us <= self.options.duration_us);
        plan
    }

    /// A site gets another replication factor; or it is removed, alive or after its loss, and may
    /// then be added again.
    pub(super) fn draw_site_change(&mut self) -> Plan {
        let sites = self.options.sites();
        if sites.is_empty() {
            return Vec::new();
        }
        let site = self.rng.random_range(0..sites.len());
        let places = sites.places(site);
        let of = |step| fault((places[0], step));
        let mut at_us = self.rng.random_range(2_000_000..12_000_000);
        let mut plan = match self.rng.random_range(0..4_u8) {
            0 => {
                let replicas = self.rng.random_range(1..=places.len() as u64);
                return vec![(0, of(RingStep::SetReplicas(replicas)))];
            }
            1 => vec![(0, of(RingStep::RemoveSite))],
            _ => vec![(0, of(RingStep::LoseSite)), (at_us, of(RingStep::RemoveSite))],
        };
        if self.rng.random() {
            at_us += self.rng.random_range(1_000_000..5_000_000);
            plan.extend(places.iter().map(|&place| (at_us, fault((place, RingStep::Join)))));
            plan.push((at_us + ADDITION_US[0], fault(first_replicas(self.options, site))));
        }
        plan
    }

    /// A site is cut off, in one or both directions, or loses power for a while. With three sites
    /// all may be apart, or one may be a bridge.
    pub(super) fn draw_site_cut(&mut self) -> Plan {
        let sites = self.options.sites();
        let mut groups: Vec<Vec<Place>> = (0..sites.len()).map(|it| sites.places(it)).collect();
        groups.shuffle(&mut self.rng);
        let Some((one, rest)) = groups.split_first().filter(|(_, rest)| !rest.is_empty()) else {
            return Vec::new();
        };
        let span_us = self.rng.random_range(500_000..14_000_000);
        let cut_off = Fault::Partition(vec![one.clone(), rest.concat()]);
        let faults = match self.rng.random_range(0..10_u8) {
            0 => return self.flapping(&cut_off),
            1 | 2 => {
                let outage = (0, Fault::PowerLoss(one.clone(), Unsynced::Random));
                let starts = one.iter().map(|&place| (span_us, Fault::Start(place)));
                return [outage].into_iter().chain(starts).collect();
            }
            3 => {
                let from = |&from| rest[0].iter().map(move |&to| Fault::OneWay(from, to));
                one.iter().flat_map(from).collect()
            }
            4 if rest.len() > 1 => {
                vec![Fault::Partition(vec![[&one[..], &rest[0]].concat(), rest.concat()])]
            }
            5 | 6 => vec![Fault::Partition(groups.clone())],
            _ => vec![cut_off],
        };
        faults.into_iter().map(|fault| (0, fault)).chain([(span_us, Fault::Heal)]).collect()
    }
}
