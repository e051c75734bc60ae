//! The level `available` through every protocol, on the last of three nodes.

use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::json;

use crate::harness::{Node, free_port, printed, run, wait_for};

#[test]
fn one_replica_serves_available_requests_and_says_that_they_are_degraded() {
    let (mut nodes, http_port) = (Node::cluster(3, &["--partitions", "8"]), free_port());
    for policy in ["set default", "create likes --convergent", "create cache --evict"] {
        let line = format!("bucket {policy} --level available");
        let output = run(&nodes[0], &line.split(' ').collect::<Vec<_>>());
        assert!(output.status.success(), "{}", printed(&output));
    }
    assert!(nodes[0].stop().success());
    nodes[0].options(&["--http-port", &http_port.to_string()]);
    nodes[0].start();
    Node::wait_connected(&nodes);
    wait_for("a write to a majority", || {
        let reply = nodes[0].json().call(&json!({"cmd": "SET", "key": "cart", "value": "empty"}));
        (reply["ok"] == true && reply["degraded"].is_null()).then_some(())
    });
    for index in [1, 2] {
        nodes[index].kill();
        nodes[0].wait_unreachable(&nodes[index]);
    }

    check_json(&nodes[0]);
    check_resp(&nodes[0]);
    let response = http_get(http_port, "/v1/kv/default/cart");
    assert!(
        response.contains("peerage-degraded: true") && response.ends_with("milk"),
        "{response}"
    );
    assert!(http_get(http_port, "/health/ready").contains(" 200 OK"));
    assert!(http_get(http_port, "/health/ready?strict=true").contains(" 503 "));
    let metrics = http_get(http_port, "/metrics");
    let count = metrics.lines().find_map(|it| it.strip_prefix("peerage_degraded_requests_total "));
    assert!(count.unwrap().parse::<f64>().unwrap() >= 10.0, "{count:?}");

    let read = run(&nodes[0], &["get", "cart"]);
    assert!(read.status.success() && printed(&read).contains("without a majority"));
    let export = run(&nodes[0], &["export", "-"]);
    assert!(!export.status.success() && printed(&export).contains("--level available"));
    let export = ["export", "-", "--bucket", "default", "--level", "available"];
    assert!(run(&nodes[0], &export).status.success());
}

fn check_json(node: &Node) {
    let mut client = node.json();
    let items = ["a", "b"].map(|key| json!({"key": key, "value": "1"}));
    for request in [
        json!({"cmd": "SET", "key": "cart", "value": "milk"}),
        json!({"cmd": "GET", "key": "cart"}),
        json!({"cmd": "GET", "key": "absent"}),
        json!({"cmd": "BULK_SET", "items": items}),
        json!({"cmd": "EXPIRE", "key": "a", "ttl": 600}),
        json!({"cmd": "DELETE", "key": "b"}),
        json!({"cmd": "SCAN", "cursor": "0"}),
        json!({"cmd": "COUNT"}),
        json!({"cmd": "INCR", "key": "n", "bucket": "likes"}),
        json!({"cmd": "GET", "key": "k", "bucket": "db1", "level": "available"}),
    ] {
        let reply = client.call(&request);
        assert_eq!(reply["degraded"], true, "{request}: {reply}");
    }
    for request in [
        json!({"cmd": "GET", "key": "k", "bucket": "db1"}),
        json!({"cmd": "GET", "key": "cart", "r": 2}),
        json!({"cmd": "INCR", "key": "n"}),
        json!({"cmd": "DELETE", "key": "cart", "previous": true}),
        json!({"cmd": "SET", "key": "k", "value": "v", "bucket": "cache"}),
    ] {
        let reply = client.call(&request);
        assert_eq!(reply["code"], "unavailable", "{request}: {reply}");
    }
}

fn check_resp(node: &Node) {
    let mut client = node.resp();
    client.say("SELECT 1");
    client.say("KV.CONSISTENCY LEVEL available");
    assert_eq!(client.say("KV.PUT k v").array()[8].bytes(), b"degraded");
    assert_eq!(client.say("GET k").bytes(), b"v");
    assert!(client.say("SET lock me NX").is_transient());
    assert_eq!(client.say("DEL k").int(), 1);
}

fn http_get(port: u16, path: &str) -> String {
    let (mut stream, mut response) =
        (TcpStream::connect(("127.0.0.1", port)).unwrap(), String::new());
    write!(stream, "GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n").unwrap();
    stream.read_to_string(&mut response).unwrap();
    response
}
