//! What really happened in a run, which the oracles share and no node knows.

use std::collections::BTreeMap;

use bytes::Bytes;
use peerage_core::hash::{Key, PartitionId};
use peerage_core::invariants::Broken;
use peerage_core::shard::{ACCEPTOR_BUCKET, AcceptedEntry};

use super::budget::Budget;
use super::clocks::Clocks;
use super::cluster::ring_watch::RingWatch;
use super::damage::Damages;
use super::health::Health;
use super::late_replies::CheckerRetries;
use super::ledger::{Event, Ledger};
use super::ordered::Ordered;
use super::{Claim, History, WriteId};
use crate::machines::clock::{UNIX_MS_START, WallClock};
use crate::machines::{Env, Host, Hosts};
use crate::scenario::Place;
use crate::scenario::sites::Sites;

#[derive(Debug, Default)]
pub(crate) struct GroundTruth {
    partitions: u16,
    pub(crate) sites: Sites,
    /// The causal history of every key, and the violations found so far.
    pub(crate) history: History,
    /// The history of the keys that a log orders.
    pub(crate) ordered: Ordered,
    /// The contents of the disks.
    pub(crate) ledger: Ledger,
    /// The corruption injected so far, and its limits.
    pub(crate) budget: Budget,
    pub(crate) damages: Damages,
    pub(crate) clocks: Clocks,
    pub(crate) ring: RingWatch,
    pub(crate) health: Health,
    pub(crate) retries: CheckerRetries,
    /// Number of writes that clients have begun.
    pub(crate) writes: u64,
    /// The write that each value belongs to.
    pub(crate) values: BTreeMap<(Key, Bytes), WriteId>,
    /// The batches that clients sent, for the atomicity check.
    pub(crate) batches: Vec<Vec<WriteId>>,
    /// The copy that was silently changed, until its node repairs it.
    pub(crate) tampered: Option<(Place, Key)>,
    /// The results of the final reads.
    pub(crate) final_values: BTreeMap<Key, Vec<Bytes>>,
}

impl GroundTruth {
    pub(crate) fn new(env: &Env) -> Self {
        let mut truth = Self { partitions: env.options.partitions, ..Self::default() };
        let sites = *env.options.sites();
        (truth.sites, truth.budget.sites) = (sites, sites);
        truth.ring.founding_copies = std::array::from_fn(|site| {
            let founders = (0..env.options.founders()).filter(|&place| sites.of(place) == site);
            founders.count().min(env.options.replicas.into())
        });
        truth.history.has_single_replicas = truth.ring.founding_copies.iter().sum::<usize>() == 1;
        truth.ordered.has_primary = env.has_primary();
        truth
    }

    pub(crate) fn partition(&self, key: &Key) -> PartitionId {
        key.token.partition(self.partitions)
    }

    /// Notes that a check of a node's own state has failed.
    pub(crate) fn on_broken(&mut self, place: Place, Broken { invariant, evidence }: &Broken) {
        self.history.defer(invariant, format!("n{}: {evidence}", place + 1));
    }

    /// Reports a violation that concerns no particular key.
    pub(crate) fn violate(&mut self, invariant: &'static str, text: String) {
        self.history.violate(invariant, &Key::plain(""), text);
    }

    /// Numbers a client's write; one without a value is a delete.
    pub(crate) fn begin_write(
        &mut self,
        key: &Key,
        value: Option<&Bytes>,
        claim: Claim,
    ) -> WriteId {
        self.writes += 1;
        let id = WriteId(self.writes);
        self.values.extend(value.map(|value| ((key.clone(), value.clone()), id)));
        self.history.begin(id, key.clone(), claim, value.is_none());
        id
    }

    /// Passes the most advanced wall clock or cluster time to the history. Clocks only advance,
    /// except through faults, which call this before they change a clock.
    pub(crate) fn note_time(&mut self, hosts: &Hosts, now_us: u64) {
        let clocks = hosts.iter().map(|host| host.clock.unix_ms(now_us));
        self.history.note_slowest_clock(clocks.clone().min().unwrap_or_default(), now_us);
        let highest_ms = clocks.clone().max().unwrap_or_default();
        let is_of_half = |ms: &u64| 2 * clocks.clone().filter(|it| it >= ms).count() >= hosts.len();
        if highest_ms > UNIX_MS_START + now_us / 1_000 {
            let median_ms = clocks.clone().filter(is_of_half).max().unwrap_or_default();
            self.history.note_median_clock(median_ms, now_us);
        }
        let medians = hosts.iter().filter_map(|host| host.cluster_time(now_us));
        self.history.note_time(medians.map(|time| time.latest_ms).fold(highest_ms, u64::max));
    }

    /// Notes the cluster time by which a node is about to act, or that it has stopped. That time
    /// can outlast a wrong clock, because it follows the last readings of the others.
    pub(crate) fn note_cluster_time(&mut self, host: &Host, place: Place, now_us: u64) {
        let (own_ms, time) = (host.clock.unix_ms(now_us), host.cluster_time(now_us));
        let mut clock = if time.is_some() { host.clock } else { WallClock::default() };
        if let Some(time) = time.filter(|it| [it.earliest_ms, it.latest_ms] != [own_ms; 2]) {
            self.history.note_reached(time.latest_ms);
            clock = WallClock::furthest_off(time, now_us);
        }
        if let Err(text) = self.clocks.set_median(place, clock, now_us) {
            self.violate("E4 cluster time follows the clocks", text);
        }
    }

    /// Whether a node's disk, or one that it had before, has held an event.
    pub(crate) fn has_stored(&self, place: Place, event: Event) -> bool {
        self.ledger.has_held(place, event) || self.ledger.had_stored(place, event)
    }

    /// Whether a node's disk has held an event, or a disk falsely acknowledged it.
    pub(crate) fn is_on_disk(&self, place: Place, event: Event) -> bool {
        self.has_stored(place, event) || self.history.is_lost(event)
    }

    /// The same, or whether the disk holds the write of this key in a vote.
    pub(crate) fn is_kept(&self, place: Place, event: Event, key: &Key) -> bool {
        self.is_on_disk(place, event)
            || self.ordered.has_voted(place, event, key)
            || self.has_recovered_vote(place, event, key)
    }

    /// A vote that reached the disk just before a crash was never reported as durable.
    fn has_recovered_vote(&self, place: Place, (partition, dot): Event, key: &Key) -> bool {
        self.ordered.has_unreported_vote(place, (partition, dot))
            && self
                .ledger
                .current(place)
                .filter(|it| (it.partition, it.key.bucket) == (partition, ACCEPTOR_BUCKET))
                .filter_map(AcceptedEntry::of)
                .any(|vote| vote.items.iter().any(|it| it.key == *key && it.dots.contains(&dot)))
    }
}
