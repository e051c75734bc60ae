//! SLOWLOG and its settings.

use serde_json::json;

use super::{cluster, command, pipeline, replies, text};
use crate::harness::{Node, RedisServer, Resp, Value, cli, printed, wait_for};

/// The entries, oldest first.
fn entries(client: &mut Resp) -> Vec<Vec<Value>> {
    client.say("SLOWLOG GET -1").array().iter().rev().map(|it| it.array().to_vec()).collect()
}

fn logged(client: &mut Resp) -> Vec<String> {
    entries(client).iter().map(|entry| text(&entry[3])).collect()
}

/// A node with a token of each role, and the tokens for writing and for administration.
pub(crate) fn guarded(options: &[&str]) -> (Node, [String; 2]) {
    let mut node = Node::new("n1");
    let file = node.data.with_extension("tokens");
    let file = file.to_str().expect("the path is text");
    let tokens = ["write", "admin"].map(|role| {
        let output = cli(&["token", "create", role, "--role", role, "--tokens-file", file]);
        assert!(output.status.success(), "{}", printed(&output));
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    });
    node.options(&[&["--tokens-file", file, "--partitions", "16"], options].concat());
    node.start();
    wait_for("the node to serve", || {
        let answers =
            replies(&mut Resp::try_open(node.port)?, &format!("AUTH {} | DEL k", tokens[0]));
        (answers == "OK | 0").then_some(())
    });
    (node, tokens)
}

#[test]
fn the_slow_log_and_its_settings_answer_as_in_redis() {
    let Some(reference) = RedisServer::start() else { return };
    let nodes = cluster(1, 2);
    let words = |count: usize| "x ".repeat(count);
    let script = format!(
        "CLIENT SETNAME app | CONFIG GET slowlog-max-len | CONFIG GET slowlog-log-slower-than
        | CONFIG SET slowlog-log-slower-than 0 | SLOWLOG RESET | SET k {} | SET k {} | GET k
        | SADD s {} | SADD s {} | SADD s {} | NONSENSE x | GET | SLOWLOG LEN | SLOWLOG GET 0
        | SLOWLOG GET -2 | SLOWLOG GET x | SLOWLOG GET 1 2 | SLOWLOG LEN 1 | SLOWLOG
        | CONFIG SET slowlog-max-len -1 | CONFIG SET slowlog-max-len 5 slowlog-log-slower-than x
        | CONFIG SET slowlog-log-slower-than -2 | CONFIG SET slowlog-max-len 1 slowlog-max-len 2
        | CONFIG SET slowlog-max-len | CONFIG GET slowlog-max-len",
        "v".repeat(128),
        "v".repeat(200),
        words(30),
        words(31),
        words(100),
    );
    let run = |mut client: Resp| {
        let commands: Vec<_> = script.split('|').map(command).collect();
        let (first, errors) = commands.split_at(14);
        let mut answers = pipeline(&mut client, first);
        // The text for an unknown command is our own.
        answers.remove(11);
        for entry in entries(&mut client) {
            assert!(entry[1].int() > 1_700_000_000 && entry[2].int() >= 0, "{entry:?}");
            assert!(
                text(&client.say("CLIENT INFO")).contains(&format!(" addr={} ", text(&entry[4])))
            );
            answers.extend([Value::Int(entry.len().try_into().unwrap()), entry[5].clone()]);
            answers.push(entry[3].clone());
        }
        answers.extend(pipeline(&mut client, errors));
        let end = "CONFIG SET SLOWLOG-MAX-LEN 3 | PING | PING | PING | SLOWLOG LEN
            | CONFIG SET slowlog-log-slower-than -1 | SLOWLOG RESET | PING | SLOWLOG GET";
        answers.push(Value::text(&replies(&mut client, end)));
        answers
    };
    let (ours, theirs) = (run(nodes[0].resp()), run(reference.resp()));
    for (index, (ours, theirs)) in ours.iter().zip(&theirs).enumerate() {
        assert_eq!(ours, theirs, "answer {index}");
    }
    assert_eq!(ours.len(), theirs.len());
}

#[test]
fn no_token_reaches_the_slow_log_and_only_an_admin_reads_it() {
    let (node, [write, admin]) = guarded(&["--slowlog-log-slower-than", "0"]);
    let mut client = node.resp();
    let attempts = format!(
        "AUTH {write} | AUTH write {write} | AUTH {write} write | AUTH a b {write} | ATUH {write}
        | {write} | ACL SETUSER u >{write} | CONFIG SET requirepass {write} | CONFIG GET save
        | MIGRATE h 1 k 0 0 AUTH {write} | MULTI | AUTH {write} | EXEC | HELLO 2 AUTH write {write}"
    );
    replies(&mut client, &attempts);
    let forbidden = "SLOWLOG GET | SLOWLOG RESET | CONFIG SET slowlog-max-len 0";
    assert_eq!(replies(&mut client, forbidden), "NOPERM | NOPERM | NOPERM");
    assert_eq!(replies(&mut client, "MULTI | INCR {t}a | INCR {t}b | EXEC").len(), 28);
    let mut json = node.json();
    assert_eq!(json.call(&json!({"cmd": "AUTH", "token": write}))["ok"], true);
    assert_eq!(
        json.call(&json!({"cmd": "SET", "key": "j", "value": 1, "token": write}))["ok"],
        true
    );
    json.call(&json!({ "cmd": write }));
    for cmd in ["TOP", "KEY_SIZES"] {
        assert_eq!(json.call(&json!({ "cmd": cmd }))["code"], "not_permitted");
    }
    assert_eq!(replies(&mut client, &format!("AUTH {admin}")), "OK");
    let log = logged(&mut client).join("\n");
    assert!(!log.contains(&write) && !log.contains(&admin), "{log}");
    for entry in ["[AUTH (redacted) (redacted)]", "[HELLO (redacted) ", "[EXEC {t}", "[set j]"] {
        assert!(log.contains(entry), "{entry} in {log}");
    }
}

#[test]
fn waiting_in_a_blocking_command_is_not_slow_but_waiting_for_a_replica_is() {
    let nodes = Node::cluster(2, &["--partitions", "16", "--slowlog-log-slower-than", "800000"]);
    let mut client = nodes[0].resp();
    wait_for("a leader", || {
        (replies(&mut client, "LPOP q | SLOWLOG RESET") == "nil | OK").then_some(())
    });
    assert_eq!(replies(&mut client, "BLPOP q 1.2 | PING | SLOWLOG LEN"), "nil | PONG | 0");
    // The write is refused at once if it comes after the silence was noticed.
    let found = wait_for("a write that waits for the stopped replica", || {
        Node::wait_connected(&nodes);
        client.say("SLOWLOG RESET");
        nodes[1].signal("-STOP");
        client.say("SET k v");
        nodes[1].signal("-CONT");
        Some(entries(&mut client)).filter(|found| !found.is_empty())
    });
    assert_eq!(found.iter().map(|entry| text(&entry[3])).collect::<Vec<_>>(), ["[SET k v]"]);
    assert!(found[0][2].int() >= 800_000, "{found:?}");
}

#[test]
fn the_slow_log_is_bounded_whatever_its_length_is_set_to() {
    let options = ["--slowlog-log-slower-than", "0", "--slowlog-max-len", "1000000"];
    let nodes = Node::cluster(1, &options);
    let mut client = nodes[0].resp();
    let large = command(&format!("COMMAND INFO {}", format!("{} ", "w".repeat(128)).repeat(30)));
    for _ in 0..25 {
        pipeline(&mut client, &vec![large.clone(); 100]);
    }
    let kept = client.say("SLOWLOG LEN").int();
    assert!((1_000..=8 * 1024 * 1024 / (30 * 128)).contains(&kept), "{kept}");
    let newest = client.say("SLOWLOG GET");
    let ids: Vec<i64> = newest.array().iter().map(|entry| entry.array()[0].int()).collect();
    assert!(ids.len() == 10 && ids[0] >= 2_500 && ids[9] == ids[0] - 9, "{ids:?}");
}
