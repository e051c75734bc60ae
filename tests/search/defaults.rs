//! With default settings, search and the change feed are as right as GET.

use serde_json::{Value, json};

use super::meaning::model_dir;
use super::{INDEXING, SMALL, ask, eventually, keys, load, lone_node, ok, run, wait_indexed};
use crate::harness::{Node, skip_if_small};

fn search(node: &Node, query: &str) -> Value {
    eventually(node, &json!({"cmd": "SEARCH", "query": query}))
}

#[test]
fn a_returning_node_reflects_what_it_missed_and_a_lone_one_refuses() {
    if skip_if_small() {
        return;
    }
    let mut nodes = Node::cluster(3, &SMALL);
    run(&nodes[0], &["bucket", "set", "default", "--search", "text"]);
    load(&nodes[0], [("old", "urgent")]);
    nodes[2].kill();
    let items: Vec<Value> =
        (0..50).map(|number| json!([format!("new{number}"), "urgent"])).collect();
    eventually(&nodes[0], &json!({"cmd": "BULK_SET", "items": items}));
    eventually(&nodes[0], &json!({"cmd": "DELETE", "key": "old"}));
    nodes[2].start();
    nodes[2].wait_ready();
    assert_eq!(search(&nodes[2], "urgent")["total"], 50);
    let copy = run(&nodes[2], &["watch", "--snapshot", "--once", "-o", "jsonl"]);
    assert!(copy.lines().count() >= 50 && !copy.contains(r#""set","key":"old""#), "{copy}");

    run(&nodes[0], &["cluster", "wait"]);
    let index = &nodes[2].status()["search"];
    assert_eq!((&index["partitions_current"], &index["partitions"]), (&json!(32), &json!(32)));

    let cursor = eventually(&nodes[2], &json!({"cmd": "CHANGES"}))["cursor"].clone();
    nodes[..2].iter_mut().for_each(Node::kill);
    let requests =
        [json!({"cmd": "CHANGES", "cursor": cursor}), json!({"cmd": "SEARCH", "query": "urgent"})];
    for mut request in requests {
        assert_eq!(nodes[2].json().call(&request)["code"], "unavailable", "{request:.60}");
        request["level"] = "one".into();
        eventually(&nodes[2], &request);
    }
}

#[test]
fn a_search_shows_each_key_once_and_covers_the_whole_of_its_value() {
    let node = lone_node(&[]);
    run(&node, &["bucket", "set", "default", "--search", "text"]);
    let mut client = node.json();
    for value in ["cart with milk", "cart with eggs"] {
        ok(&mut client, json!({"cmd": "SET", "key": "cart", "value": value, "context": ""}));
    }
    let found = search(&node, "cart");
    assert_eq!((&found["total"], &found["hits"][0]["siblings"]), (&json!(1), &json!(2)));
    assert_eq!(found["hits"][0]["value"], "cart with eggs");
    assert_eq!(search(&node, "milk")["total"], 0);

    load(&node, [("report", format!("filler{} needle", "-".repeat(1_200_000)))]);
    assert_eq!(keys(&search(&node, "needle")), ["report"]);
    assert_eq!(search(&node, "filler -needle")["total"], 0);
}

#[test]
fn an_index_stems_english_and_has_only_the_keys_with_its_prefixes() {
    let mut node = lone_node(&[]);
    load(&node, [("product:1", "a fox jumps"), ("session:1", "a fox jumps")]);
    run(&node, &["bucket", "set", "default", "--search", "text", "--search-prefixes", "product:"]);
    load(&node, [("session:2", "a fox jumps")]);
    assert_eq!(keys(&search(&node, "jumping foxes")), ["product:1"]);
    node.kill();
    node.start();
    node.wait_ready();
    assert_eq!(keys(&search(&node, "fox")), ["product:1"]);
    run(&node, &["bucket", "set", "default", "--search-prefixes", "session:"]);
    assert_eq!(search(&node, "fox")["total"], 2);
}

#[test]
fn search_by_meaning_has_new_and_updated_values_and_puts_text_matches_first() {
    let Some(model) = model_dir() else { return };
    let node = lone_node(&["--model-dir", model.to_str().unwrap()]);
    run(&node, &["bucket", "set", "default", "--search", "semantic", "--embed-fields", "title"]);
    let mut client = node.resp();
    client.say("HSET socks title socks note QZ4471");
    client.say("HSET hose title hose note covered-by-the-recall-QZ4471-of-last-spring");
    client.say("HSET code title QZ-series");
    wait_indexed(&node, INDEXING);
    client.say("HSET kettle title kettle views 0");
    let boiling = json!({"cmd": "SEARCH_SEMANTIC", "query": "something to boil water in"});
    for _ in 0..3 {
        let found = eventually(&node, &boiling);
        assert_eq!((keys(&found)[0].as_str(), &found["total"]), ("kettle", &json!(4)));
        client.say("HINCRBY kettle views 1");
    }
    let hybrid = json!({"cmd": "SEARCH", "mode": "hybrid", "query": "QZ4471"});
    let mut found = keys(&ask(&mut node.json(), hybrid));
    found[..2].sort();
    assert_eq!(found[..2], ["hose", "socks"]);
}
