//! `import` from files and from other servers, and what `export` says it leaves out.

use std::fmt::Write as _;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::Output;

use serde_json::{Value as JsonValue, json};

use crate::common::{Node, Value, cli_with_input, folder};
use crate::reference::Reference;
use crate::{expect_exit, has, run};

fn import(node: &Node, bytes: impl AsRef<[u8]>, flags: &[&str]) -> Output {
    let folder = folder();
    let file = folder.path().join("input");
    fs::write(&file, bytes).unwrap();
    run(node, &[&["import", file.to_str().unwrap()], flags].concat())
}

fn get(node: &Node, bucket: &str, key: &str) -> JsonValue {
    node.json().call(&json!({"cmd": "GET", "bucket": bucket, "key": key}))
}

#[test]
fn files_of_every_kind_are_stored_with_their_ttls_in_their_buckets() {
    let node = Node::cluster(1, &[]).remove(0);
    expect_exit(0, &run(&node, &["bucket", "create", "carts"]));
    let wide = "\u{feff}{\"key\":\"wide\",\"value\":\"\u{e9}\"}\r\n".encode_utf16();
    expect_exit(0, &import(&node, wide.flat_map(u16::to_le_bytes).collect::<Vec<_>>(), &[]));
    expect_exit(
        0,
        &import(
            &node,
            "[\n{\"key\":1,\"value\":\"\u{e9}\"},{\"key\":2,\"value\":\"\u{e9}\"}]",
            &[],
        ),
    );
    let flags = ["--key-column", "id", "--value-column", "name", "--encoding", "windows-1252"];
    has(
        &expect_exit(0, &import(&node, b"Staff\r\nName;ID\r\n\xe9;table\r\n", &flags)),
        "skipped 1 line",
    );
    for key in ["wide", "1", "2", "table"] {
        assert_eq!(get(&node, "default", key)["value"], "\u{e9}", "{key}");
    }
    let lines = "\u{feff}{\"key\":\"a\",\"value\":1,\"ttl\":\"3600\",\"bucket\":\"carts\"}\n\
                 {\"key\":\"b\",\"value\":2,\"ttl\":-1}\n\
                 {\"key\":\"c\",\"value\":3,\"bucket\":\"none\"}";
    has(&expect_exit(1, &import(&node, lines, &["--bucket", "db1"])), "line 3: no such bucket");
    let (a, b) = (get(&node, "carts", "a"), get(&node, "db1", "b"));
    assert!(a["value"] == "1" && a["expires_ms"].is_u64(), "{a}");
    assert!(b["value"] == "2" && b["expires_ms"].is_null(), "{b}");
    assert_eq!(get(&node, "default", "a")["ok"], false);
}

#[test]
fn nothing_is_stored_of_a_table_that_turns_out_to_be_ambiguous() {
    let node = Node::cluster(1, &[]).remove(0);
    let mut text = String::from("key,value\n");
    (0..5_000).for_each(|row| writeln!(text, "key{row},value of the row {row}").unwrap());
    text.push_str("price,1,5\n");
    let piped = cli_with_input(&["import", "-", "--addr", &node.addr()], text.as_bytes());
    for output in [import(&node, &text, &[]), piped] {
        has(&expect_exit(1, &output), "line 5002: the row has 3 fields");
    }
    assert_eq!(node.resp().say("DBSIZE").int(), 0);
}

#[test]
fn export_warns_of_what_it_leaves_out_and_keeps_the_type_of_a_hash() {
    let node = Node::cluster(1, &[]).remove(0);
    let mut redis = node.resp();
    redis.say("HSET h f v");
    let complete = run(&node, &["export"]);
    assert!(!expect_exit(0, &complete).contains("warning"));
    redis.say("DEL h");
    expect_exit(0, &import(&node, &complete.stdout, &[]));
    assert_eq!(redis.say("HGET h f"), Value::text("v"));
    for line in ["DEL h", "SET k old", "SELECT 2", "SET other v"] {
        redis.say(line);
    }
    node.json().call(&json!({"cmd": "SET", "key": "k", "value": "v", "ttl": 3600, "context": ""}));
    let partial = run(&node, &["export"]);
    assert_eq!(partial.stdout, b"{\"key\":\"k\",\"value\":\"v\"}\n");
    let warning =
        "left out the TTLs of 1 key, the siblings of 1 key, the keys of other buckets (db2)";
    has(&expect_exit(0, &partial), warning);
}

#[test]
fn the_strings_of_a_real_redis_are_copied_with_their_ttls() {
    let Some(reference) = Reference::start() else { return };
    let (mut source, node) = (reference.resp(), Node::cluster(1, &[]).remove(0));
    let mut keys: Vec<Vec<u8>> = (0..700).map(|number| format!("key:{number}").into()).collect();
    keys.extend([b"".into(), b"\xff\r\n\0".into()]);
    for (number, key) in keys.iter().enumerate() {
        source.call(&[b"SET", key, &key.repeat(number % 50)]);
        if number % 2 == 0 {
            source.call(&[b"PEXPIRE", key, (3_600_000 + 60_000 * number).to_string().as_bytes()]);
        }
    }
    let port = source.say("CONFIG GET port").array()[1].bytes().escape_ascii().to_string();
    for line in
        ["RPUSH list a", "SELECT 3", "SET third 3", "SELECT 0", "CONFIG SET requirepass p@ss"]
    {
        source.say(line);
    }
    let copy = |url: String| run(&node, &["import", "--from", &url]);
    has(&expect_exit(1, &copy(format!("redis://127.0.0.1:{port}"))), "NOAUTH");
    let printed = expect_exit(0, &copy(format!("redis://:p%40ss@127.0.0.1:{port}")));
    has(&printed, "left out 1 key of other types");
    has(&printed, "left out database 3 with 1 key");
    let mut target = node.resp();
    assert_eq!(target.say("DBSIZE").int(), 702);
    for key in &keys {
        assert_eq!(target.call(&[b"GET", key]), source.call(&[b"GET", key]));
        let [ours, theirs] =
            [&mut target, &mut source].map(|it| it.call(&[b"PEXPIRETIME", key]).int());
        assert!(ours.abs_diff(theirs) < 20_000 && (ours < 0) == (theirs < 0), "{ours} {theirs}");
    }
    expect_exit(0, &copy(format!("redis://:p%40ss@127.0.0.1:{port}/3")));
    assert_eq!(target.say("GET third"), Value::text("3"));
}

#[test]
fn a_kv_database_is_copied_by_keys_and_get() {
    let node = Node::cluster(1, &[]).remove(0);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("kvdb://{}", listener.local_addr().unwrap());
    let server = std::thread::spawn(move || {
        let (stream, _) = listener.accept().unwrap();
        for line in BufReader::new(&stream).lines() {
            let request: JsonValue = serde_json::from_str(&line.unwrap()).unwrap();
            let reply =
                match (request["cmd"].as_str().unwrap(), request["key"].to_string().as_str()) {
                    ("KEYS", _) => r#"{"ok": true, "keys": ["caf\u00e9", "gone", 7]}"#,
                    ("GET", "\"caf\u{e9}\"") => r#"{"ok": true, "value": "text"}"#,
                    ("GET", "7") => r#"{"ok": true, "value": {"n": [1.50, null]}}"#,
                    _ => r#"{"ok": false, "error": "Key not found"}"#,
                };
            writeln!(&stream, "{reply}").unwrap();
        }
    });
    has(&expect_exit(0, &run(&node, &["import", "--from", &url, "-o", "jsonl"])), "\"stored\":2,");
    server.join().unwrap();
    assert_eq!(get(&node, "default", "caf\u{e9}")["value"], "text");
    assert_eq!(get(&node, "default", "7")["value"], "{\"n\":[1.50,null]}");
    has(&expect_exit(1, &run(&node, &["import", "--from", &url])), "Nothing was stored");
}
