//! Search through any node of a cluster, with nodes down and nodes joining.

use serde_json::{Value, json};

use super::{
    INDEXING, SMALL, ask, corpus, enable, eventually, keys, load, lone_node, ok, wait_indexed,
};
use crate::harness::{Node, rounds, skip_if_small, wait_at_most};

/// The hits and totals of these queries, with their scores.
pub(crate) fn top_tens(node: &Node, queries: &[String]) -> Vec<Value> {
    let top_ten =
        |query| eventually(node, &json!({"cmd": "SEARCH", "query": query, "mode": "any"}));
    queries.iter().map(top_ten).collect()
}

/// Checks that five nodes answer as one does: through every node, with one down, and after a join.
pub(crate) fn check_five_nodes(
    values: &[(String, String)],
    queries: &[String],
    expected: &[Value],
) {
    let mut nodes = Node::cluster(5, &SMALL);
    enable(&nodes[0], "text");
    // Overwritten values leave deleted documents behind, which must not change the scores.
    load(&nodes[1], values.iter().take(100).map(|(key, _)| (key, "w1 w2 flow")));
    load(&nodes[2], values.iter().map(|(key, value)| (key, value)));
    let check = |nodes: &[Node], when: &str| {
        for node in nodes {
            wait_indexed(node, INDEXING);
        }
        for node in nodes {
            for (found, expected) in top_tens(node, queries).iter().zip(expected) {
                assert_eq!(found, expected, "through {} {when}", node.name);
            }
        }
    };
    check(&nodes, "at rest");
    nodes[4].kill();
    check(&nodes[..4], "with a node down");
    nodes[4].start();
    let mut newcomer = Node::new("n6");
    newcomer.options(&SMALL);
    newcomer.seed(nodes[0].cluster_port);
    newcomer.start();
    newcomer.wait_ready();
    nodes.push(newcomer);
    // Each partition has three copies again once the old owners have dropped theirs.
    wait_at_most(INDEXING, "the join", || {
        let indexed = |node: &Node| node.status()["search"]["partitions"].as_u64().unwrap();
        (indexed(&nodes[5]) > 0 && nodes.iter().map(indexed).sum::<u64>() == 3 * 32).then_some(())
    });
    check(&nodes, "after a join");
}

#[test]
fn five_nodes_rank_as_one_does() {
    if skip_if_small() {
        return;
    }
    let values: Vec<_> = corpus(400).into_iter().collect();
    let queries =
        ["w1", "w2 w30 w111", "w0 AND w3", "\"w0 w1\" w7*", "w4 w5 -w0"].map(String::from);
    let one = lone_node(&[]);
    load(&one, values.iter().map(|(key, value)| (key, value)));
    enable(&one, "text");
    let expected = top_tens(&one, &queries);
    assert!(expected.iter().all(|reply| keys(reply).len() >= 3), "{expected:?}");
    check_five_nodes(&values, &queries, &expected);
}

#[test]
fn a_fresh_search_or_a_session_finds_each_write_through_another_node() {
    if skip_if_small() {
        return;
    }
    let nodes = Node::cluster(4, &SMALL);
    enable(&nodes[0], "text");
    for node in &nodes {
        wait_indexed(node, INDEXING);
    }
    let mut clients: Vec<_> = nodes.iter().map(Node::json).collect();
    let (fresh, mut session) = (rounds(100, 100, 1_000), json!(""));
    for number in 0..fresh + 30 {
        let (key, word) = (format!("k{number}"), format!("word{number}"));
        let mut set = json!({"cmd": "SET", "key": key, "value": word, "level": "quorum"});
        let mut search = json!({"cmd": "SEARCH", "query": word, "fresh": true});
        if number >= fresh {
            (set["level"], set["session"]) = ("one".into(), session);
            session = ok(&mut clients[number % 4], set)["session"].take();
            search = json!({"cmd": "SEARCH", "query": word, "level": "one", "session": session});
        } else {
            ok(&mut clients[number % 4], set);
        }
        assert_eq!(keys(&ok(&mut clients[(number + 1) % 4], search)), [key]);
    }
}

#[test]
fn an_incomplete_answer_is_refused_unless_it_is_allowed() {
    let mut nodes = Node::cluster(2, &[&SMALL[..], &["--replicas", "1"]].concat());
    enable(&nodes[0], "text");
    load(&nodes[0], (0..100).map(|number| (format!("k{number}"), "word")));
    let mut search = json!({"cmd": "SEARCH", "query": "word", "limit": 100, "fresh": true});
    assert_eq!(eventually(&nodes[0], &search)["total"], 100);
    nodes[1].kill();
    let mut client = nodes[0].json();
    let refused = ask(&mut client, search.clone());
    let error = refused["error"].as_str().unwrap_or_default();
    assert!(
        refused["code"] == "unavailable" && error.contains("n2") && error.contains("allow_partial"),
        "{refused}"
    );
    search["allow_partial"] = true.into();
    let partial = ok(&mut client, search);
    let missing = partial["missing"].as_array().unwrap();
    assert_eq!((&partial["partial"], missing.len()), (&json!(true), 16), "{partial}");
    let mut found = keys(&partial);
    found.sort();
    let mut readable: Vec<String> = (0..100).map(|number| format!("k{number}")).collect();
    readable.retain(|key| ask(&mut client, json!({"cmd": "GET", "key": key}))["ok"] == true);
    readable.sort();
    assert_eq!(found, readable);
}
