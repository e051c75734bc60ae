//! Tests of the model of Redis, and of the search for a serial order with it.

use super::*;
use crate::oracle::order::{STATES_MAX, check, has_order};
use crate::workloads::{races, spanning};

/// A transaction between two times in seconds; `?` is the reply of an unknown outcome.
fn atomic(began_s: u64, ended_s: u64, commands: &str, replies: &str) -> Call {
    let split = |text: &str| text.split(", ").map(String::from).collect::<Vec<_>>();
    let replies = (replies != "?").then(|| split(replies));
    Call {
        commands: split(commands),
        began_us: began_s * 1_000_000,
        ended_us: if replies.is_some() { ended_s * 1_000_000 } else { u64::MAX },
        replies,
        label: String::from("c1"),
        ..Call::default()
    }
}

fn plain(began_s: u64, ended_s: u64, command: &str, reply: &str) -> Call {
    Call { role: Role::Plain, ..atomic(began_s, ended_s, command, reply) }
}

/// Commands that were sent one after the other, each with its reply.
fn series(history: &[(&str, &str)]) -> Vec<Call> {
    (0..).step_by(2).zip(history).map(|(at_s, it)| atomic(at_s, at_s + 1, it.0, it.1)).collect()
}

fn holds_strictly(calls: &[Call]) -> bool {
    has_order(&Redis::STRICT, calls, STATES_MAX)
}

fn holds(calls: &[Call]) -> bool {
    has_order(&spanning::model(&Clocks::default()), calls, STATES_MAX)
}

fn holds_for_racers(calls: &[Call]) -> bool {
    has_order(&races::model(&Clocks::default()), calls, STATES_MAX)
}

fn holds_despite_skew(calls: &[Call]) -> bool {
    has_order(&spanning::model(&Clocks::skewed(1_000, (0, 9_000_000))), calls, STATES_MAX)
}

#[test]
fn a_transaction_of_any_outcome_is_seen_whole_and_once_or_not_at_all() {
    for outcome in ["1, 1", "?"] {
        let reads =
            |it| holds(&[atomic(0, 9, "INCR a, INCR b", outcome), atomic(1, 2, "MGET a b", it)]);
        assert_eq!(
            ["[1 1]", "[nil nil]", "[1 nil]", "[2 2]"].map(reads),
            [true, true, false, false]
        );
    }
}

#[test]
fn a_stale_snapshot_and_write_skew_are_violations() {
    assert!(!holds(&[atomic(0, 1, "INCR a", "1"), atomic(2, 3, "MGET a b", "[nil nil]")]));
    let second =
        |it| holds(&[atomic(0, 9, "GET a, INCR b", "nil, 1"), atomic(0, 9, "GET b, INCR a", it)]);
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
    assert_eq!(["a", "b", "c"].map(commits_after), [false, false, true]);
}

#[test]
fn a_renamed_list_expires_in_its_time_unless_clocks_differ() {
    let write = atomic(0, 1, "RPUSH a 7 8, PEXPIRE a 5000, RENAME a b", "2, 1, OK");
    let pop = |at_s, reply| vec![write.clone(), atomic(at_s, at_s, "BLPOP a b 1", reply)];
    assert!(holds(&pop(4, "[b 7]")) && holds(&pop(7, "nil")));
    for wrong in [pop(4, "nil"), pop(7, "[b 7]")] {
        assert!(!holds(&wrong) && holds_despite_skew(&wrong));
    }
}

#[test]
fn a_delete_beside_an_hset_leaves_at_most_the_new_field() {
    let ends = |fields| {
        holds_for_racers(&[
            atomic(0, 1, "HSET a 1 1", "1"),
            atomic(2, 4, "DEL a", "1"),
            atomic(3, 5, "HSET a 2 2", "1"),
            plain(6, 7, "HGETALL a", fields),
        ])
    };
    assert_eq!(["[]", "[2 2]", "[1 1 2 2]", "[1 1]"].map(ends), [true, true, false, false]);
}

#[test]
fn of_two_deletes_one_finds_the_key() {
    let delete = |reply| atomic(2, 4, "DEL a", reply);
    let second = |it| holds_for_racers(&[atomic(0, 1, "SET a 7", "OK"), delete("1"), delete(it)]);
    assert_eq!(["0", "1"].map(second), [true, false]);
}

#[test]
fn a_racer_may_read_back_only_while_the_write_is_in_flight() {
    let history = |ended_s| {
        [plain(1, 2, "GET a", "1"), plain(3, 4, "GET a", "nil"), atomic(0, ended_s, "INCR a", "1")]
    };
    assert!(holds_for_racers(&history(5)));
    assert!(!holds_for_racers(&history(2)) && !holds_strictly(&history(5)));
}

#[test]
fn a_later_set_wins() {
    let reads = |it| series(&[("SET a 7", "OK"), ("SET a 8", "OK"), ("GET a", it)]);
    assert_eq!(["8", "7"].map(|it| holds_for_racers(&reads(it))), [true, false]);
}

#[test]
fn an_unknown_write_takes_effect_once_and_not_after_its_deadline() {
    let until = |ended_us, last| {
        let unknown = Call { ended_us, ..atomic(0, 0, "INCR a", "?") };
        holds_strictly(&[unknown, atomic(10, 11, "GET a", "nil"), atomic(12, 13, "GET a", last)])
    };
    assert!(until(u64::MAX, "1") && until(u64::MAX, "nil"));
    assert!(!until(9_000_000, "1") && !until(u64::MAX, "2"));
}

#[test]
fn a_loser_never_shows_in_place_of_its_winner() {
    assert!(!holds_despite_skew(&[
        atomic(0, 1, "SET a 6", "OK"),
        atomic(0, 1, "SET a 7 PX 5000", "OK"),
        plain(4, 4, "GET a", "6"),
        atomic(5, 5, "INCR a", "8"),
    ]));
}

#[test]
fn a_racer_commits_only_on_the_watched_value() {
    let watch = Call { role: Role::Watch(1), ..atomic(2, 3, "WATCH a", "OK") };
    let commit = Call { role: Role::Commit(1), ..atomic(6, 7, "SET a 8", "OK") };
    assert!(holds_for_racers(&[watch.clone(), commit.clone()]));
    assert!(!holds_for_racers(&[watch, atomic(4, 5, "SET a 7", "OK"), commit]));
}

#[test]
fn exec_returns_null_only_after_a_write_or_an_expiry() {
    let aborts = |before, between: (&str, &str)| {
        let mut calls = series(&[(before, "OK"), ("WATCH a", "OK"), between, ("UNWATCH a", "OK")]);
        (calls[1].role, calls[3].role) = (Role::Watch(1), Role::Abort(1));
        holds_strictly(&calls)
    };
    assert!(aborts("SET a 7", ("INCR a", "8")) && aborts("SET a 7 PX 9", ("GET b", "nil")));
    assert!(!aborts("SET a 7", ("INCR b", "1")) && !aborts("SET a 7", ("SET a 8 NX", "nil")));
}

#[test]
fn a_key_with_a_ttl_expires_at_any_moment_but_once() {
    let reads = |[set, count, value]: [&str; 3]| {
        holds_strictly(&series(&[(set, "OK"), ("DBSIZE", count), ("GET a", value)]))
    };
    assert!(reads(["SET a 7 PX 1", "1", "7"]) && reads(["SET a 7 PX 99999", "0", "nil"]));
    assert!(!reads(["SET a 7 PX 1", "0", "7"]) && !reads(["SET a 7", "1", "nil"]));
}

#[test]
fn a_pipeline_takes_effect_in_the_order_sent() {
    for reply in ["OK", "?"] {
        let sees = |after, values| {
            let second = Call { after, ..atomic(0, 9, "SET b 8", reply) };
            holds_strictly(&[
                atomic(0, 9, "SET a 7", "OK"),
                second,
                atomic(1, 2, "MGET a b", values),
            ])
        };
        assert!(sees(Some(0), "[7 nil]") && sees(Some(0), "[7 8]") && sees(None, "[nil 8]"));
        assert!(!sees(Some(0), "[nil 8]"));
    }
}

#[test]
fn many_unknown_outcomes_take_few_states() {
    let unknown = ["SET a unseen", "DEL a", "INCR b", "MSET a unseen c unseen", "FLUSHDB"];
    let mut calls: Vec<Call> = unknown.repeat(20).iter().map(|it| atomic(0, 0, it, "?")).collect();
    calls.extend(series(&[("DBSIZE", "3"), ("GET b", "2"), ("KEYS *", "[b c]")].repeat(10)));
    assert!(has_order(&Redis::STRICT, &calls, 20_000));
}

#[test]
fn a_report_shows_only_the_reads_that_contradict_each_other() {
    let mut calls = series(&[
        ("SET b 5", "OK"),
        ("GET a", "nil"),
        ("GET a", "7"),
        ("GET b", "5"),
        ("GET a", "nil"),
    ]);
    calls.push(atomic(1, 20, "SET a 7", "OK"));
    let expected = "no order explains c1: GET a -> nil
    the longest order that fits ends with:
        1.000000 to 20.000000  c1: SET a 7 -> OK
        4.000000 to 5.000000   c1: GET a -> 7
    that leaves a = 7, b = 5
    this call cannot follow:
        8.000000 to 9.000000   c1: GET a -> nil";
    assert_eq!(check(&Redis::STRICT, &calls).unwrap_err(), expected);
}
