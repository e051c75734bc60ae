//! Search in real processes: the commands, clusters, recovery, meaning and ranking quality.

mod cluster;
mod collections;
mod commands;
mod cranfield;
mod defaults;
mod fields;
mod meaning;
mod mistakes;
mod recovery;

use std::collections::BTreeMap;
use std::time::Duration;

use rand::RngExt as _;
use serde_json::{Value, json};

use crate::harness::{Json, Node, cli, generator, printed, wait_at_most};

/// Few partitions keep unoptimised nodes quick.
const SMALL: [&str; 4] = ["--partitions", "32", "--shards", "2"];
/// How long indexing may take on a busy machine.
const INDEXING: Duration = Duration::from_mins(5);

/// A running node of its own cluster.
fn lone_node(options: &[&str]) -> Node {
    Node::cluster(1, &[&SMALL, options].concat()).remove(0)
}

/// Runs a command of the command line against a node, and returns what it printed.
fn run(node: &Node, args: &[&str]) -> String {
    let output = cli(&[args, &["--addr", &node.addr()]].concat());
    assert!(output.status.success(), "{args:?}: {}", printed(&output));
    String::from_utf8(output.stdout).unwrap()
}

/// Gives the default bucket an index of English.
fn enable(node: &Node, kind: &str) {
    run(node, &["bucket", "set", "default", "--search", kind, "--language", "english"]);
}

/// Sends a request with a generous timeout.
fn ask(client: &mut Json, mut request: Value) -> Value {
    request["timeout_ms"] = 15_000.into();
    client.call(&request)
}

/// The same for a request that must succeed.
fn ok(client: &mut Json, request: Value) -> Value {
    let shown = request.to_string();
    let reply = ask(client, request);
    assert_eq!(reply["ok"], true, "{shown:.200}: {reply}");
    reply
}

/// Repeats a request until it succeeds.
fn eventually(node: &Node, request: &Value) -> Value {
    wait_at_most(INDEXING, &request.to_string(), || {
        Some(ask(&mut node.json(), request.clone())).filter(|reply| reply["ok"] == true)
    })
}

/// Writes values to all of their replicas.
fn load<K: AsRef<str>, V: AsRef<str>>(node: &Node, values: impl IntoIterator<Item = (K, V)>) {
    let item = |(key, value): (K, V)| json!({"key": key.as_ref(), "value": value.as_ref()});
    let items: Vec<Value> = values.into_iter().map(item).collect();
    for items in items.chunks(100) {
        eventually(node, &json!({"cmd": "BULK_SET", "items": items, "level": "all"}));
    }
}

/// Waits until a node has indexed and embedded everything.
fn wait_indexed(node: &Node, patience: Duration) {
    wait_at_most(patience, "the index", || {
        let index = &node.status()["search"];
        let is_built =
            index["partitions"] != 0 && index["partitions"] == index["partitions_current"];
        (is_built && index["pending"] == 0 && index["unembedded"] == 0).then_some(())
    });
}

/// The keys of the hits, best first.
fn keys(reply: &Value) -> Vec<String> {
    let hits = reply["hits"].as_array().unwrap_or_else(|| panic!("no hits in {reply}"));
    hits.iter().map(|hit| hit["key"].as_str().unwrap().to_owned()).collect()
}

/// Random values of words like `w17`, of which the low ones are common.
fn corpus(count: usize) -> BTreeMap<String, String> {
    let mut random = generator();
    let mut text = || {
        let words = (0..random.random_range(3..20)).map(|_| {
            let limit = random.random_range(1..300);
            format!("w{}", random.random_range(0..limit))
        });
        words.collect::<Vec<_>>().join(" ")
    };
    (0..count).map(|number| (format!("doc{number}"), text())).collect()
}
