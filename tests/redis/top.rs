//! `peerage top`.

use serde_json::{Value as Json, json};

use super::slow_log::guarded;
use super::{cluster, command, pipeline, replies};
use crate::harness::{Node, Value, cli, printed, wait_for};

const NASTY: &[u8] = b"\x1b[2J\r\n\xc2\x9b\xff";

/// The exit code, stdout and stderr of `top`.
fn top(node: &Node, args: &str) -> (Option<i32>, String, String) {
    let line = format!("top --addr {} {args}", node.addr());
    let output = cli(&line.split_whitespace().collect::<Vec<_>>());
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.code(), text(&output.stdout), text(&output.stderr))
}

/// Some fields of each row.
fn rows(node: &Node, args: &str, fields: &[&str]) -> Json {
    let (code, out, error) = top(node, &format!("{args} -o json"));
    assert_eq!(code, Some(0), "{error}");
    let rows: Vec<Json> = serde_json::from_str(&out).expect("the output is JSON");
    rows.iter().map(|row| fields.iter().map(|field| row[field].clone()).collect::<Json>()).collect()
}

#[test]
fn top_adds_up_the_keys_and_clients_of_all_nodes_and_names_those_that_are_missing() {
    let mut nodes = cluster(3, 2);
    for node in &nodes {
        // On each node, another key and another client are ahead of those that lead in the sum.
        let local =
            format!("CLIENT SETNAME {0}{1}", node.name, format!(" | GET {}", node.name).repeat(60));
        replies(&mut node.resp(), &local);
        replies(&mut node.resp(), &format!("CLIENT SETNAME app{}", " | GET shared".repeat(40)));
        replies(&mut node.resp(), &format!("SELECT 3{}", " | MGET shared".repeat(25)));
    }
    assert_eq!(
        nodes[1].json().call(&json!({"cmd": "SET", "key": "shared", "value": 1}))["ok"],
        true
    );
    assert_eq!(replies(&mut nodes[2].resp(), "INCR shared"), "2");
    let fields = ["list", "bucket", "key", "reads", "writes"];
    let hot = json!([["hot", "default", "shared", 120, 2], ["hot", "db3", "shared", 75, 0]]);
    let found = rows(&nodes[0], "hot", &fields);
    // Waiting for the cluster has polled keys of its own.
    let polled = |row: &&Json| row[2].as_str().is_some_and(|key| key.contains("ready"));
    let leading: Json =
        found.as_array().unwrap().iter().filter(|row| !polled(row)).take(2).cloned().collect();
    assert_eq!(leading, hot);
    assert_eq!(rows(&nodes[1], "hot --bucket db3", &fields), json!([hot[1]]));
    let clients = rows(&nodes[2], "clients", &["name", "host", "requests", "connections"]);
    // The connections of the test that have no name may be ahead.
    let first_named = clients.as_array().unwrap().iter().find(|row| row[0] != "");
    assert_eq!(first_named, Some(&json!(["app", "127.0.0.1", 123, 3])));
    nodes[2].kill();
    let (code, out, error) = top(&nodes[0], "clients -o table");
    assert!(code == Some(1) && out.contains("on 2 nodes"), "{out}");
    assert!(error.contains("n3 is left out"), "{error}");
}

#[test]
fn top_finds_the_largest_keys_of_every_type_and_bucket_and_shows_keys_as_text() {
    let nodes = cluster(1, 2);
    let mut client = nodes[0].resp();
    let created = cli(&["bucket", "create", "blobs", "--addr", &nodes[0].addr()]);
    assert!(created.status.success(), "{}", printed(&created));
    let small: Vec<String> = (0..1_500).map(|number| format!("{{s}}{number} v")).collect();
    let members: Vec<String> = (0..2_000).map(|number| format!("member-{number}")).collect();
    let lines = [
        format!("MSET {}", small.join(" ")),
        format!("HSET hash f {}", "h".repeat(300)),
        String::from("SELECT 2"),
        format!("SADD paged {}", members.join(" ")),
        String::from("MEMORY USAGE paged"),
        String::from("KV.BUCKET blobs"),
    ];
    let commands = lines.map(|line| command(&line));
    // The large writes can time out on a busy machine, and are safe to repeat.
    let paged_bytes = wait_for("the writes", || {
        client.say("SELECT 0");
        let replies = pipeline(&mut client, &commands);
        replies.iter().all(|it| !matches!(it, Value::Error(_))).then(|| replies[4].int())
    });
    client.call(&[b"SET", NASTY, &[0; 5_000]]);
    let expected = json!([
        ["db2", "paged", "set", paged_bytes, 2_000],
        ["blobs", "G1sySg0Kwpv/", "string", 5_000 + NASTY.len(), null],
    ]);
    let fields = ["bucket", "key", "type", "bytes", "length"];
    assert_eq!(rows(&nodes[0], "largest --limit 2", &fields), expected);
    let default = rows(&nodes[0], "largest --limit 1 --bucket default", &["key", "type", "length"]);
    assert_eq!(default, json!([["hash", "hash", 1]]));
    let table = wait_for("the key to be hot", || {
        (0..20).for_each(|_| drop(client.call(&[b"STRLEN", NASTY])));
        let (_, table, _) = top(&nodes[0], "-o table");
        (table.matches(r"\u{1b}[2J\r\n\u{9b}\xff").count() == 2).then_some(table)
    });
    assert!(table.contains("Largest of 1503 keys"), "{table}");
    assert!(!table.contains(|it: char| it.is_control() && it != '\n'), "{table:?}");
    let (code, _, error) = top(&nodes[0], "--bucket none");
    assert!(code == Some(1) && error.contains("there is no bucket"), "{error}");
}

#[test]
fn top_buckets_agrees_with_what_each_node_stores() {
    let nodes = cluster(4, 1);
    let addr = nodes[0].addr();
    let created = cli(&["bucket", "set", "db1", "--single-partition", "--addr", &addr]);
    assert!(created.status.success(), "{}", printed(&created));
    let mut client = nodes[0].resp();
    for (database, keys) in [(0, 60), (1, 7)] {
        client.say(&format!("SELECT {database}"));
        for number in 10..10 + keys {
            let write = command(&format!("KV.PUT k{number} value LEVEL all"));
            wait_for("the write", || {
                let replies = pipeline(&mut client, std::slice::from_ref(&write));
                (!matches!(replies[0], Value::Error(_))).then_some(())
            });
        }
    }
    let found = rows(&nodes[0], "buckets", &["bucket", "node", "keys", "bytes"]);
    let found = found.as_array().unwrap();
    assert_eq!((&found[0], found.len()), (&json!(["db1", null, 7, 56]), 10));
    assert_eq!(found[5], json!(["default", null, 60, 480]));
    let status = cli(&["status", "-o", "json", "--addr", &addr]);
    let status: Json = serde_json::from_slice(&status.stdout).unwrap();
    for member in status["members"].as_array().unwrap() {
        let own = found.iter().filter(|row| row[1] == member["name"]);
        assert_eq!(own.map(|row| row[2].as_u64().unwrap()).sum::<u64>(), member["usage"]["keys"]);
    }
}

#[test]
fn top_needs_the_admin_role_and_shows_the_names_of_tokens() {
    let (node, tokens) = guarded(&[]);
    let file = node.data.with_extension("token");
    let run = |token: &str| {
        std::fs::write(&file, token).unwrap();
        top(&node, &format!("-o csv --token-file {}", file.display()))
    };
    let (code, out, error) = run(&tokens[0]);
    assert!(code == Some(1) && out.is_empty() && error.contains("admin"), "{out}{error}");
    let (code, out, error) = run(&tokens[1]);
    assert!(code == Some(0) && out.contains(",127.0.0.1,,write,"), "{out}{error}");
}
