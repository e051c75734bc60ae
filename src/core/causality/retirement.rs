//! Retired actors: how clocks and contexts stay small although every start adds an actor.
//!
//! Once all replicas of a partition have the same events of a node's old actors, one *retirement
//! entry* replaces the entries of those actors. It names the newest of those actors, and covers
//! every event of that actor and of the node's earlier ones. Its sequence number is [`RETIRED`]
//! plus the number of those events, so a clock still counts as many events as before, and can be
//! compared with one that lists the actors.
//!
//! A member keeps entries for its last two actors. One that has departed is left with its
//! retirement entry alone. That entry must stay, because stored values still carry its dots.
//!
//! A retirement entry is stored, sent and joined like any other.
//! `shard/replication/anti_entropy/retirement.rs` decides when one is made.

use super::{Actor, Dot};

/// More events than a node makes in one partition.
const RETIRED: u64 = 1 << 47;

impl Dot {
    /// The retirement entry for `last` and the earlier actors of its node, which together made
    /// `events` events.
    pub(crate) fn retirement(last: Actor, events: u64) -> Self {
        Self { actor: last, seq: RETIRED + events.min(RETIRED - 1) }
    }

    /// Whether this dot is a retirement entry instead of an event.
    pub fn is_retirement(self) -> bool {
        self.seq / RETIRED == 1
    }

    /// Whether this clock entry retires `actor`.
    pub(super) fn retires(self, actor: Actor) -> bool {
        self.is_retirement() && actor.tag() == self.actor.tag() && actor <= self.actor
    }

    /// The number of events that this dot covers as an entry of a version vector.
    pub(crate) fn covered_events(self) -> u64 {
        if self.is_retirement() { self.seq - RETIRED } else { self.seq }
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::Xoshiro256PlusPlus;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::causality::{NodeTag, PartitionClock};

    fn clock_of(dots: &[Dot]) -> PartitionClock {
        let mut clock = PartitionClock::new();
        for &dot in dots {
            clock.add(dot);
        }
        clock
    }

    #[test]
    fn a_retirement_does_not_pass_for_events_that_no_replica_had() {
        let actor = Actor::new(NodeTag(1), 7);
        let of = |seqs: &[u64]| {
            clock_of(&seqs.iter().map(|&seq| Dot { actor, seq }).collect::<Vec<_>>())
        };
        let mut replica = of(&[1, 2, 3]);
        replica.retire(replica.retirement_of(NodeTag(1)).unwrap());
        for known in [of(&[]), of(&[1, 3]), of(&[1, 2, 3]), replica.without_departed_counts()] {
            assert!(!replica.hides_lost_event_of(&known), "{known:?}");
        }
        for lost in [of(&[1, 2, 3, 4]), of(&[1, 4])] {
            assert!(replica.includes(&lost) && replica.hides_lost_event_of(&lost), "{lost:?}");
        }
    }

    #[test]
    fn a_clock_with_retired_actors_compares_like_its_set_of_events() {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
        let (mut all, mut clock) = (Vec::new(), PartitionClock::new());
        for epoch in 1..=200 {
            let actor = Actor::new(NodeTag(rng.random_range(1..=3)), epoch);
            let (before, events) = (clock.clone(), rng.random_range(0..4));
            if let Some(retirement) = clock.retirement_before(actor) {
                clock.retire(retirement);
            }
            assert!(before.includes(&clock) && clock.includes(&before));
            for dot in (1..=events).map(|seq| Dot { actor, seq }) {
                assert!(!clock.contains(dot) && !clock.bases().covers(dot));
                clock.add(dot);
                all.push(dot);
            }
            assert!(clock.actors() <= 9, "{clock:?}");
            assert_eq!((before.lacks(&clock), clock.lacks(&before)), (events, 0));

            let (some, rest): (Vec<Dot>, Vec<Dot>) =
                all.iter().partition(|_| rng.random_bool(0.98));
            let part = clock_of(&some);
            assert_eq!(usize::try_from(part.lacks(&clock)), Ok(rest.len()));
            assert_eq!(part.includes(&clock), rest.is_empty());
            assert_eq!([clock.common(&part), part.common(&clock)], [part.clone(), part.clone()]);
            let mut context = part.bases();
            context.join(&clock.bases());
            assert_eq!(context, clock.bases());
            assert!(all.iter().all(|&dot| clock.contains(dot) && context.covers(dot)));
        }
    }
}
