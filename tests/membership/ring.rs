//! Clusters grow, shrink and replace nodes while they serve, and lose nothing.

use serde_json::Value;

use super::load::Load;
use super::tools::{
    SMALL, assert_filled, assert_verified, fill, join, member, refuse, settle, succeed,
    wait_for_status, wait_until_missed,
};
use crate::harness::{Node, skip_if_small};

/// Keys of 500 bytes that take some seconds to move at the lowest rate.
const KEYS: usize = 1_000;

#[test]
fn a_cluster_goes_from_one_node_to_three_five_and_three_under_writes_and_deletes() {
    if skip_if_small() {
        return;
    }
    grow_and_shrink(&SMALL, false);
}

#[test]
fn a_joining_and_a_leaving_node_are_killed_halfway_and_the_changes_resume() {
    if skip_if_small() {
        return;
    }
    grow_and_shrink(&[&SMALL[..], &["--sync-bytes-per-s", "65536"]].concat(), true);
}

fn grow_and_shrink(options: &[&str], kills: bool) {
    let mut nodes = Node::cluster(1, options);
    fill(&nodes[0], KEYS);
    assert_eq!(nodes[0].status()["copies"], 1);
    let load = Load::start(&nodes[0]);
    for count in [3, 5] {
        load.advance();
        for number in [count - 1, count] {
            let node = join(&format!("n{number}"), &nodes[0], options);
            load.add(&node);
            nodes.push(node);
        }
        if kills && count == 5 {
            kill_halfway(&mut nodes, 3, "joining", &load);
        }
        assert_eq!(settle(&nodes[0], count)["copies"], 3);
    }
    // The founder leaves too, and the command goes through the node that leaves.
    for index in [0, 3] {
        load.advance();
        let name = nodes[index].name.clone();
        succeed(&nodes[index], &format!("cluster remove {name} --yes"));
        if kills && index == 0 {
            kill_halfway(&mut nodes, index, "leaving", &load);
        }
        wait_for_status(&nodes[1], "the removal", |status| member(status, &name).is_null());
        settle(&nodes[1], if index == 0 { 4 } else { 3 });
        assert!(nodes[index].wait_end().success(), "a removed node exits with code 0");
    }
    load.advance();
    let rest = [&nodes[1], &nodes[2], &nodes[4]];
    load.finish(&rest);
    assert_filled(rest[2], KEYS);
    assert_verified(rest[0]);
    let status = rest[0].status();
    assert_eq!(status["members"].as_array().unwrap().len(), 3, "{status:#}");
    assert_eq!(status["copies"], 3, "{status:#}");
}

/// Kills a node while data is being copied for its change, and starts it again.
fn kill_halfway(nodes: &mut [Node], index: usize, state: &str, load: &Load) {
    let name = nodes[index].name.clone();
    wait_for_status(&nodes[1], "a change to be under way", |status| {
        let change = &status["change"];
        member(status, &name)["ring"] == state
            && change["phase"] == "copying"
            && change["done"] != 0
    });
    nodes[index].kill();
    wait_until_missed(&nodes[1], &name);
    load.advance();
    nodes[index].start();
}

#[test]
fn a_node_that_lost_its_disk_is_replaced_and_then_another_may_die() {
    if skip_if_small() {
        return;
    }
    let mut nodes = Node::cluster(3, &SMALL);
    fill(&nodes[0], KEYS / 4);
    let load = Load::start(&nodes[0]);
    load.advance();
    let lost: Value = member(&nodes[0].status(), "n3")["id"].clone();
    nodes[2].kill();
    std::fs::remove_dir_all(&nodes[2].data).unwrap();
    wait_until_missed(&nodes[0], "n3");
    assert_eq!(nodes[0].status()["copies"], 2);
    let printed = nodes[2].start_and_fail();
    assert!(printed.contains("name_taken") && printed.contains("--replace"), "{printed}");
    nodes[2].options(&["--replace"]);
    nodes[2].start();
    load.add(&nodes[2]);
    let status = settle(&nodes[0], 3);
    assert_eq!(status["members"].as_array().unwrap().len(), 3, "{status:#}");
    assert_eq!(status["copies"], 3, "{status:#}");
    assert_ne!(member(&status, "n3")["id"], lost);
    // The flag does no harm at a later start.
    nodes[2].kill();
    nodes[2].start();
    settle(&nodes[2], 3);
    assert_verified(&nodes[0]);
    nodes[1].kill();
    load.advance();
    load.finish(&[&nodes[0], &nodes[2]]);
    assert_filled(&nodes[2], KEYS / 4);
}

#[test]
fn after_the_loss_of_a_majority_the_survivor_forces_the_others_out_and_grows_again() {
    let mut nodes = Node::cluster(3, &SMALL);
    fill(&nodes[0], 50);
    refuse(&nodes[0], "cluster force-remove n2 --yes", "n2 is alive");
    for index in [1, 2] {
        nodes[index].kill();
        wait_until_missed(&nodes[0], &nodes[index].name);
    }
    let advice = "cluster force-remove n2 n3";
    refuse(&nodes[0], "cluster remove n2 --yes", "cluster force-remove n");
    let plan = succeed(&nodes[0], &format!("{advice} --yes"));
    assert!(plan.contains("32 of 32 partitions lose a majority"), "{plan}");
    assert_eq!(settle(&nodes[0], 1)["copies"], 1);
    assert_filled(&nodes[0], 50);
    let printed = nodes[2].start_and_fail();
    assert!(printed.contains("removed"), "{printed}");
    std::fs::remove_dir_all(&nodes[2].data).unwrap();
    nodes[2].start();
    assert_eq!(settle(&nodes[0], 2)["copies"], 2);
    assert_filled(&nodes[2], 50);
}
