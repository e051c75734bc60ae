//! Data directories that the first release wrote open whole, and stay in its formats.
//!
//! `tests/fixtures/record.py` made them. The addresses in their layouts lead nowhere, so the nodes
//! find one another through their seeds.

use std::path::Path;

use serde_json::{Value, json};

use crate::common::{Node, wait_for};

/// Starts the nodes of a fixture on copies of their directories.
pub(crate) fn start_fixture(fixture: &str, count: usize) -> Vec<Node> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/e919b45");
    let files = std::fs::read_to_string(root.join("files.txt")).unwrap();
    let mut nodes = Node::several(count);
    let first = nodes[0].cluster_port;
    let last = nodes[count - 1].cluster_port;
    for node in &mut nodes {
        std::fs::create_dir_all(node.data.join("log")).unwrap();
        for (name, length) in files.lines().map(|line| line.split_once(' ').unwrap()) {
            if let Some(inner) = name.strip_prefix(&format!("{fixture}/{}/", node.name)) {
                let mut bytes = std::fs::read(root.join(name)).unwrap();
                bytes.resize(length.parse().unwrap(), 0);
                std::fs::write(node.data.join(inner), bytes).unwrap();
            }
        }
        if count > 1 {
            node.seed(first);
            node.seed(last);
        }
        node.start();
    }
    nodes.iter().for_each(Node::wait_ready);
    nodes
}

/// The format that the MANIFEST of a node states.
pub(crate) fn log_format(node: &Node) -> u8 {
    std::fs::read(node.data.join("log/MANIFEST")).unwrap()[8]
}

/// Checks everything that the recording wrote.
pub(crate) fn assert_recorded_data(node: &Node) {
    let mut client = node.json();
    let mut ask = |request: Value| {
        wait_for("every replica to answer", || {
            let mut request = request.clone();
            request["level"] = json!("all");
            Some(client.call(&request)).filter(|reply| reply["code"] != "unavailable")
        })
    };
    for number in 1..20 {
        let reply = ask(json!({"cmd": "GET", "key": format!("key{number}")}));
        assert_eq!(reply["value"], format!("value{number}"), "{reply}");
    }
    assert_eq!(ask(json!({"cmd": "GET", "key": "key0"}))["error"], "Key not found");
    assert_eq!(ask(json!({"cmd": "GET", "key": "bulk3"}))["value"], "b");
    assert_eq!(ask(json!({"cmd": "GET", "key": "forked"}))["siblings"], 2);
    assert_eq!(ask(json!({"cmd": "GET", "bucket": "carts", "key": "cart"}))["value"], "apples");
    assert!(ask(json!({"cmd": "TTL", "key": "lasting"}))["ttl_ms"].as_u64().unwrap() > 1 << 40);
    assert_eq!(ask(json!({"cmd": "COUNT"}))["count"], 19 + 4 + 3);
}

#[test]
fn directories_of_the_first_release_open_whole_and_keep_their_format() {
    for (fixture, count) in [("single", 1), ("cluster", 3)] {
        let mut nodes = start_fixture(fixture, count);
        for node in &nodes {
            assert_recorded_data(node);
            // The second layout names the hash that the first release computed of the first.
            assert_eq!(node.status()["epoch"], 2);
        }
        let reply = nodes[0].json().call(&json!({"cmd": "BUCKET_CREATE", "bucket": "more"}));
        assert_eq!(reply["epoch"], 3, "{reply}");
        for node in &mut nodes {
            assert!(node.stop().success());
            assert_eq!(log_format(node), 2);
        }
    }
}

#[test]
fn a_new_cluster_starts_in_the_newest_format() {
    assert_eq!(log_format(&Node::cluster(1, &[])[0]), 4);
}
