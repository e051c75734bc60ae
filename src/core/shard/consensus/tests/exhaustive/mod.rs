//! Plain writes beside the log: every short history of three real shards, against one register.
//!
//! A history has two or three writes of one key at `quorum`. `schedule` runs them in every order of
//! their round trips, with each plain write on every pair of replicas, and reads every majority
//! after each step. `model` demands one serial order that explains all replies and all those reads.
//!
//! Without `PEERAGE_FULL=1`, each test takes fewer kinds of write or fewer routes.

mod model;
mod schedule;

use crate::fuzz::is_full;
use model::Write;
use schedule::{Choices, Plan};

const PLAIN: [Write; 3] = [Write::Set, Write::SetWithTtl, Write::Batch];
const LOGGED: [Write; 5] =
    [Write::Increment, Write::Delete, Write::SetIfAbsent, Write::Swap, Write::Expire];
/// The key has a plain value, or one from the log, or none.
const BEFORE: [Option<Write>; 3] = [Some(Write::Set), Some(Write::Increment), None];
const ROUTES: [(usize, usize); 6] = [(2, 0), (0, 1), (1, 2), (0, 2), (1, 0), (2, 1)];
const PLAN: Plan = Plan { before: None, writes: Vec::new(), routes: &ROUTES, may_crash: false };

/// Describes the first history of a plan that the model rejects.
fn counterexample(plan: &Plan) -> Option<String> {
    let mut choices = Choices::default();
    loop {
        let history = schedule::run(plan, &mut choices);
        if !history.has_serial_order() {
            return Some(format!("{plan:?}: {history:?}"));
        }
        if !choices.advance() {
            return None;
        }
    }
}

/// Checks every way to add one write from each list to a plan.
fn check(plan: &Plan, lists: &[&[Write]]) {
    let Some((first, others)) = lists.split_first() else {
        return assert_eq!(counterexample(plan), None);
    };
    for &write in *first {
        let mut longer = plan.clone();
        longer.writes.push(write);
        check(&longer, others);
    }
}

/// All items at the full size, and otherwise the first few.
fn sized<T>(items: &[T], few: usize) -> &[T] {
    if is_full() { items } else { &items[..few] }
}

#[test]
fn a_plain_write_and_a_logged_write_have_one_order() {
    for &before in sized(&BEFORE, 1) {
        check(&Plan { before, ..PLAN }, &[&PLAIN, &LOGGED]);
    }
}

#[test]
fn they_have_one_order_if_the_leader_crashes() {
    for &before in sized(&BEFORE, 1) {
        check(&Plan { before, may_crash: true, ..PLAN }, &[sized(&PLAIN, 1), sized(&LOGGED, 2)]);
    }
}

#[test]
fn two_plain_writes_and_a_logged_write_have_one_order() {
    let plan = Plan { routes: sized(&ROUTES, 2), ..PLAN };
    check(&plan, &[&[Write::Set], &[Write::Set], sized(&LOGGED, 2)]);
}

#[test]
fn a_flush_uncovers_no_acknowledged_loser() {
    let plan = Plan { routes: sized(&ROUTES, 2), ..PLAN };
    check(&plan, &[&[Write::Set], &[Write::Set], &[Write::Flush]]);
}

#[test]
fn a_plain_write_and_two_logged_writes_have_one_order() {
    let plan = Plan { before: Some(Write::Set), routes: sized(&ROUTES, 3), ..PLAN };
    check(&plan, &[&[Write::SetWithTtl], &[Write::Delete], sized(&LOGGED, 1)]);
}

#[test]
fn the_check_finds_a_broken_rule() {
    use crate::planted::{self, Bug};
    if !planted::AVAILABLE {
        return;
    }
    let is_found = |bug: Bug| {
        let writes = vec![Write::SetWithTtl, Write::Increment];
        let plan = Plan { before: Some(Write::Set), writes, ..PLAN };
        planted::with(Some(bug), || counterexample(&plan)).is_some()
    };
    let bugs = [
        Bug::FollowerSkipsCheck,
        Bug::LogWriteTakesOwnTimestamp,
        Bug::LogLoserOutlivesExpiry,
        Bug::ReadIgnoresVote,
    ];
    assert_eq!(bugs.map(is_found), [true; 4]);
    for delete in [Write::Delete, Write::Flush] {
        let writes = vec![Write::Set, Write::Set, delete];
        let plan = Plan { writes, routes: &ROUTES[..2], ..PLAN };
        let bug = Some(Bug::RoundNotGuarded);
        assert!(
            planted::with(bug, || counterexample(&plan)).is_some(),
            "{delete:?} uncovers a loser"
        );
    }
}
