//! Hinted handoff oracle, invariant H1: a hint is deleted only once all home replicas have it.
//! The history judges deferred writes, of which it learns here.

use std::collections::BTreeMap;

use peerage_core::causality::Dot;
use peerage_core::hash::Key;
use peerage_core::shard::message::ReplicaItem;
use peerage_core::shard::{HINT_BUCKET, Record, deferred, hinted};

use super::history::Held;
use super::{GroundTruth, WriteId};
use crate::machines::Hosts;
use crate::scenario::Place;
use crate::trace::reasons::LOST_HINT;

/// The latest contents of each hint, by node and hint key.
#[derive(Debug, Default)]
pub(crate) struct Hints {
    items: BTreeMap<(Place, Key), ReplicaItem>,
    /// The deferred writes that each hint has held. A crash may bring back earlier contents.
    deferred: BTreeMap<(Place, Key), Vec<WriteId>>,
}

impl Hints {
    /// Drops the hints of a node whose disk is gone.
    pub(crate) fn forget(&mut self, place: Place) {
        self.items.retain(|(other, _), _| *other != place);
        self.deferred.retain(|(other, _), _| *other != place);
    }

    /// Tracks a put of deferred writes, and returns them.
    pub(super) fn on_deferred(
        &mut self,
        truth: &mut GroundTruth,
        place: Place,
        record: &Record,
    ) -> Vec<WriteId> {
        let Some((key, writes)) = deferred(record) else { return Vec::new() };
        let held = writes.into_iter().filter_map(|write| {
            let id = *truth.values.get(&(key.clone(), write.value.clone()))?;
            let expiry_ms = write.deferral.expiry_ms;
            Some(Held { id, request: write.id, value: write.value, expiry_ms })
        });
        let held: Vec<Held> = held.collect();
        let before = self.deferred.entry((place, record.key.clone())).or_default();
        truth.history.deferred(place, &key, before, &held);
        let ids: Vec<WriteId> = held.iter().map(|it| it.id).collect();
        before.retain(|id| !ids.contains(id));
        before.extend(&ids);
        ids
    }

    /// Tracks a put of a hint, and checks its deletion.
    pub(super) fn on_put(
        &mut self,
        truth: &mut GroundTruth,
        hosts: &Hosts,
        place: Place,
        record: &Record,
    ) {
        if record.key.bucket != HINT_BUCKET {
            return;
        }
        let name = (place, record.key.clone());
        if let Some(item) = hinted(record) {
            self.items.insert(name, item);
            return;
        }
        let layout = hosts[place].layout();
        let (Some(item), Some(layout)) = (self.items.remove(&name), layout) else { return };
        let replica_set =
            layout.replica_set(record.partition).iter().filter(|&&node| !layout.is_given_up(node));
        let members: Vec<Place> =
            replica_set.filter_map(|node| hosts.places.get(node).copied()).collect();
        // Events that never reached the disk were lost in a crash, and nothing depends on them.
        let events = item.object.dots().chain(item.dots.iter().copied());
        let was_kept = |&dot: &Dot| truth.ledger.has_kept_as(place, &item.key, &record.key, dot);
        let kept: Vec<Dot> = events.filter(was_kept).collect();
        let lacks = |&(member, dot): &(Place, Dot)| {
            let descendants = truth.history.descendants(record.partition, &item.key, dot);
            let events = descendants.iter().chain([&dot]).map(|&dot| (record.partition, dot));
            // The keys of the log have no causal history that would name descendants.
            let is_covered = truth.ordered.is_ordered(&item.key)
                && truth.ledger.has_covered(member, &item.key, dot);
            if is_covered || events.clone().any(|event| truth.has_stored(member, event)) {
                return false;
            }
            let cause = truth.history.loss_among(events);
            !truth.history.excuse(LOST_HINT, &item.key, cause)
        };
        let mut all = members.iter().flat_map(|&member| kept.iter().map(move |&dot| (member, dot)));
        if let Some((member, dot)) = all.find(lacks) {
            let text = format!(
                "n{} dropped the hint for {dot}, which n{} has not stored",
                place + 1,
                member + 1
            );
            truth.history.violate("H1 hints are kept until delivered", &item.key, text);
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use peerage_core::causality::{Actor, Dots, Object};

    use super::*;
    use crate::scenario::Scenario;
    use crate::scenario::options::Options;
    use crate::world::World;

    /// A hint whose context covers two events of `k` and which lists `named` as its dots.
    fn item(named: &[Dot]) -> ReplicaItem {
        let ctx = dots().into_iter().collect();
        let object = Object { ctx, ..Object::default() };
        ReplicaItem { key: Key::plain("k"), object, dots: named.to_vec(), stamp: None }
    }

    fn dots() -> [Dot; 2] {
        [1, 2].map(|seq| Dot { actor: Actor(7), seq })
    }

    /// Whether it is a violation for n1 to delete an in-memory hint of two events, if its disk has
    /// held the events `named` under the hint key `name`.
    fn complains(name: &'static [u8], named: &[Dot]) -> bool {
        let mut world = World::new(Scenario::of("hints", Options::calm(3)), false);
        world.run_until(4_000_000);
        let hint = |name| Key::new(HINT_BUCKET, Bytes::from_static(name));
        world.truth.ledger.keep(0, &hint(name), &item(named));
        world.puts.hints.items.insert((0, hint(b"one")), item(&dots()));
        let gone = Record {
            key: hint(b"one"),
            partition: world.truth.partition(&Key::plain("k")),
            object: Object::default(),
            dots: Dots::new(),
            removed: Dots::new(),
            stamp: None,
            cause: peerage_core::api::Cause::Unsaid,
        };
        world.puts.hints.on_put(&mut world.truth, &world.hosts, 0, &gone);
        !world.truth.history.violations().is_empty()
    }

    /// Power loss drops a hint's latest events. Nothing depends on them, even if another hint of
    /// the key holds them or the surviving context covers them.
    #[test]
    fn a_hint_must_deliver_only_the_events_in_its_own_records() {
        assert!(complains(b"one", &dots()));
        assert!(!complains(b"other", &dots()));
        assert!(!complains(b"one", &[]));
    }
}
