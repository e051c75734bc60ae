//! A primary-secondary cluster adds, removes and replaces members, and serves searches.

use serde_json::json;

use super::failover::under_load;
use super::{Persistent, ask, cluster, peer, ports, primary, primary_among};
use crate::harness::{Node, cli, printed, skip_if_small, wait_for};

fn succeed(node: &Node, line: &str) {
    let addr = node.addr();
    let output = cli(&line.split(' ').chain(["--addr", &addr]).collect::<Vec<_>>());
    assert!(output.status.success(), "{line}: {}", printed(&output));
}

fn settle(node: &Node, members: usize) {
    succeed(node, &format!("cluster wait --nodes {members} --timeout 120"));
    let status = node.status();
    assert_eq!((&status["owners"], &status["copies"]), (&json!(members), &json!(members)));
}

#[test]
fn a_member_is_added_the_primary_removed_and_a_lost_disk_replaced_under_load() {
    if skip_if_small() {
        return;
    }
    let mut nodes = cluster(&[]);
    let mut fourth = Node::new("n4");
    fourth.options(&["--mode", "primary-secondary", "--peers", &peer(&nodes[1])]);
    nodes.push(fourth);
    under_load(&ports(&nodes), |load| {
        nodes[3].start();
        settle(&nodes[1], 4);
        load.wait_for_progress();

        let mut removed = nodes.remove(primary(&nodes).0);
        succeed(&nodes[0], &format!("cluster remove {} --yes", removed.name));
        assert!(removed.wait_end().success());
        settle(&nodes[0], 3);
        primary(&nodes);
        load.wait_for_progress();

        nodes[0].kill();
        std::fs::remove_dir_all(&nodes[0].data).unwrap();
        load.wait_for_progress();
        let seed = nodes[1].cluster_port;
        nodes[0].seed(seed);
        nodes[0].options(&["--replace"]);
        nodes[0].start();
        nodes[0].wait_ready();
        settle(&nodes[0], 3);

        // The replacement and the added member alone now have every write.
        nodes[1].kill();
        primary_among(&nodes, &[0, 2]);
    });
}

#[test]
fn search_works_through_every_member_and_after_a_failover() {
    let mut nodes = cluster(&[]);
    succeed(&nodes[1], "bucket set default --search text --language english");
    let mut client = Persistent::new(&ports(&nodes), 0);
    for (key, value) in [("a", "quick foxes"), ("b", "a lazy fox"), ("c", "a lazy dog")] {
        client.call(json!({"cmd": "SET", "key": key, "value": value}));
    }
    let expect_foxes = |node: &Node, expected: [&str; 2]| {
        let search = json!({"cmd": "SEARCH", "query": "fox", "fresh": true});
        let reply = wait_for("a search", || ask(node, &search).filter(|it| it["ok"] == true));
        let hits = reply["hits"].as_array().unwrap();
        let mut keys: Vec<&str> = hits.iter().map(|hit| hit["key"].as_str().unwrap()).collect();
        keys.sort_unstable();
        assert_eq!(keys, expected, "{}: {reply}", node.name);
    };
    for node in &nodes {
        expect_foxes(node, ["a", "b"]);
    }
    drop(nodes.remove(primary(&nodes).0));
    client.call(json!({"cmd": "DELETE", "key": "a"}));
    client.call(json!({"cmd": "APPEND", "key": "c", "value": " and a fox"}));
    for node in &nodes {
        expect_foxes(node, ["b", "c"]);
    }
}
