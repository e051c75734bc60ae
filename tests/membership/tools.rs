//! What an operator does, as the command line and STATUS offer it.

use std::process::Output;
use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::{Json, Node, cli, printed, wait_at_most};

/// A small ring keeps unoptimised nodes quick.
pub(crate) const SMALL: [&str; 4] = ["--partitions", "32", "--shards", "2"];
/// Longest time that a change may take on a busy machine.
const CHANGE_WITHIN: Duration = Duration::from_mins(2);

/// Starts a node with an empty directory and one seed.
pub(crate) fn join(name: &str, seed: &Node, options: &[&str]) -> Node {
    let mut node = Node::new(name);
    node.seed(seed.cluster_port);
    node.options(options);
    node.start();
    node
}

/// Runs a command line against a node.
pub(crate) fn run(node: &Node, line: &str) -> Output {
    let addr = node.addr();
    cli(&[line.split(' ').collect(), vec!["--addr", &addr, "-o", "table"]].concat())
}

/// The same, which must succeed. Returns what it printed.
pub(crate) fn succeed(node: &Node, line: &str) -> String {
    let output = run(node, line);
    assert!(output.status.success(), "{line}: {}", printed(&output));
    printed(&output)
}

/// Runs a command that must be refused with this text, and must leave the ring as it is.
pub(crate) fn refuse(node: &Node, line: &str, expected: &str) {
    let ring = || {
        let status = node.status();
        let fields = ["/replicas", "/owners", "/queued", "/change/what"];
        (fields.map(|it| status.pointer(it).cloned()), status["members"].as_array().map(Vec::len))
    };
    let before = ring();
    let output = run(node, line);
    assert_eq!(output.status.code(), Some(1), "{line}: {}", printed(&output));
    assert!(printed(&output).contains(expected), "{line}: {}", printed(&output));
    assert_eq!(ring(), before, "{line}");
}

/// Runs `cluster wait`, and checks that exactly so many members own data afterwards.
pub(crate) fn settle(node: &Node, owners: usize) -> Value {
    succeed(node, &format!("cluster wait --nodes {owners} --timeout {}", CHANGE_WITHIN.as_secs()));
    let status = node.status();
    assert_eq!(status["owners"], owners, "{status:#}");
    status
}

/// Polls STATUS until it satisfies a condition.
pub(crate) fn wait_for_status(node: &Node, what: &str, is: impl Fn(&Value) -> bool) -> Value {
    wait_at_most(CHANGE_WITHIN, what, || {
        Json::try_open(node.port)?.try_call(&json!({"cmd": "STATUS"})).filter(&is)
    })
}

/// Waits until a node has noticed that a member is gone.
pub(crate) fn wait_until_missed(node: &Node, name: &str) {
    wait_for_status(node, "a death to be noticed", |it| member(it, name)["reachable"] == false);
}

/// A member in a STATUS reply; null if there is none of that name.
pub(crate) fn member<'a>(status: &'a Value, name: &str) -> &'a Value {
    let mut members = status["members"].as_array().into_iter().flatten();
    members.find(|member| member["name"] == name).unwrap_or(&Value::Null)
}

fn filler(number: usize) -> (String, String) {
    (format!("filler{number}"), format!("{number:05}").repeat(100))
}

/// Writes keys with values of 500 bytes to every replica.
pub(crate) fn fill(node: &Node, count: usize) {
    let mut client = node.json();
    for (key, value) in (0..count).map(filler) {
        let request = json!({"cmd": "SET", "key": key, "value": value, "level": "all"});
        wait_at_most(CHANGE_WITHIN, "a write", || {
            (client.call(&request)["ok"] == true).then_some(())
        });
    }
}

/// Reads what [`fill`] wrote.
pub(crate) fn assert_filled(node: &Node, count: usize) {
    let mut client = node.json();
    for (key, value) in (0..count).map(filler) {
        let request = json!({"cmd": "GET", "key": key, "level": "quorum"});
        let reply = wait_at_most(CHANGE_WITHIN, "a read", || {
            Some(client.call(&request)).filter(|it| it["ok"] == true || it["code"] == "not_found")
        });
        assert_eq!(reply["value"], value, "{key} at {}", node.name);
    }
}

/// Waits until `verify` passes, by clocks and by keys.
pub(crate) fn assert_verified(node: &Node) {
    for line in ["verify", "verify --keys"] {
        wait_at_most(CHANGE_WITHIN, line, || run(node, line).status.success().then_some(()));
    }
}
