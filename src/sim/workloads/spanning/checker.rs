//! Checks strict serializability: searches for one serial order of the calls on a few keys that
//! respects real time and explains every reply.
//!
//! A plain read may return a plain `SET` that is still in flight and that a later read misses. Such
//! a read may take its place as late as the end of that `SET`. A read of what a transaction wrote
//! gets no such allowance.

use std::collections::BTreeMap;

use peerage_core::ordering::OrderBy;

use super::model::{self, CELLS, Keyspace, WRONG_TYPE};
use crate::oracle::clocks::Clocks;
use crate::oracle::order::{Specification, Timing};

/// Calls that a violation shows before the one that has no place.
const SHOWN: usize = 16;

/// Commands that take effect at one instant, if at all.
#[derive(Clone, Debug)]
pub(super) struct Call {
    pub(super) commands: Vec<String>,
    pub(super) began_us: u64,
    /// When the result came, and the reply to each command; `None` if the outcome is unknown.
    pub(super) result: Option<(u64, Vec<String>)>,
    pub(super) role: Role,
    /// How the call was sent, for reports.
    pub(super) label: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Atomic,
    /// A read or a `SET` of one key that bypasses the log.
    Plain,
    /// The WATCH with this number.
    Watch(u64),
    /// The transaction of that WATCH, which commits only if its keys have not changed since.
    Commit(u64),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    keyspace: Keyspace,
    /// For each WATCH whose keys have not changed: whether it covers each key.
    watches: BTreeMap<u64, [bool; CELLS.len()]>,
}

struct Search<'a> {
    /// Both are in the order of their beginning.
    completed: Vec<Call>,
    unknown: Vec<Call>,
    clocks: &'a Clocks,
}

/// Describes the calls that no order explains, if there are any.
pub(super) fn check(mut calls: Vec<Call>, clocks: &Clocks) -> Result<(), String> {
    calls.order_by_key(|call| call.began_us);
    let (completed, unknown): (Vec<_>, Vec<_>) =
        calls.into_iter().partition(|it| it.result.is_some());
    let span = |call: &Call| {
        let shown = completed.iter().chain(&unknown).filter(|write| call.may_show_early(write));
        (call.began_us, shown.map(Call::ended_us).fold(call.ended_us(), u64::max))
    };
    let timing = Timing {
        completed: completed.iter().map(span).collect(),
        unknown: unknown.iter().map(|call| vec![span(call)]).collect(),
    };
    timing.search(&Search { completed, unknown, clocks })
}

impl Call {
    pub(super) fn is_read(&self) -> bool {
        self.commands.iter().all(|line| model::is_read(line))
    }

    fn ended_us(&self) -> u64 {
        self.result.as_ref().map_or(u64::MAX, |it| it.0)
    }

    /// Whether this is a plain read whose reply may come from that plain write.
    fn may_show_early(&self, write: &Self) -> bool {
        let (Role::Plain, Role::Plain, Some((ended_us, replies))) =
            (self.role, write.role, &self.result)
        else {
            return false;
        };
        let mut words = write.commands[0].split(' ');
        self.is_read()
            && write.began_us <= *ended_us
            && words.next() == Some("SET")
            && words.next() == self.commands[0].split(' ').nth(1)
            && words.chain([WRONG_TYPE]).any(|value| *replies == [value])
    }

    fn line(&self) -> String {
        let Self { began_us, label, commands, result, .. } = self;
        let (end, replies) = match result {
            Some((ended_us, replies)) => (ended_us.to_string(), replies.join(", ")),
            None => (String::new(), String::from("unknown")),
        };
        format!("[{began_us}..{end} us] {label} {} -> {replies}", commands.join(", "))
    }
}

impl Specification for Search<'_> {
    type Store = State;

    fn after_completed(&self, state: &State, index: usize) -> Vec<State> {
        self.place(state, &self.completed[index])
    }

    fn after_unknown(&self, state: &State, class: usize, _by_us: u64) -> Vec<State> {
        self.place(state, &self.unknown[class])
    }

    fn is_passive(&self, index: usize) -> bool {
        self.completed[index].is_read()
    }

    fn describe(&self, index: usize) -> String {
        let stuck = &self.completed[index];
        let around = self.completed[index.saturating_sub(SHOWN)..].iter().chain(&self.unknown);
        let around: Vec<_> =
            around.filter(|it| it.began_us <= stuck.ended_us()).map(Call::line).collect();
        format!("{}, among: {}", stuck.line(), around.join("; "))
    }
}

impl Search<'_> {
    /// The states after a call that fit its replies.
    fn place(&self, state: &State, call: &Call) -> Vec<State> {
        views(&state.keyspace, call).iter().filter_map(|it| self.run(state, it, call)).collect()
    }

    fn run(&self, state: &State, found: &Keyspace, call: &Call) -> Option<State> {
        let expiry = |ms: u64| self.clocks.expiry((call.began_us, call.ended_us()), ms * 1_000);
        let mut keyspace = found.clone();
        let replies: Vec<_> = call.commands.iter().map(|it| keyspace.run(it, &expiry)).collect();
        if call.result.as_ref().is_some_and(|(_, told)| *told != replies) {
            return None;
        }
        let mut state = state.clone();
        if let Role::Watch(number) = call.role {
            state.watches.insert(number, std::array::from_fn(|it| model::uses(&call.commands, it)));
        } else if let Role::Commit(number) = call.role {
            state.watches.remove(&number)?;
        }
        // Each node hides an expired value by its own clock, so another may still find it.
        for (key, cell) in keyspace.0.into_iter().enumerate().filter(|it| it.1 != found.0[it.0]) {
            state.keyspace.0[key] = cell;
            state.watches.retain(|_, covers| !covers[key]);
        }
        Some(state)
    }
}

/// What a call may find: each of its keys that is about to expire, with its value or without.
fn views(keyspace: &Keyspace, call: &Call) -> Vec<Keyspace> {
    let mut views = vec![keyspace.clone()];
    for (key, cell) in keyspace.0.iter().enumerate() {
        if let Some((_, Some((first_us, last_us)))) = *cell
            && first_us <= call.ended_us()
            && model::uses(&call.commands, key)
        {
            let alive = if call.began_us <= last_us { views.clone() } else { Vec::new() };
            for view in &mut views {
                view.0[key] = None;
            }
            views.extend(alive);
        }
    }
    views
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A transaction between two times in seconds; `?` is the reply of an unknown outcome.
    fn atomic(began_s: u64, ended_s: u64, commands: &str, replies: &str) -> Call {
        let split = |text: &str| text.split(", ").map(String::from).collect::<Vec<_>>();
        Call {
            commands: split(commands),
            began_us: began_s * 1_000_000,
            result: (replies != "?").then(|| (ended_s * 1_000_000, split(replies))),
            role: Role::Atomic,
            label: String::new(),
        }
    }

    fn plain(began_s: u64, ended_s: u64, command: &str, reply: &str) -> Call {
        Call { role: Role::Plain, ..atomic(began_s, ended_s, command, reply) }
    }

    fn holds(calls: &[Call]) -> bool {
        check(calls.to_vec(), &Clocks::default()).is_ok()
    }

    #[test]
    fn a_transaction_of_any_outcome_is_seen_whole_and_once_or_not_at_all() {
        for outcome in ["1, 1", "?"] {
            let reads = |it| {
                holds(&[atomic(0, 9, "INCR a, INCR b", outcome), atomic(1, 2, "MGET a b", it)])
            };
            assert_eq!(
                ["[1 1]", "[nil nil]", "[1 nil]", "[2 2]"].map(reads),
                [true, true, false, false]
            );
        }
    }

    #[test]
    fn a_stale_snapshot_and_write_skew_are_violations() {
        assert!(!holds(&[atomic(0, 1, "INCR a", "1"), atomic(2, 3, "MGET a b", "[nil nil]")]));
        let second = |it| {
            holds(&[atomic(0, 9, "GET a, INCR b", "nil, 1"), atomic(0, 9, "GET b, INCR a", it)])
        };
        assert_eq!(["1, 1", "nil, 1"].map(second), [true, false]);
    }

    #[test]
    fn a_client_that_is_ordered_after_a_transaction_sees_all_of_it() {
        for first in [plain(1, 2, "SET b 7", "OK"), plain(1, 2, "GET b", "1")] {
            let both = atomic(0, 9, "INCR a, INCR b", "1, 1");
            let reads = |it| holds(&[both.clone(), first.clone(), plain(3, 4, "GET a", it)]);
            assert_eq!(["1", "nil"].map(reads), [true, false]);
        }
    }

    #[test]
    fn a_plain_read_goes_back_only_from_a_plain_write_in_flight() {
        let beside = |it| holds(&[it, plain(1, 2, "GET a", "7"), plain(3, 4, "GET a", "nil")]);
        assert!(beside(plain(0, 9, "SET a 7", "OK")) && beside(plain(0, 0, "SET a 7", "?")));
        assert!(!beside(plain(0, 2, "SET a 7", "OK")) && !beside(plain(5, 9, "SET a 7", "OK")));
        assert!(!beside(atomic(0, 9, "SET a 7", "OK")));
    }

    #[test]
    fn a_watched_key_must_not_even_come_and_go() {
        let commits_after = |key| {
            holds(&[
                Call { role: Role::Watch(1), ..atomic(0, 1, "WATCH a b", "OK") },
                atomic(2, 3, &format!("INCR {key}"), "1"),
                atomic(4, 5, &format!("DEL {key}"), "1"),
                Call { role: Role::Commit(1), ..atomic(6, 7, "INCR a", "1") },
            ])
        };
        assert_eq!(model::KEYS.map(commits_after), [false, false, true]);
    }

    #[test]
    fn a_renamed_list_expires_in_its_time_unless_clocks_differ() {
        let write = atomic(0, 1, "RPUSH a 7 8, PEXPIRE a 5000, RENAME a b", "2, 1, OK");
        let pop = |at_s, reply| vec![write.clone(), atomic(at_s, at_s, "BLPOP a b 1", reply)];
        assert!(holds(&pop(4, "[b 7]")) && holds(&pop(7, "nil")));
        for wrong in [pop(4, "nil"), pop(7, "[b 7]")] {
            assert!(!holds(&wrong) && check(wrong, &Clocks::skewed(1_000, (0, 9_000_000))).is_ok());
        }
    }
}
