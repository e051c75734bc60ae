//! Nodes at their memory budget. Most of it is withheld, so that it is filled quickly. Keys with
//! one `{tag}` go to one shard, which has to borrow from the other.

use std::ops::Range;

use serde_json::json;

use crate::harness::resp::encode;
use crate::harness::{Node, Value, expect_exit, has, run, skip_if_small, wait_for};

const SMALL: [&str; 6] = ["--memory-bytes", "64MiB", "--withheld-mib", "47", "--shards", "2"];
const COMMON: [&str; 6] = ["--durability", "os", "--partitions", "16", "--segment-bytes", "1MiB"];
/// The memory for keys.
const STORE_BYTES: u64 = 1024 * 1024;
const PIPELINE: u64 = 250;

/// Pipelines a command for each of these keys, and returns the errors.
fn for_keys(node: &Node, keys: Range<u64>, command: &str, rest: &[&str]) -> Vec<String> {
    let mut client = node.resp();
    for key in keys.clone().map(|number| format!("{{tag}}{number}")) {
        let words = [&[command, &key], rest].concat();
        client.send(&encode(&words.iter().map(|word| word.as_bytes()).collect::<Vec<_>>()));
    }
    let error = |reply| if let Value::Error(text) = reply { Some(text) } else { None };
    keys.filter_map(|_| error(client.reply())).collect()
}

/// Runs a command on each of these keys, again if a busy machine has made it time out.
fn apply(node: &Node, keys: Range<u64>, command: &str, rest: &[&str]) {
    for first in keys.clone().step_by(usize::try_from(PIPELINE).unwrap()) {
        wait_for(command, || {
            let errors = for_keys(node, first..keys.end.min(first + PIPELINE), command, rest);
            assert!(!errors.iter().any(|error| error.starts_with("OOM")), "{errors:?}");
            errors.is_empty().then_some(())
        });
    }
}

/// Writes keys until the node is out of memory, and returns how many it tried.
fn fill(node: &Node, write: impl Fn(Range<u64>)) -> u64 {
    let mut keys = 0;
    while node.status()["memory"]["full"] == 0 {
        assert!(keys < STORE_BYTES / 16, "{keys} keys have not filled the node");
        write(keys..keys + PIPELINE);
        keys += PIPELINE;
    }
    keys
}

#[test]
fn keys_with_a_ttl_count_against_the_budget_until_they_are_deleted() {
    if skip_if_small() {
        return;
    }
    let mut node = Node::cluster(1, &[SMALL, COMMON].concat()).remove(0);
    let keys = fill(&node, |keys| drop(for_keys(&node, keys, "SET", &["v", "EX", "3600"])));
    assert!(STORE_BYTES / keys >= 55, "{keys} keys fit");
    let fill_percent = |node: &Node| node.status()["memory"]["fill_percent"].as_u64().unwrap();
    let restart = |node: &mut Node| {
        assert!(node.stop().success());
        node.start();
        node.wait_ready();
    };
    restart(&mut node);
    wait_for("the restarted node to be as full", || (fill_percent(&node) >= 95).then_some(()));
    apply(&node, 0..keys, "DEL", &[]);
    wait_for("the memory to be free", || (fill_percent(&node) < 5).then_some(()));
    restart(&mut node);
    assert!(node.status()["memory"]["store_bytes"].as_u64().unwrap() < STORE_BYTES / 4);
}

#[test]
fn a_node_that_is_out_of_memory_says_so_through_every_member_and_lets_keys_expire() {
    let mut nodes = Node::several(2);
    let ports = [nodes[1].cluster_port, nodes[0].cluster_port];
    nodes[0].options(&SMALL);
    for (node, port) in nodes.iter_mut().zip(ports) {
        node.options(&COMMON);
        node.seed(port);
        node.start();
    }
    let [full, other] = &nodes[..] else { unreachable!("there are two") };
    nodes.iter().for_each(Node::wait_ready);
    let keys = fill(full, |keys| {
        let pairs: Vec<String> = keys.map(|number| format!("{{tag}}{number} v")).collect();
        full.resp().say(&format!("MSET {}", pairs.join(" ")));
    });
    let sentence = "the memory budget is used up on node n1, so new values are refused there";
    for node in [full, other] {
        let status = wait_for("the news", || {
            Some(node.status()).filter(|it| it["summary"].as_str().unwrap().contains(sentence))
        });
        assert_eq!((&status["health"], &status["ready"]), (&json!("degraded"), &json!(true)));
        for member in status["members"].as_array().unwrap() {
            let expected =
                if member["name"] == "n1" { json!(["out_of_memory"]) } else { json!([]) };
            assert_eq!(member["conditions"], expected);
        }
        has(&expect_exit(0, &run(node, &["status", "-o", "table"])), "raise memory_bytes");
        // Both replicas must take part in these.
        apply(node, 0..PIPELINE, "EXPIRE", &["3600"]);
        apply(node, 0..PIPELINE, "GET", &[]);
    }
    wait_for("the log", || full.printed().contains("is used up on this node").then_some(()));
    has(&full.printed(), "of the memory for keys is in use");
    apply(other, 0..keys / 20, "DEL", &[]);
    wait_for("the recovery", || (other.status()["health"] == "healthy").then_some(()));
    wait_for("the log", || full.printed().contains("has room again").then_some(()));
    let budget = full.resp().say("CONFIG GET maxmemory");
    assert_eq!(budget.array()[1], Value::text("67108864"));
}
