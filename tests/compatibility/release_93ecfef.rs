//! What release 93ecfef stored at feature level 4: patches of pages, open votes, convergent chunks,
//! the standalone mode, a conversion under way, a backup, a feed cursor and a rehearsal.

use std::sync::Arc;

use serde_json::json;

use super::{
    assert_feed_resumes, assert_first_results, assert_level_2_data, assert_recorded_data,
    assert_takes_writes, call, fixture_nodes, flatten, in_database_1, restore_backup, start_all,
    words,
};
use crate::harness::load::{self, Load};
use crate::harness::{Node, cli, now, skip_if_small, wait_for};
use crate::membership::tools::assert_verified;

const RELEASE: &str = "93ecfef";

fn start(fixture: &str) -> Vec<Node> {
    let mut nodes = fixture_nodes(RELEASE, fixture, 3);
    start_all(&mut nodes);
    nodes
}

/// The first elements of each large collection.
pub(super) fn elements() -> Vec<String> {
    (0..48).map(|it| format!("{it:02}").repeat(50)).collect()
}

/// The first fields and values of each large hash.
fn numbered_elements() -> Vec<String> {
    (10..).zip(elements()).flat_map(|(field, value): (u8, _)| [field.to_string(), value]).collect()
}

/// The strings and numbers in the reply to a Redis command in a bucket.
pub(super) fn words_in(node: &Node, bucket: &str, line: &str) -> Vec<String> {
    let mut client = node.resp();
    client.say(&format!("KV.BUCKET {bucket}"));
    flatten(&client.say_with_retries(line))
}

pub(super) fn assert_lasts(node: &Node, bucket: &str, key: &str) {
    let reply = call(node, &json!({"cmd": "TTL", "bucket": bucket, "key": key}));
    assert!(reply["ttl_ms"].as_u64().unwrap() > 1 << 40, "{reply}");
}

fn assert_patched_collections(node: &Node) {
    let (mut hash, mut list) = (numbered_elements(), elements());
    (hash[1], list[1]) = ("new".into(), "new".into());
    hash.drain(2..4);
    assert_eq!(words(node, "HGETALL patched:hash"), hash);
    assert_eq!(words(node, "LRANGE patched:list 0 -1"), list);
}

fn assert_convergent_data(node: &Node) {
    let read = |line| words_in(node, "convergent", line);
    assert_eq!(read("SMEMBERS set"), [elements(), vec!["n1".into(), "n3".into()]].concat());
    assert_eq!(
        read("HGETALL hash"),
        [numbered_elements(), vec!["sum".into(), "9".into()]].concat()
    );
    assert_eq!(read("GET counter"), ["1"]);
    assert_lasts(node, "convergent", "counter");
}

pub(super) fn assert_masterless_data(node: &Node) {
    assert_recorded_data(node);
    assert_level_2_data(node);
    assert_patched_collections(node);
    assert_convergent_data(node);
}

/// Restarts the nodes of an upgraded cluster in turn while clients write. Every acknowledged write
/// must remain. The keys of the load are deleted at the end.
pub(super) fn restart_under_load(nodes: &mut [Node]) {
    Node::wait_connected(nodes);
    let (ledger, ports) = (Arc::default(), nodes.iter().map(|it| it.port).collect::<Vec<_>>());
    let writers = Load::start(&ledger, &ports, 4, 1);
    let mut count = 0;
    let mut increment = |node: &Node| {
        count += 1;
        let id = format!("{count:02}");
        assert_eq!(in_database_1(node, Some(&id), &[&[b"INCR", b"upgrading"]]).int(), count);
        writers.wait_acked(50, 2);
    };
    increment(&nodes[1]);
    let available = json!({"cmd": "BUCKET_CREATE", "bucket": "new", "level": "available"});
    call(&nodes[0], &available);
    for index in 0..nodes.len() {
        let node = &mut nodes[index];
        increment(node);
        assert!(node.stop().success());
        node.start();
        node.wait_ready();
        Node::wait_connected(nodes);
    }
    increment(&nodes[0]);
    writers.stop();
    assert_eq!(load::check(&ledger, &nodes[0], now()), [""; 0]);
    let ledger = load::lock(&ledger);
    let batch_keys = ledger.bulks.keys().flat_map(|name| load::bulk_keys(name));
    let mut client = nodes[0].resp();
    for key in ledger.singles.keys().cloned().chain(batch_keys) {
        client.say_with_retries(&format!("DEL {key}"));
    }
    assert_verified(&nodes[0]);
}

#[test]
fn a_masterless_cluster_takes_load_and_restarts_after_its_upgrade() {
    if skip_if_small() {
        return;
    }
    let mut nodes = start("masterless");
    restart_under_load(&mut nodes);
    nodes.iter().for_each(assert_masterless_data);
    assert_feed_resumes(RELEASE, &nodes[0]);
}

#[test]
fn a_cluster_with_a_primary_takes_load_and_restarts_after_its_upgrade() {
    let mut nodes = start("primary-secondary");
    restart_under_load(&mut nodes);
    for node in &nodes {
        assert_eq!(words(node, "GET open"), ["only a vote"]);
        assert_recorded_data(node);
        assert_patched_collections(node);
    }
}

#[test]
fn directories_with_patches_and_chunks_open_whole() {
    let nodes = start("masterless");
    for node in &nodes {
        assert_masterless_data(node);
        assert_first_results(node);
    }
    assert_takes_writes(&nodes);
}

#[test]
fn secondaries_recover_an_acknowledged_write_from_their_open_votes() {
    let mut nodes = fixture_nodes(RELEASE, "primary-secondary", 3);
    start_all(&mut nodes[1..]);
    assert_eq!(words(&nodes[1], "GET open"), ["only a vote"]);
    nodes[0].start();
    nodes[0].wait_ready();
    for node in &nodes {
        assert_recorded_data(node);
        assert_patched_collections(node);
    }
    assert_takes_writes(&nodes);
}

#[test]
fn a_standalone_cluster_keeps_its_mode_and_finishes_its_conversion() {
    let nodes = start("standalone");
    for node in &nodes {
        wait_for("the conversion to end", || {
            let reply = call(node, &json!({"cmd": "BUCKETS"}));
            let bucket = reply["buckets"].as_array()?.iter().find(|it| it["name"] == "moving")?;
            (bucket["single_partition"] == true && bucket["conversion"]["stage"] == "done")
                .then_some(())
        });
        let read = |line: &str| words_in(node, "moving", line);
        for number in 0..20 {
            assert_eq!(read(&format!("GET key{number}")), [format!("moving{number}")]);
        }
        assert_eq!(read("LRANGE list 0 -1"), elements());
        assert_eq!(read("DBSIZE"), ["21"]);
        assert_lasts(node, "moving", "key0");

        let read = |line| words_in(node, "default", line);
        assert!(read("INFO cluster")[0].contains("cluster_enabled:0"));
        assert_eq!(read("CONFIG GET sentinel-name"), ["sentinel-name", "shop"]);
        assert_eq!(read("GEOSEARCH places FROMLONLAT 13.4 52.5 BYRADIUS 1 m"), ["berlin"]);
        assert_eq!(read("GET b"), ["1"]);
        assert_eq!(read("RENAMENX b places"), ["0"], "keys need no common tag");
    }
    assert_verified(&nodes[0]);
}

#[test]
fn a_backup_restores_whole() {
    let node = restore_backup(RELEASE, "backup");
    assert_masterless_data(&node);
    assert_takes_writes(&[node]);
}

#[test]
fn a_consumer_that_resumes_from_its_cursor_ends_equal_to_the_store() {
    assert_feed_resumes(RELEASE, &start("masterless")[0]);
}

#[test]
fn a_rehearsal_meets_its_expectations() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/93ecfef/rehearsal.toml");
    let output = cli(&["sim", "run", path]);
    assert!(output.status.success(), "{output:?}");
}
