//! The true health of the cluster, for the oracles whose promises depend on it.

use super::GroundTruth;
use super::majority::Topology;
use crate::machines::clock::UNIX_MS_START;
use crate::machines::{Env, Hosts, Process};
use crate::scenario::Place;
use crate::scenario::hardware::SLOW_DISK_US;
use crate::scenario::sites::SITES_MAX;

/// A clock that is further off may be found suspect, in milliseconds.
const CLOCK_ERROR_MS_MAX: u64 = 20_000;
/// Time that the nodes of a site get to find each other again.
const RECOVERY_US: u64 = 5_000_000;

/// The condition of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    Healthy,
    /// It is dead, paused or stopping, its disk is full or stuck, or its memory is full. A healthy
    /// majority must get by without it.
    Sick,
    /// It is slow, or may have corrupt records. The same holds, but single requests may fail.
    Unsound,
    /// Anything else is wrong, such as its clock or lost messages. Nothing is promised about time
    /// then.
    Degraded,
}

#[derive(Debug, Default)]
pub(crate) struct Health {
    /// The process incarnation and the condition of each node, at the last sample.
    nodes: Vec<(u64, Condition)>,
    ring_epoch: u32,
    /// Whether each node was paused and whether its disk hung. A sick node can gain such a fault.
    stalls: Vec<[bool; 2]>,
    /// The last sample at which a node had gained one.
    pub(crate) stalled_at_us: u64,
    /// The first sample that equalled the last.
    pub(crate) steady_since_us: u64,
    /// The last sample with each link by itself, and the first one that equalled it.
    pub(crate) topology: Topology,
    pub(crate) topology_since_us: u64,
    /// The first and last sample of each period in which all nodes were healthy.
    calm_periods: Vec<(u64, u64)>,
    /// For each site whose nodes and inner links are all healthy: since when, and the sum of its
    /// process incarnations.
    healthy_sites: [Option<(u64, u64)>; SITES_MAX],
}

impl Health {
    pub(crate) fn of(&self, place: Place) -> Condition {
        self.nodes[place].1
    }

    pub(crate) fn is_degraded(&self) -> bool {
        self.nodes
            .iter()
            .any(|(_, condition)| matches!(condition, Condition::Degraded | Condition::Unsound))
    }

    /// Whether all nodes have been healthy from this time until the last sample.
    pub(crate) fn is_calm_since(&self, at_us: u64) -> bool {
        self.steady_since_us <= at_us && self.nodes.iter().all(|it| it.1 == Condition::Healthy)
    }

    /// Whether a site had recovered from its last fault by this time, and is still healthy.
    pub(crate) fn is_site_healthy_since(&self, site: usize, at_us: u64) -> bool {
        self.healthy_sites[site].is_some_and(|(since_us, _)| since_us + RECOVERY_US <= at_us)
    }

    /// The earliest time at which all nodes had been healthy for `span_us`, counted from `from_us`.
    pub(crate) fn after_calm(&self, from_us: u64, span_us: u64) -> Option<u64> {
        self.calm_periods.iter().find_map(|&(first_us, last_us)| {
            Some(first_us.max(from_us) + span_us).filter(|&at_us| at_us <= last_us)
        })
    }
}

impl GroundTruth {
    /// Must be called after each fault, and often enough to see faults end.
    pub(crate) fn sample_health(&mut self, env: &Env, hosts: &Hosts) {
        self.sample_sites(env, hosts);
        let is_reliable = env.network.is_reliable(env.now_us, None);
        let own: Vec<_> =
            (0..hosts.len()).map(|it| (hosts[it].pid, self.condition(env, hosts, it))).collect();
        let is_stable = is_reliable && self.has_stable_ring();
        let overall = |&(pid, own): &_| (pid, if is_stable { own } else { Condition::Degraded });
        let nodes: Vec<_> = own.iter().map(overall).collect();
        let ring_epoch = self.ring.newest.as_ref().map_or(0, |layout| layout.ring_epoch());
        let (health, now_us) = (&mut self.health, env.now_us);
        let topology =
            Topology { nodes: own, broken: env.network.broken_links(now_us), ring_epoch };
        if topology != health.topology {
            (health.topology, health.topology_since_us) = (topology, now_us);
        }
        let ends_us = hosts.iter().map(|it| [it.paused_until_us, it.disk_faults.stuck_until_us]);
        let stalls: Vec<_> = ends_us.map(|ends_us| ends_us.map(|us| us > now_us)).collect();
        let mut pairs = stalls.iter().flatten().zip(health.stalls.iter().flatten());
        if pairs.any(|(is, was)| is > was) {
            health.stalled_at_us = now_us;
        }
        health.stalls = stalls;
        if (&nodes, ring_epoch) != (&health.nodes, health.ring_epoch) {
            (health.nodes, health.ring_epoch, health.steady_since_us) = (nodes, ring_epoch, now_us);
        }
        if health.is_calm_since(now_us) {
            health.calm_periods.pop_if(|period| period.0 == health.steady_since_us);
            health.calm_periods.push((health.steady_since_us, now_us));
        }
    }

    /// Samples the health of each site by itself.
    pub(crate) fn sample_sites(&mut self, env: &Env, hosts: &Hosts) {
        for site in 0..self.sites.len() {
            let places = self.sites.places(site);
            let is_healthy = env.network.is_reliable(env.now_us, Some(site))
                && self.has_stable_ring()
                && self.ring.stocked_sites[site]
                && places.iter().all(|&it| self.condition(env, hosts, it) == Condition::Healthy);
            let pids = places.iter().map(|&place| hosts[place].pid).sum();
            let known = &mut self.health.healthy_sites[site];
            let unchanged = known.filter(|(_, before)| *before == pids);
            *known = is_healthy.then(|| unchanged.unwrap_or((env.now_us, pids)));
        }
    }

    fn has_stable_ring(&self) -> bool {
        self.ring.newest.as_ref().is_some_and(|layout| !layout.is_changing())
    }

    /// The condition of a node, apart from its links and from ring changes.
    fn condition(&self, env: &Env, hosts: &Hosts, place: Place) -> Condition {
        let (host, now_us) = (&hosts[place], env.now_us);
        let (disk_faults, process) = (&host.disk_faults, host.process.as_ref());
        let clock_error_ms = host.clock.unix_ms(now_us).abs_diff(UNIX_MS_START + now_us / 1_000);
        let is_degraded = env.options.disk_us >= SLOW_DISK_US
            || host.original.is_some()
            || clock_error_ms > CLOCK_ERROR_MS_MAX;
        let is_unsound = self.is_damaged(place)
            || host.disk.misreads > 0
            || host.slow.0 > now_us
            || disk_faults.settled_us(now_us) > now_us.max(disk_faults.stuck_until_us)
            || host.is_rebuilding();
        let view = process.filter(|it| !it.is_impaired()).and_then(Process::view);
        let is_sick = view.is_none_or(|view| view.layout.is_none() || view.actor.is_none())
            || host.paused_until_us.max(disk_faults.stuck_until_us) > now_us
            || disk_faults.has_only_reserve
            || disk_faults.full_until_us > now_us;
        match (is_degraded, is_sick) {
            (true, _) => Condition::Degraded,
            (false, _) if is_unsound => Condition::Unsound,
            (false, true) => Condition::Sick,
            (false, false) => Condition::Healthy,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unbroken_healthy_period_counts() {
        let health =
            Health { calm_periods: vec![(0, 10), (20, 24), (30, 50)], ..Health::default() };
        let after = |from_us| health.after_calm(from_us, 5);
        assert_eq!([5, 6, 40, 46].map(after), [Some(10), Some(35), Some(45), None]);
    }
}
