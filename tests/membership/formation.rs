//! Cluster formation with real processes: bootstrap in every start order, late joiners, clusters
//! that meet, and node failure, which must fail no request. Unit tests check in virtual time how
//! long these take.
//!
//! `PEERAGE_FULL=1` starts nodes 3 s apart in all orders.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::{self, Json, Node, cli, is_full, let_pass, printed, skip_if_small, wait_for};

#[test]
fn three_nodes_in_a_seed_ring_bootstrap_in_every_start_order() {
    let orders = [[0, 1, 2], [2, 1, 0], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1]];
    let gap = if is_full() { Duration::from_secs(3) } else { Duration::from_millis(300) };
    for order in orders.iter().take(if is_full() { 6 } else { 2 }) {
        bootstrap_in_a_ring(order, gap);
    }
}

#[test]
fn five_nodes_in_a_seed_ring_form_one_cluster() {
    if skip_if_small() {
        return;
    }
    let gap = if is_full() { Duration::from_secs(3) } else { Duration::from_millis(100) };
    bootstrap_in_a_ring(&[3, 0, 4, 2, 1], gap);
}

/// The node that has been waiting dials again soon after the other has linked to it. Replacing
/// the link would lose the requests on it.
#[test]
fn a_late_dial_does_not_replace_a_link_that_is_up() {
    let mut nodes = Node::cluster(2, &["--partitions", "16", "--replicas", "2"]);
    let links = |node: &Node| node.printed().matches("peer link is up").count();
    // In rare cases both confirm at once, and one link must go.
    let mut keeps_its_link = |first: usize| {
        nodes.iter_mut().for_each(Node::kill);
        nodes[first].start();
        let_pass(Duration::from_millis(500));
        let before = links(&nodes[first]);
        nodes[1 - first].start();
        Node::wait_connected(&nodes);
        let_pass(Duration::from_millis(500));
        links(&nodes[first]) == before + 1
    };
    for first in [0, 1] {
        assert!((0..2).any(|_| keeps_its_link(first) && keeps_its_link(first)));
    }
}

/// Starts nodes that each have the next one as their seed, and checks that they form one cluster.
fn bootstrap_in_a_ring(order: &[usize], gap: Duration) {
    let mut nodes = Node::several(order.len());
    let ports: Vec<u16> = nodes.iter().map(|node| node.cluster_port).collect();
    for (index, node) in nodes.iter_mut().enumerate() {
        node.seed(ports[(index + 1) % ports.len()]);
    }
    for (position, &index) in order.iter().enumerate() {
        if position > 0 {
            let_pass(gap);
        }
        nodes[index].start();
    }
    nodes.iter().for_each(Node::wait_ready);
    let statuses: Vec<Value> = nodes.iter().map(Node::status).collect();
    let clusters: BTreeSet<&str> = statuses.iter().map(cluster_of).collect();
    assert_eq!(clusters.len(), 1, "one cluster: {statuses:#?}");
    for status in &statuses {
        assert_eq!(members(status).len(), order.len(), "{status:#}");
        for member in members(status) {
            assert!(partitions(member) > 0, "every node owns partitions: {status:#}");
        }
    }
    serves_everywhere(&nodes);
}

#[test]
fn a_third_node_that_does_not_auto_join_is_a_member_without_partitions_and_serves_every_key() {
    let mut nodes = Node::several(3);
    let ports: Vec<u16> = nodes.iter().map(|node| node.cluster_port).collect();
    nodes[0].seed(ports[1]);
    nodes[1].seed(ports[0]);
    nodes[2].seed(ports[0]);
    nodes[2].options(&["--auto-join", "false"]);
    nodes[0].start();
    nodes[1].start();
    nodes[0].wait_ready();
    nodes[1].wait_ready();
    nodes[2].start();
    nodes[2].wait_ready();
    let status = wait_for("the third node to be a member everywhere", || {
        let statuses: Vec<Value> = nodes.iter().map(Node::status).collect();
        let all = statuses.iter().all(|status| members(status).len() == 3);
        all.then(|| statuses[2].clone())
    });
    let third =
        members(&status).iter().find(|member| member["me"] == true).expect("it knows itself");
    assert_eq!(partitions(third), 0, "{status:#}");
    let output = cli(&["status", "--addr", &nodes[2].addr(), "--output", "table"]);
    let printed = printed(&output);
    assert!(output.status.success(), "{printed}");
    assert!(printed.contains("owns no partitions"), "status says what that means: {printed}");
    serves_everywhere(&nodes);
    nodes[2].kill();
    nodes[2].start();
    nodes[2].wait_ready();
    serves_everywhere(&nodes);
}

#[test]
fn two_pairs_become_two_clusters_and_a_node_that_names_both_refuses_with_both_ids() {
    let mut nodes = Node::several(4);
    let ports: Vec<u16> = nodes.iter().map(|node| node.cluster_port).collect();
    for (index, node) in nodes.iter_mut().enumerate() {
        node.seed(ports[index ^ 1]);
        node.start();
    }
    for node in &nodes {
        node.wait_ready();
    }
    let statuses: Vec<Value> = nodes.iter().map(Node::status).collect();
    let clusters: Vec<&str> = statuses.iter().map(cluster_of).collect();
    assert_eq!(clusters[0], clusters[1]);
    assert_eq!(clusters[2], clusters[3]);
    assert_ne!(clusters[0], clusters[2]);
    let mut fifth = Node::new("n5");
    fifth.seed(ports[0]);
    fifth.seed(ports[2]);
    let printed = fifth.start_and_fail();
    assert!(printed.contains(clusters[0]) && printed.contains(clusters[2]), "both ids: {printed}");
    let statuses: Vec<Value> = nodes.iter().map(Node::status).collect();
    assert!(statuses.iter().all(|status| members(status).len() == 2), "nobody took it in");
    serves_everywhere(&nodes[..2]);
    serves_everywhere(&nodes[2..]);
}

#[test]
fn a_node_without_seeds_is_a_cluster_of_one_and_one_that_names_only_itself_waits() {
    let mut alone = Node::new("n1");
    alone.start();
    alone.wait_ready();
    assert_eq!(members(&alone.status()).len(), 1);
    let mut selfish = Node::new("n2");
    selfish.seed(selfish.cluster_port);
    selfish.start();
    wait_for("the advice", || selfish.printed().contains("--bootstrap-expect 1").then_some(()));
    // A node may list itself next to another seed, so that all nodes can share one seed list.
    let mut pair = Node::several(2);
    let ports: Vec<u16> = pair.iter().map(|node| node.cluster_port).collect();
    for node in &mut pair {
        node.seed(ports[0]);
        node.seed(ports[1]);
        node.start();
    }
    for node in &pair {
        node.wait_ready();
        assert_eq!(members(&node.status()).len(), 2);
    }
}

#[test]
fn a_waiting_node_names_its_missing_seeds() {
    let mut nodes = Node::several(2);
    let port = nodes[1].cluster_port;
    nodes[0].seed(port);
    nodes[0].start();
    let mut client = wait_for("the node to listen", || Json::try_open(nodes[0].port));
    let reply = client.call(&json!({"cmd": "SET", "key": "a", "value": "b"}));
    assert_eq!(reply["code"], "no_cluster", "{reply}");
    assert_eq!(reply["outcome"], "refused", "{reply}");
    let waits_for = format!("127.0.0.1:{port}");
    wait_for("the status to name the seed", || {
        nodes[0].status()["detail"].as_str().filter(|text| text.contains(&waits_for)).map(drop)
    });
    let named = reply["error"].as_str().is_some_and(|text| text.contains(&waits_for));
    let again = client.call(&json!({"cmd": "GET", "key": "a"}));
    let named_again = again["error"].as_str().is_some_and(|text| text.contains(&waits_for));
    assert!(named || named_again, "the refusal names the seed: {reply} {again}");
    let seed = nodes[0].cluster_port;
    nodes[1].seed(seed);
    nodes[1].start();
    nodes[0].wait_ready();
}

#[test]
fn a_cluster_that_was_killed_comes_back_as_the_same_one() {
    let mut nodes = Node::cluster(3, &[]);
    let before = nodes[0].status();
    let reply = nodes[0].json().call(&json!({"cmd": "SET", "key": "a", "value": "b"}));
    assert_eq!(reply["ok"], true, "{reply}");
    for node in &mut nodes {
        node.kill();
    }
    for node in nodes.iter_mut().rev() {
        node.start();
    }
    for node in &nodes {
        node.wait_ready();
        let status = node.status();
        assert_eq!(cluster_of(&status), cluster_of(&before));
        assert_eq!(status["epoch"], before["epoch"]);
        assert_eq!(node.json().call(&json!({"cmd": "GET", "key": "a"}))["value"], "b");
    }
}

#[test]
fn a_dead_node_is_detected_and_fails_no_request() {
    check_failover(Node::kill);
}

/// A stopped process looks like a machine that lost power: its connections stay open, and only a
/// timeout reveals the failure.
#[test]
fn a_silent_node_is_detected_and_fails_no_request() {
    if skip_if_small() {
        return;
    }
    check_failover(|node| node.signal("-STOP"));
}

fn check_failover(die: impl FnOnce(&mut Node)) {
    let mut nodes = Node::cluster(3, &[]);
    let stop = Arc::new(AtomicBool::new(false));
    let served = Arc::new(AtomicUsize::new(0));
    let writers: Vec<_> = (0..4)
        .map(|writer| {
            let (stop, served) = (Arc::clone(&stop), Arc::clone(&served));
            let port = nodes[writer % 2].port;
            std::thread::spawn(move || ask_until(&stop, &served, port, writer))
        })
        .collect();
    let wait_served = |count: usize| {
        let wanted = served.load(Ordering::Relaxed) + count;
        wait_for("requests to be served", || {
            assert!(!writers.iter().any(JoinHandle::is_finished), "a request has failed");
            (served.load(Ordering::Relaxed) >= wanted).then_some(())
        });
    };
    wait_served(300);
    die(&mut nodes[2]);
    for node in &nodes[..2] {
        node.wait_unreachable(&nodes[2]);
    }
    wait_served(600);
    stop.store(true, Ordering::Relaxed);
    for writer in writers {
        writer.join().expect("no request fails");
    }
}

/// The requests keep their default timeouts, so one that waits for the dead node fails.
fn ask_until(stop: &AtomicBool, served: &AtomicUsize, port: u16, writer: usize) {
    let mut client = Json::open(port);
    let mut turn = 0_u64;
    while !stop.load(Ordering::Relaxed) {
        turn += 1;
        let key = format!("{writer}-{}", turn / 2 % 64);
        let request = if turn.is_multiple_of(2) {
            json!({"cmd": "SET", "key": key, "value": turn.to_string()})
        } else {
            json!({"cmd": "GET", "key": key})
        };
        let reply = client.call(&request);
        assert!(reply["ok"] == true || reply["error"] == "Key not found", "{request}: {reply}");
        served.fetch_add(1, Ordering::Relaxed);
    }
}

#[test]
fn addresses_that_others_could_reach_are_refused_with_the_reason() {
    for host in ["0.0.0.0", "192.0.2.1"] {
        let mut node = Node::new("n1");
        node.options(&["--host", host]);
        let mut command = std::process::Command::new(harness::binary());
        command.arg("serve").arg("--data-dir").arg(&node.data);
        command.args(["--host", host, "--port", &node.port.to_string()]);
        let output = command.output().expect("the binary under test can be started");
        assert_eq!(output.status.code(), Some(2), "{}", printed(&output));
        assert!(printed(&output).contains("loopback"), "{}", printed(&output));
    }
}

/// Checks that every node accepts writes and reads every write.
fn serves_everywhere(nodes: &[Node]) {
    Node::wait_connected(nodes);
    for (writer, node) in nodes.iter().enumerate() {
        let mut client = node.json();
        for number in 0..20 {
            let key = format!("{writer}:{number}");
            let reply = client.call(&json!({"cmd": "SET", "key": key, "value": key}));
            assert_eq!(reply["ok"], true, "{} writes {key}: {reply}", node.name);
        }
    }
    for node in nodes {
        let mut client = node.json();
        for writer in 0..nodes.len() {
            for number in 0..20 {
                let key = format!("{writer}:{number}");
                let reply = client.call(&json!({"cmd": "GET", "key": key}));
                assert_eq!(reply["value"], key.as_str(), "{} reads {key}: {reply}", node.name);
            }
        }
    }
}

fn members(status: &Value) -> &Vec<Value> {
    status["members"].as_array().unwrap_or_else(|| panic!("no members in {status}"))
}

fn cluster_of(status: &Value) -> &str {
    status["cluster"].as_str().unwrap_or_else(|| panic!("no cluster in {status}"))
}

fn partitions(member: &Value) -> u64 {
    member["partitions"].as_u64().unwrap_or_else(|| panic!("no partitions in {member}"))
}
