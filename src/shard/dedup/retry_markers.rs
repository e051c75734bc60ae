//! When the note of a retry (`causality/retry.rs`) may go: once no try can be hidden any more.
//!
//! New notes of a partition are settled together, by a *roll call*. It is over when every other
//! member has told a clock that holds what this replica knew at its beginning, and this replica
//! knows all that those clocks held: then whatever they had minted before they heard of the retry
//! has met the note here. No time limit is part of that, so a member may be away for a year.
//!
//! All of this is in memory. A start finds the notes again, as it finds what ends. One for which
//! there was no room here stays in its record until a start, or a put of its key, finds room again.
//! Source: "causal stability", Baquero et al., "Pure Operation-Based Replicated Data Types", 2017.

use std::collections::BTreeMap;

use crate::causality::{Actor, Dot, PartitionClock, VersionVector};
use crate::hash::Token;
use crate::limits::RETRY_NOTES_WATCHED_MAX;
use crate::shard::partition::dot_log::{Members, bit};

/// Rounds of anti-entropy, of half a second, for which a settled note is remembered: the others
/// go by it, and send it with every write of its key, until their own roll calls are over.
const SETTLED_ROUNDS: u8 = 120;
/// Rounds after which a roll call begins anew, if what the others told of has not come: it may be
/// lost with the disk of the only one who had it.
const PATIENCE_ROUNDS: u8 = 120;

/// The notes in the records of one partition.
#[derive(Debug, Default)]
pub(in crate::shard) struct RetryMarkers {
    notes: BTreeMap<(Token, Dot), Stage>,
    call: Option<Box<RollCall>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// It waits for the next roll call.
    New,
    /// The roll call is about it.
    Called,
    /// It may go, which is remembered for so many rounds more.
    Settled(u8),
}

#[derive(Debug)]
struct RollCall {
    /// What this replica knew when it began.
    ours: PartitionClock,
    /// Members that have not told yet that they know as much.
    silent: Members,
    /// What the others knew when they did.
    theirs: PartitionClock,
    /// Rounds since the last of them did.
    waited: u8,
}

impl RetryMarkers {
    /// A record with this context was put.
    pub(in crate::shard) fn watch(&mut self, token: Token, ctx: &VersionVector) {
        for note in ctx.notes() {
            if self.notes.len() < RETRY_NOTES_WATCHED_MAX {
                self.notes.entry((token, note)).or_insert(Stage::New);
            }
        }
    }

    /// There is a new try of this name, as a value keeps its name when it gets another end.
    pub(in crate::shard) fn unsettle(&mut self, token: Token, name: Actor) {
        let [first, last] = [0, u64::MAX].map(|seq| (token, Dot { actor: name, seq }));
        self.notes.range_mut(first..=last).for_each(|(_, stage)| *stage = Stage::New);
    }

    /// The notes that the keys of a token have, or had until they were settled.
    pub(in crate::shard) fn of(&self, token: Token) -> impl Iterator<Item = Dot> {
        let from = self.notes.range((token, Dot::default())..);
        from.map_while(move |(&(of, note), _)| (of == token).then_some(note))
    }

    /// Takes the settled notes out of a context.
    pub(in crate::shard) fn strip(&self, token: Token, ctx: &mut VersionVector) {
        if !self.notes.is_empty() {
            ctx.drop_notes(|note| {
                matches!(self.notes.get(&(token, note)), Some(Stage::Settled(_)))
            });
        }
    }

    /// Whether the clock of the member of this number in its row is waited for.
    pub(in crate::shard) fn awaits(&self, member: usize) -> bool {
        self.call.as_ref().is_some_and(|call| call.silent & bit(member) != 0)
    }

    /// The member of this number in its row tells its clock.
    pub(in crate::shard) fn on_clock(&mut self, member: usize, clock: &PartitionClock) {
        if self.awaits(member)
            && let Some(call) = self.call.as_mut().filter(|call| clock.lacks(&call.ours) == 0)
        {
            call.silent &= !bit(member);
            call.theirs.join(clock);
        }
    }

    /// Whether a further round has anything to do, though nothing else happens.
    pub(in crate::shard) fn wants_round(&self) -> bool {
        self.notes.values().any(|stage| matches!(stage, Stage::Settled(_)))
    }

    /// A round has passed at a replica with this clock and these others in its row. Returns the
    /// tokens whose notes may go from now on.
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
