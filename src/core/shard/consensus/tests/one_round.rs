//! The short ways to a decision.

use super::*;

#[test]
fn an_uncontended_write_takes_one_offer_and_one_notice_for_each_other_replica() {
    let mut world = settled_world(1);
    world.sent.clear();
    assert_eq!(count(&world.call(0, increment())), 2);
    pass(&mut world, 1_000);
    let sent = world.sent.iter().filter(|(kind, _)| kind.starts_with("log "));
    let sent: Vec<_> = sent.map(|(kind, count)| format!("{count} {kind}")).collect();
    assert_eq!(sent, ["2 log decision", "2 log offer", "2 log progress"]);
    assert!((0..3).all(|node| value(&mut world, node).as_deref() == Some("2")));
}

#[test]
fn a_lone_leader_that_was_elected_on_a_full_disk_writes_once_it_has_room() {
    let mut world = World::new(1, 1, 1, 1, 1, Faults::default());
    for (is_full, id) in [(true, 1), (false, 2)] {
        world.table(0, &counter()).full = is_full;
        let request = Request { request_id: Some(RequestId(id << 64)), ..increment() };
        assert_eq!(world.call(0, request).has_written(), !is_full);
        pass(&mut world, 1_000);
    }
}
