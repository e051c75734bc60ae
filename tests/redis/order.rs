//! The order in which the commands of one connection take effect.

use serde_json::json;

use super::single_partition::done;
use super::spanning::{beside, last};
use super::{cluster, cluster_with, command, pipeline, replies, text};
use crate::harness::{Node, Resp, Value, skip_if_small, wait_for};

fn ordinary() -> Vec<Node> {
    cluster(3, 2)
}

pub(crate) fn standalone() -> Vec<Node> {
    cluster_with(3, 2, &["--redis-mode", "standalone"])
}

/// A cluster whose database 0 is linearizable, and spread over all partitions.
pub(crate) fn linearizable() -> Vec<Node> {
    let nodes = cluster(3, 1);
    done(&nodes[0], "bucket set default --linearizable");
    let knows = |node| done(node, "bucket list -o jsonl").contains(r#""linearizable":true"#);
    wait_for("all nodes to know the policy", || nodes.iter().all(knows).then_some(()));
    nodes
}

/// Asserts that the replies to pipelined reads are numbers that never fall. A null counts as 0.
fn assert_ascending(client: &mut Resp, reads: &[&str]) {
    let commands: Vec<_> = reads.iter().copied().map(command).collect();
    let number =
        |it: &Value| if *it == Value::Null { 0 } else { text(it).parse().expect("a number") };
    let numbers: Vec<u64> = pipeline(client, &commands).iter().map(number).collect();
    assert!(numbers.is_sorted(), "{reads:?}: {numbers:?}");
}

#[test]
fn a_database_acts_as_one_server() {
    if skip_if_small() {
        return;
    }
    for start in [ordinary, standalone, linearizable] {
        let nodes = start();
        beside(&nodes, "HSET data old # | HSET data new # | SET flag # | INCR done", |client| {
            assert_ascending(client, &["GET done", "GET flag", "HGET data new"]);
        });
        beside(&nodes, "MSET a # b # | PUBLISH c m | DEL a b", |client| {
            let values = client.say("MGET a b");
            assert_eq!(values.array()[0], values.array()[1]);
        });
    }
}

#[test]
fn newline_json_keeps_its_order_and_each_set_gets_its_own_context() {
    for start in [ordinary, standalone, linearizable] {
        let nodes = start();
        let (mut writer, mut reader) = (nodes[0].json(), nodes[2].resp());
        let keys = [&["data"; 20][..], &["a", "b", "c", "flag"]].concat();
        let set = |(number, key): (usize, _)| {
            format!("{}\n", json!({"cmd": "SET", "key": key, "value": number.to_string()}))
        };
        writer.send(keys.iter().enumerate().map(set).collect::<String>().as_bytes());
        wait_for("the flag", || (reader.say("GET flag") == Value::text("23")).then_some(()));
        assert_eq!(replies(&mut reader, "MGET data a b c"), "[19 20 21 22]");
        let contexts: Vec<_> = keys.iter().map(|_| writer.reply()["context"].clone()).collect();
        for (number, (key, context)) in keys.iter().zip(contexts).enumerate() {
            let swap = json!({"cmd": "SET", "key": key, "value": "new", "if_match": context});
            assert_eq!(writer.call(&swap)["ok"], number >= 19, "{swap}");
        }
    }
}

#[test]
fn pipelined_reads_of_a_growing_list_never_go_back() {
    for count in [1, 3] {
        let nodes = cluster_with(count, 1, &["--collection-page-bytes", "1"]);
        beside(&nodes, "RPUSH log #", |client| {
            assert_ascending(client, &["LINDEX log -1", "LLEN log"].repeat(3));
        });
    }
}

#[test]
fn watch_of_an_absent_key_outlasts_any_number_of_other_deletes() {
    let nodes = Node::cluster(1, &["--redis-mode", "standalone", "--partitions", "1024"]);
    let (mut watcher, mut other) = (nodes[0].resp(), nodes[0].resp());
    let keys: Vec<String> = (0..200).map(|number| format!("k{number}")).collect();
    for (first, expected) in [("another", "[1]"), ("absent", "nil")] {
        assert_eq!(text(&watcher.say_with_retries("WATCH absent")), "OK");
        other.say(&format!("MSET {first} v {} v", keys.join(" v ")));
        assert_eq!(other.say(&format!("DEL {first}")).int(), 1);
        assert_eq!(other.say(&format!("DEL {}", keys.join(" "))).int(), 200);
        assert_eq!(text(&last(&mut watcher, "MULTI | INCR n | EXEC")), expected);
    }
}
