//! Conditional writes through newline-JSON, the command line and the Rust client, in both modes.

use std::time::Duration;

use peerage::client::{Call, Client, new_request_id};
use serde_json::{Value, json};

use super::{cluster, primary};
use crate::harness::json::mismatch;
use crate::harness::{self, Node, cli, cli_with_input, printed, wait_for};

/// Requests, each followed by the pattern of its reply. They go to the nodes in turn.
const DIALOGUE: &str = r#"
{"cmd":"INCR","key":"n"}                                  => {"ok":true,"value":1}
{"cmd":"INCR","key":"n","by":-3,"session":""}             => {"value":-2,"session":"$string"}
{"cmd":"INCR","key":"n","by":"9223372036854775807"}       => {"value":9223372036854775805}
{"cmd":"INCR","key":"n","by":3}                           => {"code":"overflow","outcome":"refused"}
{"cmd":"INCR","key":"n","by":9223372036854775808}         => {"code":"bad_request"}
{"cmd":"INCR","key":"n","by":1.5}                         => {"code":"bad_request"}
{"cmd":"INCR","key":"n","ttl":5}                          => {"code":"not_supported"}
{"cmd":"GET","key":"n"}                                   => {"value":"9223372036854775805"}
{"cmd":"INCRBYFLOAT","key":"x","by":0.25}                 => {"value":"0.25"}
{"cmd":"INCRBYFLOAT","key":"x","by":"1e1"}                => {"value":"10.25"}
{"cmd":"INCRBYFLOAT","key":"x","by":[]}                   => {"code":"not_a_number"}
{"cmd":"INCR","key":"x"}                                  => {"code":"not_a_number"}
{"cmd":"APPEND","key":"x","value":"kg"}                   => {"ok":true,"length":7}
{"cmd":"SET","key":"k","value":"a","if_match":"*"}        => {"ok":false,"exists":false}
{"cmd":"SET","key":"k","value":"a","if_absent":true}      => {"ok":true,"context":"$string"}
{"cmd":"SET","key":"k","value":"b","if_absent":true}      => {"code":"condition_failed"}
{"cmd":"SET","key":"k","value":"b","if_match":""}         => {"code":"condition_failed"}
{"cmd":"SET","key":"k","value":"b","if_value":"a"}        => {"ok":true}
{"cmd":"DELETE","key":"k","if_value":"a","previous":true} => {"ok":false,"previous":"b"}
{"cmd":"DELETE","key":"k","if_value":"b"}                 => {"ok":true,"deleted":true}
{"cmd":"INCR","key":"once","request_id":"ID1"}            => {"value":1}
{"cmd":"INCR","key":"once"}                               => {"value":2}
{"cmd":"INCR","key":"once","request_id":"ID1"}            => {"value":1}
{"cmd":"OUTCOME","key":"once","request_id":"ID1"}         => {"outcome":"applied"}
{"cmd":"INCR","key":"once","by":2,"request_id":"ID1"}     => {"code":"request_id_reused"}
{"cmd":"SET","key":"once","value":0,"if_absent":true,"request_id":"ID2"} => {"exists":true}
{"cmd":"DELETE","key":"once"}                             => {"deleted":true}
{"cmd":"SET","key":"once","value":0,"if_absent":true,"request_id":"ID2"} => {"exists":true}
{"cmd":"MGET","keys":["once","x","x"],"session":""}       => {"values":[null,"10.25kg","10.25kg"]}
"#;

/// Command lines, with their exit codes and a part of their output.
const COMMAND_LINES: [(&str, i32, &str); 16] = [
    ("incr visits", 0, "1\n"),
    ("incr visits --by -3 -o jsonl", 0, r#"{"key":"visits","value":-2}"#),
    ("incr visits --by-float 0.5", 0, "-1.5\n"),
    ("incr visits", 1, "not an integer"),
    ("append visits !", 0, "5\n"),
    ("set lock me --if-present", 1, "Condition not met"),
    ("set lock me --if-absent --ttl 600", 0, "stored"),
    ("set lock you --if-absent", 1, "Nothing was applied"),
    ("set lock you --if-absent --if-present", 2, "cannot be used with"),
    ("del lock --if-value you", 1, "Condition not met"),
    ("set lock you --get", 0, "me"),
    ("del lock --if-value you --get", 0, "you"),
    ("set other v", 0, "stored"),
    ("del visits other --get", 2, "one key"),
    ("del visits other", 0, "other deleted"),
    ("get other", 1, "not found"),
];

/// A request timeout that a busy machine does not reach.
const TIMEOUT_MS: &str = "15000";

fn run(node: &Node, line: &str, code: i32) -> String {
    let addr = node.addr();
    let output = cli(&line
        .split(' ')
        .chain(["--addr", &addr, "--timeout-ms", TIMEOUT_MS])
        .collect::<Vec<_>>());
    assert_eq!(output.status.code(), Some(code), "{line}: {}", printed(&output));
    printed(&output)
}

fn block_on(future: impl Future<Output = ()>) {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future);
}

fn check_dialogue(nodes: &[Node]) {
    let id = || new_request_id().unwrap().to_string();
    let dialogue = DIALOGUE.trim().replace("ID1", &id()).replace("ID2", &id());
    for (line, node) in dialogue.lines().zip(nodes.iter().cycle()) {
        let (request, expected) = line.split_once(" => ").unwrap();
        let mut client = node.json();
        let fields = request.strip_prefix('{').unwrap();
        client.send(format!("{{\"timeout_ms\":{TIMEOUT_MS},{fields}\n").as_bytes());
        let complaint = mismatch(&client.reply(), &serde_json::from_str(expected).unwrap());
        assert_eq!(complaint, None, "{request}");
    }
}

fn check_command_line(nodes: &[Node]) {
    for ((line, code, expected), node) in COMMAND_LINES.into_iter().zip(nodes.iter().cycle()) {
        let text = run(node, line, code);
        assert!(text.contains(expected), "{line}: {text}");
    }
}

async fn check_client(node: &Node) {
    let mut client = Client::new([node.addr()])
        .with_session("")
        .with_timeout(Duration::from_millis(TIMEOUT_MS.parse().unwrap()));
    assert_eq!(client.incr(b"\xff", -5).await, Ok(-5));
    assert_eq!(client.incr_float(b"\xff", 0.5).await, Ok(-4.5));
    assert_eq!(client.append(b"\xff", b"\xfe").await, Ok(5));
    assert_eq!(client.get_set(b"\xff", "v").await, Ok(Some(b"-4.5\xfe".to_vec())));
    assert_eq!(client.get_delete(b"\xff").await, Ok(Some(b"v".to_vec())));
    assert_eq!(client.get_delete(b"\xff").await, Ok(None));
    assert!(client.set("doc", "0").if_present().await.unwrap_err().is_condition_failed());
    let first = client.set("doc", "1").if_absent().ttl(Duration::from_mins(9)).await.unwrap();
    let read = client.siblings("doc").await.unwrap();
    let second = client.set("doc", "2").if_match(&read.context).await.unwrap();
    for old in [&first.context, &read.context] {
        assert!(client.set("doc", "3").if_match(old).await.unwrap_err().is_condition_failed());
        assert!(client.delete("doc").if_match(old).await.unwrap_err().is_condition_failed());
    }
    assert!(client.delete_if_value("doc", "1").await.unwrap_err().is_condition_failed());
    assert!(client.delete("doc").if_match(&second.context).await.unwrap().existed);
}

fn check_all(nodes: &[Node]) {
    check_dialogue(nodes);
    check_command_line(nodes);
    block_on(check_client(&nodes[1]));
}

#[test]
fn conditional_writes_work_through_every_masterless_node() {
    check_all(&Node::cluster(3, &["--partitions", "16"]));
}

#[test]
fn conditional_writes_work_through_the_primary_and_the_secondaries() {
    check_all(&cluster(&[]));
}

#[test]
fn secondaries_with_redirect_name_the_primary_and_clients_follow() {
    let nodes = cluster(&["--redirect"]);
    let (index, _) = primary(&nodes);
    let (first, second) = (&nodes[index], &nodes[(index + 1) % 3]);
    let reply = second.json().call(&json!({"cmd": "SET", "key": "refused", "value": "v"}));
    let expected = json!({"ok": false, "error": "Not primary", "primary": first.name});
    assert_eq!(mismatch(&reply, &expected), None);
    let reply = second.resp().say("INCR refused");
    assert!(
        matches!(&reply, harness::Value::Error(it) if it.starts_with("READONLY ")),
        "{reply:?}"
    );
    assert_eq!(second.resp().say("GET refused"), harness::Value::Null);
    check_command_line(std::slice::from_ref(second));
    block_on(async {
        check_client(second).await;
        let calls = [Call::incr(b"piped", 1), Call::incr(b"piped", 1)];
        let outcomes = Client::new([second.addr()]).pipeline(&calls).await;
        assert_eq!(outcomes[1].as_ref().unwrap().number("value"), Some(2));
    });
    let line = b"{\"key\":\"imported\",\"value\":\"v\"}\n";
    let output = cli_with_input(&["import", "-", "--addr", &second.addr()], line);
    assert!(output.status.success(), "{}", printed(&output));
    assert_eq!(run(second, "get imported", 0), "v");
}

#[test]
fn a_linearizable_bucket_has_no_siblings_and_needs_a_majority_at_every_level() {
    let mut nodes = Node::cluster(3, &["--partitions", "16"]);
    run(&nodes[0], "bucket create accounts --linearizable", 0);
    let is_linearizable = |node: &Node| {
        let buckets = node.json().call(&json!({"cmd": "BUCKETS"}));
        buckets["buckets"][0]["linearizable"] == true
    };
    wait_for("all nodes to know the bucket", || nodes.iter().all(is_linearizable).then_some(()));
    assert!(run(&nodes[1], "bucket list -o jsonl", 0).contains(r#""linearizable":true"#));
    let call = |node: &Node, cmd: &str, bucket: &str, level: &str| -> Value {
        let mut request = json!({"cmd": cmd, "key": "k", "value": node.name, "context": ""});
        (request["bucket"], request["level"]) = (json!(bucket), json!(level));
        node.json().call(&request)
    };
    for (bucket, siblings) in [("accounts", Value::Null), ("default", json!(3))] {
        for node in &nodes {
            assert_eq!(call(node, "SET", bucket, "all")["ok"], true);
        }
        assert_eq!(call(&nodes[0], "GET", bucket, "one")["siblings"], siblings);
    }
    nodes[1].kill();
    nodes[2].kill();
    for cmd in ["GET", "SET"] {
        assert_eq!(call(&nodes[0], cmd, "default", "one")["ok"], true);
        assert!(call(&nodes[0], cmd, "accounts", "one")["outcome"].is_string());
    }
    for line in ["SET new v NX", "INCR new"] {
        assert!(matches!(nodes[0].resp().say(line), harness::Value::Error(_)), "{line}");
    }
}
