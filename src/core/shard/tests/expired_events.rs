//! The event `expired` arrives once, and only for a key that has expired.

use std::sync::Arc;

use super::harness::world::World;
use super::redis::{cluster, pass, say};
use crate::hash::Key;
use crate::redis::Value;
use crate::redis::pubsub::{Change, Subscriber, Topic};

/// A key that expires in three seconds, and a subscriber at every node. Also returns the replicas.
fn expiring() -> (World, Vec<usize>) {
    let mut world = cluster(3, 1, 1);
    Arc::make_mut(&mut world.layout).extension.redis.keyspace_events = Some(String::from("Ex"));
    world.publish();
    for node in &mut world.nodes {
        let topic = Topic::Channel("__keyevent@0__:expired".into());
        node.units[0].shard.change_subscription(Subscriber(1), Change::Subscribe(topic));
    }
    say(&mut world, 0, "RPUSH k v | PEXPIRE k 3000");
    pass(&mut world, 100);
    let replicas = world.place(&Key::plain("k")).1;
    (world, replicas)
}

fn events(world: &mut World, node: usize) -> usize {
    world.nodes[node].units[0].shard.take_deliveries().len()
}

#[test]
fn a_replica_that_has_missed_a_renewal_announces_nothing() {
    let (mut world, replicas) = expiring();
    let (stale, other) = (replicas[0], replicas[1]);
    world.cut.extend(replicas[1..].iter().map(|&node| (node.min(stale), node.max(stale))));
    world.publish();
    assert_eq!(say(&mut world, other, "PERSIST k"), Value::Integer(1));
    pass(&mut world, 6_000);
    assert_eq!([0, 1, 2].map(|node| events(&mut world, node)), [0; 3]);
}

#[test]
fn two_replicas_that_cannot_reach_each_other_announce_an_expiry_once() {
    let (mut world, replicas) = expiring();
    world.cut.insert((replicas[0].min(replicas[1]), replicas[0].max(replicas[1])));
    world.publish();
    pass(&mut world, 2_800);
    assert_eq!(events(&mut world, replicas[2]), 0);
    pass(&mut world, 5_000);
    assert_eq!(events(&mut world, replicas[2]), 1);
}

#[test]
fn an_expiry_is_announced_although_the_first_replica_has_died_unnoticed() {
    let (mut world, replicas) = expiring();
    world.crash(replicas[0]);
    pass(&mut world, 3_500);
    world.publish();
    pass(&mut world, 5_000);
    assert_eq!(events(&mut world, replicas[2]), 1);
}
