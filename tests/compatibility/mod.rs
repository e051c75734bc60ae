//! Data directories and backups that earlier releases wrote open whole, and take writes afterwards
//! without any command.
//!
//! `tests/fixtures/record.py` made them. The addresses in their layouts lead nowhere, so the nodes
//! find one another through their seeds.

mod release_6cd6913d;
mod release_7550ea5;
mod release_93ecfef;
mod release_afe88a1;

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::{Value, json};

use crate::harness::{self, Node, folder, skip_if_small, wait_for};
use crate::membership::tools::{assert_verified, join, settle, succeed, wait_for_status};

/// The script that the recording ran.
const SCRIPT: &[u8] = b"return redis.call('INCRBY', KEYS[1], ARGV[1])";

/// The files of a release whose names start with `prefix`, by the rest of their names.
fn recorded_files(release: &str, prefix: &str) -> Vec<(String, Vec<u8>)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures").join(release);
    let files = std::fs::read_to_string(root.join("files.txt")).unwrap();
    let read = |(name, length): (&str, &str)| {
        let inner = name.strip_prefix(prefix)?;
        let mut bytes = std::fs::read(root.join(name)).unwrap();
        bytes.resize(length.parse().unwrap(), 0);
        Some((inner.to_owned(), bytes))
    };
    files.lines().map(|line| line.split_once(' ').unwrap()).filter_map(read).collect()
}

fn copy_files(release: &str, prefix: &str, target: &Path) {
    for (name, bytes) in recorded_files(release, prefix) {
        let path = target.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, bytes).unwrap();
    }
}

fn recorded_text(release: &str, name: &str) -> String {
    String::from_utf8(recorded_files(release, name).remove(0).1).unwrap()
}

/// The nodes of a fixture, on copies of their directories. None is started.
fn fixture_nodes(release: &str, fixture: &str, count: usize) -> Vec<Node> {
    let mut nodes = Node::several(count);
    let first = nodes[0].cluster_port;
    let last = nodes[count - 1].cluster_port;
    for node in &mut nodes {
        copy_files(release, &format!("{fixture}/{}/", node.name), &node.data);
        if count > 1 {
            node.seed(first);
            node.seed(last);
        }
    }
    nodes
}

/// Starts the nodes, and waits until each serves.
fn start_all(nodes: &mut [Node]) {
    nodes.iter_mut().for_each(Node::start);
    nodes.iter().for_each(Node::wait_ready);
}

/// A new single node into which a backup of a release has been restored.
fn restore_backup(release: &str, name: &str) -> Node {
    let folder = folder();
    let path = folder.path().join("backup");
    std::fs::write(&path, &recorded_files(release, name)[0].1).unwrap();
    let node = Node::cluster(1, &["--partitions", "16"]).remove(0);
    succeed(&node, &format!("backup restore {} --yes", path.display()));
    node
}

/// The format that the MANIFEST of a node states.
fn log_format(node: &Node) -> u8 {
    std::fs::read(node.data.join("log/MANIFEST")).unwrap()[8]
}

/// Checks everything that the recording wrote.
fn assert_recorded_data(node: &Node) {
    let mut client = node.json();
    let mut ask = |request: Value| {
        wait_for("every replica to answer", || {
            let mut request = request.clone();
            request["level"] = json!("all");
            Some(client.call(&request)).filter(|reply| reply["code"] != "unavailable")
        })
    };
    for number in 1..20 {
        let reply = ask(json!({"cmd": "GET", "key": format!("key{number}")}));
        assert_eq!(reply["value"], format!("value{number}"), "{reply}");
    }
    assert_eq!(ask(json!({"cmd": "GET", "key": "key0"}))["error"], "Key not found");
    assert_eq!(ask(json!({"cmd": "GET", "key": "bulk3"}))["value"], "b");
    let forked = ask(json!({"cmd": "GET", "key": "forked"}));
    let siblings = (node.status()["mode"] == "masterless").then_some(2);
    assert_eq!((&forked["value"], forked["siblings"].as_u64()), (&json!("right"), siblings));
    assert_eq!(ask(json!({"cmd": "GET", "bucket": "carts", "key": "cart"}))["value"], "apples");
    assert!(ask(json!({"cmd": "TTL", "key": "lasting"}))["ttl_ms"].as_u64().unwrap() > 1 << 40);
    assert_eq!(ask(json!({"cmd": "COUNT"}))["count"], 19 + 4 + 3);
}

/// The reply to a Redis command in database 1, sent under a request id made of one repeated byte.
fn in_database_1(node: &Node, id: Option<&str>, commands: &[&[&[u8]]]) -> harness::Value {
    wait_for("the log to have a leader", || {
        let mut client = node.resp();
        client.say("SELECT 1");
        if let Some(byte) = id {
            client.say(&format!("KV.ID {}", byte.repeat(16)));
        }
        let replies: Vec<_> = commands.iter().map(|words| client.call(words)).collect();
        replies
            .into_iter()
            .next_back()
            .filter(|reply| !matches!(reply, harness::Value::Error(it) if it.starts_with("UN")))
    })
}

/// Repeats a request until it succeeds.
fn call(node: &Node, request: &Value) -> Value {
    wait_for(&request.to_string(), || Some(node.json().call(request)).filter(|it| it["ok"] == true))
}

/// The strings and numbers in the reply to a Redis command in database 1.
fn words(node: &Node, line: &str) -> Vec<String> {
    let command: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
    flatten(&in_database_1(node, None, &[&command]))
}

fn flatten(value: &harness::Value) -> Vec<String> {
    if let harness::Value::Array(items) = value {
        items.iter().flat_map(flatten).collect()
    } else if let harness::Value::Int(number) = value {
        vec![number.to_string()]
    } else {
        vec![String::from_utf8_lossy(value.bytes()).into_owned()]
    }
}

/// The value that all replicas of a key show together; null if there is none.
fn value(node: &Node, bucket: &str, key: &str) -> Value {
    let get = json!({"cmd": "GET", "bucket": bucket, "key": key, "level": "all"});
    let is_answer = |reply: &Value| reply["ok"] == true || reply["code"] == "not_found";
    wait_for(&get.to_string(), || Some(node.json().call(&get)).filter(is_answer))["value"].take()
}

/// Replaces a recorded value through each node, and also writes through a log.
fn assert_takes_writes(nodes: &[Node]) {
    for (count, node) in (1..).zip(nodes) {
        let set = json!({"cmd": "SET", "bucket": "carts", "key": "cart", "value": node.name});
        call(node, &set);
        assert_eq!(value(&nodes[0], "carts", "cart"), node.name);
        words(node, &format!("SADD writers {}", node.name));
        assert_eq!(words(&nodes[0], "SCARD writers"), [format!("{count}")]);
        assert_eq!(log_format(node), 5);
    }
    assert_verified(&nodes[0]);
}

/// Checks what the recordings wrote from the second release on.
fn assert_level_2_data(node: &Node) {
    let words = |command: &[&[u8]]| {
        let reply = in_database_1(node, None, &[command]);
        let words = reply.array().iter().map(|it| String::from_utf8_lossy(it.bytes()).into_owned());
        words.collect::<Vec<_>>()
    };
    assert_eq!(words(&[b"HGETALL", b"hash"]), ["a", "1", "b", "2"]);
    assert_eq!(words(&[b"HGETALL", b"{t}hash"]), ["f", "v"]);
    assert_eq!(words(&[b"SMEMBERS", b"set"]), ["x", "y"]);
    assert_eq!(words(&[b"MGET", b"scripted", b"{t}count"]), ["7", "1"]);
    let call = |request: Value| {
        wait_for("an answer", || Some(node.json().call(&request)).filter(|it| it["ok"] == true))
    };
    assert_eq!(call(json!({"cmd": "GET", "bucket": "locks", "key": "lock"}))["value"], "ada");
    let found = call(json!({"cmd": "SEARCH", "bucket": "notes", "query": "water", "fresh": true}));
    assert_eq!(found["hits"][0]["key"], "note", "{found}");
}

/// Checks the policy of each bucket against a list that the release gave. A bucket whose level was
/// a default of that release follows the present default, which is not checked here.
fn assert_policies(node: &Node, recorded: &str) {
    let recorded: Vec<Value> = serde_json::from_str(recorded).unwrap();
    let reply = call(node, &json!({"cmd": "BUCKETS"}));
    let buckets = reply["buckets"].as_array().unwrap();
    assert_eq!(buckets.len(), recorded.len(), "{reply}");
    for expected in recorded {
        let bucket = buckets.iter().find(|it| it["name"] == expected["name"]).unwrap();
        for (field, value) in expected.as_object().unwrap() {
            let was_default = field == "level" && (value == "sloppy" || value == "local");
            let expected = if was_default { &json!("strict") } else { value };
            assert_eq!(&bucket[field], expected, "{field} of {bucket} was {value}");
        }
    }
}

/// Retries the recorded requests that had an id. Run anew, each would return something else.
fn assert_first_results(node: &Node) {
    assert_eq!(in_database_1(node, Some("34"), &[&[b"SADD", b"set", b"x", b"y"]]).int(), 2);
    let eval: &[&[u8]] = &[b"EVAL", SCRIPT, b"1", b"scripted", b"7"];
    assert_eq!(in_database_1(node, Some("56"), &[eval]).int(), 7);
    let block: [&[&[u8]]; 4] =
        [&[b"MULTI"], &[b"HSET", b"{t}hash", b"f", b"v"], &[b"INCR", b"{t}count"], &[b"EXEC"]];
    let results = in_database_1(node, Some("78"), &block);
    assert_eq!(results.array(), [harness::Value::Int(1), harness::Value::Int(1)]);
    assert_eq!(in_database_1(node, Some("9a"), &[&[b"INCRBY", b"last", b"5"]]).int(), 5);
}

/// Checks that a consumer which resumes from the recorded cursor ends equal to the store.
fn assert_feed_resumes(release: &str, node: &Node) {
    let slot = |key: &str| node.resp().say(&format!("CLUSTER KEYSLOT {key}")).int();
    let mut copy = BTreeMap::from(["kept", "deleted"].map(|key| (key.to_owned(), slot(key))));
    let mut cursor = json!(recorded_text(release, "cursor"));
    wait_for("the feed to catch up", || {
        let batch = call(node, &json!({"cmd": "CHANGES", "bucket": "feed", "cursor": cursor}));
        for event in batch["events"].as_array().unwrap() {
            let key = event["key"].as_str().unwrap_or_default();
            if event["event"] == "set" {
                copy.insert(key.to_owned(), slot(key));
            } else if event["event"] == "delete" {
                copy.remove(key);
            } else {
                let reset: Vec<[i64; 2]> = serde_json::from_value(event["slots"].clone()).unwrap();
                copy.retain(|_, slot| !reset.iter().any(|&[from, to]| (from..=to).contains(slot)));
            }
        }
        cursor = batch["cursor"].clone();
        (batch["caught_up"] == true).then_some(())
    });
    assert_eq!(copy.keys().collect::<Vec<_>>(), ["added", "kept"]);
}

#[test]
fn directories_of_the_second_release_open_whole_and_take_writes() {
    if skip_if_small() {
        return;
    }
    for mode in ["masterless", "primary-secondary"] {
        let mut nodes = fixture_nodes("ba1197c", mode, 3);
        // The last write went through n1. As followers, the others have it only as a vote.
        start_all(&mut nodes[1..]);
        assert_eq!(in_database_1(&nodes[1], None, &[&[b"INCRBY", b"last", b"0"]]).int(), 5);
        nodes[0].start();
        nodes[0].wait_ready();
        for node in &nodes {
            assert_recorded_data(node);
            assert_first_results(node);
            assert_level_2_data(node);
        }
        assert_takes_writes(&nodes);
        assert_eq!(words(&nodes[0], "RPUSH list a"), ["1"], "that release had no lists");
    }
}

#[test]
fn a_backup_of_the_second_release_restores_whole() {
    let node = restore_backup("ba1197c", "backup");
    assert_recorded_data(&node);
    assert_level_2_data(&node);
    assert_takes_writes(&[node]);
}

#[test]
fn directories_of_the_first_release_open_whole_and_take_writes() {
    for (fixture, count) in [("single", 1), ("cluster", 3)] {
        let mut nodes = fixture_nodes("e919b45", fixture, count);
        start_all(&mut nodes);
        for node in &nodes {
            assert_recorded_data(node);
            // The upgrade follows the two layouts that the first release stored and hashed.
            assert_eq!(node.status()["epoch"], 3);
        }
        assert_takes_writes(&nodes);
    }
}

#[test]
fn a_majority_upgrades_without_the_other_member_and_its_ring_can_then_change() {
    let mut nodes = fixture_nodes("e919b45", "cluster", 3);
    start_all(&mut nodes[1..]);
    let fourth = join("n4", &nodes[2], &[]);
    fourth.wait_ready();
    nodes[0].start();
    settle(&fourth, 4);
    nodes.push(fourth);
    nodes.iter().for_each(assert_recorded_data);
    assert_takes_writes(&nodes);
}

#[test]
fn a_minority_serves_nothing_and_keeps_its_data_until_a_forced_removal_upgrades_it() {
    let mut nodes = fixture_nodes("e919b45", "cluster", 3);
    nodes.truncate(1);
    let node = &mut nodes[0];
    for is_last_start in [false, true] {
        node.start();
        let has_remedy = |it: &Value| it["detail"].to_string().contains("cluster force-remove");
        assert_eq!(wait_for_status(node, "the remedy", has_remedy)["phase"], "upgrading");
        let reply = node.json().call(&json!({"cmd": "GET", "key": "key1", "level": "one"}));
        assert_eq!(reply["code"], "no_cluster", "{reply}");
        assert!(is_last_start || node.stop().success());
    }
    succeed(node, "cluster force-remove n2 n3 --yes");
    settle(node, 1);
    assert_recorded_data(node);
    assert_takes_writes(&nodes);
}

#[test]
fn a_new_cluster_starts_in_the_newest_format() {
    assert_eq!(log_format(&Node::cluster(1, &[])[0]), 5);
}
