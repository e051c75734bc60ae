//! What release 6cd6913d stored: clusters and backups of feature level 6, clusters that it
//! upgraded, and clusters of every level that were killed with work unfinished.
//!
//! `tests/fixtures/recorder/interrupted.py` describes that work, and proves that the files hold it.

use serde_json::{Value, json};

use super::release_93ecfef::{assert_lasts, assert_masterless_data, words_in};
use super::release_7550ea5::{
    assert_continuous_backup_goes_on, assert_first_result_of_transfer, assert_increments_restore,
    assert_intents_are_resolved, assert_level_5_data, assert_primary_rejoins, assert_restore_point,
    assert_votes_are_recovered, start,
};
use super::release_afe88a1::{assert_all_levels, assert_bucket_data, start_sites};
use super::{
    assert_feed_resumes, assert_first_results, assert_level_2_data, assert_policies,
    assert_recorded_data, assert_takes_writes, call, fixture_nodes, recorded_text, restore_backup,
    start_all, value,
};
use crate::harness::{Node, skip_if_small, wait_for};
use crate::membership::tools::{settle, wait_for_status};

const RELEASE: &str = "6cd6913d";
/// The keys that the lagging node has missed, and those of each unfinished batch.
const KEY_COUNT: usize = 24;
/// The keys that were deleted without that node.
const STALE_COUNT: usize = 8;
const BATCHES: [&str; 3] = ["plain", "expiring", "deleting"];

/// A cluster that was killed with an undecided layout, and whose node n3 had died earlier.
struct Interrupted {
    fixture: &'static str,
    level: u8,
    nodes: usize,
    has_hints: bool,
    /// The batches that only a replay of their logs can complete.
    batches: &'static [&'static str],
    /// Checks the data that the cluster had before.
    assert_earlier_data: fn(&Node),
}

impl Interrupted {
    fn assert_recovery(&self) {
        let mut nodes = fixture_nodes(RELEASE, self.fixture, self.nodes);
        let mut lagging = nodes.remove(2);
        start_all(&mut nodes);
        if self.has_hints {
            let has_hints = |node: &Node| node.status()["hints"]["held"].as_u64() > Some(0);
            wait_for("the hints to be read", || nodes.iter().any(has_hints).then_some(()));
        }
        // Without n3, every majority has a vote for the undecided layout, so it is decided first.
        call(&nodes[1], &json!({"cmd": "COUNT", "bucket": "undecided"}));
        lagging.start();
        nodes.push(lagging);
        Node::wait_connected(&nodes);

        // At level 1, the fourth node only holds hints.
        settle(&nodes[0], if self.level == 1 { 3 } else { self.nodes });
        for node in &nodes {
            wait_for_status(node, "the hints to be delivered", |it| it["hints"]["held"] == 0);
            call(node, &json!({"cmd": "COUNT", "bucket": "undecided"}));
            (self.assert_earlier_data)(node);
            assert_missed_writes(node, self.level);
            self.assert_batches(node);
        }
        assert_takes_writes(&nodes);
    }

    fn assert_batches(&self, node: &Node) {
        for batch in self.batches {
            for key in (0..KEY_COUNT).map(|number| format!("{batch}{number}")) {
                let is_written = || value(node, "missed", &key) == "from a batch log";
                wait_for(&format!("the replay of {key}"), || is_written().then_some(()));
            }
        }
        if self.batches.contains(&"expiring") {
            assert_lasts(node, "missed", "expiring0");
            assert_eq!(words_in(node, "missed", "TTL expiring1"), ["-1"]);
        }
        if self.batches.contains(&"deleting") {
            wait_for("the delete", || value(node, "missed", "doomed").is_null().then_some(()));
        }
    }
}

fn assert_missed_writes(node: &Node, level: u8) {
    for number in 0..KEY_COUNT {
        assert_eq!(value(node, "missed", &format!("missed{number}")), number.to_string());
    }
    for number in 0..STALE_COUNT {
        assert_eq!(value(node, "carts", &format!("stale{number}")), Value::Null);
    }
    if level > 1 {
        assert_eq!(words_in(node, "missed", "INCRBY count 0"), ["7"]);
    }
}

/// Checks the recorded policies, and the buckets that were created with and without a level.
fn assert_buckets(node: &Node, list: &str) {
    assert_policies(node, &recorded_text(RELEASE, list));
    let levels = ["one", "available", "sloppy", "quorum", "strict", "all", "local", "each"];
    for bucket in levels.map(|level| format!("chosen-{level}")) {
        assert_eq!(value(node, &bucket, "key"), bucket);
    }
    assert_eq!(value(node, "unchosen", "key"), "unchosen");
}

fn assert_masterless(node: &Node) {
    assert_restore_point(node, 2);
    assert_buckets(node, "buckets.json");
    assert_eq!(words_in(node, "db2", "KEYS *"), ["spared"]);
}

fn assert_sites(node: &Node) {
    assert_all_levels(node);
    assert_buckets(node, "sites/buckets.json");
    assert_bucket_data(node);
}

fn assert_second_release(node: &Node) {
    assert_recorded_data(node);
    assert_level_2_data(node);
}

#[test]
fn masterless_directories_open_whole_and_take_writes() {
    let nodes = start(RELEASE, "masterless", 3);
    for node in &nodes {
        assert_masterless(node);
        assert_first_results(node);
        assert_first_result_of_transfer(node);
    }
    assert_feed_resumes(RELEASE, &nodes[0]);
    assert_takes_writes(&nodes);
}

#[test]
fn directories_of_two_sites_open_whole_and_take_writes() {
    let nodes = start_sites(RELEASE);
    for node in &nodes {
        assert_sites(node);
        assert_first_results(node);
    }
    assert_takes_writes(&nodes);
}

#[test]
fn buckets_follow_the_new_default_level_until_the_old_one_is_chosen() {
    const NOTE: &str = "the default consistency level is now strict";
    let level = |node: &Node, bucket| words_in(node, bucket, "KV.CONSISTENCY").concat();
    for (mut nodes, old) in
        [(start(RELEASE, "masterless", 3), "sloppy"), (start_sites(RELEASE), "local")]
    {
        let printed = nodes[0].printed();
        let note = printed.lines().find(|line| line.contains(NOTE)).unwrap();
        assert!(note.contains("unchosen") && note.contains(&format!("--level {old}`")), "{note}");
        assert_eq!(["default", "db1", "unchosen"].map(|it| level(&nodes[0], it)), ["strict"; 3]);

        call(&nodes[0], &json!({"cmd": "BUCKET_SET", "bucket": "default", "level": old}));
        nodes[0].stop();
        nodes[0].start();
        nodes[0].wait_ready();
        let levels = ["default", "db1", "unchosen"].map(|it| level(&nodes[0], it));
        assert_eq!(levels, [old, "strict", "strict"]);
        assert_eq!(nodes[0].printed().matches(NOTE).count(), 1);
    }
}

#[test]
fn secondaries_go_on_from_their_directories_and_the_primary_rejoins() {
    assert_takes_writes(&assert_primary_rejoins(RELEASE));
}

#[test]
fn a_majority_recovers_acknowledged_writes_from_its_votes() {
    assert_votes_are_recovered(RELEASE);
}

#[test]
fn open_intents_are_applied_only_if_their_transaction_was_committed() {
    assert_intents_are_resolved(RELEASE);
}

#[test]
fn backups_restore_whole() {
    let node = restore_backup(RELEASE, "backup");
    assert_masterless(&node);
    assert_takes_writes(&[node]);
    assert_sites(&restore_backup(RELEASE, "sites/backup"));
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
fn upgraded_directories_open_whole_and_take_writes() {
    for first_level in [1, 2] {
        let nodes = start(RELEASE, &format!("upgraded-from-{first_level}"), 3);
        for node in &nodes {
            assert_recorded_data(node);
            if first_level == 2 {
                assert_level_2_data(node);
                assert_first_results(node);
            }
            assert_level_5_data(node);
            assert_first_result_of_transfer(node);
        }
        assert_takes_writes(&nodes);
    }
}

#[test]
fn level_1_recovers_with_hints() {
    let cluster = Interrupted {
        fixture: "level-1",
        level: 1,
        nodes: 4,
        has_hints: true,
        batches: &[],
        assert_earlier_data: assert_recorded_data,
    };
    cluster.assert_recovery();
}

#[test]
fn level_2_recovers_with_hints_batch_logs_and_a_join_that_was_copying() {
    let cluster = Interrupted {
        fixture: "level-2",
        level: 2,
        nodes: 5,
        has_hints: true,
        batches: &BATCHES,
        assert_earlier_data: assert_second_release,
    };
    cluster.assert_recovery();
}

#[test]
fn level_3_with_a_primary_recovers_with_a_layout_that_only_its_proposer_accepted() {
    let cluster = Interrupted {
        fixture: "level-3-primary",
        level: 3,
        nodes: 3,
        has_hints: false,
        batches: &[],
        assert_earlier_data: assert_all_levels,
    };
    cluster.assert_recovery();
}

#[test]
fn level_4_recovers_with_hints_batch_logs_and_a_join_that_was_handing_over() {
    if skip_if_small() {
        return;
    }
    let cluster = Interrupted {
        fixture: "level-4",
        level: 4,
        nodes: 5,
        has_hints: true,
        batches: &BATCHES,
        assert_earlier_data: assert_masterless_data,
    };
    cluster.assert_recovery();
}

#[test]
fn level_5_recovers_with_hints_batch_logs_and_a_join_that_was_copying() {
    if skip_if_small() {
        return;
    }
    let cluster = Interrupted {
        fixture: "level-5",
        level: 5,
        nodes: 5,
        has_hints: true,
        batches: &BATCHES[..2],
        assert_earlier_data: |node| assert_restore_point(node, 2),
    };
    cluster.assert_recovery();
}

#[test]
fn level_5_with_a_primary_recovers_with_a_join_that_was_copying() {
    if skip_if_small() {
        return;
    }
    let cluster = Interrupted {
        fixture: "level-5-primary",
        level: 5,
        nodes: 4,
        has_hints: false,
        batches: &[],
        assert_earlier_data: |node| {
            assert_recorded_data(node);
            assert_level_5_data(node);
        },
    };
    cluster.assert_recovery();
}

#[test]
fn level_6_recovers_with_hints_batch_logs_and_a_join_that_was_handing_over() {
    let cluster = Interrupted {
        fixture: "level-6",
        level: 6,
        nodes: 5,
        has_hints: true,
        batches: &BATCHES[..2],
        assert_earlier_data: assert_recorded_data,
    };
    cluster.assert_recovery();
}

/// `tests/fixtures/recorder/rebuild.py` describes the cluster.
#[test]
fn a_rebuild_that_was_killed_halfway_goes_on_without_the_flag_that_began_it() {
    let mut nodes = fixture_nodes("6cd6913d-rebuild", "restored", 3);
    start_all(&mut nodes);
    settle(&nodes[0], 3);
    for node in &nodes {
        assert_recorded_data(node);
        assert_missed_writes(node, 6);
    }
    assert!(nodes[2].printed().contains("rebuil"), "{}", nodes[2].printed());
    assert_takes_writes(&nodes);

    let get = |bucket, key| json!({"cmd": "GET", "bucket": bucket, "key": key, "level": "one"});
    // Alone, the rebuilt node can answer only from its own copy.
    nodes[..2].iter_mut().for_each(|node| assert!(node.stop().success()));
    for number in 0..KEY_COUNT {
        assert_eq!(
            call(&nodes[2], &get("missed", format!("missed{number}")))["value"],
            number.to_string()
        );
    }
    for number in 0..STALE_COUNT {
        assert_eq!(
            nodes[2].json().call(&get("carts", format!("stale{number}")))["code"],
            "not_found"
        );
    }
}
