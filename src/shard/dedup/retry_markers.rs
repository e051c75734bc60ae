//! Garbage collection of retry markers (`causality/retry.rs`). A marker may be dropped once no
//! attempt of its request can still be hidden on another replica.
//!
//! A partition's new markers are settled together in a *roll call*. It completes when every other
//! replica has reported a clock that covers this replica's clock at the start, and this replica has
//! received every event in those clocks. Everything that they minted before hearing of the retry
//! has then met the marker here. No time limit is involved, so a replica may be down for a year.
//!
//! This state lives only in memory. Startup finds the markers again, as it does expiry times. A
//! marker that exceeds the tracking limit stays in its record until a restart, or a write to its
//! key, finds room for it.
//!
//! Source: "causal stability", Baquero et al., "Pure Operation-Based Replicated Data Types", 2017.

use std::collections::BTreeMap;

use crate::causality::{Actor, Dot, PartitionClock, VersionVector};
use crate::hash::Token;
use crate::limits::RETRY_NOTES_WATCHED_MAX;
use crate::shard::partition::dot_log::{Members, bit};

/// Anti-entropy rounds (half a second each) for which a settled marker is remembered. Other
/// replicas keep using it, and send it with every write of its key, until their own roll calls
/// complete.
const SETTLED_ROUNDS: u8 = 120;
/// Rounds after which a roll call restarts if reported events have not arrived. They may have been
/// lost with the disk of the only replica that had them.
const PATIENCE_ROUNDS: u8 = 120;

/// The retry markers in one partition's records.
#[derive(Debug, Default)]
pub(in crate::shard) struct RetryMarkers {
    notes: BTreeMap<(Token, Dot), Stage>,
    call: Option<Box<RollCall>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The marker waits for the next roll call.
    New,
    /// The current roll call covers the marker.
    Called,
    /// The marker may be dropped; this is remembered for the given number of rounds.
    Settled(u8),
}

#[derive(Debug)]
struct RollCall {
    /// This replica's clock at the start of the roll call.
    ours: PartitionClock,
    /// Replicas that have not yet reported a clock covering `ours`.
    silent: Members,
    /// The join of the clocks that they reported.
    theirs: PartitionClock,
    /// Rounds since the last replica reported.
    waited: u8,
}

impl RetryMarkers {
    /// Tracks the markers in the context of a stored record.
    pub(in crate::shard) fn watch(&mut self, token: Token, ctx: &VersionVector) {
        for note in ctx.notes() {
            if self.notes.len() < RETRY_NOTES_WATCHED_MAX {
                self.notes.entry((token, note)).or_insert(Stage::New);
            }
        }
    }

    /// Restarts collection of a marker for a new attempt with this name. That can happen because a
    /// value keeps its name when its expiry changes.
    pub(in crate::shard) fn unsettle(&mut self, token: Token, name: Actor) {
        let [first, last] = [0, u64::MAX].map(|seq| (token, Dot { actor: name, seq }));
        self.notes.range_mut(first..=last).for_each(|(_, stage)| *stage = Stage::New);
    }

    /// The markers of a token's keys, including recently settled ones.
    pub(in crate::shard) fn of(&self, token: Token) -> impl Iterator<Item = Dot> {
        let from = self.notes.range((token, Dot::default())..);
        from.map_while(move |(&(of, note), _)| (of == token).then_some(note))
    }

    /// Removes the settled markers from a context.
    pub(in crate::shard) fn strip(&self, token: Token, ctx: &mut VersionVector) {
        if !self.notes.is_empty() {
            ctx.drop_notes(|note| {
                matches!(self.notes.get(&(token, note)), Some(Stage::Settled(_)))
            });
        }
    }

    /// The holders of the partition have changed, so every marker needs a new roll call.
    pub(in crate::shard) fn restart_roll_call(&mut self) {
        self.call = None;
    }

    /// Whether the roll call is waiting for the clock of the replica at index `member`.
    pub(in crate::shard) fn awaits(&self, member: usize) -> bool {
        self.call.as_ref().is_some_and(|call| call.silent & bit(member) != 0)
    }

    /// Records the clock of the replica at index `member`.
    pub(in crate::shard) fn on_clock(&mut self, member: usize, clock: &PartitionClock) {
        if self.awaits(member)
            && let Some(call) = self.call.as_mut().filter(|call| clock.lacks(&call.ours) == 0)
        {
            call.silent &= !bit(member);
            call.theirs.join(clock);
        }
    }

    /// Whether another round is needed even if the partition is idle.
    pub(in crate::shard) fn wants_round(&self) -> bool {
        self.notes.values().any(|stage| matches!(stage, Stage::Settled(_)))
    }

    /// Advances one round, given the local clock and the other replicas. Returns the tokens whose
    /// markers have just settled.
    pub(in crate::shard) fn on_round(
        &mut self,
        clock: &PartitionClock,
        others: Members,
    ) -> Vec<Token> {
        let over = self.call.take_if(|call| call.silent == 0 && clock.lacks(&call.theirs) == 0);
        self.call.take_if(|call| {
            call.waited += u8::from(call.silent == 0);
            call.waited > PATIENCE_ROUNDS
        });
        let mut settled = Vec::new();
        self.notes.retain(|&(token, _), stage| {
            *stage = match *stage {
                Stage::New if self.call.is_none() => Stage::Called,
                Stage::Called if over.is_some() => {
                    settled.push(token);
                    Stage::Settled(SETTLED_ROUNDS)
                }
                Stage::Settled(left) => Stage::Settled(left - 1),
                Stage::New | Stage::Called => *stage,
            };
            *stage != Stage::Settled(0)
        });
        if self.call.is_none() && self.notes.values().any(|stage| *stage == Stage::Called) {
            let (ours, theirs) = (clock.clone(), PartitionClock::new());
            self.call = Some(Box::new(RollCall { ours, silent: others, theirs, waited: 0 }));
        }
        settled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OTHERS: Members = 0b110;

    /// The clock of one event of each of these actors.
    fn clock(actors: &[u64]) -> PartitionClock {
        PartitionClock::upto(&actors.iter().map(|&actor| (Actor(actor), 1)).collect())
    }

    fn note() -> VersionVector {
        let mut ctx = VersionVector::new();
        ctx.note_retry(Actor(9));
        ctx
    }

    #[test]
    fn a_note_stays_until_all_know_of_the_retry_and_what_they_had_minted_has_come() {
        let mut retries = RetryMarkers::default();
        retries.watch(Token(1), &note());
        assert_eq!(retries.on_round(&clock(&[1]), OTHERS), []);
        retries.on_clock(1, &clock(&[1]));
        retries.on_clock(2, &clock(&[]));
        assert_eq!(retries.on_round(&clock(&[1]), OTHERS), [], "one has not heard of it");
        retries.on_clock(2, &clock(&[1, 2]));
        assert_eq!(retries.on_round(&clock(&[1]), OTHERS), [], "its try has not come");
        retries.watch(Token(2), &note());
        assert_eq!(retries.on_round(&clock(&[1, 2]), OTHERS), [Token(1)]);
        assert!(retries.awaits(1), "a later note has a roll call of its own");
    }

    #[test]
    fn an_event_that_was_told_of_and_then_lost_is_not_waited_for_without_end() {
        let mut retries = RetryMarkers::default();
        retries.watch(Token(1), &note());
        retries.on_round(&clock(&[1]), OTHERS);
        retries.on_clock(2, &clock(&[1, 2]));
        assert!((0..200).any(|_| {
            (1..3).for_each(|member| retries.on_clock(member, &clock(&[1])));
            retries.on_round(&clock(&[1]), OTHERS) == [Token(1)]
        }));
    }

    #[test]
    fn only_so_many_notes_are_watched() {
        let mut retries = RetryMarkers::default();
        (0..10_000).for_each(|token| retries.watch(Token(token), &note()));
        assert_eq!(retries.notes.len(), RETRY_NOTES_WATCHED_MAX);
    }
}
