//! A transaction that reads under its own lock, step by step beside plain writes.

use super::intents::{blind_set, born, is_done, read, reply_to, run, step};
use super::*;
use crate::shard::protocol::steps::{
    Action, AttemptId, Fetched, Home, KeyUse, Part, Resolution, Step, StepReply, Wanted,
};
use crate::shard::tests::harness::world::delete;

/// Sends a step on the counter, for a coordinator that others wait for patiently.
fn take_step(world: &mut World, number: u32, action: Action) -> StepReply {
    let step = step(AttemptId { number, ..born(1) }, &counter(), action);
    run(world, &counter(), Step { patience_ms: 10_000, ..step })
}

fn fetch(world: &mut World, number: u32, action: Action) -> Fetched {
    let reply = take_step(world, number, action);
    let StepReply::Fetched(fetched) = reply else { panic!("{reply:?}") };
    fetched
}

fn prepare(&Fetched { permit, log, .. }: &Fetched, part: Part) -> Action {
    Action::Prepare { permit, home: Home { partition: counter().token.partition(2), log }, part }
}

/// Attempt 1 locks the counter, and attempt 2 reads it.
fn locked_read(is_read_only: bool) -> (World, Fetched) {
    let mut world = settled_world_of(1, 2);
    let permitted = fetch(&mut world, 1, Action::Read { wanted: Wanted::Nothing, is_read_only });
    let part = Part { uses: vec![KeyUse::default()], ..Part::default() };
    assert!(is_done(&take_step(&mut world, 1, prepare(&permitted, part))));
    let fetched = fetch(&mut world, 2, Action::Read { wanted: Wanted::Values, is_read_only });
    (world, fetched)
}

fn validate(world: &mut World, fetched: &Fetched) -> StepReply {
    take_step(world, 2, Action::Validate(vec![fetched.keys[0].0.clone()]))
}

fn set() -> Request {
    put(&counter(), "20", WriteContext::Known)
}

#[test]
fn a_plain_write_after_a_locked_read_takes_effect_after_the_transaction() {
    for (mut write, level, expected) in [
        (set(), Consistency::Quorum, Some("20")),
        (set(), Consistency::One, Some("20")),
        (delete(&counter()), Consistency::One, None),
    ] {
        let (world, fetched) = &mut locked_read(false);
        write.set_consistency(level);
        let ticket = world.ask(1, 0, write);
        pass(world, 20);
        assert_eq!(fetch(world, 2, read()).keys, fetched.keys, "a repeated read");
        let mut part = blind_set("10");
        part.uses[0].version = Some(fetched.keys[0].0.clone());
        assert!((0..2).all(|_| is_done(&take_step(world, 2, prepare(fetched, part.clone())))));
        assert_eq!(world.replies.contains_key(&ticket), level == Consistency::One);

        assert!(is_done(&take_step(world, 2, Action::Resolve(Resolution::Commit))));
        assert!(reply_to(world, ticket).has_written());
        pass(world, 1_000);
        assert!((0..3).all(|node| value(world, node).as_deref() == expected), "{level:?}");
    }
}

#[test]
fn a_locked_read_stays_valid_only_as_long_as_its_lock() {
    for loses_lock in [false, true] {
        let (world, fetched) = &mut locked_read(true);
        let ticket = world.ask(1, 0, set());
        pass(world, 20);
        assert!(!loses_lock || is_done(&take_step(world, 1, Action::Resolve(Resolution::Abort))));
        assert_eq!(is_done(&validate(world, fetched)), !loses_lock);
        assert!(reply_to(world, ticket).has_written());
    }
}

#[test]
fn a_write_that_is_short_of_time_takes_the_lock_of_a_reader_but_not_that_of_a_writer() {
    for write in [Request { level: Consistency::Quorum, ..set() }, increment()] {
        for is_read_only in [true, false] {
            let (world, fetched) = &mut locked_read(is_read_only);
            let ticket = world.ask(1, 0, Request { left_ms: 150, ..write.clone() });
            assert_eq!(reply_to(world, ticket).has_written(), is_read_only, "{write:?}");
            assert_eq!(is_done(&validate(world, fetched)), !is_read_only);
        }
    }
}
