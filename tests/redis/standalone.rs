//! `--redis-mode standalone`: a cluster that stands in for one Redis server.

use super::single_partition::{database, done};
use super::{cluster, cluster_with, replies, text};
use crate::harness::{folder, wait_for};

#[test]
fn every_database_combines_any_keys_and_no_node_reports_a_cluster() {
    let mut nodes = cluster_with(3, 1, &["--redis-mode", "standalone"]);
    let (spread, folder) = (cluster(1, 1), folder());
    let backup = folder.path().join("backup").display().to_string();
    done(&spread[0], &format!("backup create {backup}"));
    done(&nodes[0], &format!("backup restore {backup} --yes"));
    for (node, number) in nodes.iter().zip([0, 1, 15]) {
        let mut client = database(node, number);
        let steps = "SET a 1 | RENAME a b | LPUSH l b | SORT l ALPHA GET * | CLUSTER SLOTS";
        assert_eq!(replies(&mut client, steps), "OK | OK | 1 | [1] | ERR");
        assert!(text(&client.say("INFO cluster")).contains("cluster_enabled:0"));
    }

    nodes = spread;
    nodes[0].kill();
    nodes[0].options(&["--redis-mode", "standalone"]);
    nodes[0].start();
    let warning = "--redis-mode standalone has no effect";
    wait_for("the warning", || nodes[0].printed().contains(warning).then_some(()));
}
