//! Whether a `DEL` at `one` and a transaction ran without knowing of each other.
//!
//! The transaction's value then stays, although no serial order explains that. The replicas cannot
//! tell it from a write that began after the delete, and such a write must not be lost. The verdict
//! uses each replica's messages and records, and never the rounds that the delete itself names.

use std::collections::BTreeMap;

use peerage_core::api::Cause;
use peerage_core::hash::{Key, PartitionId};
use peerage_core::shard::{Record, ShownRound};

use crate::machines::process::rounds::Contact;
use crate::scenario::Place;

/// When a replica first met a round, and whether it could have told the leader of the delete.
#[derive(Debug)]
struct FirstContact {
    at_us: u64,
    had_delete: bool,
}

/// What the replicas of one key have heard and stored.
#[derive(Debug)]
pub(super) struct Witness {
    key: Key,
    partition: PartitionId,
    /// Whether the key is absent, for each replica.
    is_absent: BTreeMap<Place, bool>,
    contacts: BTreeMap<(Place, ShownRound), FirstContact>,
    /// The replica that led the delete, and the time of that turn.
    deleter: Option<(Place, u64)>,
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
            contacts: BTreeMap::new(),
            deleter: None,
            round: None,
            was_deleted_at_commit: false,
        }
    }

    pub(super) fn on_contact(&mut self, place: Place, mut contact: Contact, at_us: u64) {
        // The read and the entry of a round count alike.
        contact.round.has_entry = true;
        // A leader has read its own copy some time before it sends.
        let had_delete = !contact.is_sent && self.is_absent.get(&place) == Some(&true);
        self.contacts.entry((place, contact.round)).or_insert(FirstContact { at_us, had_delete });
    }

    /// Sees a record of any key.
    pub(super) fn on_put(&mut self, place: Place, record: &Record, now_us: u64) {
        if record.partition == self.partition {
            for round in ShownRound::stored_in(record, &self.key) {
                self.on_contact(place, Contact { round, is_sent: false }, now_us);
            }
        }
        if record.key != self.key {
            return;
        }
        let is_absent = record.object.entries.is_empty();
        self.is_absent.insert(place, is_absent);
        self.round = self.round.or_else(|| ShownRound::stored_in(record, &self.key).pop());
        let is_plain = record.dots.iter().any(|dot| !dot.actor.is_log());
        if is_absent && is_plain && record.cause == Cause::Led {
            self.deleter.get_or_insert((place, now_us));
        }
    }

    /// The first replica of the transaction's `home` has applied the commit.
    pub(super) fn on_commit(&mut self, home: PartitionId) {
        let deleted = self.is_absent.values().filter(|&&it| it).count();
        self.was_deleted_at_commit =
            home != self.partition && self.round.is_none() && 2 * deleted > self.is_absent.len();
    }

    pub(super) fn missed_each_other(&self) -> bool {
        let Some(((deleter, deleted_us), round)) = self.deleter.zip(self.round) else {
            return false;
        };
        let informed = self.contacts.iter().filter(|((_, of), it)| *of == round && it.had_delete);
        self.contacts.get(&(deleter, round)).is_none_or(|it| it.at_us >= deleted_us)
            && 2 * informed.count() < self.is_absent.len()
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
        (0..3).for_each(|place| witness.on_put(place, &first, 0));
        let value = record(log, Some(7), Cause::Write);
        let round = ShownRound::stored_in(&value, &value.key)[0];
        for (now_us, step) in (1..).zip(steps.split(", ")) {
            let (step, number) = step.split_once(' ').unwrap();
            let place = number.parse().unwrap();
            match step {
                "delete" => witness.on_put(place, &record(node, None, Cause::Led), now_us),
                "replicate" => witness.on_put(place, &record(node, None, Cause::Write), now_us),
                "apply" => witness.on_put(place, &value, now_us),
                "hear" => witness.on_contact(place, Contact { round, is_sent: false }, now_us),
                _ => witness.on_commit(PartitionId(number.parse().unwrap())),
            }
        }
        witness.missed_each_other()
    }

    #[test]
    fn a_value_may_stay_only_if_neither_side_knew_of_the_other() {
        assert!(is_excused("commit 1, apply 0, apply 1, delete 2, apply 2"));
        assert!(is_excused("delete 2, commit 1, replicate 1, apply 0, apply 2"));
        assert!(is_excused("hear 1, delete 2, replicate 1, hear 2, commit 0, apply 0"));
        assert!(!is_excused("delete 2, replicate 1, hear 1, hear 2, commit 0, apply 0"));
        assert!(!is_excused("hear 2, delete 2, commit 0, apply 0"));
        assert!(!is_excused("delete 2, replicate 1, commit 1, apply 0"));
        assert!(!is_excused("commit 1, apply 2, delete 2, apply 0"));
        assert!(!is_excused("commit 1, apply 0"));
    }
}
