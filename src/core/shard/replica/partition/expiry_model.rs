//! Every short history of expiries and siblings on three replicas, against a model of the right
//! result. `laws.rs` checks only that replicas agree.
//!
//! The model has no dots, contexts or origins. It keeps every operation, and derives what a replica
//! shows from the operations that have reached it:
//!
//! 1. A value is gone, with all its expiry times, once an operation has removed it.
//! 2. A change of expiry replaces the times that it has seen. Of concurrent times the latest holds.
//! 3. Unless siblings are kept, a value also ends with a newer one that was written blindly.

use std::collections::HashSet;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use bytes::Bytes;

use super::*;
use crate::api::Expiry;
use crate::causality::{NodeTag, Overwrite, lasts_until_ms};
use crate::hash::BucketId;
use crate::time::Hlc;
use Step::{Delete, Expire, Purge, Set, SetKeepingTtl, Sibling, Sync, Wait};

/// A history begins at time 0, and may go on to `SOON`.
const SOON: u64 = 10;
const LATER: u64 = 20;
const NEVER: u64 = u64::MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Set(u64),
    SetKeepingTtl,
    /// A write with an empty context.
    Sibling(u64),
    Expire(u64),
    Delete,
    Purge,
    Wait,
    /// The replica merges the key of the one at this distance in the ring of three.
    Sync(usize),
}

/// A set of operations, or of the values that they first wrote, with a bit for each index.
type Bits = u32;

#[derive(Clone, Copy, Debug, Default, Hash)]
struct Operation {
    /// The bit of the value that it stores, or 0. A higher one is newer.
    value: Bits,
    until_ms: u64,
    ends_losers: bool,
    removed_values: Bits,
    replaced_operations: Bits,
}

#[derive(Clone, Debug, Default, Hash)]
struct Model {
    operations: Vec<Operation>,
    known: [Bits; 3],
    keeps_siblings: bool,
    now_ms: u64,
}

impl Model {
    /// The operations in force at a replica, each as its bit, its value and its end.
    fn current(&self, index: usize) -> Vec<(Bits, Bits, u64)> {
        let all = (0..).map(|number| 1 << number).zip(&self.operations);
        let mut known: Vec<(Bits, &Operation)> =
            all.filter(|(bit, _)| self.known[index] & bit != 0).collect();
        let removed = known.iter().fold(0, |bits, (_, it)| bits | it.removed_values);
        let replaced = known.iter().fold(0, |bits, (_, it)| bits | it.replaced_operations);
        known.retain(|(bit, it)| it.value & !removed != 0 && bit & replaced == 0);
        let end_ms = |own: &Operation| {
            let newer = known.iter().filter(|(_, it)| it.ends_losers && it.value > own.value);
            newer.map(|(_, it)| it.until_ms).fold(own.until_ms, u64::min)
        };
        known.iter().map(|&(bit, it)| (bit, it.value, end_ms(it))).collect()
    }

    /// The values that a replica shows, the winner first, each with its end.
    fn shown(&self, index: usize, at_ms: u64) -> Vec<(Bits, u64)> {
        let mut shown: Vec<_> = self.current(index).iter().map(|it| (it.1, it.2)).collect();
        shown.retain(|&(_, end_ms)| at_ms < end_ms);
        shown.sort_unstable();
        shown.reverse();
        shown.dedup_by_key(|(value, _)| *value);
        shown
    }

    /// `None` if the step would do nothing, or the same as another.
    fn run(&mut self, index: usize, step: Step) -> Option<()> {
        let (bit, current) = (1 << self.operations.len(), self.current(index));
        let (shown, ends_losers) = (self.shown(index, self.now_ms), !self.keeps_siblings);
        let held = current.iter().fold(0, |bits, it| bits | it.1);
        let removal = Operation { removed_values: held, ..Operation::default() };
        let set = |until_ms| Operation { value: bit, until_ms, ends_losers, ..removal };
        let operation = match step {
            Wait => return (std::mem::replace(&mut self.now_ms, SOON) == 0).then_some(()),
            Sync(distance) => {
                let news = self.known[(index + distance) % 3] & !self.known[index];
                self.known[index] |= news;
                return (news != 0).then_some(());
            }
            Set(at_ms) | Sibling(at_ms) | Expire(at_ms) if at_ms <= self.now_ms => return None,
            Set(at_ms) => set(at_ms),
            SetKeepingTtl => set(shown.first()?.1),
            Sibling(at_ms) => Operation { ends_losers: false, removed_values: 0, ..set(at_ms) },
            Delete => (held != 0).then_some(removal)?,
            Expire(until_ms) => {
                let value = shown.first()?.0;
                let removed_values = if self.keeps_siblings { 0 } else { held & (value - 1) };
                let times = current.iter().filter(|it| it.1 == value);
                let replaced_operations = times.map(|it| it.0).sum();
                Operation { value, until_ms, ends_losers, removed_values, replaced_operations }
            }
            Purge => {
                let ended = current.iter().filter(|it| it.2 <= self.now_ms);
                let replaced_operations = ended.map(|it| it.0).reduce(|one, other| one | other)?;
                let removed_values = shown.iter().fold(held, |bits, it| bits & !it.0);
                Operation { removed_values, replaced_operations, ..removal }
            }
        };
        self.operations.push(operation);
        self.known[index] |= bit;
        Some(())
    }
}

#[derive(Clone, Debug, Default)]
struct Cluster {
    model: Model,
    clocks: [PartitionClock; 3],
    stored: [Object; 3],
    history: Vec<(usize, Step)>,
}

fn key() -> Key {
    Key { token: Token(0), bucket: BucketId::default(), bytes: Bytes::new(), mark: 0 }
}

fn actor(index: usize) -> Actor {
    Actor::new(NodeTag([1, 2, 3][index]), 1)
}

impl Cluster {
    /// Runs a step in the model and at a real replica, and compares what they show.
    fn after(&self, index: usize, step: Step) -> Option<Self> {
        let mut model = self.model.clone();
        model.run(index, step)?;
        let clock = self.clocks[index].clone();
        let mut replica = Partition::new(PartitionId(0), clock, State::Ready, DotLog::default());
        replica.open(Some(actor(index)));
        let mut next = Self { model, ..self.clone() };
        if let Some(record) = self.record(&mut replica, index, step) {
            (next.clocks[index], next.stored[index]) = (replica.clock, record.object);
        }
        next.history.push((index, step));
        next.check(index);
        Some(next)
    }

    fn record(&self, replica: &mut Partition, index: usize, step: Step) -> Option<Record> {
        let (stored, now_ms) = (self.stored[index].clone(), self.model.now_ms);
        let value: Bits = 1 << self.model.operations.len();
        let payload = Bytes::copy_from_slice(&value.to_le_bytes());
        let mut write = Write::new(key(), Some(payload), Expiry::Never, Hlc(value.into()));
        (write.overwrite, write.keeps_losers) = (Overwrite::AllValues, self.model.keeps_siblings);
        if let Set(at_ms) | Sibling(at_ms) | Expire(at_ms) = step
            && at_ms != NEVER
        {
            write.expiry = Expiry::At(at_ms);
        }
        match step {
            Wait => return None,
            Purge => return replica.purged(key(), &stored, &Horizon::at(now_ms)),
            Sync(distance) => {
                return replica.absorb(Some(stored), self.item((index + distance) % 3), false);
            }
            Set(_) => {}
            SetKeepingTtl => write.expiry = Expiry::Kept,
            Sibling(_) => {
                (write.seen, write.keeps_losers) = (Seen::Upto(VersionVector::new()), true);
            }
            Expire(_) => write.renew(&stored, stored.live_winner(now_ms)?, now_ms),
            Delete => write.value = None,
        }
        let effect = replica.mint(stored, write, now_ms).effect;
        let WriteEffect::Change(record) = effect else { panic!("no write is a retry") };
        Some(*record)
    }

    /// The key of a replica, with all its events.
    fn item(&self, index: usize) -> ReplicaItem {
        let clock = &self.clocks[index];
        let events = |actor| (1..=clock.highest_of(actor)).map(move |seq| Dot { actor, seq });
        let dots = (0..3).map(actor).flat_map(events).collect();
        ReplicaItem {
            dots,
            ..ReplicaItem::of_state(key(), fill(self.stored[index].clone(), clock))
        }
    }

    fn check(&self, index: usize) {
        let (stored, case) = (&self.stored[index], (self.model.keeps_siblings, &self.history));
        let modelled = |entry: &Entry| {
            let value = Bits::from_le_bytes(*entry.payload.first_chunk().unwrap());
            (value, lasts_until_ms(entry.expiry_ms))
        };
        for at_ms in [0, SOON, LATER].into_iter().filter(|&at_ms| at_ms >= self.model.now_ms) {
            let shown: Vec<_> = stored.unexpired(at_ms).siblings().iter().map(modelled).collect();
            assert_eq!(shown, self.model.shown(index, at_ms), "at {at_ms} after {case:?}");
            assert_eq!(stored.live_winner(at_ms).map(modelled), shown.first().copied(), "{case:?}");
        }
    }

    /// Checks the replicas while they exchange everything, in both directions of the ring.
    fn check_healing(&self) {
        for (order, distance) in [([1, 0, 2], 1), ([0, 1, 2], 2)] {
            let mut healed = self.clone();
            for index in order {
                healed = healed.after(index, Sync(distance)).unwrap_or(healed);
            }
        }
    }
}

/// Checks every state that four of these steps reach, or five in a full run, after all replicas
/// have the writes of `start`.
fn check_histories(keeps_siblings: bool, start: &[Step], steps: &[Step]) {
    let model = Model { keeps_siblings, ..Model::default() };
    let mut first = Cluster { model, ..Cluster::default() };
    for (index, step) in start.iter().map(|&step| (0, step)).chain([(1, Sync(2)), (2, Sync(1))]) {
        first = first.after(index, step).unwrap();
    }
    let (mut seen, mut states) = (HashSet::new(), vec![first]);
    let hasher = BuildHasherDefault::<DefaultHasher>::default();
    for length in 0..if crate::fuzz::is_full() { 5 } else { 4 } {
        // The replicas differ only in the order of their dots, so the middle one begins.
        let replicas = if length == 0 { 1..2 } else { 0..3 };
        for state in std::mem::take(&mut states) {
            for &step in steps.iter().chain(&[Sync(1), Sync(2)]) {
                for next in replicas.clone().filter_map(|index| state.after(index, step)) {
                    if seen.insert(hasher.hash_one((&next.model, &next.stored))) {
                        next.check_healing();
                        states.push(next);
                    }
                }
            }
        }
    }
    assert!(seen.len() > 500, "{} states", seen.len());
}

#[test]
fn concurrent_changes_of_expiry_leave_one_value_with_the_latest_time() {
    check_histories(false, &[Set(LATER)], &[Expire(SOON), Expire(NEVER), SetKeepingTtl]);
}

#[test]
fn a_change_of_expiry_beside_an_expired_sibling_neither_revives_nor_loses_a_value() {
    for keeps_siblings in [false, true] {
        let steps = [Expire(LATER), Delete, Wait, Purge];
        check_histories(keeps_siblings, &[Set(NEVER), Sibling(SOON)], &steps);
    }
}

#[test]
fn losers_end_with_a_blind_write_and_outlive_one_with_a_context() {
    let steps = [Set(NEVER), Set(SOON), Sibling(SOON), Expire(LATER), Wait, Purge];
    check_histories(false, &[Set(SOON)], &steps);
}

#[test]
fn kept_siblings_expire_one_by_one() {
    let steps = [Sibling(NEVER), Expire(SOON), Expire(LATER), Wait, Purge];
    check_histories(true, &[Set(LATER)], &steps);
}
