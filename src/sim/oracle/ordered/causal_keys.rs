//! Tells the causal oracle what the log does to its keys: deletes and whatever concerns a TTL.
//!
//! Such a write becomes an event when a replica first stores it, which proves that it was decided.
//! What it replaced is read from its slot, because a stored record has lost most of its context.

use std::rc::Rc;

use bytes::Bytes;
use peerage_core::api::RequestId;
use peerage_core::causality::Dot;
use peerage_core::hash::{Key, PartitionId};
use peerage_core::shard::message::ReplicaItem;
use peerage_core::shard::{AcceptedEntry, Record};

use super::{Ordered, Values};
use crate::oracle::write_observer::PutId;
use crate::oracle::{Hidden, History, Mint};
use crate::scenario::Place;
use crate::scenario::keyspace::is_pipeline_key;

impl Ordered {
    /// Remembers a slot that a replica has accepted.
    pub(super) fn on_proposal(
        &mut self,
        history: &mut History,
        partition: PartitionId,
        slot: &Rc<AcceptedEntry>,
        put: PutId,
    ) {
        for item in &slot.items {
            if !is_causal(history, &item.key) {
                continue;
            }
            for &dot in &item.dots {
                let known = self.proposals.entry((partition, dot));
                let known = known.or_insert_with(|| (Rc::clone(slot), put));
                // Two deletes of one key look alike once they are stored, so L2 would miss them.
                if self.decided.contains_key(&(partition, dot)) && !known.0.items.contains(item) {
                    history.rollbacks.note_fork(partition);
                }
                if slot.outbids(&known.0) {
                    *known = (Rc::clone(slot), put);
                }
            }
        }
    }

    /// Records the events of the log that a record is the first to store.
    pub(super) fn observe_decided(
        &mut self,
        history: &mut History,
        values: &Values,
        place: Place,
        record: &Record,
    ) {
        let (partition, key) = (record.partition, &record.key);
        // For any other key, a proposal with the same dot is one that was never decided.
        if !is_causal(history, key) {
            return;
        }
        for &stored in record.dots.iter().filter(|dot| dot.actor.is_log()) {
            if history.events_of(key).contains(&stored) {
                continue;
            }
            let slot = self.proposals.get(&(partition, stored)).map(|(slot, _)| slot);
            let item = match slot.iter().flat_map(|it| &it.items).find(|item| item.key == *key) {
                Some(item) => item,
                None => &without_vote(record),
            };
            let requests = slot.map_or(&[][..], |slot| &slot.requests);
            mint_all(history, values, (place, partition), item, requests);
            // No replica may ever store the value, if a retry marker deletes it on arrival.
            history.put(key, &item.object);
        }
    }
}

/// Records the events of one key in a slot. The slot has only the key's last value, which belongs
/// to the last write that did more than change the expiry.
fn mint_all(
    history: &mut History,
    values: &Values,
    (place, partition): (Place, PartitionId),
    ReplicaItem { key, object, dots, .. }: &ReplicaItem,
    requests: &[(Dot, RequestId)],
) {
    let entry = object.entries.iter().find(|entry| dots.contains(&entry.dot));
    let write = entry.and_then(|it| values.get(&(key.clone(), it.payload.clone())).copied());
    let request_of = |dot: Dot| requests.iter().find(|it| it.0 == dot).map(|it| it.1);
    let renews =
        |history: &History, dot| request_of(dot).is_some_and(|id| history.is_renewal(key, id));
    let origin = dots.iter().copied().rfind(|&dot| !renews(history, dot));
    for &dot in dots {
        let events = history.events_of(key);
        if events.contains(&dot) {
            continue;
        }
        let replaced: Vec<Dot> = events.into_iter().filter(|&it| object.supersedes(it)).collect();
        let write = write.filter(|_| Some(dot) == origin || renews(history, dot));
        history.minted(Mint {
            place,
            partition,
            dot,
            key,
            value: entry.map(|entry| &entry.payload),
            expiry_ms: entry.map_or(0, |entry| entry.expiry_ms),
            replaced: &replaced,
            request: request_of(dot),
            write,
        });
        if write.is_none() && Some(&dot) != dots.last() {
            let sent = values.range((key.clone(), Bytes::new())..);
            let sent = sent.take_while(|((other, _), _)| other == key);
            history.note_overwritten(key, dot, sent.map(|((_, value), &id)| (value, id)));
        }
        // The slot names the requests of single keys, but no batch.
        if write.is_some() || request_of(dot).is_some() {
            continue;
        }
        if Some(&dot) != dots.last() {
            history.note_hidden((partition, dot), Hidden::Overwritten);
        } else if entry.is_none() && object.ctx.retry_markers().any(Dot::is_round_marker) {
            history.note_hidden((partition, dot), Hidden::Overtaken);
        }
    }
}

/// The write of a lone replica, which stores no vote. A vote would lack the dot that the replica
/// gives to its own removals.
fn without_vote(record: &Record) -> ReplicaItem {
    let mut object = record.object.clone();
    record.removed.iter().chain(&record.dots).for_each(|&dot| object.ctx.raise_to(dot));
    let dots = record.dots.iter().copied().filter(|dot| dot.actor.is_log()).collect();
    ReplicaItem { key: record.key.clone(), object, dots, stamp: None }
}

/// Whether the causal oracle follows a key. A pipeline's first write may use the log.
fn is_causal(history: &History, key: &Key) -> bool {
    history.has_key(key) || is_pipeline_key(key)
}
