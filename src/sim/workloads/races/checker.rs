//! Searches for a serial order of the calls on one key that respects real time and explains every
//! reply.
//!
//! A plain read may return a write that is still in flight and that a later read misses. So it may
//! take its place as late as the end of the writes that overlap it; it still must not return
//! anything that was replaced before it began.

use std::collections::BTreeMap;

use peerage_core::ordering::OrderBy;

use super::model::{Cell, Command, Expiry};
use crate::oracle::clocks::Clocks;
use crate::oracle::order::{Specification, Timing};

/// Calls that a violation shows before the one that has no place.
const SHOWN: usize = 10;

/// Commands that take effect on one key at one instant, if at all.
#[derive(Clone, Debug)]
pub(super) struct Call {
    pub(super) commands: Vec<Command>,
    pub(super) began_us: u64,
    /// When the reply came. Without one, the last time at which the call may take effect.
    pub(super) ended_us: u64,
    pub(super) outcome: Outcome,
    pub(super) role: Role,
    /// How the call was sent, for reports.
    pub(super) label: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// It took effect, with these replies. MSET and FLUSHDB say nothing about a key and have none.
    Done(Vec<String>),
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Atomic,
    PlainRead,
    /// The WATCH with this number.
    Watch(u64),
    /// The transaction of that WATCH, which commits only if the key is as it was then.
    Commit(u64),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    cell: Cell,
    watched: BTreeMap<u64, Cell>,
}

struct Search<'a> {
    /// In the order of their beginning.
    calls: Vec<Call>,
    /// The indexes of the calls with a result, and of those without.
    completed: Vec<usize>,
    unknown: Vec<usize>,
    clocks: &'a Clocks,
}

/// Describes the calls that no order explains, if there are any.
pub(super) fn check(mut calls: Vec<Call>, clocks: &Clocks) -> Result<(), String> {
    calls.order_by_key(|call| call.began_us);
    let latest = |call: &Call| {
        let overlaps = |write: &&Call| !write.is_read() && write.began_us <= call.ended_us;
        let writes = calls.iter().filter(overlaps).filter(|_| call.role == Role::PlainRead);
        writes.map(|write| write.ended_us).fold(call.ended_us, u64::max)
    };
    let (completed, unknown): (Vec<_>, Vec<_>) =
        (0..calls.len()).partition(|&it| calls[it].is_done());
    let span = |&index: &usize| (calls[index].began_us, latest(&calls[index]));
    let timing = Timing {
        completed: completed.iter().map(span).collect(),
        unknown: unknown.iter().map(|it| vec![span(it)]).collect(),
    };
    timing.search(&Search { calls, completed, unknown, clocks })
}

impl Call {
    fn is_read(&self) -> bool {
        self.commands.iter().all(|command| command.is_read())
    }

    fn is_done(&self) -> bool {
        self.outcome != Outcome::Unknown
    }
}

impl Specification for Search<'_> {
    type Store = State;

    fn after_completed(&self, state: &State, index: usize) -> Vec<State> {
        self.place(state, self.completed[index])
    }

    fn after_unknown(&self, state: &State, class: usize, _by_us: u64) -> Vec<State> {
        self.place(state, self.unknown[class])
    }

    fn is_passive(&self, index: usize) -> bool {
        let call = &self.calls[self.completed[index]];
        call.is_read() && matches!(call.role, Role::Atomic | Role::PlainRead)
    }

    /// A call that has no place, and the calls around it.
    fn describe(&self, index: usize) -> String {
        let line = |call: &Call| {
            let commands: Vec<String> = call.commands.iter().map(|it| it.line("k")).collect();
            let (label, commands, began_us) = (&call.label, commands.join(", "), call.began_us);
            match &call.outcome {
                Outcome::Done(replies) => {
                    let (ended_us, replies) = (call.ended_us, replies.join(", "));
                    format!("[{began_us}..{ended_us} us] {label} {commands} -> {replies}")
                }
                Outcome::Unknown => format!("[{began_us} us..] {label} {commands} -> unknown"),
            }
        };
        let index = self.completed[index];
        let stuck = &self.calls[index];
        let is_shown = |&(other, call): &(usize, &Call)| {
            call.began_us <= stuck.ended_us && (other + SHOWN >= index || !call.is_done())
        };
        let around: Vec<_> =
            self.calls.iter().enumerate().filter(is_shown).map(|it| line(it.1)).collect();
        format!("{}, among: {}", line(stuck), around.join("; "))
    }
}

impl Search<'_> {
    /// When a TTL that this call sets runs out.
    fn expiry(&self, call: &Call, ms: u64) -> Expiry {
        self.clocks.expiry((call.began_us, call.ended_us), ms * 1_000)
    }

    /// The states after a call that fit its replies. It may have found the value expired or not.
    fn place(&self, state: &State, index: usize) -> Vec<State> {
        let call = &self.calls[index];
        let expiry = state.cell.as_ref().and_then(|(_, expiry)| *expiry);
        let is_alive = expiry.is_none_or(|(_, last_us)| call.began_us <= last_us);
        let has_expired = expiry.is_some_and(|(first_us, _)| first_us <= call.ended_us);
        let expired = has_expired.then_some(None);
        let found = is_alive.then(|| state.cell.clone()).into_iter().chain(expired);
        let new_expiry = |ms: u64| self.expiry(call, ms);
        let after = |found: Cell| {
            let (mut state, mut cell) = (state.clone(), found.clone());
            match call.role {
                Role::Watch(number) => drop(state.watched.insert(number, found.clone())),
                Role::Commit(number) => {
                    drop(state.watched.remove(&number).filter(|it| *it == found)?);
                }
                Role::Atomic | Role::PlainRead => {}
            }
            let replies: Vec<String> =
                call.commands.iter().map(|command| command.run(&mut cell, &new_expiry)).collect();
            // Each node hides an expired value by its own clock, so another may still find it.
            if cell != found {
                state.cell = cell;
            }
            let fits = match &call.outcome {
                Outcome::Done(told) => told.is_empty() || *told == replies,
                Outcome::Unknown => true,
            };
            fits.then_some(state)
        };
        found.filter_map(after).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workloads::races::model::Command::{Delete, Get, HashAdd, HashAll, Increment, Set};

    const NEVER: u64 = u64::MAX;

    /// A call between two times in seconds; `?` is the reply of an unknown outcome.
    fn call(began_s: u64, ended_s: u64, command: Command, reply: &str) -> Call {
        Call {
            commands: vec![command],
            began_us: began_s * 1_000_000,
            ended_us: ended_s.saturating_mul(1_000_000),
            outcome: if reply == "?" {
                Outcome::Unknown
            } else {
                Outcome::Done(vec![reply.into()])
            },
            role: if command.is_read() { Role::PlainRead } else { Role::Atomic },
            label: String::new(),
        }
    }

    fn holds(calls: &[Call]) -> bool {
        check(calls.to_vec(), &Clocks::default()).is_ok()
    }

    #[test]
    fn a_delete_beside_an_hset_leaves_at_most_the_new_field() {
        let race =
            [call(0, 1, HashAdd(1), "1"), call(2, 4, Delete, "1"), call(3, 5, HashAdd(2), "1")];
        let ends = |fields| holds(&[&race[..], &[call(6, 7, HashAll, fields)]].concat());
        assert_eq!(["[]", "[2 2]", "[1 1 2 2]", "[1 1]"].map(ends), [true, true, false, false]);
    }

    #[test]
    fn of_two_deletes_one_finds_the_key() {
        let second = |reply| {
            holds(&[
                call(0, 1, Set(7, None), "OK"),
                call(2, 4, Delete, "1"),
                call(2, 4, Delete, reply),
            ])
        };
        assert_eq!(["0", "1"].map(second), [true, false]);
    }

    #[test]
    fn a_plain_read_may_go_back_only_while_the_write_is_in_flight() {
        let reads = [call(1, 2, Get, "7"), call(3, 4, Get, "nil")];
        let write_ends = |at_s| holds(&[&reads[..], &[call(0, at_s, Set(7, None), "OK")]].concat());
        assert_eq!([5, 2].map(write_ends), [true, false]);
        let atomic = reads.map(|read| Call { role: Role::Atomic, ..read });
        assert!(!holds(&[&atomic[..], &[call(0, 5, Set(7, None), "OK")]].concat()));
    }

    #[test]
    fn a_later_set_wins() {
        let sets = [call(0, 1, Set(7, None), "OK"), call(2, 3, Set(8, None), "OK")];
        let reads = |value| holds(&[&sets[..], &[call(4, 5, Get, value)]].concat());
        assert_eq!(["8", "7"].map(reads), [true, false]);
    }

    #[test]
    fn an_unknown_write_takes_effect_once_and_not_after_its_deadline() {
        let reads = [call(10, 11, Get, "nil"), call(12, 13, Get, "1")];
        let until = |at_s| holds(&[&reads[..], &[call(0, at_s, Increment, "?")]].concat());
        assert_eq!([NEVER, 9].map(until), [true, false]);
        assert!(!holds(&[call(0, NEVER, Increment, "?"), call(1, 2, Get, "2")]));
    }

    #[test]
    fn a_value_expires_in_its_time_unless_clocks_differ() {
        let read =
            |at_s, value| vec![call(0, 1, Set(7, Some(5_000)), "OK"), call(at_s, at_s, Get, value)];
        assert!(holds(&read(4, "7")) && holds(&read(7, "nil")));
        for wrong in [read(4, "nil"), read(7, "7")] {
            assert!(!holds(&wrong) && check(wrong, &Clocks::skewed(1_000, (0, 9_000_000))).is_ok());
        }
    }

    #[test]
    fn a_loser_never_shows_in_place_of_its_winner() {
        let history = vec![
            call(0, 1, Set(6, None), "OK"),
            call(0, 1, Set(7, Some(5_000)), "OK"),
            call(4, 4, Get, "6"),
            call(5, 5, Increment, "8"),
        ];
        assert!(check(history, &Clocks::skewed(1_000, (0, 9_000_000))).is_err());
    }

    #[test]
    fn a_watched_transaction_commits_only_on_the_watched_value() {
        let watch = Call { role: Role::Watch(1), ..call(2, 3, Get, "nil") };
        let commit = Call { role: Role::Commit(1), ..call(6, 7, Set(8, None), "OK") };
        assert!(holds(&[watch.clone(), commit.clone()]));
        assert!(!holds(&[watch, call(4, 5, Set(7, None), "OK"), commit]));
    }
}
