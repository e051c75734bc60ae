//! Observes the nodes' puts: the event that each one minted, and whether it is durable.

use std::collections::BTreeMap;

use peerage_core::api::Cause;
use peerage_core::causality::{Dot, PartitionClock};
use peerage_core::hash::{Key, PartitionId};
use peerage_core::ordering::OrderBy;
use peerage_core::shard::{Batch, Record, Seq};
use peerage_core::store::Corruption;

use super::hints::Hints;
use super::{GroundTruth, Mint, WriteId, ordered};
use crate::machines::{Env, Hosts, Process};
use crate::scenario::Place;
use crate::trace::payload::{self, Details, Facts};
use crate::trace::reasons::HIDDEN_DAMAGE;
use crate::trace::{EventId, Lane};

/// Identifies a put: node, process incarnation, shard and sequence number.
pub(crate) type PutId = (Place, u64, u16, Seq);

#[derive(Debug, Default)]
pub(crate) struct WriteObserver {
    undurable: BTreeMap<PutId, Undurable>,
    pub(crate) hints: Hints,
    /// When a record with retry markers was last put.
    pub(crate) last_marker_us: Option<u64>,
}

/// A put that is not yet known to be durable.
#[derive(Debug)]
struct Undurable {
    /// The events that are not on the node's disk yet.
    dots: Vec<(PartitionId, Dot)>,
    /// The expired events that the put removes.
    dropped: Vec<(PartitionId, Dot)>,
    /// The cross-shard batch that the put belongs to.
    group: Option<u64>,
    /// The put's trace events, if the trace is kept.
    kept: Vec<EventId>,
    deferred: Vec<WriteId>,
}

impl WriteObserver {
    /// Records a put in the history: the event that it minted, and those it stores once durable.
    pub(crate) fn on_put(
        &mut self,
        env: &mut Env,
        hosts: &Hosts,
        truth: &mut GroundTruth,
        put: PutId,
        batch: &Batch,
    ) {
        let (place, pid, ..) = put;
        // Only the current actor mints. A dot of an older one was relearned from peers after
        // corruption here.
        let actor = hosts[place].actor();
        truth.note_time(hosts, env.now_us);
        check_no_gap(truth, hosts, (place, pid), batch);
        let (mut stored, mut dropped, mut kept) = (Vec::new(), Vec::new(), Vec::new());
        let mut deferred = Vec::new();
        for record in &batch.records {
            env.note(place, "put", &record.key.bytes);
            ordered::void_lost_writes(truth, hosts, put, record);
            ordered::void_forced_out_writes(truth, hosts, place, record);
            let is_ordered = truth.ordered.observe(&mut truth.history, &truth.values, put, record);
            let minted = record.dots.iter().find(|dot| Some(dot.actor) == actor);
            // A node that gets a partition back is also sent the events that it minted there.
            let is_back = |dot: &Dot| {
                record.cause != Cause::Led
                    && truth.ring.has_changed()
                    && truth.ledger.has_held(place, (record.partition, *dot))
            };
            let is_own = |dot: &Dot| record.dots.len() == 1 && !is_back(dot) && !is_ordered;
            let minted = minted.copied().filter(is_own);
            env.trace.explain(|| payload::put(record, minted));
            kept.extend(env.trace.cause());
            if let Some(dot) = minted {
                if !hosts[place].process.as_ref().is_some_and(Process::is_epoch_durable) {
                    let text = format!("n{} issued {dot} before its epoch was durable", place + 1);
                    truth.history.violate(
                        "D3 no dot is issued before its epoch is durable",
                        &record.key,
                        text,
                    );
                }
                let entry = record.object.entries.iter().find(|entry| entry.dot == dot);
                truth.history.minted(Mint {
                    place,
                    partition: record.partition,
                    dot,
                    key: &record.key,
                    value: entry.map(|entry| &entry.payload),
                    expiry_ms: entry.map_or(0, |entry| entry.expiry_ms),
                    replaced: &record.removed,
                    request: record.stamp.filter(|stamp| stamp.dot == dot).map(|stamp| stamp.id),
                    write: entry.and_then(|it| {
                        truth.values.get(&(record.key.clone(), it.payload.clone())).copied()
                    }),
                });
            }
            // A node that is being rebuilt also receives events that are already on its disk.
            let events = record.dots.iter().map(|&dot| (record.partition, dot));
            stored.extend(events.filter(|event| truth.ledger.is_new(place, *event)));
            truth.history.were_removed(record.partition, &record.removed);
            check_dropped(truth, hosts, place, record);
            self.hints.on_put(truth, hosts, place, record);
            deferred.extend(self.hints.on_deferred(truth, place, record));
            if record.object.ctx.has_retry_markers() {
                self.last_marker_us = Some(env.now_us);
            }
            if !is_ordered {
                truth.history.put(&record.key, &record.object);
            }
            let is_expired = |dot: &&Dot| truth.history.is_expired(&record.key, **dot);
            let expired = record.removed.iter().filter(is_expired);
            dropped.extend(expired.map(|&dot| (record.partition, dot)));
            truth.ledger.put(place, record);
        }
        let group = batch.group.map(|group| group.id);
        self.undurable.insert(put, Undurable { dots: stored, dropped, group, kept, deferred });
    }

    /// Handles the report that all puts of a shard up to `last` are durable.
    pub(crate) fn on_durable(&mut self, env: &mut Env, truth: &mut GroundTruth, last: PutId) {
        let (place, pid, shard, _) = last;
        let first = (place, pid, shard, Seq(0));
        let done: Vec<_> = self.undurable.range(first..=last).map(|(put, _)| *put).collect();
        let mut kept = Vec::new();
        for put in done {
            ordered::check_vote(truth, put);
            let Some(mut put) = self.undurable.remove(&put) else { continue };
            kept.append(&mut put.kept);
            put.deferred.iter().for_each(|&id| truth.history.deferred_durably(id));
            truth.ledger.dropped(place, put.dropped);
        }
        if !kept.is_empty() {
            let facts = Facts::Durable(kept);
            env.keep(Lane::Node(place), "durable", || Details { facts, ..Details::default() });
        }
    }

    /// A restored backup may hold events that were new to the disk that it replaces.
    pub(crate) fn on_disk_replaced(&mut self, truth: &GroundTruth, place: Place) {
        for (_, put) in self.undurable.iter_mut().filter(|(id, _)| id.0 == place) {
            put.dots.retain(|&event| !truth.ledger.has_held(place, event));
        }
    }

    /// Checks after log replay that each unsynced batch of earlier processes survived entirely or
    /// not at all.
    pub(crate) fn on_recovered(
        &mut self,
        truth: &mut GroundTruth,
        (place, pid): (Place, u64),
        damage: &Corruption,
        clocks: &BTreeMap<PartitionId, PartitionClock>,
    ) {
        truth.budget.read(place);
        let found = |(partition, dot): &(PartitionId, Dot)| {
            clocks.get(partition).is_some_and(|clock| clock.contains(*dot))
        };
        let doubtful: Vec<PutId> = self
            .undurable
            .range((place, 0, 0, Seq(0))..(place, pid, 0, Seq(0)))
            .map(|(put, _)| *put)
            .collect();
        let mut batches: BTreeMap<(u64, u64), Vec<(PartitionId, Dot)>> = BTreeMap::new();
        for put in doubtful {
            let Some(Undurable { dots, group, .. }) = self.undurable.remove(&put) else { continue };
            // A put outside any group is its own batch; group ids are random.
            let batch = (put.1, group.unwrap_or_else(|| put.3.0 << 8 | u64::from(put.2)));
            batches.entry(batch).or_default().extend(dots);
        }
        for dots in batches.into_values() {
            let there = dots.iter().filter(|dot| found(dot)).count();
            if damage.is_none() && there > 0 && there < dots.len() {
                let text = format!("n{} recovered only {there} of the events {dots:?}", place + 1);
                truth.history.violate("B1 batches are atomic", &Key::plain(""), text);
            }
            for (partition, dot) in dots.into_iter().filter(found) {
                truth.history.stored(place, partition, dot);
            }
        }
    }

    /// Drops the puts and hints of a host that becomes a new node.
    pub(crate) fn forget(&mut self, place: Place) {
        self.hints.forget(place);
        self.undurable.retain(|(other, ..), _| *other != place);
    }
}

/// Checks that a node has stored every dot that it minted before those of this atomic put.
fn check_no_gap(truth: &mut GroundTruth, hosts: &Hosts, (place, pid): (Place, u64), batch: &Batch) {
    let actor = hosts[place].actor();
    let dots = batch.records.iter().flat_map(|it| it.dots.iter().map(move |&dot| (dot, it)));
    let mut own: Vec<_> = dots.filter(|(dot, _)| Some(dot.actor) == actor).collect();
    own.order_by_key(|&(dot, _)| dot);
    for (dot, record) in own {
        if truth.ledger.skips_a_dot(pid, (record.partition, dot)) {
            let text = format!("n{} stored {dot}, but not the dot before it", place + 1);
            truth.history.violate("D3 every dot is stored", &record.key, text);
        }
    }
}

/// Checks that a replica does not take back a value that it removed as expired.
fn check_dropped(truth: &mut GroundTruth, hosts: &Hosts, place: Place, record: &Record) {
    // A partition that comes back is copied afresh, from replicas with clocks of their own.
    let process = hosts[place].process.as_ref();
    let is_ready = process.is_some_and(|it| it.ready_replica(record.partition).is_some());
    if truth.ring.has_changed() && !is_ready {
        return truth.ledger.forget_dropped(place);
    }
    // The withdrawal of a run stores again what only that run had replaced, expired or not.
    let is_own = |dot: &Dot| Some(dot.actor) == hosts[place].actor();
    if record.cause == Cause::Notes && record.removed.iter().any(is_own) {
        record.object.dots().for_each(|dot| truth.ledger.restored(place, (record.partition, dot)));
    }
    let is_back = |dot: &Dot| truth.ledger.has_dropped(place, (record.partition, *dot));
    let back = record.object.dots().find(is_back);
    if let Some(dot) = back {
        let cause = truth.unrepaired(place).or(truth.misread(hosts, place));
        if truth.history.excuse(HIDDEN_DAMAGE, &record.key, cause) {
            return;
        }
        let text = format!("n{} purged the expired {dot}, but has it again", place + 1);
        truth.history.violate("E2 no purged value reappears", &record.key, text);
    }
}

#[cfg(test)]
mod tests {
    use peerage_core::causality::{Actor, Dots, Object};

    use super::*;
    use crate::scenario::Scenario;
    use crate::scenario::options::Options;
    use crate::world::World;

    /// A node that was rebuilt after data loss received one of its own events, which was still on
    /// disk, together with a new one. It crashed before the put was durable and recovered only the
    /// old event. That must not be reported as a partial batch.
    #[test]
    fn batch_atomicity_counts_only_events_new_to_the_disk() {
        for (is_on_disk, expected) in [(true, 0), (false, 1)] {
            let mut world = World::new(Scenario::of("watch", Options::calm(3)), false);
            let [old, new] = [1, 2].map(|seq| Dot { actor: Actor(7), seq });
            let (key, partition) = (Key::plain("k"), PartitionId(0));
            if is_on_disk {
                world.truth.ledger.hold(0, (partition, old));
            }
            let (object, dots, removed) = (Object::default(), vec![old, new].into(), Dots::new());
            let (stamp, cause) = (None, Cause::Write);
            let record = Record { key, partition, object, dots, removed, stamp, cause };
            let batch = Batch { records: [Box::new(record)].into(), group: None };
            let World { env, hosts, truth, puts, .. } = &mut world;
            puts.on_put(env, hosts, truth, (0, 1, 0, Seq(1)), &batch);
            let mut clock = PartitionClock::new();
            clock.add(old);
            puts.on_recovered(
                truth,
                (0, 2),
                &Corruption::default(),
                &BTreeMap::from([(partition, clock)]),
            );
            assert_eq!(world.truth.history.violations().len(), expected, "{is_on_disk}");
        }
    }
}
