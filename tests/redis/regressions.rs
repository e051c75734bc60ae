//! Inputs that once gave a wrong result.

use serde_json::json;

use super::{cluster, replies};
use crate::harness::resp::encode;
use crate::harness::{Node, Resp, Value, skip_if_small, wait_for};

/// Pipelines on the keys `#a` and `#b`, which hold `old`: their replies, and the final values.
const PIPELINES: [(&str, &str, &str); 8] = [
    ("DEL #a | MSET #a new", "1 | OK", "[new old]"),
    ("GETDEL #a | MSET #a new", "old | OK", "[new old]"),
    ("GET #a | SET #a new", "old | OK", "[new old]"),
    ("DEL #a | SET #a new", "1 | OK", "[new old]"),
    ("DEL #a | GET #a", "1 | nil", "[nil old]"),
    ("MSET #a 1 #b 1 | MSET #b 2 #a 2", "OK | OK", "[2 2]"),
    ("MSET #a 1 #b 1 | MSET #a 2 #b 2 | DEL #a #b", "OK | OK | 2", "[nil nil]"),
    ("KEYS #a | DEL #a", "[#a] | 1", "[nil old]"),
];

#[test]
fn pipelines_take_effect_in_order_through_every_node() {
    if skip_if_small() {
        return;
    }
    for (nodes, shards) in [(1, 2), (3, 1), (5, 1)] {
        let nodes = cluster(nodes, shards);
        for (round, node) in nodes.iter().cycle().take(10).enumerate() {
            let mut client = node.resp();
            for (number, (commands, expected, left)) in PIPELINES.into_iter().enumerate() {
                let named = |text: &str| text.replace('#', &format!("{round}.{number}"));
                let context = format!("{commands} through {} of {}", node.name, nodes.len());
                assert_eq!(replies(&mut client, &named("SET #a old | SET #b old")), "OK | OK");
                assert_eq!(replies(&mut client, &named(commands)), named(expected), "{context}");
                assert_eq!(replies(&mut client, &named("MGET #a #b")), left, "{context}");
            }
            let mut client = node.json();
            let key = format!("json {round}");
            let lines = [
                json!({"cmd": "SET", "key": key, "value": "old"}),
                json!({"cmd": "DELETE", "key": key}),
                json!({"cmd": "BULK_SET", "items": [{"key": key, "value": "new"}]}),
                json!({"cmd": "GET", "key": key}),
            ];
            client.send(lines.map(|line| format!("{line}\n")).concat().as_bytes());
            let [_, deleted, _, read] = [(); 4].map(|()| client.reply());
            assert_eq!((&deleted["deleted"], &read["value"]), (&json!(true), &json!("new")));
        }
    }
}

#[test]
fn an_empty_pattern_matches_only_the_empty_key() {
    let nodes = cluster(1, 1);
    let (mut client, mut json) = (nodes[0].resp(), nodes[0].json());
    assert_eq!(replies(&mut client, r#"SET k v | KEYS """#), "OK | []");
    client.call(&[b"SET", b"", b"v"]);
    let empty_key = Value::Array(vec![Value::text("")]);
    assert_eq!(client.call(&[b"KEYS", b""]), empty_key);
    assert_eq!(client.call(&[b"SCAN", b"0", b"MATCH", b""]).array()[1], empty_key);
    for name in ["KEYS", "SCAN"] {
        assert_eq!(json.call(&json!({"cmd": name, "pattern": ""}))["keys"], json!([""]));
    }
    assert_eq!(json.call(&json!({"cmd": "COUNT", "pattern": ""}))["count"], 1);
}

/// Waits until `k` no longer holds `value`, and returns what it holds then.
fn after_expiry(client: &mut Resp, value: &str) -> String {
    let changed = || Some(replies(client, "GET k")).filter(|shown| shown != value);
    wait_for("the value to expire", changed)
}

#[test]
fn a_value_that_the_connection_was_not_shown_does_not_return_at_expiry() {
    let nodes = cluster(1, 1);
    let (mut one, mut other) = (nodes[0].resp(), nodes[0].resp());
    one.say("SET k old");
    one.say("GET k");
    other.say("SET k other");
    assert_eq!(replies(&mut one, "SET k new PX 400"), "OK");
    assert_eq!(after_expiry(&mut one, "new"), "nil");
}

#[test]
fn a_value_that_the_coordinator_missed_does_not_return_at_expiry() {
    let mut nodes = cluster(3, 1);
    let mut client = nodes[0].resp();
    client.say("SET k old");
    nodes[2].kill();
    wait_for("a write without n3", || (replies(&mut client, "SET k v2") == "OK").then_some(()));
    nodes[2].start();
    wait_for("a write through n3", || {
        let mut restarted = Resp::try_open(nodes[2].port)?;
        (replies(&mut restarted, "SET k v3 PX 500") == "OK").then_some(())
    });
    assert_eq!(after_expiry(&mut client, "v3"), "nil");
}

#[test]
fn a_pool_of_connections_never_meets_a_value_that_it_has_replaced() {
    let nodes = cluster(1, 2);
    let mut pool = [(); 3].map(|()| nodes[0].resp());
    pool[0].say("SET k old");
    for client in &mut pool {
        client.say("GET k");
    }
    for (client, value) in pool.iter_mut().zip(["a", "b", "c"]) {
        client.say(&format!("SET k {value}"));
    }
    let read = nodes[0].json().call(&json!({"cmd": "GET", "key": "k", "siblings": true}));
    assert_eq!(read["values"], json!(["c"]));
}

#[test]
fn commands_queued_behind_a_write_of_unknown_outcome_are_refused() {
    let nodes = cluster(3, 1);
    let mut client = nodes[0].resp();
    nodes[1..].iter().for_each(|node| node.signal("-STOP"));
    // DBSIZE keeps the two SETs from sharing one write, and so one outcome.
    let refused = replies(&mut client, "SET k first | DBSIZE | SET k second");
    nodes[1..].iter().for_each(|node| node.signal("-CONT"));
    // On a busy machine the others may count as down already, and then all three are refused.
    let is_unknown = refused == "UNKNOWN | UNAVAILABLE | UNAVAILABLE";
    assert!(is_unknown || refused == "UNAVAILABLE | UNAVAILABLE | UNAVAILABLE", "{refused}");
    let read = || Some(replies(&mut client, "GET k")).filter(|shown| shown != "UNAVAILABLE");
    assert_eq!(wait_for("a majority", read), if is_unknown { "first" } else { "nil" });
}

/// A client of `node` that has written `count` reads of a 500-byte value, and has read nothing.
fn flood(node: &Node, key_bytes: usize, count: usize) -> Resp {
    let (mut client, key) = (node.resp(), vec![b'k'; key_bytes]);
    client.call(&[b"SET", &key, &[b'v'; 500]]);
    client.send(&encode(&[b"GET", &key]).repeat(count));
    client
}

#[test]
fn a_long_pipeline_that_is_written_before_any_reply_is_read_is_served() {
    let nodes = cluster(1, 1);
    // The requests alone are more than the socket buffers hold.
    let mut client = flood(&nodes[0], 300, 60_000);
    assert!((0..60_000).all(|_| client.reply().bytes().len() == 500));
}

#[test]
fn a_pipeline_beyond_the_memory_for_clients_ends_with_an_error() {
    let nodes = Node::cluster(1, &["--client-bytes-max", "16777216"]);
    let mut client = flood(&nodes[0], 300, 200_000);
    let mut replies = std::iter::from_fn(|| client.try_reply());
    let error = replies.find(|reply| !matches!(reply, Value::Bulk(_)));
    let Some(Value::Error(error)) = error else { panic!("{error:?} is no error") };
    assert!(error.starts_with("OVERLOADED") && error.contains("client_bytes_max"), "{error}");
    assert_eq!(replies.next(), None);
    assert_eq!(nodes[0].resp().say("PING"), Value::Simple(String::from("PONG")));
}
