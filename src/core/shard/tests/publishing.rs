//! Published messages have one order at all subscribers, or the subscriber is disconnected.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::harness::world::{World, node_id};
use super::redis::{block, cluster, pass, request, run_of, say, value};
use crate::api::transaction::{Broadcast, Notice, Scope};
use crate::api::{Command, Fault, Op, Reply, Request};
use crate::hash::Key;
use crate::redis::pubsub::{Change, Subscriber, Topic};
use crate::redis::{Evaluated, Value};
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

#[test]
fn transactions_on_one_key_publish_in_the_order_of_their_commits() {
    let script = "redis.call('publish','news',redis.call('incr',KEYS[1]));return(0)";
    let world = &mut subscribed();
    // Some stay in the log of the counter, and the others are decided by that log or by another.
    let kinds = ["1 n", "2 n a", "2 n b"].map(|keys| format!("EVAL {script} {keys}"));
    let elsewhere = format!("INCR a | {}", kinds[0]);
    for round in 0..20 {
        for (node, shard) in (0..3).flat_map(|node| [(node, 0), (node, 1)]) {
            let transaction = match kinds.get((round + node + shard) % 4) {
                Some(line) => run_of(line),
                None => block(BTreeMap::new(), &elsewhere),
            };
            world.ask(node, shard, request(transaction));
        }
        pass(world, 2);
    }
    pass(world, 5_000);
    let expected: Vec<Bytes> = (1..=120).map(|number| number.to_string().into()).collect();
    for node in 0..3 {
        assert_eq!(heard(world, node), (expected.clone(), false));
    }
}

#[test]
fn each_transaction_learns_the_receivers_of_its_own_messages() {
    for keys in ["INCR a", "INCR a | INCR b"] {
        let world = &mut subscribed();
        // Across partitions, all but the first share a commit.
        let channels = ["news", "other", "news", "news", "other"];
        let tickets = channels.map(|channel| {
            let lines = format!("PUBLISH {channel} m | {keys}");
            world.ask(1, 1, request(block(BTreeMap::new(), &lines)))
        });
        pass(world, 100);
        for (ticket, channel) in tickets.iter().zip(channels) {
            let Value::Array(results) = value(&world.replies[ticket]) else { panic!("no array") };
            assert_eq!(results[0], Value::Integer(if channel == "news" { 6 } else { 0 }), "{keys}");
        }
    }
}

#[test]
fn a_transaction_whose_reply_is_lost_publishes_once() {
    let publishes = "redis.call('publish','news','m')";
    let kinds = [
        block(BTreeMap::new(), "INCR k | PUBLISH news m"),
        block(BTreeMap::new(), "INCR k | INCR a | PUBLISH news m"),
        run_of(&format!("EVAL {publishes} 1 k")),
    ];
    for transaction in kinds {
        let world = &mut subscribed();
        say(world, 0, "INCR k");
        let leader = world.place(&Key::plain("k")).1[0];
        let other = (leader + 1) % 3;
        let ticket = world.ask(other, 0, request(transaction));
        while heard(world, leader).0.is_empty() {
            assert!(world.step_once());
        }
        world.cut.insert((leader.min(other), leader.max(other)));
        pass(world, 100);
        world.cut.clear();
        pass(world, 5_000);
        assert!(Evaluated::in_reply(&world.replies[&ticket]).is_some());
        assert_eq!(heard(world, leader).0, [""; 0]);
    }
}
