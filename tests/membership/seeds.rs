//! Seeds and addresses: what a node does with those that operators and containers give it.

use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::{Json, Node, binary, cli, folder, free_port, let_pass, printed, wait_for};

/// Waits until the node, which belongs to no cluster, says that it waits for this.
pub(crate) fn wait_for_detail(node: &Node, text: &str) {
    wait_for(&format!("{} to say {text:?}", node.name), || {
        let status = Json::try_open(node.port)?.try_call(&json!({"cmd": "STATUS"}))?;
        assert_eq!(status["cluster"], Value::Null, "{status}");
        status["detail"].as_str()?.contains(text).then_some(())
    });
}

#[test]
fn a_name_that_resolves_to_the_node_itself_waits_for_the_expected_nodes() {
    let mut nodes = Node::several(3);
    let seed = format!("localhost:{}", nodes[0].cluster_port);
    for node in &mut nodes {
        node.options(&["--seed", &seed, "--partitions", "16"]);
    }
    nodes[1].options(&["--bootstrap-expect", "3"]);
    nodes[0].start();
    wait_for_detail(&nodes[0], "resolves only to this one");
    nodes[1].start();
    wait_for_detail(&nodes[1], "needs 3 nodes");
    let_pass(Duration::from_secs(3));
    wait_for_detail(&nodes[1], "found 2");
    nodes[2].start();
    for node in &nodes {
        node.wait_ready();
        let status = node.status();
        assert_eq!((&status["epoch"], status["members"].as_array().unwrap().len()), (&json!(1), 3));
    }
}

#[test]
fn a_seed_that_is_a_client_port_is_answered_with_the_cluster_port() {
    let first = Node::cluster(1, &["--partitions", "16"]).remove(0);
    let mut second = Node::new("n2");
    second.seed(first.port);
    second.start();
    let advice = format!("--seed 127.0.0.1:{}", first.cluster_port);
    wait_for_detail(&second, "is the client port");
    wait_for_detail(&second, &advice);
    wait_for("the warning", || second.printed().contains(&advice).then_some(()));
}

#[test]
fn a_node_advertises_the_name_and_ports_of_its_container() {
    let (port, cluster_port) = (free_port().to_string(), free_port().to_string());
    let ports = ["--advertise-port", &port, "--advertise-cluster-port", &cluster_port];
    let node = Node::cluster(1, &[&ports[..], &["--advertise-host", "shop_db_1."]].concat());
    let me = &node[0].status()["members"][0];
    assert_eq!(me["client_addr"], format!("shop_db_1.:{port}"));
    assert_eq!(me["cluster_addr"], format!("shop_db_1.:{cluster_port}"));
}

#[test]
fn flags_that_disagree_with_the_cluster_get_a_warning_and_defaults_do_not() {
    let mut node = Node::new("n1");
    let flags = [("replicas", "1", "3"), ("partitions", "16", "1024"), ("zone", "a", "default")];
    let config = node.data.with_extension("toml");
    let file = |values: [&str; 3]| {
        let [replicas, partitions, zone] = values;
        format!("replicas = {replicas}\npartitions = {partitions}\nzone = \"{zone}\"\n")
    };
    node.options(&["--config", config.to_str().unwrap()]);
    for text in [file(flags.map(|flag| flag.1)), String::new(), file(flags.map(|flag| flag.2))] {
        assert!(!node.printed().contains("has no effect"), "{}", node.printed());
        std::fs::write(&config, text).unwrap();
        node.start();
        node.wait_ready();
        assert!(node.stop().success());
    }
    for (name, _, value) in flags {
        let warning = format!("--{name} {value} has no effect");
        assert!(node.printed().contains(&warning), "{}", node.printed());
    }
}

#[test]
fn the_usual_ways_to_give_seeds_work_or_the_error_gives_the_flag_that_does() {
    let both = r#"seeds = ["a:7379","b:1"]"#;
    let cases: [(&[&str], i32, &str); 12] = [
        (&["--seeds", "a,b:1,"], 0, both),
        (&["--join", "a", "b:1"], 0, both),
        (&["--seed", "a,", "b:1"], 0, both),
        (&["--seed", " a b:1"], 0, both),
        (&["--seed", "::1, [::1], [::1]:1"], 0, r#"["[::1]:7379","[::1]:7379","[::1]:1"]"#),
        (&["--seed", " "], 2, "invalid seed"),
        (&["--seed", "7380"], 2, "--seed 127.0.0.1:7380"),
        (&["--seed", "redis://a:1"], 2, "expected HOST:CLUSTER_PORT"),
        (&["--seed", "a:1:2"], 2, "--peers a:1:2"),
        (&["--peers", "a:1,b:2"], 2, "--seed a:1,b:2"),
        (&["--peers", "a:1", "b:2", "--replicas", "2"], 2, "--seed a:1,b:2"),
        (&["--peers", "a:1", "--node-id", "b"], 2, "--seed a:1"),
    ];
    for (flags, code, expected) in cases {
        let output = cli(&[&["config", "show"], flags].concat());
        let text = printed(&output);
        assert!(output.status.code() == Some(code) && text.contains(expected), "{flags:?}: {text}");
    }
}

#[test]
fn a_member_finds_its_default_directory_during_and_after_a_start_without_peers() {
    let folder = folder();
    let create = |name: &str| {
        let mut node = Node::new("n1");
        node.data = folder.path().join(name);
        node.start();
        node.wait_ready();
    };
    let takes_own = |flags: &[&str]| {
        let mut command = Command::new(binary());
        command.current_dir(&folder).args(["config", "show", "--node-id", "n1"]).args(flags);
        printed(&command.output().unwrap()).contains("peerage-data-n1")
    };
    create("peerage-data-n1");
    assert!(takes_own(&[]) && !takes_own(&["--mode", "masterless"]));
    create("peerage-data");
    assert!(takes_own(&["--peers", "n2:1:2"]) && !takes_own(&[]));
}
