//! A plain write races with an increment, at every distance in events and through every node.

use super::{count, counter, increment, pass, settled_world, value};
use crate::api::{
    Attempt, Command, Condition, Consistency, Expiry, Item, Op, Outcome, Reply, Request, RequestId,
    WriteContext,
};
use crate::shard::tests::harness::world::{delete, plain_batch, put};

/// The results of the race: the reply to `plain`, that to the increment of a counter at 1, and the
/// value two seconds later.
fn races(plain: impl Fn() -> Request) -> Vec<(Reply, u64, Option<String>)> {
    let race = |seed: u64| {
        let mut world = settled_world(seed);
        let (via, events) = (usize::try_from(seed % 3).unwrap(), seed / 6);
        let mut requests = [(via, plain()), (2, increment())];
        requests.rotate_left(usize::try_from(seed / 3 % 2).unwrap());
        let mut tickets = requests.map(|(node, request)| {
            let ticket = world.ask(node, 0, request);
            for _ in 0..events {
                // After the reply, a step may jump to a timer that is later than the expiry.
                if !world.replies.contains_key(&ticket) {
                    world.step_once();
                }
            }
            ticket
        });
        tickets.rotate_left(usize::try_from(seed / 3 % 2).unwrap());
        pass(&mut world, 2_000);
        let [plain, increment] = tickets.map(|ticket| world.replies[&ticket].clone());
        (plain, count(&increment), value(&mut world, 1))
    };
    (0..120).map(race).collect()
}

/// Checks that exactly the two serial orders occur.
fn check(results: &[(Reply, u64, Option<String>)], orders: [(u64, Option<&str>); 2]) {
    for (seed, (plain, count, value)) in results.iter().enumerate() {
        assert!(matches!(plain, Reply::Written(it) if it.existed), "{plain:?}");
        assert!(orders.contains(&(*count, value.as_deref())), "seed {seed}: {count}, {value:?}");
    }
    assert!(orders.iter().all(|order| results.iter().any(|result| result.1 == order.0)));
}

#[test]
fn a_delete_is_ordered_with_an_increment() {
    check(&races(|| delete(&counter())), [(2, None), (1, Some("1"))]);
}

#[test]
fn a_set_is_ordered_with_an_increment() {
    let set = || put(&counter(), "100", WriteContext::Known);
    check(&races(set), [(2, Some("100")), (101, Some("101"))]);
}

#[test]
fn an_increment_that_lost_against_a_set_does_not_return_when_that_expires() {
    let set = || {
        let (value, context, expiry) = ("100".into(), WriteContext::Known, Expiry::After(1_000));
        Request::new(Op::Put { key: counter(), value, context, expiry })
    };
    check(&races(set), [(2, None), (101, None)]);
}

/// Node 1 would store the write, but cannot say whether it held a later one.
#[test]
fn a_replica_that_has_lost_its_data_does_not_vouch_for_a_timestamp() {
    for (request_id, outcome) in [(None, Outcome::Unknown), (Some(RequestId(7)), Outcome::Refused)]
    {
        let request = Request { request_id, ..put(&counter(), "7", WriteContext::Known) };
        let mut world = settled_world(1);
        world.crash(2);
        world.restart_rebuilding(1);
        let reply = world.call(0, request.clone());
        assert!(matches!(&reply, Reply::Fault(it) if it.outcome() == outcome), "{reply:?}");
        assert!(world.call(0, Request { level: Consistency::One, ..request }).has_written());
    }
}

/// The first attempt reaches only the `holders`, and the second leader hears only from node 1.
#[test]
fn a_batch_that_was_deleted_is_not_applied_by_a_second_leader() {
    for holders in [1, 2] {
        let mut world = settled_world(1);
        world.loses_syncs = true;
        let request_id = Some(RequestId::of_node(world.now.unix_ms, 7));
        let batch = Request { request_id, ..plain_batch(vec![Item::new(counter(), "7")]) };
        world.cut.extend([(0, 2), (1, 2)].into_iter().chain((holders == 1).then_some((0, 1))));
        world.ask(0, 0, batch.clone());
        pass(&mut world, 10);
        world.cut.remove(&(0, 1));
        assert!(world.call(0, delete(&counter())).has_written());
        world.cut.remove(&(1, 2));
        assert!(world.call(2, Request { attempt: Attempt::Again, ..batch }).has_written());
        assert_eq!([value(&mut world, 1), value(&mut world, 2)], [None, None], "{holders}");
    }
}

/// A replica says that it has applied the first attempt, and is cut off before it sends the key.
#[test]
fn a_batch_that_the_log_has_replaced_is_not_applied_by_a_second_leader() {
    for (lost, events) in [0, 1].into_iter().flat_map(|node| (0..6).map(move |it| (node, it))) {
        let mut world = settled_world(1);
        world.loses_syncs = true;
        let request_id = Some(RequestId::of_node(world.now.unix_ms, 7));
        let batch = Request { request_id, ..plain_batch(vec![Item::new(counter(), "7")]) };
        world.cut.extend([(0, 2), (1, 2)]);
        assert!(world.call(0, batch.clone()).has_written());
        assert_eq!(count(&world.call(0, increment())), 8);
        pass(&mut world, 10);
        world.cut.clear();
        world.ask(2, 0, Request { attempt: Attempt::Again, ..batch });
        for _ in 0..events {
            world.step_once();
        }
        world.cut.insert((lost, 2));
        pass(&mut world, 3_000);
        world.cut.clear();
        assert_eq!(value(&mut world, 2).as_deref(), Some("8"), "node {lost}, {events} events");
    }
}

/// The leader knows its value from the index alone, and the others hold an older, expired sibling.
#[test]
fn a_delete_through_the_log_reports_a_value_that_is_newer_than_an_expired_sibling() {
    let mut world = settled_world(1);
    world.loses_syncs = true;
    world.cut.extend([(0, 1), (0, 2)]);
    let (old, context, expiry) = ("old".into(), WriteContext::Known, Expiry::After(20));
    let expiring = Request::new(Op::Put { key: counter(), value: old, context, expiry });
    assert!(world.call(1, expiring).has_written());
    let lasting = put(&counter(), "new", WriteContext::Known);
    assert!(world.call(0, Request { level: Consistency::One, ..lasting }).has_written());
    pass(&mut world, 30);
    world.cut.clear();
    let command = Command::Delete { key: counter(), condition: Condition::Always };
    let reply = world.call(0, Request::new(Op::Conditional(Box::new(command))));
    assert!(matches!(&reply, Reply::Written(it) if it.existed), "{reply:?}");
    assert_eq!([value(&mut world, 0), value(&mut world, 1)], [None, None]);
}
