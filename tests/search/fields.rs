//! Search by the fields of JSON values and hashes, through every front end.

use std::time::Duration;

use peerage::client::Client;
use serde_json::{Value, json};

use super::meaning::model_dir;
use super::{INDEXING, SMALL, ask, enable, eventually, keys, load, lone_node, run, wait_indexed};
use crate::harness::{self, Node, cli, printed, python};

const PEOPLE: [(&str, &str); 4] = [
    ("ada", r#"{"city":"London","age":36,"note":"writes\nprograms","home":{"zip":"W1"}}"#),
    ("bob", r#"{"city":"Paris","age":9,"note":"bakes bread and cakes"}"#),
    ("cy", r#"{"city":"London","age":100,"note":"cooks soup"}"#),
    ("dee", r#"{"age":"unknown","note":"repairs cars"}"#),
];

fn people(options: &[&str]) -> Node {
    let node = lone_node(options);
    load(&node, PEOPLE);
    enable(&node, "text");
    wait_indexed(&node, INDEXING);
    node
}

fn search(node: &Node, mut request: Value) -> Value {
    (request["cmd"], request["fresh"]) = ("SEARCH".into(), true.into());
    eventually(node, &request)
}

/// The keys that a query finds, in their order.
fn found(node: &Node, query: &str) -> String {
    keys(&search(node, json!({"query": query, "sort": "_key"}))).join(" ")
}

#[test]
fn every_node_pages_through_the_same_sorted_hits() {
    let nodes = Node::cluster(3, &[&SMALL[..], &["--replicas", "2"]].concat());
    enable(&nodes[0], "text");
    let record = |n: u32| json!({"size": n * 7 % 50, "odd": n % 2 == 1, "text": "a word"});
    load(&nodes[0], (0..50).map(|n| (format!("k{n}"), record(n).to_string())));
    let mut expected: Vec<u32> = (0..50).filter(|n| n * 7 % 50 >= 10).collect();
    expected.sort_by_key(|n| std::cmp::Reverse(n * 7 % 50));
    let mut expected: Vec<String> = expected.iter().map(|n| format!("k{n}")).collect();
    for sort in ["-size", ""] {
        let mut request =
            json!({"query": "word size:>=10", "sort": sort, "limit": 7, "count_by": ["odd"]});
        let mut listed = Vec::new();
        for node in nodes.iter().cycle().take(6) {
            let page = search(node, request.clone());
            let counts = json!([{"value": "false", "count": 20}, {"value": "true", "count": 20}]);
            assert_eq!((&page["total"], &page["counts"]["odd"]), (&json!(40), &counts));
            listed.extend(keys(&page));
            request["cursor"] = page["cursor"].clone();
        }
        if sort.is_empty() {
            listed.sort();
            expected.sort();
        }
        assert_eq!((&listed, &request["cursor"]), (&expected, &Value::Null));
    }
}

#[test]
fn bad_options_are_refused_and_odd_values_are_counted() {
    let node = people(&[]);
    let first = search(&node, json!({"sort": "age", "limit": 1}));
    let cursor = first["cursor"].as_str().unwrap();
    let forged = format!("{}ff", &cursor[..cursor.len() - 2]);
    for (mut request, error) in [
        (json!({"sort": "age", "cursor": forged}), "the cursor is not one of this search"),
        (json!({"sort": "-age", "cursor": cursor}), "the cursor is not one of this search"),
        (json!({"query": "age:=>9"}), "=> is none of"),
        (json!({"filter": "age:>1,000"}), "in the filter: in the condition"),
        (json!({"sort": "-"}), "a name in sort"),
        (json!({"count_by": 7}), "count_by must be a list of strings"),
        (json!({"count_by": vec!["a"; 33]}), "at most 32 names"),
        (json!({}), "Missing query"),
        (json!({"query": "x", "bucket": "db2"}), "`peerage bucket set db2 --search text`"),
    ] {
        request["cmd"] = "SEARCH".into();
        let reply = ask(&mut node.json(), request);
        assert!(reply["error"].as_str().is_some_and(|it| it.contains(error)), "{error}: {reply}");
    }
    let wide: serde_json::Map<_, _> =
        (0..3_000).map(|n| (format!("f{n}"), "wide".into())).collect();
    let deep = format!(r#"{}"deep"{}"#, r#"{"a":"#.repeat(3_000), "}".repeat(3_000));
    load(&node, [("wide", json!(wide).to_string()), ("deep", deep)]);
    let by_words = search(&node, json!({"query": "wide OR deep"}));
    assert_eq!((&by_words["total"], &by_words["warnings"]), (&json!(2), &Value::Null));
    let refused = ask(&mut node.json(), json!({"cmd": "SEARCH", "query": "f0:wide"}));
    assert_eq!(refused["code"], "not_supported", "{refused}");
    let partial = json!({"query": "f0:wide", "sort": "agee", "allow_partial": true});
    let warnings = search(&node, partial)["warnings"].take();
    assert!(warnings[1].as_str().unwrap().starts_with("2 value(s) exceed"), "{warnings}");
    assert_eq!(warnings[0], "no value has a field agee, so nothing is sorted by it");
    wait_indexed(&node, INDEXING);
    assert_eq!(node.status()["search"]["beyond_limits"], 2);
}

#[test]
fn hashes_have_fields_and_a_bucket_chooses_those_that_are_searched() {
    let mut node = people(&["--collection-page-bytes", "64"]);
    node.resp().say("HSET eve city London age 41");
    node.resp().say(&format!("HSET fay age 50 note {0} more {0}", "paged-".repeat(30)));
    assert_eq!(found(&node, "age:36..99"), "ada eve fay");
    assert_eq!(found(&node, "london OR programs OR city"), "ada cy eve");
    assert_eq!(found(&node, "home:*"), "ada");
    run(&node, &["bucket", "set", "default", "--search-fields", "note,home"]);
    assert_eq!(found(&node, "london OR w1"), "ada");
    assert!(node.stop().success());
    node.start();
    node.wait_ready();
    assert_eq!(found(&node, "city:london soup"), "cy");
    assert!(run(&node, &["bucket", "list"]).contains("note,home"));
    run(&node, &["bucket", "set", "default", "--search-fields", ""]);
    assert_eq!(found(&node, "paris"), "bob");
}

#[test]
fn redis_clients_and_the_command_line_search_by_field() {
    let node = people(&[]);
    let line = "KV.SEARCH * FILTER age:>0 SORTBY age DESC COUNTBY city LIMIT 2";
    let reply = node.resp().say(line);
    let [.., hits, _, cursor, _, counts] = reply.array() else { panic!("{reply:?}") };
    assert_eq!(hits.array()[0].array()[1].bytes(), b"cy");
    let london = counts.array()[1].array()[0].array();
    assert_eq!((london[0].bytes(), london[1].int()), (&b"London"[..], 2));
    let next = node.resp().say(&format!("{line} CURSOR {}", cursor.bytes().escape_ascii()));
    assert_eq!(next.array()[11].array()[0].array()[1].bytes(), b"bob");
    assert!(matches!(node.resp().say("KV.SEARCH * DESC"), harness::Value::Error(_)));

    assert!(run(&node, &["search", "-city:*", "-o", "table"]).starts_with("dee "));
    let all = run(&node, &["search", "--sort", "-age", "--all", "--limit", "1", "-o", "jsonl"]);
    let key = |line| serde_json::from_str::<Value>(line).unwrap()["key"].take();
    assert_eq!(all.lines().map(key).collect::<Vec<_>>(), ["dee", "cy", "ada", "bob"], "{all}");
    let all = run(&node, &["search", "-deleted:*", "--all", "--limit", "1", "-o", "jsonl"]);
    assert_eq!(all.lines().map(key).collect::<Vec<_>>(), ["ada", "bob", "cy", "dee"], "{all}");
    let counts = run(&node, &["search", "--count-by", "city", "-o", "csv"]);
    assert_eq!(counts.lines().skip(1).collect::<Vec<_>>(), ["city,London,2,", "city,Paris,1,"]);
    let mistyped = cli(&["search", "soup", "-cty:x", "--addr", &node.addr()]);
    assert!(printed(&mistyped).contains("warning: no value has a field cty"));
}

#[test]
fn both_clients_search_by_field() {
    let node = people(&[]);
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let mut client = Client::new([node.addr()]).with_timeout(Duration::from_secs(15));
        let page = client.search("age:>9").sort("age").count_by(&["city"]).limit(1).await.unwrap();
        assert_eq!((&page.hits[0].key[..], page.counts["city"][0].count), (&b"ada"[..], 2));
        let page = client.search("age:>9").sort("age").after(&page.cursor.unwrap()).await.unwrap();
        assert_eq!((&page.hits[0].key[..], page.cursor), (&b"cy"[..], None));
        assert_eq!(client.search("london").filter("age:<50").await.unwrap().total, 1);
    });
    let script = "
import sys
from peerage import KVClient
client = KVClient(addresses=[sys.argv[1]], timeout=15)
print([hit.key for hit in client.search_all('age:>0', sort='-age', page_size=2)])
print(client.search(filter='age:>9', count_by=['city']).counts)";
    let Some(said) = python(script, &node) else { return };
    assert!(said.starts_with("['cy', 'ada', 'bob']\n{'city': {'London': 2}}\n"), "{said}");
    assert!(said.contains("UserWarning: some values of age are text"), "{said}");
}

#[test]
fn conditions_filter_a_search_by_meaning() {
    let Some(model) = model_dir() else { return };
    let node = people(&["--model-dir", model.to_str().unwrap()]);
    run(&node, &["bucket", "set", "default", "--search", "semantic", "--embed-fields", "note"]);
    search(&node, json!({"query": "ready", "mode": "semantic"}));
    wait_indexed(&node, INDEXING);
    for mode in ["semantic", "hybrid"] {
        let by_meaning = |query: &str| search(&node, json!({"query": query, "mode": mode}));
        assert_eq!(keys(&by_meaning("pastry in an oven"))[0], "bob");
        assert_eq!(keys(&by_meaning("pastry city:London in an oven")), ["cy", "ada"]);
        assert!(by_meaning("pastry -cty:x")["warnings"].to_string().contains("no value has"));
        let either = json!({"cmd": "SEARCH", "query": "age:9 OR cars", "mode": mode});
        assert_eq!(ask(&mut node.json(), either)["code"], "bad_request");
    }
    let similar = json!({"cmd": "FIND_SIMILAR", "key": "bob", "filter": "age:>9", "sort": "-age"});
    assert_eq!(keys(&eventually(&node, &similar)), ["cy", "ada"]);
    let embedding = |request: Value| eventually(&node, &request)["embedding"].take();
    assert_eq!(
        embedding(json!({"cmd": "EMBEDDING", "key": "cy"})),
        embedding(json!({"cmd": "EMBEDDING", "text": "cooks soup"}))
    );
}
