//! Deferred writes: those that a node has accepted at `available` without a replica.
//!
//! Such a write has no event until it is handed over, so clients can read and replace it before the
//! causal history knows it. Once it has an event, that joins the past of whoever had seen it. If it
//! was acknowledged and never gets one, it must have expired or been replaced (D1).

use std::collections::BTreeSet;

use bytes::Bytes;
use peerage_core::api::RequestId;
use peerage_core::causality::Dot;
use peerage_core::hash::{Key, PartitionId};

use super::dots::Dots;
use super::{Claim, Fate, History, Mint, Seen, WriteId};
use crate::scenario::Place;
use crate::trace::excuses::Cause;
use crate::trace::reasons::LOST_WRITE;

/// What is known of a write that a node has put as deferred.
#[derive(Clone, Debug, Default)]
pub(super) struct Deferred {
    /// The nodes that have put it. A retry may have reached another one.
    places: BTreeSet<Place>,
    requests: BTreeSet<RequestId>,
    /// The earliest expiry time of its attempts, if it has one.
    expiry_ms: Option<u64>,
    is_durable: bool,
    /// The writes without a context that found it on their node.
    found_by: BTreeSet<WriteId>,
}

/// One deferred write in a record that a node puts.
#[derive(Clone, Debug)]
pub(crate) struct Held {
    pub(crate) id: WriteId,
    pub(crate) request: RequestId,
    pub(crate) value: Bytes,
    pub(crate) expiry_ms: u64,
}

impl History {
    /// Records that a node's deferred writes of a key are `now` these, instead of those `before`.
    pub(crate) fn deferred(&mut self, place: Place, key: &Key, before: &[WriteId], now: &[Held]) {
        for held in now {
            let facts = self.keys.entry(key.clone()).or_default();
            facts.deferred.insert(held.value.clone(), held.id);
            let deferred = self.deferrals.entry(held.id).or_default();
            deferred.places.insert(place);
            deferred.requests.insert(held.request);
            let expiries = deferred.expiry_ms.into_iter().chain([held.expiry_ms]);
            deferred.expiry_ms = expiries.filter(|&at_ms| at_ms != 0).min();
        }
        let is_blind =
            |id: &WriteId| self.writes.get(id).is_some_and(|it| it.claim == Claim::Known);
        let Some(blind) = now.last().map(|held| held.id).filter(is_blind) else { return };
        for id in before.iter().filter(|&&id| id != blind) {
            self.deferrals.entry(*id).or_default().found_by.insert(blind);
        }
    }

    pub(crate) fn deferred_durably(&mut self, id: WriteId) {
        self.deferrals.entry(id).or_default().is_durable = true;
    }

    pub(crate) fn is_deferred_durably(&self, id: WriteId) -> bool {
        self.deferrals.get(&id).is_some_and(|deferred| deferred.is_durable)
    }

    /// Adds a deferred write to what a reader has seen, together with what its writer had seen.
    pub(super) fn see_deferred(&self, seen: &mut Seen, id: WriteId) {
        seen.deferred.insert(id);
        if let Some(Claim::Seen(earlier)) = self.writes.get(&id).map(|write| &write.claim) {
            seen.at_most.join(&earlier.at_most);
            seen.deferred.extend(&earlier.deferred);
        }
    }

    /// Adds the events that the deferred writes in a claim have got since they were read.
    pub(super) fn complete_claim(&self, key: &Key, claim: &mut Claim) {
        let home = self.keys.get(key).and_then(|facts| facts.home);
        let (Claim::Seen(Seen { at_most, deferred, .. }), Some(home)) = (claim, home) else {
            return;
        };
        for dot in deferred.iter().flat_map(|&id| self.dots_of(id)) {
            at_most.join(&self.with_past(home, dot));
        }
    }

    fn with_past(&self, partition: PartitionId, dot: Dot) -> Dots {
        let event = self.events.get(&(partition, dot));
        let past = event.into_iter().flat_map(|it| it.past.iter().chain(&it.copies));
        past.copied().chain([dot]).collect()
    }

    /// Adds a new event of a deferred write to what its readers have seen.
    pub(super) fn on_handed_over(&mut self, mint: &Mint<'_>) {
        let Some(id) = mint.write.filter(|id| self.deferrals.contains_key(id)) else { return };
        let known = self.with_past(mint.partition, mint.dot);
        let Some(facts) = self.keys.get_mut(mint.key) else { return };
        for reader in &facts.writes {
            let Some(write) = self.writes.get_mut(reader) else { continue };
            let Claim::Seen(seen) = &mut write.claim else { continue };
            if !seen.deferred.contains(&id) {
                continue;
            }
            seen.at_most.join(&known);
            let has_expired = write.dots.iter().any(|dot| facts.over.contains(dot));
            if has_expired || facts.deletes.contains(reader) && write.fate != Fate::Refused {
                facts.deleted.join(&known);
            }
            for dot in &write.dots {
                self.events.entry((mint.partition, *dot)).and_modify(|it| it.copies.join(&known));
            }
        }
    }

    /// What a deferred write may replace that has expired before its handover, and so has become a
    /// delete.
    pub(super) fn claimed_by_expired(&self, mint: &Mint<'_>) -> Dots {
        let ids = self.keys.get(mint.key).into_iter().flat_map(|facts| facts.deferred.values());
        let is_such = |id: &&WriteId| {
            let requests = &self.deferrals[id].requests;
            mint.request.is_some_and(|it| requests.contains(&it)) && self.has_expired(**id)
        };
        let claims = ids.filter(is_such).filter_map(|id| match &self.writes.get(id)?.claim {
            Claim::Seen(seen) => Some(&seen.at_most),
            Claim::Known | Claim::Forged(_) => None,
        });
        claims.flatten().copied().collect()
    }

    fn has_expired(&self, id: WriteId) -> bool {
        let expiry_ms = self.deferrals.get(&id).and_then(|deferred| deferred.expiry_ms);
        expiry_ms.is_some_and(|at_ms| at_ms <= self.highest_unix_ms)
    }

    /// The nodes that have put deferred writes of a key.
    pub(crate) fn deferring_places(&self, key: &Key) -> BTreeSet<Place> {
        let ids = self.keys.get(key).into_iter().flat_map(|facts| facts.deferred.values());
        ids.flat_map(|id| self.deferrals[id].places.iter().copied()).collect()
    }

    /// Checks after convergence that no acknowledged deferred write has vanished. `damage` names
    /// the faults of the nodes' disks.
    pub(crate) fn check_handed_over(&mut self, key: &Key, damage: &[(Place, Cause)]) {
        let Some(facts) = self.keys.get(key) else { return };
        let ids: Vec<WriteId> = facts.deferred.values().copied().collect();
        for id in ids {
            let Some(write) = self.writes.get(&id) else { continue };
            let (fate, began_us) = (write.fate, write.began_us);
            let successors = self.successors(key, id);
            let is_settled = |it: &WriteId| {
                self.dots_of(*it).next().is_some()
                    || self.has_expired(*it)
                    || self.keys[key].deletes.contains(it)
            };
            if fate != Fate::Acknowledged || successors.iter().any(is_settled) {
                continue;
            }
            let mut held = successors.iter().filter_map(|it| self.deferrals.get(it));
            let cause = held.find_map(|deferred| {
                damage.iter().find(|(place, _)| deferred.places.contains(place)).map(|it| it.1)
            });
            if !self.excuse(LOST_WRITE, key, cause) {
                let text = format!("write {} was acknowledged, but never handed over", id.0);
                self.violate_write("D1 no acknowledged write is lost", key, began_us, text);
            }
        }
    }

    /// A deferred write, and all writes that have seen it or one of its successors.
    fn successors(&self, key: &Key, first: WriteId) -> Vec<WriteId> {
        let (mut found, mut next) = (vec![first], 0);
        while let Some(&id) = found.get(next) {
            let finders = self.deferrals.get(&id).map(|deferred| &deferred.found_by);
            let has_seen = |other: &WriteId| {
                let write = self.writes.get(other).filter(|write| write.fate != Fate::Refused);
                finders.is_some_and(|finders| finders.contains(other))
                    || write.is_some_and(|write| {
                        matches!(&write.claim, Claim::Seen(seen) if seen.deferred.contains(&id))
                    })
            };
            let writes = self.keys[key].writes.iter().copied();
            let new: Vec<WriteId> =
                writes.filter(|it| has_seen(it) && !found.contains(it)).collect();
            found.extend(new);
            next += 1;
        }
        found
    }
}
