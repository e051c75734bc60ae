//! What release afe88a1 stored at feature level 3: paged collections, stream groups, sites, bucket
//! policies, a search index, a backup and a feed cursor.

use serde_json::json;

use super::{
    assert_feed_resumes, assert_first_results, assert_level_2_data, assert_policies,
    assert_recorded_data, assert_takes_writes, call, fixture_nodes, recorded_text, restore_backup,
    start_all, words,
};
use crate::harness::Node;
use crate::membership::tools::member;

const RELEASE: &str = "afe88a1";
/// The site of each node of the fixture `sites`.
const SITES: [&str; 3] = ["eu", "eu", "us"];

pub(super) fn start_sites(release: &str) -> Vec<Node> {
    let mut nodes = fixture_nodes(release, "sites", SITES.len());
    for (node, site) in nodes.iter_mut().zip(SITES) {
        assert!(node.data.join("index/checkpoint").exists());
        node.options(&["--site", site]);
        node.start();
    }
    nodes.iter().for_each(Node::wait_ready);
    nodes
}

fn assert_collections(node: &Node) {
    for (size, length) in [("inline", 3), ("paged", 48)] {
        let elements: Vec<String> = (0..length).map(|it| format!("{it:02}").repeat(50)).collect();
        let read = |line: &str| words(node, &line.replace("SIZE", size)).join(" ");
        let each = |pattern: &str| {
            let numbered = (10..).map(|number: u8| pattern.replace('N', &number.to_string()));
            let parts = elements.iter().zip(numbered).map(|(it, text)| text.replace('E', it));
            parts.collect::<Vec<_>>().join(" ")
        };
        assert_eq!(read("HGETALL SIZE:hash"), each("N E"));
        assert_eq!(read("SMEMBERS SIZE:set"), each("E"));
        assert_eq!(read("LRANGE SIZE:list 0 -1"), each("E"));
        assert_eq!(read("ZRANGE SIZE:zset 0 -1 WITHSCORES"), each("E N"));
        assert_eq!(read("XRANGE SIZE:stream - +"), each("N-0 f E"));
        assert_eq!(read("XPENDING SIZE:stream workers"), "1 11-0 11-0 ada 1");
        assert!(read("XINFO GROUPS SIZE:stream").contains("last-delivered-id 11-0"));
    }
    assert_eq!(words(node, "PFCOUNT visitors"), ["3"]);
    assert_eq!(words(node, "BITPOS bits 1"), ["9"]);
}

fn assert_search(node: &Node) {
    let search = |query: &str| {
        let request = json!({
            "cmd": "SEARCH", "bucket": "books", "query": query, "sort": "-year", "fresh": true,
        });
        let reply = call(node, &request);
        reply["hits"].as_array().unwrap().iter().map(|hit| hit["key"].clone()).collect::<Vec<_>>()
    };
    assert_eq!(search("river year:>1990"), ["book2010", "book2000"]);
    assert!(search("attic").is_empty(), "only the title is searched by default");
}

/// Checks what the recording wrote in both modes.
pub(super) fn assert_all_levels(node: &Node) {
    assert_recorded_data(node);
    assert_level_2_data(node);
    assert_collections(node);
    assert_search(node);
}

/// Checks the data that depends on the policies of the fixture `sites`.
pub(super) fn assert_bucket_data(node: &Node) {
    let get = |bucket: &str, key: &str| {
        let request = json!({"cmd": "GET", "bucket": bucket, "key": key, "siblings": false});
        call(node, &request)["value"].clone()
    };
    for bucket in ["local", "each", "tuned", "merged", "single", "convergent", "cache"] {
        assert_eq!(get(bucket, "key"), bucket);
    }
    assert_eq!(get("merged", "max:score"), "9");
    assert_eq!(get("convergent", "counter"), "6");
    assert_eq!(get("convergent", "set"), r#"["n1","n3"]"#);
    assert_eq!(get("convergent", "hash"), r#"{"name":"ada","sum":"9"}"#);
}

#[test]
fn directories_of_two_sites_open_whole_with_their_search_indexes() {
    let nodes = start_sites(RELEASE);
    for (node, site) in nodes.iter().zip(SITES) {
        assert_all_levels(node);
        assert_first_results(node);
        assert_policies(node, &recorded_text(RELEASE, "buckets.json"));
        assert_bucket_data(node);
        assert_eq!(member(&node.status(), &node.name)["site"], site);
        assert!(!node.printed().contains("is damaged"), "{}", node.printed());
    }
    assert_takes_writes(&nodes);
}

#[test]
fn directories_of_a_killed_primary_and_its_secondaries_open_whole() {
    let mut nodes = fixture_nodes(RELEASE, "primary-secondary", 3);
    // The secondaries must recover the last write without the primary.
    start_all(&mut nodes[1..]);
    assert_eq!(words(&nodes[1], "INCRBY last 0"), ["5"]);
    nodes[0].start();
    nodes[0].wait_ready();
    for node in &nodes {
        assert_all_levels(node);
        assert_first_results(node);
    }
    assert_takes_writes(&nodes);
}

#[test]
fn a_backup_restores_whole() {
    let node = restore_backup(RELEASE, "backup");
    assert_all_levels(&node);
    assert_policies(&node, &recorded_text(RELEASE, "buckets.json"));
    assert_bucket_data(&node);
    assert_takes_writes(&[node]);
}

#[test]
fn a_consumer_that_resumes_from_its_cursor_ends_equal_to_the_store() {
    assert_feed_resumes(RELEASE, &start_sites(RELEASE)[0]);
}
