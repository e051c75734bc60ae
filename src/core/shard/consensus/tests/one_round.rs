//! What a write costs in messages at feature level 4.

use super::*;
use crate::cluster::LEVEL_MAX;

#[test]
fn an_uncontended_write_takes_one_offer_and_one_notice_for_each_other_replica() {
    let mut world = upgraded_world(1);
    Arc::make_mut(&mut world.layout).feature_level = LEVEL_MAX;
    world.publish();
    world.sent.clear();
    assert_eq!(count(&world.call(0, increment())), 2);
    pass(&mut world, 1_000);
    let sent = world.sent.iter().filter(|(kind, _)| kind.starts_with("log "));
    let sent: Vec<_> = sent.map(|(kind, count)| format!("{count} {kind}")).collect();
    assert_eq!(sent, ["2 log decision", "2 log offer", "2 log progress"]);
    assert!((0..3).all(|node| value(&mut world, node).as_deref() == Some("2")));
}
