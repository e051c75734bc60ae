//! What really happened in a run, which the oracles share and no node knows.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::ledger::{Event, Ledger};
use super::liveness::CheckerRetries;
use super::ring_watch::RingWatch;
use super::{Claim, History, WriteId};
use crate::hash::{Key, PartitionId};
use crate::sim::faults::budget::Budget;
use crate::sim::ordered::Ordered;
use crate::sim::scenario::sites::Sites;
use crate::sim::world::health::Health;
use crate::sim::world::{Env, Hosts, Place};

#[derive(Debug, Default)]
pub(in crate::sim) struct GroundTruth {
    partitions: u16,
    pub(in crate::sim) sites: Sites,
    /// The causal history of every key, and the violations found so far.
    pub(in crate::sim) history: History,
    /// The history of the keys that a log orders.
    pub(in crate::sim) ordered: Ordered,
    /// The contents of the disks.
    pub(in crate::sim) ledger: Ledger,
    /// The corruption injected so far, and its limits.
    pub(in crate::sim) budget: Budget,
    pub(in crate::sim) ring: RingWatch,
    pub(in crate::sim) health: Health,
    pub(in crate::sim) retries: CheckerRetries,
    /// Number of writes that clients have begun.
    pub(in crate::sim) writes: u64,
    /// The write that each value belongs to.
    pub(in crate::sim) values: BTreeMap<(Key, Bytes), WriteId>,
    /// The batches that clients sent, for the atomicity check.
    pub(in crate::sim) batches: Vec<Vec<WriteId>>,
    /// The results of the final reads.
    pub(in crate::sim) final_values: BTreeMap<Key, Vec<Bytes>>,
}

impl GroundTruth {
    pub(in crate::sim) fn new(env: &Env) -> Self {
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

    pub(in crate::sim) fn partition(&self, key: &Key) -> PartitionId {
        key.token.partition(self.partitions)
    }

    /// Reports a violation that concerns no particular key.
    pub(in crate::sim) fn violate(&mut self, invariant: &'static str, text: String) {
        self.history.violate(invariant, &Key::plain(""), text);
    }

    /// Numbers a client's write; one without a value is a delete.
    pub(in crate::sim) fn begin_write(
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

    /// Passes the most advanced wall clock to the history. Clocks only advance, except through
    /// faults, which call this before they change a clock.
    pub(in crate::sim) fn note_time(&mut self, hosts: &Hosts, now_us: u64) {
        let clocks = hosts.iter().map(|host| host.clock.unix_ms(now_us));
        self.history.note_time(clocks.max().unwrap_or_default());
    }

    /// Whether a node's disk has held an event, or a disk falsely acknowledged it.
    pub(in crate::sim) fn is_on_disk(&self, place: Place, event: Event) -> bool {
        self.ledger.has_held(place, event)
            || self.ledger.had_stored(place, event)
            || self.history.is_lost(event)
    }

    /// Records that a node lost data. Its clocks now have gaps that were not there when object
    /// contexts were stripped against them, so it may accept superseded values again.
    pub(in crate::sim) fn forget(&mut self, place: Place) {
        self.history.forgot(place);
        self.ledger.forget_dropped(place);
    }
}
