//! Garbage collection of retry markers (`causality/retry.rs`). A marker may be dropped once no
//! attempt of its request can still be hidden on another replica.
//!
//! A partition's new markers are settled together in a *stability check*. It completes when every
//! other replica has reported a clock that covers this replica's clock at the start, and this
//! replica has received every event in those clocks. Everything that they minted before hearing of
//! the retry has then met the marker here. No time limit is involved, so a replica may be down for
//! a year.
//!
//! A round marker (`causality/rounds.rs`) first waits for a *barrier*, an empty request to the
//! consensus log. Its round is then either applied by the log's leader, or can never be decided.
//!
//! This state lives only in memory. Startup finds the markers again, as it does expiry times. A
//! marker that exceeds the tracking limit stays in its record until a restart, or a write to its
//! key, finds room for it.
//!
//! Source: "causal stability", Baquero et al., "Pure Operation-Based Replicated Data Types", 2017.

use std::collections::BTreeMap;

use super::dot_log::{ReplicaMask, bit};
use crate::causality::{Actor, Dot, PartitionClock, VersionVector};
use crate::hash::Token;
use crate::limits::RETRY_MARKERS_WATCHED_MAX;
use crate::shard::replica::charged::tree_bytes;

/// Anti-entropy rounds (half a second each) for which a settled marker is remembered. Other
/// replicas keep using it, and send it with every write of its key, until their own stability
/// checks complete.
const SETTLED_ROUNDS: u8 = 120;
/// Rounds after which a stability check restarts if reported events have not arrived. They may have
/// been lost with the disk of the only replica that had them.
const TIMEOUT_ROUNDS: u8 = 120;

/// The retry markers in one partition's records.
#[derive(Debug, Default)]
pub(crate) struct RetryMarkers {
    markers: BTreeMap<(Token, Dot), MarkerStage>,
    check: Option<Box<StabilityCheck>>,
    /// The number of the last barrier that has begun, and whether it is still under way.
    barrier: (u32, bool),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MarkerStage {
    /// The marker's round may be undecided, until a barrier with a higher number succeeds.
    Open(u32),
    /// The marker waits for the next stability check.
    New,
    /// The current stability check covers the marker.
    Checking,
    /// The marker may be dropped; this is remembered for the given number of rounds.
    Settled(u8),
}

#[derive(Debug)]
struct StabilityCheck {
    /// This replica's clock at the start of the stability check.
    ours: PartitionClock,
    /// Replicas that have not yet reported a clock covering `ours`.
    silent: ReplicaMask,
    /// The join of the clocks that they reported.
    theirs: PartitionClock,
    /// Rounds since the last replica reported.
    waited: u8,
}

impl RetryMarkers {
    pub(super) fn memory_bytes(&self) -> usize {
        self.markers.len() * tree_bytes::<((Token, Dot), MarkerStage)>()
    }

    /// Tracks the markers in the context of a stored record.
    pub(crate) fn watch(&mut self, token: Token, ctx: &VersionVector) {
        for marker in ctx.retry_markers() {
            let mut stage = MarkerStage::New;
            if marker.is_round_marker() {
                stage = MarkerStage::Open(self.barrier.0);
                // A settled marker that is stored again needs another collection.
                let upto = (token, Dot { seq: 0, ..marker })..=(token, marker);
                self.markers
                    .extract_if(upto, |key, old| {
                        key.1 != marker || matches!(old, MarkerStage::Settled(_))
                    })
                    .for_each(drop);
            }
            if self.markers.len() < RETRY_MARKERS_WATCHED_MAX {
                self.markers.entry((token, marker)).or_insert(stage);
            }
        }
    }

    /// Restarts collection of a marker for a new attempt with this name. That can happen because a
    /// value keeps its name when its expiry changes.
    pub(crate) fn unsettle(&mut self, token: Token, name: Actor) {
        let [first, last] = [0, u64::MAX].map(|seq| (token, Dot { actor: name, seq }));
        self.markers.range_mut(first..=last).for_each(|(_, stage)| *stage = MarkerStage::New);
    }

    /// Takes the round markers that are still needed out of the current stability check.
    pub(super) fn postpone(&mut self, is_needed: impl Fn(Token, Dot) -> bool) {
        for (&(token, marker), stage) in &mut self.markers {
            if *stage == MarkerStage::Checking
                && marker.is_round_marker()
                && is_needed(token, marker)
            {
                *stage = MarkerStage::New;
            }
        }
    }

    /// The markers of a token's keys, including recently settled ones.
    pub(crate) fn of(&self, token: Token) -> impl Iterator<Item = Dot> {
        let from = self.markers.range((token, Dot::default())..);
        from.map_while(move |(&(of, marker), _)| (of == token).then_some(marker))
    }

    /// Removes the settled markers from a context.
    pub(crate) fn strip(&self, token: Token, ctx: &mut VersionVector) {
        if !self.markers.is_empty() {
            ctx.drop_retry_markers(|marker| {
                matches!(self.markers.get(&(token, marker)), Some(MarkerStage::Settled(_)))
            });
        }
    }

    pub(crate) fn needs_barrier(&self) -> bool {
        !self.barrier.1 && self.markers.values().any(|stage| matches!(stage, MarkerStage::Open(_)))
    }

    /// The number of the last barrier that has begun.
    pub(super) fn last_barrier(&self) -> u32 {
        self.barrier.0
    }

    /// Returns the number of the barrier.
    pub(crate) fn begin_barrier(&mut self) -> u32 {
        self.barrier = (self.barrier.0 + 1, true);
        self.barrier.0
    }

    /// Returns whether any marker was waiting for a barrier.
    pub(crate) fn end_barrier(&mut self, number: u32, has_succeeded: bool) -> bool {
        self.barrier.1 &= number != self.barrier.0;
        let mut was_awaited = false;
        for stage in self.markers.values_mut() {
            if let MarkerStage::Open(after) = *stage {
                was_awaited = true;
                if has_succeeded && after < number {
                    *stage = MarkerStage::New;
                }
            }
        }
        was_awaited
    }

    /// The holders of the partition have changed, so every marker needs a new stability check.
    pub(crate) fn restart_check(&mut self) {
        self.check = None;
    }

    /// Whether the stability check is waiting for the clock of the replica at index `replica`.
    pub(crate) fn awaits(&self, replica: usize) -> bool {
        self.check.as_ref().is_some_and(|check| check.silent & bit(replica) != 0)
    }

    /// Records the clock of the replica at index `replica`.
    pub(crate) fn on_clock(&mut self, replica: usize, clock: &PartitionClock) {
        if self.awaits(replica)
            && let Some(check) = self.check.as_mut().filter(|check| clock.lacks(&check.ours) == 0)
        {
            check.silent &= !bit(replica);
            check.theirs.join(clock);
        }
    }

    /// Whether another round is needed even if the partition is idle.
    pub(crate) fn wants_round(&self) -> bool {
        self.markers.values().any(|stage| matches!(stage, MarkerStage::Settled(_)))
    }

    /// Advances one round, given the local clock and the other replicas. Returns the tokens whose
    /// markers have just settled.
    pub(crate) fn on_round(&mut self, clock: &PartitionClock, others: ReplicaMask) -> Vec<Token> {
        let finished =
            self.check.take_if(|check| check.silent == 0 && clock.lacks(&check.theirs) == 0);
        self.check.take_if(|check| {
            check.waited += u8::from(check.silent == 0);
            check.waited > TIMEOUT_ROUNDS
        });
        let mut settled = Vec::new();
        self.markers.retain(|&(token, _), stage| {
            *stage = match *stage {
                MarkerStage::New if self.check.is_none() => MarkerStage::Checking,
                MarkerStage::Checking if finished.is_some() => {
                    settled.push(token);
                    MarkerStage::Settled(SETTLED_ROUNDS)
                }
                MarkerStage::Settled(left) => MarkerStage::Settled(left - 1),
                MarkerStage::Open(_) | MarkerStage::New | MarkerStage::Checking => *stage,
            };
            *stage != MarkerStage::Settled(0)
        });
        if self.check.is_none()
            && self.markers.values().any(|stage| *stage == MarkerStage::Checking)
        {
            let (ours, theirs) = (clock.clone(), PartitionClock::new());
            self.check = Some(Box::new(StabilityCheck { ours, silent: others, theirs, waited: 0 }));
        }
        settled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OTHERS: ReplicaMask = 0b110;

    /// The clock of one event of each of these actors.
    fn clock(actors: &[u64]) -> PartitionClock {
        PartitionClock::upto(&actors.iter().map(|&actor| (Actor(actor), 1)).collect())
    }

    fn marker() -> VersionVector {
        let mut ctx = VersionVector::new();
        ctx.add_retry_marker(Actor(9));
        ctx
    }

    #[test]
    fn a_retry_marker_stays_until_it_is_causally_stable() {
        let mut retries = RetryMarkers::default();
        retries.watch(Token(1), &marker());
        assert_eq!(retries.on_round(&clock(&[1]), OTHERS), []);
        retries.on_clock(1, &clock(&[1]));
        retries.on_clock(2, &clock(&[]));
        assert_eq!(retries.on_round(&clock(&[1]), OTHERS), [], "one has not heard of it");
        retries.on_clock(2, &clock(&[1, 2]));
        assert_eq!(retries.on_round(&clock(&[1]), OTHERS), [], "its try has not come");
        retries.watch(Token(2), &marker());
        assert_eq!(retries.on_round(&clock(&[1, 2]), OTHERS), [Token(1)]);
        assert!(retries.awaits(1), "a later marker has a stability check of its own");
    }

    #[test]
    fn a_stability_check_restarts_if_a_reported_event_is_lost() {
        let mut retries = RetryMarkers::default();
        retries.watch(Token(1), &marker());
        retries.on_round(&clock(&[1]), OTHERS);
        retries.on_clock(2, &clock(&[1, 2]));
        assert!((0..200).any(|_| {
            (1..3).for_each(|replica| retries.on_clock(replica, &clock(&[1])));
            retries.on_round(&clock(&[1]), OTHERS) == [Token(1)]
        }));
    }

    #[test]
    fn a_round_marker_waits_for_a_barrier_that_began_after_it() {
        let mut retries = RetryMarkers::default();
        let settles =
            |it: &mut RetryMarkers| (0..3).any(|_| it.on_round(&clock(&[]), 0).len() == 1);
        let early = retries.begin_barrier();
        for serial in 1..1_000 {
            let marker = crate::causality::RoundId::new([1; 3], serial).deleting_marker();
            retries.watch(Token(1), &[marker].into_iter().collect());
        }
        retries.end_barrier(early, true);
        for has_succeeded in [false, true] {
            assert!(!settles(&mut retries) && retries.needs_barrier());
            let number = retries.begin_barrier();
            retries.end_barrier(number, has_succeeded);
        }
        assert!(settles(&mut retries));
        let settled: VersionVector = retries.of(Token(1)).collect();
        retries.watch(Token(1), &settled);
        assert!(retries.needs_barrier(), "it was stored again");
    }

    #[test]
    fn the_number_of_tracked_retry_markers_is_bounded() {
        let mut retries = RetryMarkers::default();
        (0..10_000).for_each(|token| retries.watch(Token(token), &marker()));
        assert_eq!(retries.markers.len(), RETRY_MARKERS_WATCHED_MAX);
    }
}
