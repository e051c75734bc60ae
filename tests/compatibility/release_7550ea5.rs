//! What release 7550ea5 stored at feature level 5: bundled votes, shared values, open intents,
//! functions, a backup, a continuous backup, a feed cursor and a rehearsal.

use serde_json::json;

use super::release_93ecfef::{assert_lasts, assert_masterless_data, elements, restart_under_load};
use super::{
    assert_feed_resumes, assert_first_results, assert_recorded_data, assert_takes_writes, call,
    copy_files, fixture_nodes, flatten, in_database_1, recorded_text, restore_backup, start_all,
    words,
};
use crate::harness::{Node, cli, folder};
use crate::membership::tools::{assert_verified, succeed};

const RELEASE: &str = "7550ea5";

/// Starts the last `count` of a fixture's three nodes.
pub(super) fn start(release: &str, fixture: &str, count: usize) -> Vec<Node> {
    let mut nodes = fixture_nodes(release, fixture, 3);
    start_all(&mut nodes[3 - count..]);
    nodes
}

fn assert_shared_value(node: &Node) {
    assert_eq!(words(node, "GET shared"), ["0123456789".repeat(2_000)]);
}

pub(super) fn assert_level_5_data(node: &Node) {
    assert_shared_value(node);
    assert_lasts(node, "db1", "shared");
    assert_eq!(words(node, "MGET from to"), ["-3", "3"]);
    assert_eq!(words(node, "FCALL read 1 to"), ["3"]);
}

/// Checks the masterless cluster's data as of an increment of its continuous backup.
pub(super) fn assert_restore_point(node: &Node, point: u8) {
    assert_masterless_data(node);
    assert_level_5_data(node);
    let cart = call(node, &json!({"cmd": "GET", "bucket": "mult", "key": "cart"}));
    assert_eq!((&cart["value"], &cart["siblings"]), (&json!("milk"), &json!(2)));
    assert_eq!(words(node, "GET point"), [point.to_string()]);
    assert_eq!(words(node, "EXISTS doomed"), [if point < 2 { "1" } else { "0" }]);
    let pushed = (1..=point).map(|number| number.to_string()).collect();
    assert_eq!(words(node, "LRANGE growing 0 -1"), [elements(), pushed].concat());
}

/// Retries the recorded transaction across partitions.
pub(super) fn assert_first_result_of_transfer(node: &Node) {
    let transfer: [&[&[u8]]; 4] =
        [&[b"MULTI"], &[b"DECRBY", b"from", b"3"], &[b"INCRBY", b"to", b"3"], &[b"EXEC"]];
    assert_eq!(flatten(&in_database_1(node, Some("de"), &transfer)), ["-3", "3"]);
}

/// Starts the secondaries before their primary, and returns the running nodes.
pub(super) fn assert_primary_rejoins(release: &str) -> Vec<Node> {
    let mut nodes = start(release, "primary-secondary", 2);
    assert_eq!(words(&nodes[1], "GET last"), ["5"]);
    nodes[0].start();
    nodes[0].wait_ready();
    assert_recorded_data(&nodes[0]);
    assert_level_5_data(&nodes[0]);
    assert_verified(&nodes[0]);
    nodes
}

pub(super) fn assert_votes_are_recovered(release: &str) {
    let nodes = start(release, "votes", 2);
    for number in 0..16 {
        assert_eq!(words(&nodes[1], &format!("HGET hash{number} f")), [number.to_string()]);
    }
    assert_shared_value(&nodes[1]);
}

pub(super) fn assert_intents_are_resolved(release: &str) {
    for (fixture, from, to) in [("committed", "-3", "3"), ("undecided", "0", "0")] {
        let nodes = start(release, fixture, 3);
        assert_eq!(words(&nodes[1], "INCRBY from 0"), [from], "{fixture}");
        assert_eq!(words(&nodes[1], "INCRBY to 0"), [to], "{fixture}");
    }
}

pub(super) fn assert_increments_restore(release: &str) {
    let backup = folder();
    copy_files(release, "continuous/", backup.path());
    let earlier = format!(" --at {}", recorded_text(release, "between"));
    for (point, time) in [(1, earlier.as_str()), (2, "")] {
        let node = Node::cluster(1, &["--partitions", "16"]).remove(0);
        succeed(&node, &format!("backup restore {} --yes{time}", backup.path().display()));
        assert_restore_point(&node, point);
    }
}

pub(super) fn assert_continuous_backup_goes_on(release: &str) {
    let (nodes, backup) = (start(release, "masterless", 3), folder());
    copy_files(release, "continuous/", backup.path());
    let (source, path) = (&nodes[0], backup.path().display());
    assert!(succeed(source, &format!("backup verify {path}")).contains("3 restore points"));
    words(source, "SET point 3");
    words(source, "RPUSH growing 3");
    let follow = format!("backup follow {path} --once --keep 100y --full-every 100y");
    assert!(succeed(source, &follow).contains("an increment"));
    let target = Node::cluster(1, &["--partitions", "16"]).remove(0);
    succeed(&target, &format!("backup restore {path} --yes"));
    assert_restore_point(&target, 3);
}

#[test]
fn directories_with_functions_and_shared_values_open_whole_and_take_load() {
    let mut nodes = start(RELEASE, "masterless", 3);
    for node in &nodes {
        assert_restore_point(node, 2);
        assert_first_results(node);
        assert_first_result_of_transfer(node);
    }
    assert_feed_resumes(RELEASE, &nodes[0]);
    restart_under_load(&mut nodes);
    assert_restore_point(&nodes[0], 2);
}

#[test]
fn secondaries_go_on_from_their_directories_and_the_primary_rejoins() {
    assert_takes_writes(&assert_primary_rejoins(RELEASE));
}

#[test]
fn a_majority_recovers_acknowledged_writes_from_its_bundled_votes() {
    assert_votes_are_recovered(RELEASE);
}

#[test]
fn open_intents_are_applied_only_if_their_transaction_was_committed() {
    assert_intents_are_resolved(RELEASE);
}

#[test]
fn a_backup_restores_whole() {
    let node = restore_backup(RELEASE, "backup");
    assert_restore_point(&node, 2);
    assert_takes_writes(&[node]);
}

#[test]
fn a_continuous_backup_restores_to_each_increment() {
    assert_increments_restore(RELEASE);
}

#[test]
fn a_continuous_backup_verifies_and_goes_on_with_an_increment() {
    assert_continuous_backup_goes_on(RELEASE);
}

#[test]
fn a_rehearsal_meets_its_expectations() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/7550ea5/rehearsal.toml");
    let output = cli(&["sim", "run", path]);
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn a_restore_does_not_bring_back_the_former_default_level() {
    let buckets = call(&restore_backup(RELEASE, "backup"), &json!({"cmd": "BUCKETS"}));
    let default = buckets["buckets"].as_array().unwrap().iter().find(|it| it["name"] == "default");
    assert_eq!(default.unwrap()["level"], "strict");
}
