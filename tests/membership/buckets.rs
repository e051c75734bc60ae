//! A bucket change has reached the other nodes when it is acknowledged.

use serde_json::json;

use crate::harness::{Node, expect_exit, folder, run, skip_if_small};

#[test]
fn every_live_node_has_a_bucket_change_when_it_returns() {
    if skip_if_small() {
        return;
    }
    let mut nodes = Node::cluster(5, &["--partitions", "16", "--shards", "2"]);
    let mut clients: Vec<_> = nodes.iter().map(Node::json).collect();
    for round in 0..40 {
        if round == 20 {
            nodes[4].kill();
            clients.truncate(4);
        }
        let mut change = json!({"cmd": "BUCKET_CREATE", "bucket": format!("b{round}")});
        // A change that names this policy takes another path.
        if round % 3 == 0 {
            change["evict"] = json!(true);
        }
        let reply = clients[round % 4].call(&change);
        assert_eq!(reply["ok"], true, "{reply}");
        for client in &mut clients {
            let listed = client.call(&json!({"cmd": "BUCKETS"}));
            assert_eq!(listed["buckets"].as_array().unwrap().len(), round + 2, "{change}");
        }
    }
}

#[test]
fn a_restore_sets_up_its_buckets_although_a_node_is_silent() {
    let folder = folder();
    let path = folder.path().join("backup");
    let path = path.to_str().unwrap();
    let nodes = Node::cluster(3, &["--partitions", "16"]);
    let limit = |bytes| run(&nodes[0], &["bucket", "set", "default", "--value-bytes-max", bytes]);
    expect_exit(0, &limit("4"));
    expect_exit(0, &run(&nodes[0], &["backup", "create", path]));
    nodes[2].signal("-STOP");
    expect_exit(0, &limit("9"));
    expect_exit(0, &run(&nodes[0], &["backup", "restore", path, "--yes"]));
    let listed = nodes[1].json().call(&json!({"cmd": "BUCKETS"}));
    assert_eq!(listed["buckets"][0]["value_bytes_max"], 4);
}
