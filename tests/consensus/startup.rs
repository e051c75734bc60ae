//! Starting a primary-secondary cluster: roles, wrong flags, and `dev`.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use serde_json::json;

use super::{ask, cluster, members, peer, primary};
use crate::harness::{self, Json, Node, Value, cli, cli_with_input, printed, wait_for};

const MODE: [&str; 2] = ["--mode", "primary-secondary"];

/// Starts the nodes, and waits until one prints `reason`. None has a cluster or is a primary.
fn start_and_expect(nodes: &mut [Node], reason: &str) {
    nodes.iter_mut().for_each(Node::start);
    wait_for(reason, || nodes.iter().any(|node| node.printed().contains(reason)).then_some(()));
    // Longer than nodes wait before they bootstrap.
    harness::let_pass(std::time::Duration::from_secs(3));
    for info in nodes.iter().filter_map(|node| ask(node, &json!({"cmd": "INFO"}))) {
        assert!(info["cluster"].is_null() && info["role"] != "primary", "{info}");
    }
}

#[test]
fn every_node_reports_its_role_the_term_and_the_primary() {
    let nodes = cluster(&[]);
    let (index, term) = primary(&nodes);
    assert_eq!(index, 0, "n1 was started with --primary");
    for node in &nodes {
        let is_primary = node.name == "n1";
        let role = if is_primary { "primary" } else { "secondary" };
        assert_eq!(node.json().call(&json!({"cmd": "PING"}))["role"], role);
        let info = String::from_utf8(node.resp().say("INFO replication").bytes().into()).unwrap();
        let own = if is_primary {
            ["role:master".into(), "connected_slaves:2".into()]
        } else {
            ["role:slave".into(), format!("master_port:{}", nodes[0].port)]
        };
        for line in own.into_iter().chain([format!("term:{term}"), "primary:n1".into()]) {
            assert!(info.contains(&format!("{line}\r\n")), "{line} in {info}");
        }
        let slots = node.resp().say("CLUSTER SLOTS");
        assert_eq!(slots.array()[0].array()[2].array()[1], Value::Int(nodes[0].port.into()));
    }
    wait_for("status to show that no secondary lags", || {
        let rows = printed(&cli(&["status", "--addr", &nodes[2].addr(), "-o", "csv"]));
        (rows.matches(",secondary,0,").count() == 2).then_some(())
    });
    let table = printed(&cli(&["status", "--addr", &nodes[1].addr(), "-o", "table"]));
    assert!(table.contains(&format!("term {term}: n1 is the primary")), "{table}");
}

#[test]
fn requests_wait_for_a_majority_of_the_peers_in_order_or_until_their_timeout() {
    let mut nodes = members(3, &[]);
    nodes[0].start();
    let mut client = wait_for("n1 to listen", || Json::try_open(nodes[0].port));
    let impatient = client.call(&json!({"cmd": "SET", "key": "k", "value": 0, "timeout_ms": 50}));
    assert_eq!(
        (&impatient["code"], &impatient["outcome"]),
        (&json!("no_cluster"), &json!("refused"))
    );
    let stream = TcpStream::connect(nodes[0].addr()).unwrap();
    for mut request in [json!({"cmd": "INCR"}), json!({"cmd": "INCR"}), json!({"cmd": "GET"})] {
        (request["key"], request["timeout_ms"]) = (json!("k"), json!(30_000));
        writeln!(&stream, "{request}").unwrap();
    }
    nodes[2].start();
    let replies = BufReader::new(&stream).lines().take(3);
    let replies: Vec<serde_json::Value> =
        replies.map(|line| serde_json::from_str(&line.unwrap()).unwrap()).collect();
    let values: Vec<_> = replies.iter().map(|reply| &reply["value"]).collect();
    assert_eq!(values, [&json!(1), &json!(2), &json!("2")], "{replies:?}");
    // A majority was enough, and the late peer gets a copy.
    nodes[1].start();
    wait_for("three copies", || (nodes[0].status()["copies"] == 3).then_some(()));
}

#[test]
fn two_nodes_with_primary_form_no_cluster_until_one_is_restarted_without_it() {
    let mut nodes = members(2, &[]);
    let config = nodes[1].data.with_extension("toml");
    std::fs::write(&config, "primary = true").unwrap();
    nodes[1].options(&["--config", config.to_str().unwrap()]);
    start_and_expect(&mut nodes, "were all started with --primary");
    std::fs::write(&config, "").unwrap();
    nodes[1].kill();
    nodes[1].start();
    assert_eq!(primary(&nodes).0, 0);
}

#[test]
fn peer_lists_that_disagree_form_no_cluster() {
    let mut nodes = Node::several(3);
    let [n1, n2, n3] = [0, 1, 2].map(|index| peer(&nodes[index]));
    let lists = [format!("{n2},{n3}"), n1.clone(), n1];
    for (node, list) in nodes.iter_mut().zip(lists) {
        node.options(&MODE);
        node.options(&["--peers", &list]);
    }
    start_and_expect(&mut nodes, "the peer lists disagree");
}

#[test]
fn two_nodes_with_one_id_form_no_cluster() {
    let mut nodes = vec![Node::new("n1"), Node::new("twin"), Node::new("twin")];
    let misnamed = format!("n3:{}:{}", nodes[2].port, nodes[2].cluster_port);
    let lists = [format!("{},{misnamed}", peer(&nodes[1])), peer(&nodes[0]), peer(&nodes[0])];
    for (node, list) in nodes.iter_mut().zip(lists) {
        node.options(&MODE);
        node.options(&["--peers", &list]);
    }
    start_and_expect(&mut nodes, "cannot bootstrap");
    let mut node = Node::new("n1");
    node.options(&MODE);
    node.options(&["--peers", &peer(&nodes[0])]);
    assert!(node.start_and_fail().contains("duplicate id"));
}

#[test]
fn nodes_of_different_modes_form_no_cluster() {
    let mut nodes = Node::several(2);
    let (first, second) = (nodes[0].cluster_port, peer(&nodes[1]));
    nodes[0].options(&MODE);
    nodes[0].options(&["--peers", &second]);
    nodes[1].seed(first);
    start_and_expect(&mut nodes, "with the --mode of the other");
}

#[test]
fn the_mode_of_a_data_directory_or_a_cluster_cannot_be_changed() {
    for (own, other) in [("masterless", "primary-secondary"), ("primary-secondary", "masterless")] {
        let mut node = Node::new("n1");
        let config = node.data.with_extension("toml");
        let set_mode = |mode: &str| std::fs::write(&config, format!("mode = {mode:?}")).unwrap();
        node.options(&["--config", config.to_str().unwrap()]);
        set_mode(own);
        node.start();
        node.wait_ready();
        assert_eq!(node.resp().say("INCR n"), Value::Int(1));
        let mut outsider = Node::new("n2");
        outsider.seed(node.cluster_port);
        outsider.options(&["--mode", other]);
        let advice = format!("start the node with --mode {own}");
        assert!(outsider.start_and_fail().contains(&advice));
        assert!(node.stop().success());
        set_mode(other);
        assert!(node.start_and_fail().contains(&advice));
        std::fs::write(&config, "").unwrap();
        node.start();
        node.wait_ready();
        assert_eq!(node.resp().say("INCR n"), Value::Int(2));
        assert_eq!(node.status()["mode"], own);
    }
}

#[test]
fn dev_runs_the_mode_and_fails_over() {
    let script = b"set k kept\nstatus\nkill 1\nwait\n@2 get k\nrestart 1\n@1 get k\n";
    let args = ["dev", "--nodes", "3", "--port", "0", "--mode", "primary-secondary"];
    let output = cli_with_input(&args, script);
    let text = printed(&output);
    assert!(output.status.success(), "{text}");
    assert_eq!(text.matches("  primary; ").count(), 1, "{text}");
    assert_eq!(text.matches("\nkept\n").count(), 2, "{text}");
}
