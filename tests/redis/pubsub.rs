//! Publish and subscribe across nodes and shards.

use peerage_core::limits::{SUBSCRIBER_BYTES_MAX, SUBSCRIPTION_BYTES_MAX};

use super::{cluster, command, pipeline, replies, text};
use crate::harness::{Node, Value, wait_for};

#[test]
fn every_subscriber_of_the_cluster_gets_each_message_once_and_in_order() {
    let nodes = cluster(3, 2);
    let mut subscribers: Vec<_> =
        nodes.iter().flat_map(|node| [node.resp(), node.resp()]).collect();
    for subscriber in &mut subscribers {
        assert_eq!(replies(subscriber, "SUBSCRIBE news"), "[subscribe news 1]");
    }
    let mut publisher = nodes[1].resp();
    assert_eq!(replies(&mut publisher, "PUBSUB NUMSUB news other"), "[news 6 other 0]");
    let publish = |number| command(&format!("PUBLISH news {number}"));
    pipeline(&mut publisher, &(0..50).map(publish).collect::<Vec<_>>());
    assert_eq!(replies(&mut publisher, "SELECT 1 | PUBLISH news last"), "OK | 6");
    for subscriber in &mut subscribers {
        for message in (0..50).map(|number| number.to_string()).chain(["last".into()]) {
            assert_eq!(text(&subscriber.reply()), format!("[message news {message}]"));
        }
    }
    assert_eq!(replies(&mut subscribers[0], "UNSUBSCRIBE | GET k"), "[unsubscribe news 0] | nil");
    assert_eq!(replies(&mut subscribers[1], "GET k | PING | RESET"), "ERR | [pong ] | RESET");
    subscribers.truncate(3);
    let only_one = || (publisher.say("PUBLISH news x") == Value::Int(1)).then_some(());
    wait_for("the closed connections to leave", only_one);
}

#[test]
fn channels_and_patterns_of_all_nodes_count_once() {
    let nodes = cluster(3, 2);
    let subscribe = |(index, node): (usize, &Node)| {
        let mut client = node.resp();
        replies(&mut client, &format!("SUBSCRIBE all | SUBSCRIBE c{index} | PSUBSCRIBE p*"));
        replies(&mut client, &format!("PSUBSCRIBE {}*", index % 2));
        client
    };
    let _subscribers: Vec<_> = nodes.iter().chain(&nodes).enumerate().map(subscribe).collect();
    let mut client = nodes[0].resp();
    assert_eq!(
        replies(&mut client, "PUBSUB CHANNELS | PUBSUB CHANNELS c[14] | PUBSUB NUMPAT"),
        "[all c0 c1 c2 c3 c4 c5] | [c1 c4] | 3"
    );
    // Each connection stays within its own limit, and each node within that of the list.
    let _large = [1, 2].map(|index| {
        let mut subscriber = nodes[index].resp();
        let names = (0..3_000).map(|number| format!(" {index}{number:0999}"));
        subscriber.say(&format!("SUBSCRIBE{}", names.collect::<String>()));
        (1..3_000).for_each(|_| drop(subscriber.reply()));
        subscriber
    });
    assert_eq!(replies(&mut client, "PUBSUB CHANNELS a*"), "[all]");
    wait_for("a list that is too long", || {
        (replies(&mut client, "PUBSUB CHANNELS") == "ERR").then_some(())
    });
}

#[test]
fn resp3_pushes_messages_between_replies() {
    let nodes = cluster(1, 1);
    let (mut subscriber, mut publisher) = (nodes[0].resp(), nodes[0].resp());
    subscriber.say("HELLO 3");
    subscriber.send(b"PSUBSCRIBE n[ae]*\r\nGET k\r\n");
    subscriber.expect(b">3\r\n$10\r\npsubscribe\r\n$6\r\nn[ae]*\r\n:1\r\n_\r\n");
    assert_eq!(replies(&mut publisher, "PUBLISH nope a | PUBLISH news b"), "0 | 1");
    subscriber.expect(b">4\r\n$8\r\npmessage\r\n$6\r\nn[ae]*\r\n$4\r\nnews\r\n$1\r\nb\r\n");
    let patterns = (0..SUBSCRIPTION_BYTES_MAX / 8_000).map(|number| format!(" p{number}*"));
    assert_eq!(
        replies(&mut subscriber, &format!("PSUBSCRIBE{}", patterns.collect::<String>())),
        "ERR"
    );
}

#[test]
fn a_transaction_publishes_after_its_commit_and_only_then() {
    let nodes = cluster(3, 1);
    let [mut writer, mut subscriber, mut reader] = [0, 1, 2].map(|index| nodes[index].resp());
    subscriber.say("SUBSCRIBE done");
    let failed = "WATCH k | SET k 0 | MULTI | SET k 1 | PUBLISH done 1 | EXEC";
    assert_eq!(replies(&mut writer, failed), "OK | OK | OK | QUEUED | QUEUED | nil");
    let aborted = b"redis.call('publish', 'done', 2) local s = 'x' while true do s = s .. s end";
    assert_eq!(text(&writer.call(&[b"EVAL", aborted, b"1", b"k"])), "ERR");
    let id = "KV.ID 0123456789abcdef0123456789abcdef";
    let committed = format!("{id} | MULTI | SET k 3 | PUBLISH done 3 | EXEC");
    assert!(replies(&mut writer, &committed).ends_with("[OK 1]"));
    assert_eq!(text(&subscriber.reply()), "[message done 3]");
    assert_eq!(replies(&mut reader, "GET k"), "3");
    // A retry returns the first result, and does not publish again.
    assert!(replies(&mut reader, &committed).ends_with("[OK 0]"));
    assert!(
        replies(&mut writer, "MULTI | MSET a 4 b 4 | PUBLISH done 4 | EXEC").ends_with("[OK 1]")
    );
    assert_eq!(text(&subscriber.reply()), "[message done 4]");
}

#[test]
fn a_subscriber_that_does_not_read_is_disconnected() {
    let nodes = cluster(1, 1);
    let (mut subscriber, mut publisher) = (nodes[0].resp(), nodes[0].resp());
    subscriber.say("SUBSCRIBE c");
    let message = vec![b'm'; 1 << 20];
    let is_heard = |_: &usize| publisher.call(&[b"PUBLISH", b"c", &message]) == Value::Int(1);
    let queued = (0..100).take_while(is_heard).count();
    assert!((SUBSCRIBER_BYTES_MAX >> 20..60).contains(&queued), "{queued}");
    assert!(std::iter::from_fn(|| subscriber.try_reply()).count() < queued);
    assert_eq!(replies(&mut publisher, "PING"), "PONG");
}
