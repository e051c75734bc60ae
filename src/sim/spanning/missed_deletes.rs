//! Whether a `DEL` at `one` and a transaction ran without knowing of each other.
//!
//! The transaction's value then stays, although no serial order explains that. The replicas cannot
//! tell it from a write that began after the delete, and such a write must not be lost. The verdict
//! rests on the order in which each replica stores records, and never on the delete's own markers.

use std::collections::{BTreeMap, BTreeSet};

use peerage_core::api::Cause;
use peerage_core::causality::ActorExt;
use peerage_core::hash::{Key, PartitionId};
use peerage_core::shard::{Record, ShownRound};

use crate::world::Place;

/// What the replicas of one key have stored.
#[derive(Debug)]
pub(super) struct Witness {
    key: Key,
    partition: PartitionId,
    /// Whether the key is absent, for each replica.
    is_absent: BTreeMap<Place, bool>,
    /// The rounds in the votes, intents and values that were stored before the delete.
    known: BTreeSet<(Place, ShownRound)>,
    deleter: Option<Place>,
    /// The round of the transaction's value, once a replica has applied it.
    round: Option<ShownRound>,
    /// Whether a majority had the delete when the home committed, so that the resolve has read it.
    was_deleted_at_commit: bool,
}

impl Witness {
    pub(super) fn of(first: &Record) -> Self {
        Self {
            key: first.key.clone(),
            partition: first.partition,
            is_absent: BTreeMap::new(),
            known: BTreeSet::new(),
            deleter: None,
            round: None,
            was_deleted_at_commit: false,
        }
    }

    /// Sees a record of any key.
    pub(super) fn on_put(&mut self, place: Place, record: &Record) {
        if record.partition == self.partition && self.deleter.is_none() {
            let rounds = ShownRound::stored_in(record, &self.key);
            self.known.extend(rounds.into_iter().map(|round| (place, round)));
        }
        if record.key != self.key {
            return;
        }
        let is_absent = record.object.entries.is_empty();
        self.is_absent.insert(place, is_absent);
        self.round = self.round.or_else(|| ShownRound::stored_in(record, &self.key).pop());
        let is_plain = record.dots.iter().any(|dot| !dot.actor.is_log());
        if is_absent && is_plain && record.cause == Cause::Led {
            self.deleter.get_or_insert(place);
        }
    }

    /// The first replica of the transaction's `home` has applied the commit.
    pub(super) fn on_commit(&mut self, home: PartitionId) {
        let deleted = self.is_absent.values().filter(|&&it| it).count();
        self.was_deleted_at_commit =
            home != self.partition && self.round.is_none() && 2 * deleted > self.is_absent.len();
    }

    pub(super) fn missed_each_other(&self) -> bool {
        self.deleter.zip(self.round).is_some_and(|it| !self.known.contains(&it))
            && !self.was_deleted_at_commit
    }
}

#[cfg(test)]
mod tests {
    use peerage_core::causality::{Actor, Dot, Dots, Entry, Object};
    use peerage_core::time::Hlc;

    use super::*;

    fn record(actor: Actor, rid: Option<u64>, cause: Cause) -> Record {
        let dot = Dot { actor, seq: 1 };
        let entry = rid.map(|rid| Entry { rid, ..Entry::register(dot, Hlc(1), "v".into()) });
        Record {
            key: Key::plain("k"),
            partition: PartitionId(0),
            object: Object { entries: Vec::from_iter(entry), ..Object::default() },
            dots: Dots::from([dot]),
            removed: Dots::new(),
            stamp: None,
            cause,
        }
    }

    /// Each step ends in the number of its replica, or of the home partition.
    fn is_excused(steps: &str) -> bool {
        let (node, log) = (Actor(u64::MAX), Actor(1));
        let first = record(node, Some(0), Cause::Write);
        let mut witness = Witness::of(&first);
        (0..3).for_each(|place| witness.on_put(place, &first));
        for (step, number) in steps.split(", ").map(|it| it.split_once(' ').unwrap()) {
            let place = number.parse().unwrap();
            match step {
                "delete" => witness.on_put(place, &record(node, None, Cause::Led)),
                "replicate" => witness.on_put(place, &record(node, None, Cause::Write)),
                "apply" => witness.on_put(place, &record(log, Some(7), Cause::Write)),
                _ => witness.on_commit(PartitionId(number.parse().unwrap())),
            }
        }
        witness.missed_each_other()
    }

    #[test]
    fn a_value_may_stay_only_if_neither_side_knew_of_the_other() {
        assert!(is_excused("commit 1, apply 0, apply 1, delete 2, apply 2"));
        assert!(is_excused("delete 2, commit 1, replicate 1, apply 0, apply 2"));
        assert!(is_excused("delete 2, replicate 1, commit 0, apply 0"));
        assert!(!is_excused("delete 2, replicate 1, commit 1, apply 0"));
        assert!(!is_excused("commit 1, apply 2, delete 2, apply 0"));
        assert!(!is_excused("commit 1, apply 0"));
    }
}
