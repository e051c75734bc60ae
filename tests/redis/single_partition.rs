//! Single-partition buckets on three nodes: a database that acts as one Redis server.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use serde_json::json;

use super::{cluster, replies, text};
use crate::harness::{Node, Resp, cli, folder, printed, wait_for};

/// Runs the command line against a node, and returns whether it succeeded and what it printed.
pub(crate) fn run(node: &Node, line: &str) -> (bool, String) {
    let addr = node.addr();
    let output = cli(&[line.split(' ').collect(), vec!["--addr", &addr]].concat());
    (output.status.success(), printed(&output))
}

pub(crate) fn done(node: &Node, line: &str) -> String {
    let (is_done, printed) = run(node, line);
    assert!(is_done, "{line}: {printed}");
    printed
}

pub(crate) fn database(node: &Node, number: u8) -> Resp {
    let mut client = node.resp();
    assert_eq!(replies(&mut client, &format!("SELECT {number}")), "OK");
    client
}

/// The result of a script that declares no key.
fn eval(client: &mut Resp, source: &str) -> String {
    text(&client.call(&[b"EVAL", source.as_bytes(), b"0"]))
}

fn fill(client: &mut Resp, count: usize) {
    let source = format!("for i = 1, {count} do redis.call('set', 'k' .. i, i) end");
    assert_eq!(eval(client, &source), "nil");
}

#[test]
fn a_single_partition_database_lists_its_keys_in_transactions() {
    let nodes = cluster(3, 2);
    let (mut early, mut ordinary) = (database(&nodes[2], 1), database(&nodes[2], 2));
    assert_eq!(replies(&mut early, "MULTI | KEYS * | EXEC"), "OK | ERR | EXECABORT");
    done(&nodes[0], "bucket set db1 --single-partition");
    done(&nodes[1], "bucket set default --single-partition");
    let listed = done(&nodes[1], "bucket list -o jsonl");
    assert_eq!(listed.matches(r#""linearizable":false,"single_partition":true"#).count(), 2);
    for client in [&mut early, &mut nodes[0].resp()] {
        let commands = "MSET a 1 b 2 | RENAME a c | WATCH b c | MULTI | INCR b | RPUSH l x | \
                        LMOVE l m LEFT LEFT | DEL c | KEYS [cm] | DBSIZE | EXEC | MGET b c | \
                        BLMOVE m l LEFT LEFT 1 | DBSIZE | KEYS l* | DEL b l none | RANDOMKEY";
        let queued = "QUEUED | ".repeat(6);
        let expected = format!(
            "OK | OK | OK | OK | {queued}[3 1 x 1 [m] 2] | [3 nil] | x | 2 | [l] | 2 | nil"
        );
        assert_eq!(replies(client, commands), expected);
    }
    assert_eq!(replies(&mut ordinary, "MULTI | KEYS * | EXEC"), "OK | ERR | EXECABORT");
    assert_eq!(eval(&mut ordinary, "return redis.call('keys', '*')"), "[]");

    fill(&mut early, 300);
    let scan = "redis.call('del', 'k1') redis.call('sadd', 'k0', 'm') redis.call('set', 'x', 1) \
                local cursor, sum, pages = '0', 0, 0 repeat \
                local page = redis.call('scan', cursor, 'match', 'k*', 'type', 'string') \
                for _, key in ipairs(page[2]) do sum = sum + (redis.call('get', key) or 0) end \
                cursor, pages = page[1], pages + 1 until cursor == '0' \
                return {sum, pages > 20, #redis.call('keys', 'k*')}";
    let mut other = database(&nodes[0], 1);
    assert_eq!(eval(&mut other, scan), format!("[{} 1 300]", (2..=300).sum::<u32>()));
    assert_eq!(other.say("KEYS *").array().len(), 301);
    let slot = other.say("CLUSTER KEYSLOT x").int();
    assert_eq!(slot, ordinary.say("CLUSTER KEYSLOT x").int());
    assert_eq!(text(&other.say(&format!("CLUSTER GETKEYSINSLOT {slot} 9"))), "[x]");

    let partition = |bucket: &str, key: &str| {
        let reply = nodes[1].json().call(&json!({"cmd": "EXPLAIN", "bucket": bucket, "key": key}));
        reply["partition"].as_u64().unwrap()
    };
    assert_eq!(partition("db1", "k2"), partition("db1", "x"));
    assert_ne!(partition("db1", "x"), partition("default", "x"));
    done(&nodes[0], "set note lighthouse --bucket db1");
    done(&nodes[0], "bucket set db1 --search text");
    wait_for("the search to find the note", || {
        run(&nodes[1], "search lighthouse --bucket db1").1.contains("note").then_some(())
    });
    assert_eq!(replies(&mut other, "GET note | FLUSHDB | DBSIZE"), "lighthouse | OK | 0");
}

#[test]
fn the_policy_changes_only_while_the_bucket_is_empty_and_strands_no_key() {
    let mut nodes = cluster(3, 2);
    for (round, wanted) in [true, true, false, true, false].into_iter().enumerate() {
        let (mut client, is_over) = (database(&nodes[1], 1), AtomicBool::new(false));
        client.say("KV.CONSISTENCY LEVEL one");
        let set = json!({"cmd": "BUCKET_SET", "bucket": "db1", "single_partition": wanted});
        // The write comes at another point of the change in each round.
        let write = || {
            for _ in 0..round * 15 {
                client.say("GET key");
            }
            while text(&client.say("SET key value")) != "OK" {
                assert!(!is_over.load(Ordering::SeqCst) || text(&client.say("GET key")) == "nil");
            }
        };
        let reply = thread::scope(|scope| {
            scope.spawn(write);
            let reply = nodes[0].json().call(&set);
            is_over.store(true, Ordering::SeqCst);
            reply
        });
        assert!(reply["ok"] == true || reply["code"] == "bad_bucket", "{reply}");
        let mut client = database(&nodes[2], 1);
        client.say("KV.CONSISTENCY LEVEL all");
        wait_for("the key", || (text(&client.say("GET key")) == "value").then_some(()));
        assert_eq!(replies(&mut client, "DEL key | DBSIZE"), "1 | 0");
        done(&nodes[0], &format!("bucket set db1 --single-partition={wanted}"));
    }
    done(&nodes[0], "set key value --bucket db1");
    let set = json!({"cmd": "BUCKET_SET", "bucket": "db1", "single_partition": true});
    assert_eq!(nodes[1].json().call(&set)["code"], "bad_bucket");
    nodes[2].kill();
    let (is_done, printed) = run(&nodes[0], "bucket set db2 --single-partition");
    assert!(!is_done && printed.contains("every node must confirm"), "{printed}");
    done(&nodes[0], "set key value --bucket db2");
}

#[test]
fn the_policy_and_the_keys_survive_a_restart_a_backup_and_an_export() {
    let (mut nodes, folder) = (cluster(3, 1), folder());
    let [backup, export] = ["backup", "export"].map(|it| folder.path().join(it));
    let (backup, export) = (backup.display(), export.display());
    done(&nodes[0], "bucket set db1 --single-partition");
    fill(&mut database(&nodes[0], 1), 200);
    let check = |node: &Node, number| {
        let source = "local sum = 0 for _, key in ipairs(redis.call('keys', '*')) do \
                      sum = sum + redis.call('get', key) end return sum";
        wait_for("the script", || {
            (eval(&mut database(node, number), source) == "20100").then_some(())
        });
    };
    nodes.iter_mut().for_each(Node::kill);
    nodes.iter_mut().for_each(Node::start);
    Node::wait_connected(&nodes);
    check(&nodes[1], 1);
    done(&nodes[2], &format!("backup create {backup}"));
    let fresh = cluster(1, 2);
    done(&fresh[0], &format!("backup restore {backup}"));
    check(&fresh[0], 1);
    let lines = cli(&["export", "--bucket", "db1", "--addr", &nodes[0].addr()]).stdout;
    std::fs::write(export.to_string(), lines).unwrap();
    assert_eq!(replies(&mut database(&nodes[0], 1), "FLUSHDB | DBSIZE"), "OK | 0");
    done(&nodes[0], &format!("import {export} --bucket db1"));
    check(&nodes[2], 1);
}
