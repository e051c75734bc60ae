//! Judges transactions by what their clients sent and were told.
//!
//! - M1: no reader sees a part of a transaction, and no part of one is applied alone or twice.
//! - M2: a field or member is there from its acknowledgement until it is removed, and never if it
//!   was refused.
//! - M3: of two transactions that watched the same value of a key, at most one commits.
//! - M4: a healed cluster commits every kind of transaction, so none of this holds vacuously.

use std::collections::{BTreeMap, BTreeSet};

use super::queue::Queue;

pub(super) const ATOMIC: &str = "M1 transactions are atomic";
pub(super) const NOTHING_LOST: &str = "M2 no field is lost";
pub(super) const WATCHED: &str = "M3 WATCH prevents lost updates";
pub(super) const COMMITS: &str = "M4 a healed cluster commits transactions";

/// What the clients share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Collection {
    /// A hash, a set and a counter in one partition, which transactions change together.
    Group(u8),
    /// These two are changed by single commands.
    Hash,
    Set,
}

/// What a client knows about one of its writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// With the time of the acknowledgement.
    Applied(u64),
    Refused,
    Unknown,
}

/// The life of a field or member. Each has a number of its own, and is added once.
#[derive(Clone, Copy, Debug)]
pub(super) struct Member {
    pub(super) collection: Collection,
    pub(super) added: Fate,
    /// When its removal began, and what became of that.
    pub(super) removed: Option<(u64, Fate)>,
}

/// What a read of a collection returned, and when it began and ended.
#[derive(Debug)]
pub(super) struct Snapshot {
    pub(super) collection: Collection,
    pub(super) time_us: (u64, u64),
    pub(super) members: BTreeSet<u64>,
}

#[derive(Debug, Default)]
pub(super) struct Facts {
    last_number: u64,
    pub(super) queue: Queue,
    pub(super) members: BTreeMap<u64, Member>,
    pub(super) snapshots: Vec<Snapshot>,
    /// The transactions across partitions, by their numbers.
    pub(super) batches: BTreeMap<u64, Fate>,
    /// The values that watched increments have committed.
    increments: BTreeSet<u64>,
    found: Vec<(&'static str, String)>,
}

impl Facts {
    /// A number that nothing else has.
    pub(super) fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    pub(super) fn acknowledged(&self) -> usize {
        let fates = self.members.values().map(|it| &it.added).chain(self.batches.values());
        fates.filter(|fate| matches!(fate, Fate::Applied(_))).count() + self.increments.len()
    }

    /// Notes a violation unless the condition holds.
    pub(super) fn expect(
        &mut self,
        holds: bool,
        invariant: &'static str,
        text: impl FnOnce() -> String,
    ) {
        self.found.extend((!holds).then(|| (invariant, text())));
    }

    pub(super) fn on_increment(&mut self, value: u64) {
        let is_new = self.increments.insert(value);
        self.expect(is_new, WATCHED, || format!("two transactions raised the counter to {value}"));
    }

    /// The last read of the watched counter.
    pub(super) fn on_last_count(&mut self, value: u64) {
        let highest = self.increments.last().copied().unwrap_or(0);
        self.expect(value >= highest, WATCHED, || {
            format!("the counter fell from {highest} to {value}")
        });
    }

    /// The last read of a batch: whether each of its writes is there.
    pub(super) fn on_last_batch(&mut self, number: u64, applied: [bool; 3]) {
        let fate = self.batches[&number];
        let holds = match fate {
            Fate::Applied(_) => applied == [true; 3],
            Fate::Refused => applied == [false; 3],
            Fate::Unknown => applied == [true; 3] || applied == [false; 3],
        };
        self.expect(holds, ATOMIC, || {
            format!("batch {number} is {fate:?}, and applied as {applied:?}")
        });
    }

    pub(super) fn violations(&mut self) -> Vec<(&'static str, String)> {
        let lost = self.snapshots.iter().find_map(|snapshot| self.contradiction(snapshot));
        self.found.extend(lost.map(|text| (NOTHING_LOST, text)));
        std::mem::take(&mut self.found)
    }

    pub(super) fn contradiction(
        &self,
        Snapshot { collection, time_us, members }: &Snapshot,
    ) -> Option<String> {
        let is_before = |fate: Fate| matches!(fate, Fate::Applied(at_us) if at_us <= time_us.0);
        let own = self.members.iter().filter(|(_, member)| member.collection == *collection);
        let is_wrong = |(number, member): &(&u64, &Member)| {
            if members.contains(number) {
                member.added == Fate::Refused || member.removed.is_some_and(|it| is_before(it.1))
            } else {
                let may_be_gone = |(at_us, fate)| at_us <= time_us.1 && fate != Fate::Refused;
                is_before(member.added) && !member.removed.is_some_and(may_be_gone)
            }
        };
        let read = format!("a read of {collection:?} in {time_us:?} us");
        if let Some((number, member)) = own.clone().find(is_wrong) {
            let verb = if members.contains(number) { "has" } else { "lacks" };
            return Some(format!("{read} {verb} {number}, which is {member:?}"));
        }
        let known = own.filter(|(number, _)| members.contains(number)).count();
        (known < members.len()).then(|| format!("{read} has members that were never added"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a read from 10 to 20 us may show or lack a member with this life.
    fn allows(added: Fate, removed: Option<(u64, Fate)>) -> [bool; 2] {
        [BTreeSet::from([1]), BTreeSet::new()].map(|members| {
            let (mut facts, collection) = (Facts::default(), Collection::Hash);
            facts.members.insert(1, Member { collection, added, removed });
            facts.snapshots.push(Snapshot { collection, time_us: (10, 20), members });
            facts.violations().is_empty()
        })
    }

    #[test]
    fn a_read_must_reflect_earlier_outcomes() {
        let added = Fate::Applied(1);
        assert_eq!(allows(added, None), [true, false]);
        assert_eq!(allows(Fate::Refused, None), [false, true]);
        assert_eq!(allows(Fate::Unknown, None), [true, true]);
        assert_eq!(allows(Fate::Applied(15), None), [true, true]);
        assert_eq!(allows(added, Some((2, Fate::Applied(3)))), [false, true]);
        assert_eq!(allows(added, Some((2, Fate::Refused))), [true, false]);
        assert_eq!(allows(added, Some((2, Fate::Unknown))), [true, true]);
        assert_eq!(allows(added, Some((21, Fate::Applied(22)))), [true, false]);
    }

    #[test]
    fn a_partial_batch_and_a_lost_update_are_violations() {
        let mut facts = Facts::default();
        facts.batches.insert(1, Fate::Unknown);
        facts.on_last_batch(1, [false; 3]);
        facts.on_increment(1);
        assert_eq!(facts.violations(), []);
        facts.on_last_batch(1, [true, true, false]);
        facts.on_increment(1);
        let invariants: Vec<_> = facts.violations().into_iter().map(|it| it.0).collect();
        assert_eq!(invariants, [ATOMIC, WATCHED]);
    }
}
