//! Transactions, hashes, sets and databases, where they differ from a single Redis server.

use std::thread;

use peerage_core::limits::COMMAND_KEYS_MAX;
use serde_json::json;

use super::{cluster, command, pipeline, replies, text};
use crate::harness::{Node, Resp, Value, cli, printed, skip_if_small, wait_for};

/// The reply to the EXEC of these commands.
fn exec(client: &mut Resp, commands: &str) -> String {
    let all = replies(client, &format!("MULTI | {commands} | EXEC"));
    all.rsplit(" | ").next().unwrap_or_default().to_owned()
}

#[test]
fn across_partitions_a_transaction_reads_writes_and_watches() {
    for nodes in [cluster(1, 2), cluster(5, 1)] {
        let (mut client, mut other) = (nodes[0].resp(), nodes[nodes.len() - 1].resp());
        assert_eq!(replies(&mut client, "MSET a old b old | SADD c m"), "OK | 1");
        let batch = "MSET d 1 e 1 | EXPIRE d 900 | DEL a c none | SET b new | DEL e";
        assert_eq!(exec(&mut client, batch), "[OK 1 2 OK 1]");
        let reads = "MGET a b d e | SCARD c | TTL b | EXISTS d";
        assert_eq!(exec(&mut other, reads), "[[nil new 1 nil] 0 -1 1]");
        assert!(other.say("TTL d").int() > 800);
        assert_eq!(exec(&mut client, "DEL b | INCR d | GET d | SET far 1 NX"), "[1 2 2 OK]");
        for (meanwhile, expected) in [("INCR d", "nil"), ("INCR e", "[1]")] {
            client.say("WATCH d");
            other.say(meanwhile);
            assert_eq!(exec(&mut client, "DEL far"), expected);
        }
        assert_eq!(replies(&mut other, "MGET b d far"), "[nil 3 nil]");
    }
}

#[test]
fn concurrent_clients_lose_no_field_and_no_watched_update() {
    let nodes = cluster(3, 1);
    let work = |index: usize, mut client: Resp| {
        for round in 0..10 {
            assert_eq!(client.say(&format!("HSET h {index}.{round} v")), Value::Int(1));
            wait_for("an increment to commit", || {
                client.say("WATCH n");
                let old: u32 = text(&client.say("GET n")).parse().unwrap_or(0);
                (exec(&mut client, &format!("SET n {}", old + 1)) == "[OK]").then_some(())
            });
        }
    };
    thread::scope(|scope| {
        for (index, client) in nodes.iter().map(Node::resp).enumerate() {
            scope.spawn(move || work(index, client));
        }
    });
    assert_eq!(replies(&mut nodes[0].resp(), "HLEN h | GET n"), "30 | 30");
}

#[test]
fn a_transaction_past_a_limit_applies_nothing() {
    if skip_if_small() {
        return;
    }
    let nodes = Node::cluster(1, &["--value-bytes-max", "100000"]);
    let mut client = nodes[0].resp();
    let half = "x".repeat(60_000);
    assert_eq!(replies(&mut client, &format!("APPEND {{t}}s {half}")), "60000");
    let Value::Error(error) = client.say("SETBIT {t}s 960000 1") else { panic!("stored") };
    assert!(
        error.contains("the limit is 100000") && error.ends_with("nothing was applied"),
        "{error}"
    );
    assert_eq!(exec(&mut client, &format!("SET {{t}}k v | APPEND {{t}}s {half}")), "ERR");
    assert_eq!(exec(&mut client, &format!("SET {{t}}k v | SET {{t}}l {half}{half}")), "EXECABORT");
    assert_eq!(exec(&mut client, "SET {t}k v | MIGRATE {t}g"), "EXECABORT");
    assert_eq!(exec(&mut client, "SET {t}k v | KEYS *"), "EXECABORT");
    let keys: Vec<String> = (0..COMMAND_KEYS_MAX).map(|number| format!("{{t}}{number}")).collect();
    assert_eq!(exec(&mut client, &format!("SET {{t}}k v | DEL {}", keys.join(" "))), "EXECABORT");
    assert_eq!(
        exec(&mut client, &vec![format!("SET {{t}}k {half}"); 1_200].join(" | ")),
        "EXECABORT"
    );
    assert_eq!(replies(&mut client, "MULTI | SET {t}k v | RESET"), "OK | QUEUED | RESET");
    assert_eq!(replies(&mut client, "KEYS * | STRLEN {t}s"), "[{t}s] | 60000");
}

#[test]
fn databases_are_separate_buckets_that_can_be_flushed() {
    let nodes = cluster(3, 2);
    let (mut client, mut other) = (nodes[0].resp(), nodes[1].resp());
    let pairs: Vec<String> = (0..600).map(|number| format!("k{number} v")).collect();
    let fill = format!("SET k 0 | SELECT 15 | SADD k 15 | SELECT 1 | MSET {}", pairs.join(" "));
    assert_eq!(replies(&mut client, &fill), "OK | OK | 1 | OK | OK");
    let read = nodes[2].json().call(&json!({"cmd": "GET", "bucket": "db1", "key": "k7"}));
    assert_eq!(read["value"], "v");
    let info = wait_for("this node to have all keys", || {
        Some(text(&client.say("INFO"))).filter(|info| info.contains("db1:keys=600"))
    });
    for field in ["db0:keys=1", "db15:keys=1", "used_memory:", "total_commands_processed:"] {
        assert!(info.contains(field), "{field} in {info}");
    }
    assert_eq!(replies(&mut client, "FLUSHDB | SET after v | KEYS *"), "OK | OK | [after]");
    assert_eq!(
        replies(&mut other, "GET k | SELECT 15 | RANDOMKEY | SELECT 16"),
        "0 | OK | k | ERR"
    );
    assert_eq!(
        replies(&mut other, "FLUSHALL ASYNC | RANDOMKEY | SELECT 0 | GET k"),
        "OK | nil | OK | nil"
    );
    assert_eq!(replies(&mut client, "KEYS *"), "[]");
}

#[test]
fn keys_and_mget_are_bounded_by_their_reply() {
    let nodes = cluster(1, 1);
    let mut client = nodes[0].resp();
    let keys: Vec<String> = (0..21_000).map(|number| number.to_string()).collect();
    let fill = |keys: &[String]| command(&format!("MSET {} v", keys.join(" v ")));
    pipeline(&mut client, &keys.chunks(1_000).map(fill).collect::<Vec<_>>());
    assert_eq!(client.say("KEYS *").array().len(), keys.len());
    let values = client.say(&format!("MGET {}", keys.join(" ")));
    assert_eq!(values, Value::Array(vec![Value::text("v"); keys.len()]));
    assert_eq!(text(&client.say(&format!("MGET{}", " k".repeat(COMMAND_KEYS_MAX + 1)))), "ERR");
    assert_eq!(replies(&mut client, "PING"), "PONG");
}

#[test]
fn the_other_interfaces_understand_hashes_and_sets() {
    let mut nodes = cluster(1, 1);
    nodes[0].resp().call(&[b"HSET", b"raw", b"\xff\"", b"\0\xfe"]);
    assert_eq!(replies(&mut nodes[0].resp(), "HSET h title fox | SADD s b a"), "1 | 2");
    nodes[0].kill();
    nodes[0].start();
    nodes[0].wait_ready();
    let (mut client, mut json, addr) = (nodes[0].resp(), nodes[0].json(), nodes[0].addr());
    let run = |args: &[&str]| printed(&cli(&[args, &["--addr", &addr]].concat()));
    let read = json.call(&json!({"cmd": "GET", "key": "h"}));
    assert_eq!(read, json!({"ok": true, "value": r#"{"title":"fox"}"#, "type": "hash"}));
    assert_eq!(json.call(&json!({"cmd": "INCR", "key": "h"}))["code"], "wrong_type");
    let swap = json!({"cmd": "SET", "key": "h", "value": "v", "previous": true, "level": "one"});
    assert_eq!(json.call(&swap)["code"], "wrong_type");
    // What GET shows can be stored again, whatever its bytes.
    let mut copy = json.call(&json!({"cmd": "GET", "key": "raw"}));
    (copy["cmd"], copy["key"]) = ("SET".into(), "Y29weQ==".into());
    assert_eq!(json.call(&copy)["ok"], true);
    assert_eq!(client.say("HGETALL copy"), client.say("HGETALL raw"));
    let empty = json!({"cmd": "SET", "key": "e", "type": "set", "value": []});
    assert_eq!(json.call(&empty)["code"], "bad_request");

    assert_eq!(run(&["get", "s"]).trim(), r#"["a","b"]"#);
    run(&["set", "t", r#"["x"]"#, "--type", "set"]);
    assert_eq!(replies(&mut client, "SMEMBERS t | SCAN 0 TYPE set MATCH t*"), "[x] | [0 [t]]");
    assert!(run(&["explain", "s", "-o", "table"]).contains("a set of 2 members"));
    assert!(text(&client.say("KV.EXPLAIN h")).ends_with("type hash length 1]"));

    run(&["bucket", "set", "default", "--search", "text"]);
    let mut search = |query: &str| json.call(&json!({"cmd": "SEARCH", "query": query}));
    let found = wait_for("the index", || Some(search("fox")).filter(|it| it["total"] == 1));
    assert_eq!(found["hits"][0]["key"], "h", "{found}");
    assert_eq!(search("title")["total"], 0);
}

#[test]
fn every_command_sees_the_value_that_a_merge_rule_shows() {
    let nodes = cluster(3, 1);
    let rule = json!({"cmd": "BUCKET_SET", "bucket": "default", "prefix": "max/", "merge": "max"});
    assert_eq!(nodes[0].json().call(&rule)["ok"], true);
    for (number, (commands, expected)) in [
        ("STRLEN # | GETRANGE # 0 -1", "3 | 100"),
        ("MULTI | GET # | EXEC", "OK | QUEUED | [100]"),
        ("MULTI | APPEND # 1 | GET # | EXEC", "OK | QUEUED | QUEUED | [4 1001]"),
        ("EVAL return(redis.call('get',KEYS[1])) 1 #", "100"),
        ("INCR # | GET #", "101 | 101"),
    ]
    .into_iter()
    .enumerate()
    {
        let (mut client, key) = (nodes[0].resp(), format!("max/{number}"));
        for value in ["100", "7"] {
            let words: [&[u8]; 7] =
                [b"KV.PUT", key.as_bytes(), value.as_bytes(), b"CONTEXT", b"", b"LEVEL", b"all"];
            assert!(!matches!(client.call(&words), Value::Error(_)));
        }
        assert_eq!(replies(&mut client, &commands.replace('#', &key)), expected);
    }
}
