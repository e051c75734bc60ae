//! Search in collections that are stored in pages.

use std::fs;

use serde_json::{Value, json};

use super::{INDEXING, SMALL, enable, eventually, keys, wait_indexed};
use crate::harness::{self, Node, skip_if_small};

/// Runs a Redis command that must succeed.
fn say(node: &Node, line: &str) {
    let reply = node.resp().say(line);
    assert!(!matches!(reply, harness::Value::Error(_)), "{line:.80}: {reply:?}");
}

fn search(node: &Node, query: &str, is_fresh: bool) -> Value {
    eventually(node, &json!({"cmd": "SEARCH", "query": query, "fresh": is_fresh}))
}

/// The keys that a search finds, in ascending order. The index must count no others.
fn found(node: &Node, query: &str, is_fresh: bool) -> String {
    let reply = search(node, query, is_fresh);
    let mut keys = keys(&reply);
    keys.sort();
    let count = json!({"cmd": "TERM_FREQUENCY", "term": query, "fresh": is_fresh});
    assert_eq!(eventually(node, &count)["count"], keys.len(), "{query}");
    keys.join(" ")
}

fn value(node: &Node, query: &str) -> Value {
    serde_json::from_str(search(node, query, true)["hits"][0]["value"].as_str().unwrap()).unwrap()
}

#[test]
fn words_in_paged_collections_are_found_until_they_are_removed() {
    if skip_if_small() {
        return;
    }
    let mut nodes = Node::cluster(3, &[&SMALL[..], &["--collection-page-bytes", "64"]].concat());
    enable(&nodes[0], "text");
    for node in &nodes {
        wait_indexed(node, INDEXING);
    }
    let words: Vec<String> = (0..200).map(|number| format!("w{number}")).collect();
    let numbered: Vec<String> = (0..200).map(|number| format!("{number} w{number}")).collect();
    // In parts, which an unoptimised node stores well within its timeout.
    for (plain, numbered) in words.chunks(25).zip(numbered.chunks(25)) {
        let (plain, numbered) = (plain.join(" "), numbered.join(" "));
        say(&nodes[0], &format!("HSET hash {numbered}"));
        say(&nodes[0], &format!("RPUSH list {plain}"));
        say(&nodes[0], &format!("SADD set {plain}"));
        say(&nodes[0], &format!("ZADD zset {numbered}"));
    }
    say(&nodes[0], "RPUSH list listed");
    say(&nodes[0], &format!("XADD stream 1 {}", numbered.join(" ")));
    assert_eq!(found(&nodes[1], "w150", true), "hash list set stream zset");
    assert_eq!(value(&nodes[2], "listed"), json!([&words[..], &["listed".to_owned()]].concat()));
    say(&nodes[1], "HDEL hash 150");
    say(&nodes[1], "LREM list 0 w150");
    say(&nodes[1], "DEL set");
    assert_eq!(found(&nodes[2], "w150", true), "stream zset");

    // This node gets the next write by anti-entropy, and the others find their pages on the disk.
    assert!(nodes[2].stop().success());
    say(&nodes[0], "HSET hash 7 later");
    for node in &mut nodes[..2] {
        assert!(node.stop().success());
        fs::remove_dir_all(node.data.join("index")).unwrap();
    }
    nodes.iter_mut().for_each(Node::start);
    for node in &nodes {
        node.wait_ready();
        assert_eq!(found(node, "later", true), "hash");
        assert_eq!(found(node, "w20", false), "hash list stream zset");
        assert_eq!(found(node, "w150", false), "stream zset");
    }
}

#[test]
fn a_collection_beyond_the_limit_is_searched_only_for_a_partial_answer() {
    let node = super::lone_node(&[]);
    enable(&node, "text");
    wait_indexed(&node, INDEXING);
    let filler = "-".repeat(100_000);
    for number in 0..25 {
        say(&node, &format!("RPUSH list w{number}{filler}"));
        if number == 9 {
            assert_eq!(value(&node, "w9").as_array().unwrap().len(), 10);
        }
    }
    let refused = super::ask(&mut node.json(), json!({"cmd": "SEARCH", "query": "w11"}));
    assert!(refused["error"].as_str().unwrap().contains(r#"collection "list""#), "{refused}");
    let partial =
        |query| eventually(&node, &json!({"cmd": "SEARCH", "query": query, "allow_partial": true}));
    let found = partial("w10");
    assert_eq!((&found["hits"][0]["value"], &found["partial"]), (&json!("null"), &json!(true)));
    assert_eq!(partial("w11")["total"], 0);
    say(&node, "LTRIM list 20 -1");
    assert_eq!(keys(&search(&node, "w24", true)), ["list"]);
}
