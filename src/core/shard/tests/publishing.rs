//! Published messages have one order at all subscribers, or the subscriber is disconnected.

use bytes::Bytes;

use super::harness::world::{World, node_id};
use super::redis::{cluster, pass};
use crate::api::transaction::{Broadcast, Notice, Scope};
use crate::api::{Command, Fault, Op, Reply, Request};
use crate::redis::pubsub::{Change, Subscriber, Topic};
use crate::shard::protocol::Ticket;

const SHARDS: u16 = 2;

/// Three nodes with a subscriber at each shard. Node 0 is the sequencer.
fn subscribed() -> World {
    let mut world = cluster(3, SHARDS, 4);
    // Like TCP, the network then keeps the order of the messages on a link.
    (world.faults.delay_us, world.distance_us) = (0, 300);
    for unit in world.nodes.iter_mut().flat_map(|node| &mut node.units) {
        let topic = Topic::Channel("news".into());
        unit.shard.change_subscription(Subscriber(1), Change::Subscribe(topic));
    }
    world
}

fn publish(world: &mut World, node: usize, shard: usize, message: &str) -> Ticket {
    let notice = Notice::Publish { channel: "news".into(), message: message.to_owned().into() };
    let command = Command::Broadcast(Broadcast::new(Scope::Cluster, vec![notice]));
    world.ask(node, shard, Request::new(Op::Conditional(Box::new(command))))
}

fn is_unknown(reply: &Reply) -> bool {
    matches!(reply, Reply::Fault(Fault::OutcomeUnknown { .. }))
}

/// The new messages at the first shard of a node, and whether its subscriber was disconnected.
fn heard(world: &mut World, node: usize) -> (Vec<Bytes>, bool) {
    let shard = &mut world.nodes[node].units[0].shard;
    let messages = shard.take_deliveries().into_iter().map(|it| it.message).collect();
    (messages, !shard.take_disconnected().is_empty())
}

#[test]
fn concurrent_messages_have_one_order_and_a_pipeline_shares_its_round_trips() {
    let mut world = subscribed();
    let mut tickets = Vec::new();
    for number in 0..100 {
        for node in 0..3 {
            tickets.push(publish(&mut world, node, 0, &format!("{node} {number:02}")));
        }
    }
    pass(&mut world, 5);
    assert!(tickets.iter().all(|ticket| world.replies[ticket].sums().len() == 1));
    let (first, _) = heard(&mut world, 0);
    assert_eq!(first.len(), 300);
    assert!((b'0'..=b'2').all(|node| first.iter().filter(|it| it[0] == node).is_sorted()));
    for node in [1, 2] {
        assert_eq!(heard(&mut world, node), (first.clone(), false));
    }
}

#[test]
fn publishing_goes_on_without_a_silent_sequencer_or_one_that_misses_a_node() {
    for is_silent in [true, false] {
        let mut world = subscribed();
        if is_silent {
            world.crash(0);
        } else {
            world.cut.insert((0, 2));
            world.publish();
        }
        let tickets = ["a", "b"].map(|message| publish(&mut world, 1, 1, message));
        pass(&mut world, 1_900);
        let [first, second] = tickets.map(|ticket| &world.replies[&ticket]);
        // A sequencer that is only slow could still broadcast the first message after later ones.
        assert!(if is_silent { is_unknown(first) } else { first.sums() == [6] });
        assert_eq!(second.sums(), [if is_silent { 4 } else { 6 }]);
        assert_eq!(heard(&mut world, 2), (vec!["a".into(), "b".into()], false));
    }
}

#[test]
fn a_batch_that_a_second_sequencer_repeats_disconnects_instead_of_arriving_twice() {
    let mut world = subscribed();
    let ticket = publish(&mut world, 1, 0, "a");
    while heard(&mut world, 2).0.is_empty() {
        assert!(world.step_once());
    }
    world.cut.insert((0, 1));
    pass(&mut world, 1_900);
    assert!(is_unknown(&world.replies[&ticket]));
    assert_eq!(heard(&mut world, 2), (Vec::new(), true));
}

#[test]
fn a_sequencer_ignores_the_duplicate_of_a_batch() {
    let mut world = subscribed();
    world.withheld = Some(Vec::new());
    let ticket = publish(&mut world, 1, 0, "a");
    pass(&mut world, 5);
    for (from, to, message) in world.withheld.take().unwrap() {
        world.transmit(from, node_id(to), message.clone());
        if to == 0 {
            world.transmit(from, node_id(to), message);
        }
    }
    pass(&mut world, 5);
    assert_eq!(world.replies[&ticket].sums(), [6]);
    assert_eq!(heard(&mut world, 2), (vec!["a".into()], false));
}

#[test]
fn only_the_loss_of_a_node_that_has_published_disconnects_subscribers() {
    for (publisher, is_disconnected) in [(0, false), (1, true)] {
        let mut world = subscribed();
        publish(&mut world, publisher, 0, "a");
        pass(&mut world, 5);
        world.crash(1);
        world.publish();
        assert_eq!(heard(&mut world, 2), (vec!["a".into()], is_disconnected));
    }
}
