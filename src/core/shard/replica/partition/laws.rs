//! Histories of one key on three replicas: every short one, and random long ones.
//!
//! In each state, `merge` must be commutative, associative and idempotent on the replicas' objects.
//! Anti-entropy, which looks only at clocks, must then end and leave them equal.

use std::collections::HashSet;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use bytes::Bytes;
use rand::seq::IndexedRandom as _;

use super::*;
use crate::api::{Attempt, Expiry, RequestId};
use crate::causality::{
    EXPIRY_TAG, NodeTag, Overwrite, PART_TAG_MIN, RoundId, fill_from_siblings, merge,
};
use crate::shard::replica::requests::WriteIdentity;
use crate::time::Hlc;
use Step::{
    Add, Decide, Delete, DeleteRound, Extend, Purge, Remove, Renew, Repair, Retry, Set, Sync,
};

/// All writes happen at time 0, and all purges between these two expiries.
const SOON_MS: u64 = 10;
const PURGE_MS: u64 = 20;
const LATER_MS: u64 = 30;

const RETRIES: &[Step] = &[Retry(0), Set(0), Delete, Repair(1), Repair(2)];
const TWO_REQUESTS: &[Step] = &[Retry(0), Retry(1), Delete];
const RENEWALS: &[Step] = &[Retry(0), Renew(SOON_MS), Renew(LATER_MS), Delete, Purge];
const EXPIRIES: &[Step] = &[Set(0), Set(SOON_MS), Renew(LATER_MS), Purge];
const PARTS: &[Step] = &[Add, Remove, Extend(SOON_MS), Extend(LATER_MS), Purge];
const ROUNDS: &[Step] = &[Decide, DeleteRound, Set(SOON_MS), Purge];
const SYNCS: &[Step] = &[Sync(1), Sync(2)];

/// What one replica does. Another is named by its distance in the ring of three.
#[derive(Clone, Copy, Debug)]
enum Step {
    Set(u64),
    /// An attempt of the request with this number.
    Retry(usize),
    Delete,
    Renew(u64),
    Purge,
    /// The replica applies the one entry of the log, or deletes the key and the round of that
    /// entry.
    Decide,
    DeleteRound,
    /// The writes of a convergent set.
    Add,
    Remove,
    Extend(u64),
    /// The replica gets the events that it lacks from another replica.
    Sync(usize),
    /// A coordinator has read it and another replica, and repairs it.
    Repair(usize),
}

#[derive(Clone, Debug, Default)]
struct Cluster {
    clocks: [PartitionClock; 3],
    stored: [Object; 3],
    was_attempted: [bool; 2],
    writes: u64,
    history: Vec<(usize, Step)>,
}

fn key() -> Key {
    Key { token: Token(0), bucket: BucketId::default(), bytes: Bytes::new(), mark: 0 }
}

fn actor(index: usize) -> Actor {
    Actor::new(NodeTag([1, 2, 3][index]), 1)
}

impl Cluster {
    fn object(&self, index: usize) -> Object {
        fill(self.stored[index].clone(), &self.clocks[index])
    }

    /// Returns whether the step has stored anything.
    fn run(&mut self, index: usize, step: Step) -> bool {
        let clock = self.clocks[index].clone();
        let mut replica = Partition::new(PartitionId(0), clock, State::Ready, DotLog::default());
        replica.dot_log.others = 1;
        replica.open(Some(actor(index)));
        let Some(record) = self.record(&mut replica, index, step) else { return false };
        (self.clocks[index], self.stored[index]) = (replica.clock, record.object);
        self.history.push((index, step));
        true
    }

    fn record(&mut self, replica: &mut Partition, index: usize, step: Step) -> Option<Record> {
        let (stored, round) = (self.stored[index].clone(), RoundId::new([1; 3], 1));
        let item = match step {
            Purge => return replica.purged(key(), &stored, &Horizon::at(PURGE_MS)),
            Add | Remove | Extend(_) => return edit_parts(replica, &stored, step),
            Set(_) | Retry(_) | Delete | Renew(_) => {
                let write = self.write(&stored, step)?;
                return mint(replica, stored, write);
            }
            Decide => {
                let mut object = Object::of_event(Dot { actor: Actor::of_log(1), seq: 1 });
                object.entries[0].set_round(round);
                ReplicaItem::of_state(key(), fill_from_siblings(object))
            }
            DeleteRound => {
                let mut marked = stored;
                marked.ctx.raise_to(round.pending_marker());
                return mint(replica, marked, Write::new(key(), None, Expiry::Never, Hlc(0)));
            }
            Sync(distance) => {
                let other = (index + distance) % 3;
                let (ours, theirs) = (&self.clocks[index], &self.clocks[other]);
                let events =
                    |actor| (1..=theirs.highest_of(actor)).map(move |seq| Dot { actor, seq });
                let is_missing = |dot: &Dot| theirs.contains(*dot) && !ours.contains(*dot);
                let dots: Vec<Dot> = (0..3)
                    .map(actor)
                    .chain([Actor::of_log(1)])
                    .flat_map(events)
                    .filter(is_missing)
                    .collect();
                dots.first()?;
                ReplicaItem { dots, ..ReplicaItem::of_state(key(), self.object(other)) }
            }
            Repair(distance) => {
                let other = self.object((index + distance) % 3);
                ReplicaItem::of_state(key(), reconcile(&self.object(index), &other))
            }
        };
        replica.absorb(Some(stored), item, false)
    }

    fn write(&mut self, stored: &Object, step: Step) -> Option<Write> {
        self.writes += 1;
        let mut write = Write::new(key(), None, Expiry::Never, Hlc(self.writes));
        write.overwrite = Overwrite::AllValues;
        if let Set(at_ms @ 1..) | Renew(at_ms) = step {
            write.expiry = Expiry::At(at_ms);
        }
        if let Set(_) = step {
            (write.value, write.rid) = (Some(Bytes::from_static(b"set")), 100 + self.writes);
        } else if let Retry(request) = step {
            (write.value, write.rid) = (Some(Bytes::from_static(b"retried")), [1, 2][request]);
            let id = RequestId(write.rid.into());
            write.identity = Some(WriteIdentity { id, fingerprint: 1, in_logged_batch: false });
            if std::mem::replace(&mut self.was_attempted[request], true) {
                write.attempt = Attempt::Again;
            }
        } else if let (Renew(_), winner) = (step, stored.live_winner(0)?) {
            write.renew(stored, winner, 0);
        }
        Some(write)
    }

    fn check(&self) {
        self.check_laws([0, 1, 2].map(|index| self.object(index)).each_ref());
        self.clone().check_convergence([0, 1, 2], [Sync(1), Sync(2), Purge]);
        self.clone().check_convergence([2, 1, 0], [Purge, Sync(2), Sync(1)]);
    }

    fn check_laws(&self, [a, b, c]: [&Object; 3]) {
        let (all, history) = (merge(a, &merge(b, c)), &self.history);
        for [a, b, c] in [[a, b, c], [b, c, a], [c, a, b]] {
            let both = merge(a, b);
            assert_eq!(merge(a, a), *a, "not idempotent: {history:?}");
            assert_eq!(merge(b, a), both, "not commutative: {history:?}");
            assert_eq!(merge(&both, c), all, "not associative: {history:?}");
            assert_eq!(reconcile(a, b), reconcile(b, a), "not commutative: {history:?}");
        }
    }

    fn check_convergence(mut self, replicas: [usize; 3], steps: [Step; 3]) {
        let round = replicas.map(|index| steps.map(|step| (index, step)));
        let is_quiet = (0..10).any(|_| {
            round.as_flattened().iter().filter(|&&(index, step)| self.run(index, step)).count() == 0
        });
        let [a, b, c] = self.stored.each_ref().map(|object| object.values().collect::<Vec<_>>());
        assert!(is_quiet && a == b && b == c, "no convergence: {self:?}");
    }

    fn fingerprint(&self) -> u64 {
        let clocks = self.clocks.each_ref().map(PartitionClock::digest);
        BuildHasherDefault::<DefaultHasher>::default().hash_one((
            clocks,
            &self.stored,
            self.was_attempted,
        ))
    }
}

fn mint(replica: &mut Partition, stored: Object, write: Write) -> Option<Record> {
    match replica.mint(stored, write, 0).effect {
        WriteEffect::Change(record) => Some(*record),
        WriteEffect::Nothing(_, marked) => marked.map(|record| *record),
    }
}

fn edit_parts(replica: &mut Partition, stored: &Object, step: Step) -> Option<Record> {
    let record = replica.rewrite(key(), stored, |entries, next_dot| {
        let mut part = |tag, expiry_ms| Entry {
            expiry_ms,
            tag,
            ..Entry::register(next_dot(), Hlc(1), Bytes::new())
        };
        match (step, entries.iter().position(|entry| !entry.is_metadata())) {
            (Add, _) => entries.push(part(PART_TAG_MIN, stored.joint_expiry_ms())),
            (_, None) => return false,
            (Extend(at_ms), _) => {
                entries.retain(|entry| entry.tag != EXPIRY_TAG);
                entries.push(part(EXPIRY_TAG, at_ms));
            }
            (_, Some(member)) => drop(entries.remove(member)),
        }
        entries.sort_by_key(|entry| entry.dot);
        true
    });
    record.map(|record| *record)
}

/// Checks every state that five of these steps reach, or six in a full run.
fn check_short_histories(steps: &[Step]) {
    let (mut seen, mut states) = (HashSet::new(), vec![Cluster::default()]);
    for length in 0..if crate::fuzz::is_full() { 6 } else { 5 } {
        // It does not matter which replica begins.
        let replicas = 0..if length == 0 { 1 } else { 3 };
        for state in std::mem::take(&mut states) {
            for index in replicas.clone() {
                for &step in steps.iter().chain(SYNCS) {
                    let mut next = state.clone();
                    if next.run(index, step) && seen.insert(next.fingerprint()) {
                        next.check();
                        states.push(next);
                    }
                }
            }
        }
    }
    eprintln!("{} states", seen.len());
    assert!(seen.len() > 1_000);
}

#[test]
fn every_short_history_with_retries_is_lawful() {
    check_short_histories(RETRIES);
    check_short_histories(TWO_REQUESTS);
}

#[test]
fn every_short_history_with_renewals_is_lawful() {
    check_short_histories(RENEWALS);
}

#[test]
fn every_short_history_with_expiries_is_lawful() {
    check_short_histories(EXPIRIES);
}

#[test]
fn every_short_history_of_a_convergent_value_is_lawful() {
    check_short_histories(PARTS);
}

#[test]
fn every_short_history_with_an_open_round_is_lawful() {
    check_short_histories(ROUNDS);
}

fn check_long_histories(steps: &[Step]) {
    let (mut random, rounds) = crate::fuzz::start(150, 20_000);
    for _ in 0..rounds {
        let (mut cluster, mut past) = (Cluster::default(), Vec::new());
        for _ in 0..60 {
            let index = *[0, 1, 2].choose(&mut random).unwrap();
            if cluster.run(index, *steps.choose(&mut random).unwrap()) {
                cluster.check();
                // A message may carry any earlier object.
                past.push(cluster.object(index));
                cluster.check_laws([(); 3].map(|()| past.choose(&mut random).unwrap()));
            }
        }
    }
}

#[test]
fn long_histories_of_registers_are_lawful() {
    check_long_histories(
        &[RETRIES, TWO_REQUESTS, RENEWALS, EXPIRIES, SYNCS, SYNCS, SYNCS].concat(),
    );
}

#[test]
fn long_histories_of_convergent_values_are_lawful() {
    check_long_histories(&[PARTS, SYNCS, &[Repair(1), Repair(2)]].concat());
}
