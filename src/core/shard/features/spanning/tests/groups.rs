//! Transactions that reach one node together. The first runs at once, and the others form a group.

use super::*;
use crate::api::access::scope::AccessScope;
use crate::api::{Item, Known};

const FIRST: &str = "INCR a | INCR b";

/// The results of the requests that wait behind [`FIRST`].
fn in_line(world: &mut World, requests: impl IntoIterator<Item = Request>) -> Vec<Reply> {
    at_once(world, [multi(FIRST)].into_iter().chain(requests)).split_off(1)
}

fn values(replies: &[Reply]) -> Vec<Value> {
    replies.iter().map(value).collect()
}

fn if_absent(key: &'static str, lines: &str) -> Request {
    watching(BTreeMap::from([(Key::plain(key), vec![Dot::default(); 2])]), lines)
}

#[test]
fn every_kind_shares_a_commit_wherever_the_common_key_stands() {
    let typed = |command| Request::new(Op::Conditional(Box::new(command)));
    let world = &mut cluster(16, 200);
    let requests = [
        multi("INCR c | INCR b"),
        without_multi("EVAL return~redis.call('incr','b') 2 d b"),
        without_multi("COPY b a REPLACE"),
        typed(Command::DeleteMany { keys: ["b", "d", "b"].map(Key::plain).to_vec() }),
        typed(Command::SetMany {
            items: ["d", "b"].map(|key| Item::new(Key::plain(key), "7")).to_vec(),
        }),
        multi("INCR a | INCR b"),
    ];
    let replies = in_line(world, requests);
    assert_eq!(values(&replies[..3]), [numbers([1, 2]), Value::Integer(3), Value::Integer(1)]);
    assert!(matches!(replies[3], Reply::BatchWritten { count: 1, .. }), "{replies:?}");
    assert_eq!((value(&replies[5]), counts(world, 0).commits), (numbers([4, 8]), 2));
}

#[test]
fn each_member_has_its_own_watch() {
    let world = &mut cluster(16, 200);
    let replies = in_line(world, ["b", "c", "c", "d"].map(|key| if_absent(key, "INCR a | INCR c")));
    let expected = [Value::NullArray, numbers([2, 1]), Value::NullArray, numbers([3, 2])];
    assert_eq!((values(&replies), counts(world, 0).commits), (expected.to_vec(), 2));
}

#[test]
fn a_delete_of_an_absent_key_fails_no_watch() {
    let world = &mut cluster(16, 200);
    let delete = Command::DeleteMany { keys: ["a", "c"].map(Key::plain).to_vec() };
    let requests = [Request::new(Op::Conditional(Box::new(delete))), if_absent("c", FIRST)];
    assert_eq!(value(&in_line(world, requests)[1]), numbers([1, 2]));
}

#[test]
fn a_key_that_came_and_went_in_one_line_fails_only_its_watcher() {
    let world = &mut cluster(16, 200);
    in_line(world, ["INCR a | INCR c", "INCR a | DEL c"].map(multi));
    let replies = in_line(world, [if_absent("c", FIRST), multi(FIRST), multi(FIRST)]);
    assert_eq!(values(&replies), [Value::NullArray, numbers([5, 3]), numbers([6, 4])]);
}

#[test]
fn a_member_cannot_use_another_members_key_outside_its_scope() {
    let world = &mut cluster(16, 200);
    let mut limited =
        without_multi("EVAL redis.call('incr','a')~return~redis.call('get','c') 2 a b");
    if let Op::Conditional(command) = &mut limited.op
        && let Command::Transaction(script) = &mut **command
    {
        script.scope = AccessScope::parse(&["prefix=a", "prefix=b"]).unwrap().map(Box::new);
    }
    let replies = in_line(world, [multi("INCR a | INCR c"), limited, multi("INCR a | INCR c")]);
    assert!(matches!(&replies[1], Reply::Fault(Fault::Rejected(_))), "{replies:?}");
    assert_eq!((value(&replies[2]), counts(world, 0).commits), (numbers([3, 2]), 2));
}

#[test]
fn members_with_request_ids_take_effect_once_however_they_are_retried() {
    let keys = ["c", "d", "f"];
    let request = |index: usize| named(index, multi(&format!("INCR {} | INCR a", keys[index])));
    let world = &mut cluster(16, 200);
    let first = values(&in_line(world, (0..3).map(request)));
    assert_eq!(counts(world, 0).commits, 2);
    let again = in_line(world, (0..3).map(request).chain([multi(FIRST)]));
    assert_eq!(values(&again[..3]), first);
    assert_eq!(value(&world.call(1, request(1))), first[1]);
    let (key, id) = (Key::plain("a"), request(1).request_id.unwrap());
    let outcome = world.call(2, Request::new(Op::Outcome { key, id }));
    assert!(matches!(outcome, Reply::Outcome(settled) if settled.known == Known::Applied));
    assert_eq!(run(world, "INCR a | INCR d"), numbers([7, 2]));
}

#[test]
fn whenever_the_coordinator_of_a_group_dies_a_retry_takes_effect_once() {
    let requests = || [named(0, multi("INCR c | INCR b")), named(1, multi("INCR d | INCR b"))];
    for ms in (8..44).step_by(3) {
        let world = &mut cluster(16, 2_000);
        run(world, "INCR a | INCR b | INCR c | INCR d");
        pass(world, 100);
        for request in [multi("INCR a | GET b")].into_iter().chain(requests()) {
            world.ask(4, 0, request);
        }
        pass(world, ms);
        world.crash(4);
        world.publish();
        for request in requests() {
            value(&world.call(0, request));
        }
        assert_eq!(run(world, "INCR b | INCR c | INCR d"), numbers([4, 3, 3]), "{ms} ms");
    }
}

#[test]
fn a_member_whose_partition_is_down_fails_without_the_others() {
    let world = &mut cluster(16, 200);
    let replicas = |key: &str| world.place(&Key::plain(key.to_owned())).1;
    let kept = replicas("a");
    let home = world.place(&Key::plain("a")).0;
    let [down, up] = [1, 2].map(|count| {
        let mut keys = (0..100).map(|number| number.to_string());
        let key = keys.find(|key| {
            world.place(&Key::plain(key.clone())).0 != home
                && replicas(key).iter().filter(|node| kept.contains(node)).count() == count
        });
        multi(&format!("INCR {} | INCR a", key.unwrap()))
    });
    (0..5).filter(|node| !kept.contains(node)).for_each(|node| world.crash(node));
    world.publish();
    let tickets = [up.clone(), down, up].map(|request| world.ask(kept[0], 0, request));
    let due = world.now.mono.plus_ms(SPANNING_TIMEOUT_MS);
    world.open.values_mut().for_each(|open| open.due = due);
    world.run_until(due);
    let [_, refused, last] = tickets.map(|ticket| &world.replies[&ticket]);
    assert!(matches!(refused, Reply::Fault(fault) if fault.outcome() == Outcome::Refused));
    assert_eq!(value(last), numbers([2, 2]));
}
