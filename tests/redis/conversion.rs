//! Converting a database that has keys to and from a single partition.

use std::ops::Range;

use serde_json::json;

use super::single_partition::{done, run};
use super::{cluster, cluster_with, replies, text};
use crate::harness::{Node, Resp, skip_if_small, wait_for};

fn fill(client: &mut Resp, head: &str, pattern: &str, numbers: Range<usize>) {
    let words: Vec<String> = numbers.map(|it| pattern.replace('#', &it.to_string())).collect();
    let reply = text(&client.say_with_retries(&format!("{head} {}", words.join(" "))));
    assert!(reply == "OK" || reply.starts_with(char::is_numeric), "{head}: {reply}");
}

/// Everything that Redis commands show of database 0.
fn contents(node: &Node) -> Vec<String> {
    let mut client = node.resp();
    let mut all: Vec<String> = client.say_with_retries("KEYS *").array().iter().map(text).collect();
    all.sort();
    let reads = format!(
        "MGET {}|HGETALL h|SMEMBERS s|LRANGE l 0 -1|ZRANGE z 0 -1 WITHSCORES|XINFO STREAM x FULL|\
         PEXPIRETIME k1|PEXPIRETIME l|PEXPIRETIME s|PEXPIRETIME z|DBSIZE",
        all.join(" ")
    );
    all.extend(reads.split('|').map(|line| text(&client.say_with_retries(line))));
    all
}

/// Only a single-partition database counts its keys in a transaction.
fn is_spread(client: &mut Resp) -> bool {
    replies(client, "MULTI | DBSIZE | EXEC") == "OK | ERR | EXECABORT"
}

#[test]
fn every_type_and_ttl_survives_conversions_and_a_crash() {
    if skip_if_small() {
        return;
    }
    let mut nodes = Node::cluster(3, &["--shards", "2", "--partitions", "4"]);
    let mut client = nodes[0].resp();
    // The tag `06S` has the slot of database 0, so those keys keep their tokens.
    assert_eq!(client.say("CLUSTER KEYSLOT 06S").int(), 0);
    fill(&mut client, "MSET", "k# v# {06S}# w#", 0..150);
    fill(&mut client, "RPUSH l", &"#.".repeat(40), 0..600);
    fill(&mut client, "ZADD z", &format!("# {}", "#.".repeat(30)), 0..600);
    fill(&mut client, "HSET h", "field# value#", 0..600);
    fill(&mut client, "XADD x 1-1", "field# value#", 0..600);
    replies(&mut client, "SADD s a b | EXPIRE k1 999 | EXPIRE l 999 | EXPIRE s 999");
    replies(&mut client, "XGROUP CREATE x g 0 | XREADGROUP GROUP g c STREAMS x >");
    let (before, cursor) = (contents(&nodes[0]), text(&client.say("SCAN 0").array()[0]));

    let plan = done(&nodes[0], "cluster set-redis-mode standalone --dry-run");
    assert!(plan.contains("default: 305 keys"), "{plan}");
    assert!(is_spread(&mut client));
    done(&nodes[1], "cluster set-redis-mode standalone --yes");
    let steps = format!("RENAMENX k1 k2 | CLUSTER INFO | SCAN {cursor}");
    assert_eq!(replies(&mut client, &steps), "0 | ERR | ERR");
    assert!(!is_spread(&mut client));
    assert_eq!(contents(&nodes[2]), before);

    let back = json!({"cmd": "BUCKET_CONVERT", "bucket": "default", "single_partition": false});
    assert_eq!(nodes[0].json().call(&back)["ok"], true);
    wait_for("the copy", || {
        (!nodes[0].status()["notes"].to_string().contains("draining")).then_some(())
    });
    nodes.iter_mut().for_each(Node::kill);
    nodes.iter_mut().for_each(Node::start);
    Node::wait_connected(&nodes);
    assert_eq!(contents(&nodes[1]), before);
    assert!(is_spread(&mut nodes[1].resp()));

    nodes[2].kill();
    nodes[0].wait_unreachable(&nodes[2]);
    let (is_done, printed) = run(&nodes[0], "bucket set default --single-partition");
    assert!(!is_done && printed.contains("n3 cannot be reached"), "{printed}");
}

#[test]
fn a_feed_loses_no_key_and_a_retry_is_not_applied_again() {
    let nodes = cluster(1, 1);
    let mut client = nodes[0].json();
    let now_ms = nodes[0].status()["clock"]["now_ms"].as_u64().unwrap();
    let id = peerage_core::api::RequestId::of_time(now_ms, 1).to_string();
    let increment = json!({"cmd": "INCR", "key": "n", "request_id": id});
    assert_eq!(client.call(&increment)["ok"], true);
    let cursor = client.call(&json!({"cmd": "CHANGES"}))["cursor"].clone();
    done(&nodes[0], "bucket set default --single-partition");
    assert_eq!(client.call(&increment)["code"], "outcome_unknown");
    done(&nodes[0], "bucket set default --single-partition=false");
    let changes = client.call(&json!({"cmd": "CHANGES", "cursor": cursor})).to_string();
    assert!(changes.contains(r#""key":"n""#) && !changes.contains("delete"), "{changes}");
    assert_eq!(replies(&mut nodes[0].resp(), "GET n"), "1");
}

#[test]
fn keys_that_do_not_fit_one_shard_are_refused_before_anything_moves() {
    let nodes = cluster_with(1, 64, &["--memory-bytes", "64MiB"]);
    let mut client = nodes[0].resp();
    for tag in 0..150 {
        fill(&mut client, "MSET", &format!("{{{tag}}}# v"), 0..100);
    }
    let buckets = || nodes[0].json().call(&json!({"cmd": "BUCKETS"}))["buckets"].clone();
    let before = buckets();
    let (is_done, printed) = run(&nodes[0], "bucket set default --single-partition");
    assert!(!is_done && printed.contains("do not fit: n1 needs"), "{printed}");
    assert_eq!(buckets(), before);
}

#[test]
fn a_conversion_that_waits_for_a_node_can_be_cancelled() {
    let nodes = cluster(3, 1);
    let mut client = nodes[0].resp();
    fill(&mut client, "MSET", "k# v#", 0..50);
    let begin = json!({"cmd": "BUCKET_CONVERT", "bucket": "default", "single_partition": true});
    // A conversion begins only as long as the stopped node passes for reachable.
    wait_for("a conversion", || {
        nodes[2].signal("-CONT");
        Node::wait_connected(&nodes);
        nodes[2].signal("-STOP");
        (nodes[0].json().call(&begin)["ok"] == true).then_some(())
    });
    assert_eq!(replies(&mut client, "GET k1 | DBSIZE"), "UNAVAILABLE | UNAVAILABLE");
    done(&nodes[0], "bucket cancel default");
    assert_eq!(text(&client.say_with_retries("GET k1")), "v1");
    assert!(is_spread(&mut client));
}
