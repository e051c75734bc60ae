//! The partition clock: a bitmapped version vector of the dots that one replica has applied.
//!
//! For each actor it stores a base (every event up to this number) and a sparse bitmap of events
//! above it. Invariant I1: every dot in the clock is durably reflected in the keys, by its own
//! version or by one that supersedes it. Only the base may be used to fill an object (rule R3),
//! because the bits above it say nothing about the events in between.

use std::cmp::Ordering;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use super::{Actor, Dot, NodeTag, VersionVector};
use crate::hash::Fingerprint;
use crate::planted::{Bug, planted};
use crate::prefetch;

/// A bitmapped version vector.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionClock(Vec<(Actor, Reach)>);

/// The known events of one actor.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Reach {
    base: u64,
    /// Events above `base`: (number / 64, bits), sorted, no empty words.
    above: Vec<(u64, u64)>,
}

impl PartitionClock {
    /// An empty clock.
    pub const fn new() -> Self {
        Self(Vec::new())
    }

    /// A clock that contains every event up to `bases`.
    pub fn upto(bases: &VersionVector) -> Self {
        let reach = |(actor, base)| (actor, Reach { base, above: Vec::new() });
        Self(bases.iter().map(reach).collect())
    }

    /// For each actor, its base and the events above it as (number / 64, bits).
    pub(crate) fn parts(&self) -> impl Iterator<Item = (Actor, u64, &[(u64, u64)])> {
        self.0.iter().map(|(actor, reach)| (*actor, reach.base, reach.above.as_slice()))
    }

    /// Adds one item in the form that `parts` yields. An actor without events is skipped.
    pub(crate) fn add_part(&mut self, actor: Actor, base: u64, above: &[(u64, u64)]) {
        if base == 0 && above.iter().all(|(_, bits)| *bits == 0) {
            return;
        }
        let reach = self.reach_mut(actor);
        reach.base = reach.base.max(base);
        for &(word, bits) in above {
            reach.set(word, bits);
        }
        reach.normalize();
        self.drop_retired(Dot { actor, seq: base });
    }

    /// Prefetches the clock into the CPU cache.
    pub(crate) fn prefetch(&self) {
        prefetch::fetch(&*self.0);
    }

    /// Whether `dot` is known.
    #[inline]
    pub fn contains(&self, dot: Dot) -> bool {
        self.reach(dot.actor).is_some_and(|reach| reach.contains(dot.seq))
    }

    /// The number up to which every event of `actor` is known; 0 if none is.
    #[inline(always)]
    pub fn base_of(&self, actor: Actor) -> u64 {
        self.reach(actor).map_or(0, |reach| reach.base)
    }

    /// The highest known event of `actor`, regardless of gaps below it.
    #[inline]
    pub(crate) fn highest_of(&self, actor: Actor) -> u64 {
        self.reach(actor).map_or(0, Reach::highest)
    }

    /// Adds `dot`. Sequence numbers start at 1; 0 is ignored.
    pub fn add(&mut self, dot: Dot) {
        if dot.seq > 0 {
            self.reach_mut(dot.actor).add(dot.seq);
        }
    }

    /// Adds a range of events of one actor.
    pub fn add_run(&mut self, actor: Actor, events: RangeInclusive<u64>) {
        let reach = self.reach_mut(actor);
        if reach.above.is_empty() && reach.base.saturating_add(1) >= *events.start() {
            reach.base = reach.base.max(*events.end());
        } else {
            events.for_each(|seq| reach.add(seq));
        }
    }

    /// Adds every event in `other`. Call this only once their data is durable on this replica.
    pub fn join(&mut self, other: &Self) {
        for (actor, theirs) in &other.0 {
            let ours = self.reach_mut(*actor);
            ours.base = ours.base.max(theirs.base);
            for &(word, bits) in &theirs.above {
                ours.set(word, bits);
            }
            ours.normalize();
            self.drop_retired(Dot { actor: *actor, seq: theirs.base });
        }
    }

    /// The bases as a version vector: the only part that may be used to fill an object.
    pub fn bases(&self) -> VersionVector {
        if planted(Bug::FillBeyondBase) {
            return self.0.iter().map(|(actor, reach)| (*actor, reach.highest())).collect();
        }
        self.0.iter().map(|(actor, reach)| (*actor, reach.base)).collect()
    }

    /// Whether `seen` covers every event that is known.
    pub fn is_within(&self, seen: &VersionVector) -> bool {
        self.0.iter().all(|(actor, reach)| reach.highest() <= seen.get(*actor))
    }

    /// Whether no event is known.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Number of actors known.
    pub fn actors(&self) -> usize {
        self.0.len()
    }

    /// Number of events known above the bases: 0 when nothing is missing.
    pub fn scattered(&self) -> u64 {
        self.0
            .iter()
            .flat_map(|(_, reach)| &reach.above)
            .map(|(_, bits)| u64::from(bits.count_ones()))
            .sum()
    }

    /// Number of events known. Of two clocks of one partition, the larger number knows more.
    pub fn events(&self) -> u64 {
        let bases = self.entries().map(Dot::covered_events);
        bases.fold(self.scattered(), u64::saturating_add)
    }

    /// A 64-bit digest of the set of known events, for comparing clocks.
    pub fn digest(&self) -> u64 {
        let mut fingerprint = Fingerprint::default();
        for (actor, reach) in self.0.iter().filter(|(_, reach)| *reach != Reach::default()) {
            fingerprint.add(&actor.0.to_le_bytes());
            fingerprint.add(&reach.base.to_le_bytes());
            for (word, bits) in &reach.above {
                fingerprint.add(&word.to_le_bytes());
                fingerprint.add(&bits.to_le_bytes());
            }
        }
        fingerprint.finish()
    }

    /// Number of events that `other` knows and this clock does not.
    pub fn lacks(&self, other: &Self) -> u64 {
        let mut joined = self.clone();
        joined.join(other);
        joined.events().saturating_sub(self.events())
    }

    /// Whether this clock knows every event that `other` knows.
    pub(crate) fn includes(&self, other: &Self) -> bool {
        let nothing = Reach::default();
        other.0.iter().all(|(actor, theirs)| {
            let entry = Dot { actor: *actor, seq: theirs.base };
            if entry.is_retirement() {
                return self.has_events_of(entry);
            }
            let ours = self.reach(*actor).unwrap_or(&nothing);
            theirs.base <= ours.base
                && theirs.above.iter().all(|&(word, bits)| bits & !ours.word(word) == 0)
        })
    }

    /// The events that both clocks know.
    #[must_use]
    pub fn common(&self, other: &Self) -> Self {
        let mut common = Self::new();
        for (actor, ours) in &self.0 {
            let Some(theirs) = other.reach(*actor) else { continue };
            let (low, high) = if ours.base < theirs.base { (ours, theirs) } else { (theirs, ours) };
            let shared = low.above.iter().map(|&(word, bits)| (word, bits & high.word(word)));
            let shared: Vec<(u64, u64)> = shared.filter(|(_, bits)| *bits != 0).collect();
            common.add_part(*actor, low.base, &shared);
        }
        for (actor, base, above) in other.parts().filter(|(actor, _, _)| self.is_retired(*actor)) {
            common.add_part(actor, base, above);
        }
        common
    }

    /// Drops all but the latest actor of each node. This looks safe once every replica has all
    /// their events, but is not. It exists only for [`Bug::SealedActorDropped`].
    pub(crate) fn without_sealed(mut self) -> Self {
        let latest: Vec<Actor> = self.0.iter().map(|(actor, _)| *actor).collect();
        let is_sealed = |actor: &Actor| latest.iter().any(|l| l.tag() == actor.tag() && l > actor);
        self.0.retain(|(actor, _)| !is_sealed(actor));
        self
    }

    /// Drops the events of every actor of one node.
    pub(crate) fn without_node(mut self, node: NodeTag) -> Self {
        self.0.retain(|(actor, _)| actor.tag() != node);
        self
    }

    /// Drops the events of one actor.
    pub(super) fn without_actor(mut self, dropped: Actor) -> Self {
        self.0.retain(|(actor, _)| *actor != dropped);
        self
    }

    /// Fills the oldest gaps among an actor's events, until at most `words` bitmap words are left.
    pub(super) fn fill_oldest_gaps(&mut self, actor: Actor, words: usize) {
        let last = self.reach(actor).and_then(|reach| reach.above.iter().nth_back(words));
        if let Some(&(word, bits)) = last {
            self.add_part(actor, word * 64 + u64::from(bits.checked_ilog2().unwrap_or(0)), &[]);
        }
    }

    /// Keeps only the events of the partition's Paxos log.
    pub(crate) fn of_logs(mut self) -> Self {
        self.0.retain(|(actor, _)| actor.is_log());
        self
    }

    /// The newest actor of the partition's Paxos log, and the number up to which this clock has all
    /// of that actor's events.
    pub(crate) fn log_position(&self) -> Dot {
        let actor = self.newest_log_actor().unwrap_or(Actor(0));
        Dot { actor, seq: self.base_of(actor) }
    }

    /// The newest actor of the partition's Paxos log that the clock knows.
    pub(crate) fn newest_log_actor(&self) -> Option<Actor> {
        self.0.iter().map(|(actor, _)| *actor).rfind(Actor::is_log)
    }

    /// The retirement entry that would replace the node's actors before `current`, except the
    /// latest of them, which hints may still name. `None` if the entry would not shrink the clock.
    pub(crate) fn retirement_before(&self, current: Actor) -> Option<Dot> {
        let actors = self.0.iter().rev().map(|entry| entry.0);
        let mut earlier =
            actors.filter(|actor| actor.tag() == current.tag() && *actor < current).skip(1);
        let last = earlier.next()?;
        earlier.next().map(|_| Dot::retirement(last, self.until(last).events()))
    }

    /// The retirement entry that would replace all actors of a node, unless they are retired.
    pub(crate) fn retirement_of(&self, node: NodeTag) -> Option<Dot> {
        let last = self.entries().filter(|entry| entry.actor.tag() == node).last()?;
        (!last.is_retirement())
            .then(|| Dot::retirement(last.actor, self.until(last.actor).events()))
    }

    /// The node of each actor that is not retired, in ascending order.
    pub(crate) fn unretired_nodes(&self) -> impl Iterator<Item = NodeTag> {
        let unretired = self.entries().filter(|entry| !entry.is_retirement());
        unretired.map(|entry| entry.actor.tag()).filter(|&node| node != NodeTag(0))
    }

    /// For each entry, whether it retires all actors of its node. In a replica's clock, only a
    /// departed member has such an entry.
    pub(crate) fn departures(&self) -> impl Iterator<Item = bool> {
        let next = self.0.iter().skip(1).map(|(actor, _)| Some(actor.tag())).chain([None]);
        let entries = self.entries().zip(next);
        entries.map(|(entry, next)| entry.is_retirement() && next != Some(entry.actor.tag()))
    }

    /// Forgets how many events departed members have made. The clock still covers the same events.
    #[must_use]
    pub(crate) fn without_departed_counts(&self) -> Self {
        let mut clock = self.clone();
        for ((actor, reach), _) in clock.0.iter_mut().zip(self.departures()).filter(|it| it.1) {
            reach.base = Dot::retirement(*actor, 0).seq;
        }
        clock
    }

    /// Whether `actor` is retired, or this clock has events of a later actor of its node.
    pub(crate) fn has_successor_of(&self, actor: Actor) -> bool {
        self.entries().any(|entry| {
            entry.actor.tag() == actor.tag() && entry.actor > actor || entry.retires(actor)
        })
    }

    /// This clock's entries for retired actors.
    pub fn retirements(&self) -> impl Iterator<Item = Dot> {
        self.entries().filter(|entry| entry.is_retirement())
    }

    /// Whether this clock knows all events of the actors that `retirement` covers.
    pub(crate) fn has_events_of(&self, retirement: Dot) -> bool {
        self.is_retired(retirement.actor)
            || self.until(retirement.actor).events() >= retirement.covered_events()
    }

    /// Whether `other` may know an event that a retirement here covers, although no replica had it.
    /// Its leader may have shown it to a client, and then have been lost with its only copy.
    pub(crate) fn hides_lost_event_of(&self, other: &Self) -> bool {
        self.retirements().any(|retirement| {
            let covered = other.0.iter().filter(|(actor, _)| retirement.retires(*actor));
            let highest = covered.map(|(actor, reach)| Dot { actor: *actor, seq: reach.highest() });
            let events = highest.map(Dot::covered_events).fold(0, u64::saturating_add);
            events > retirement.covered_events()
        })
    }

    /// Replaces the actors that `retirement` covers.
    pub(crate) fn retire(&mut self, retirement: Dot) {
        self.add_part(retirement.actor, retirement.seq, &[]);
    }

    /// Takes over those retirements of `other` whose events this clock has.
    pub(crate) fn retire_like(&mut self, other: &Self) {
        for retirement in other.retirements() {
            if self.has_events_of(retirement) {
                self.retire(retirement);
            }
        }
    }

    pub(crate) fn is_retired(&self, actor: Actor) -> bool {
        Dot { actor, seq: self.base_of(actor) }.is_retirement()
    }

    /// The events of `last` and of the earlier actors of its node.
    pub(crate) fn until(&self, last: Actor) -> Self {
        Self(
            self.0
                .iter()
                .filter(|(actor, _)| actor.tag() == last.tag() && *actor <= last)
                .cloned()
                .collect(),
        )
    }

    /// Each actor with its base.
    fn entries(&self) -> impl Iterator<Item = Dot> {
        self.0.iter().map(|(actor, reach)| Dot { actor: *actor, seq: reach.base })
    }

    fn drop_retired(&mut self, new: Dot) {
        if new.is_retirement() {
            self.0.retain(|(actor, _)| *actor == new.actor || !new.retires(*actor));
        }
    }

    /// The index of the entry that covers `actor`, or else where its own entry belongs.
    fn index_of(&self, actor: Actor) -> Result<usize, usize> {
        self.0.binary_search_by_key(&actor, |entry| entry.0).or_else(|index| {
            let next =
                self.0.get(index).map(|(actor, reach)| Dot { actor: *actor, seq: reach.base });
            if next.is_some_and(|next| next.retires(actor)) { Ok(index) } else { Err(index) }
        })
    }

    #[inline(always)]
    fn reach(&self, actor: Actor) -> Option<&Reach> {
        // The actor of a log sorts first, and is looked up many times for each entry.
        match self.0.first() {
            Some((first, reach)) if *first == actor => Some(reach),
            Some(_) | None => self.search(actor),
        }
    }

    #[inline(never)]
    fn search(&self, actor: Actor) -> Option<&Reach> {
        self.0.get(self.index_of(actor).ok()?).map(|entry| &entry.1)
    }

    fn reach_mut(&mut self, actor: Actor) -> &mut Reach {
        let index = match self.index_of(actor) {
            Ok(index) => index,
            Err(index) => {
                self.0.insert(index, (actor, Reach::default()));
                index
            }
        };
        &mut self.0.get_mut(index).expect("the entry was found or made").1
    }
}

impl Reach {
    #[inline]
    fn contains(&self, seq: u64) -> bool {
        seq <= self.base || self.above_in(seq / 64) & (1 << (seq % 64)) != 0
    }

    /// The bits of one bitmap word for known events above the base.
    fn above_in(&self, word: u64) -> u64 {
        let index = self.above.binary_search_by_key(&word, |entry| entry.0).ok();
        index.and_then(|index| self.above.get(index)).map_or(0, |(_, bits)| *bits)
    }

    /// The bits of one bitmap word for all known events, including those up to the base.
    fn word(&self, word: u64) -> u64 {
        match word.cmp(&(self.base / 64)) {
            Ordering::Less => u64::MAX,
            Ordering::Equal => !bits_from(self.base % 64 + 1) | self.above_in(word),
            Ordering::Greater => self.above_in(word),
        }
    }

    /// The highest known event, regardless of gaps below it.
    fn highest(&self) -> u64 {
        self.above.last().map_or(self.base, |(word, bits)| word * 64 + u64::from(bits.ilog2()))
    }

    fn add(&mut self, seq: u64) {
        if self.above.is_empty() && self.base.checked_add(1) == Some(seq) {
            self.base = seq;
        } else if seq > self.base {
            self.set(seq / 64, 1 << (seq % 64));
            self.normalize();
        }
    }

    fn set(&mut self, word: u64, bits: u64) {
        match self.above.binary_search_by_key(&word, |entry| entry.0) {
            Ok(index) => self.above.get_mut(index).expect("the search found this index").1 |= bits,
            Err(index) => self.above.insert(index, (word, bits)),
        }
    }

    /// Advances the base over the contiguous events that follow it, and clears bits at or below it.
    /// Touches only the words up to the first gap, so consecutive dots cost O(1) each.
    fn normalize(&mut self) {
        let mut spent = 0;
        for (word, bits) in &mut self.above {
            if *word < self.base / 64 {
                *bits = 0;
            } else if *word == self.base / 64 {
                *bits &= bits_from(self.base % 64 + 1);
            }
            let next = self.base.saturating_add(1);
            if next / 64 == *word {
                let run = u64::from((*bits >> (next % 64)).trailing_ones());
                self.base += run;
                *bits &= bits_from(next % 64 + run);
            }
            if *bits != 0 {
                // A gap: all later words lie above it.
                break;
            }
            spent += 1;
        }
        self.above.drain(..spent);
    }
}

/// A mask of the bits at or above `place`; empty if `place` is 64.
fn bits_from(place: u64) -> u64 {
    u32::try_from(place).ok().and_then(|place| u64::MAX.checked_shl(place)).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: Actor = Actor(1);

    #[test]
    fn the_base_advances_over_events_that_arrived_early() {
        let mut clock = PartitionClock::new();
        for seq in (2..=200).rev() {
            clock.add(Dot { actor: A, seq });
            assert_eq!(clock.base_of(A), 0);
        }
        assert_eq!(clock.scattered(), 199);
        clock.add(Dot { actor: A, seq: 1 });
        assert_eq!((clock.base_of(A), clock.scattered()), (200, 0));
    }

    #[test]
    fn adding_a_run_equals_adding_each_event() {
        for known in [&[][..], &[1, 2], &[1, 2, 3, 4, 5, 6, 7], &[2, 9]] {
            for events in [1..=2, 2..=5, 3..=70, 8..=9] {
                let mut clock = PartitionClock::new();
                for &seq in known {
                    clock.add(Dot { actor: A, seq });
                }
                let mut single = clock.clone();
                events.clone().for_each(|seq| single.add(Dot { actor: A, seq }));
                clock.add_run(A, events.clone());
                assert_eq!(clock, single, "{events:?} after {known:?}");
            }
        }
    }

    #[test]
    fn lacks_counts_the_events_that_only_the_other_clock_has() {
        let clock = |dots: &[u64]| {
            let mut clock = PartitionClock::new();
            for &seq in dots {
                clock.add(Dot { actor: A, seq });
            }
            clock
        };
        let (one, other) = (clock(&[1, 2, 5]), clock(&[1, 3, 5, 200]));
        assert_eq!((one.lacks(&other), other.lacks(&one)), (2, 1));
        assert_eq!(one.lacks(&one), 0);
        assert_ne!(one.digest(), other.digest());
        assert_eq!(one.digest(), clock(&[5, 2, 1]).digest());
    }

    #[test]
    fn common_is_the_intersection_of_two_clocks() {
        let clock = |base: u64, above: &[u64]| {
            let mut clock = PartitionClock::new();
            (1..=base)
                .chain(above.iter().copied())
                .for_each(|seq| clock.add(Dot { actor: A, seq }));
            clock
        };
        let clocks = [
            clock(0, &[]),
            clock(0, &[2, 63, 64, 65, 200]),
            clock(63, &[65, 70, 200]),
            clock(64, &[66, 129]),
            clock(130, &[200, 300]),
        ];
        for (one, other) in clocks.iter().flat_map(|one| clocks.iter().map(move |it| (one, it))) {
            let common = one.common(other);
            for seq in 1..400 {
                let dot = Dot { actor: A, seq };
                let both = one.contains(dot) && other.contains(dot);
                assert_eq!(common.contains(dot), both, "{seq} of {one:?} and {other:?}");
            }
        }
    }

    #[test]
    fn the_largest_numbers_overflow_nothing() {
        let mut clock = PartitionClock::new();
        clock.add(Dot { actor: A, seq: u64::MAX });
        clock.add(Dot { actor: A, seq: 0 });
        assert!(clock.contains(Dot { actor: A, seq: u64::MAX }));
        assert_eq!((clock.base_of(A), clock.scattered()), (0, 1));
        let known = PartitionClock(vec![(A, Reach { base: u64::MAX - 1, above: Vec::new() })]);
        clock.join(&known);
        assert_eq!((clock.base_of(A), clock.scattered()), (u64::MAX, 0));
        clock.add(Dot { actor: A, seq: 5 });
        assert_eq!(clock.base_of(A), u64::MAX);
    }
}
