//! Evicting buckets on nodes that are short of memory or disk space, and the removal of buckets.
//! Most keys have one `{tag}`, so that one shard borrows most of the budget.

use std::ops::Range;

use serde_json::json;

use crate::harness::disk::SmallDisk;
use crate::harness::resp::encode;
use crate::harness::{
    Node, Resp, Value, expect_exit, has, is_full, printed, rounds, run, skip, skip_if_small,
    wait_for,
};

const SMALL: [&str; 4] = ["--memory-bytes", "64MiB", "--withheld-mib", "47"];
const COMMON: [&str; 4] = ["--durability", "os", "--partitions", "16"];
/// More keys than the memory holds that is not withheld.
const NODE_KEYS: usize = 1024 * 1024 / 37;
const PIPELINE: usize = 250;
const DURABLE: Range<usize> = 0..500;

fn bucket(node: &Node, code: i32, args: &str) -> String {
    let args: Vec<&str> = ["bucket"].into_iter().chain(args.split(' ')).collect();
    expect_exit(code, &run(node, &[&args[..], &["--timeout-ms", "30000"]].concat()))
}

fn in_bucket(node: &Node, name: &str) -> Resp {
    let mut client = node.resp();
    client.say(&format!("KV.BUCKET {name}"));
    wait_for("the bucket", || matches!(client.say("DBSIZE"), Value::Int(_)).then_some(()));
    client
}

/// Sends a command for each key, with further arguments. A timeout is the machine's fault, so then
/// the command is repeated. Any other error fails the test.
fn for_keys(client: &mut Resp, command: &str, keys: Range<usize>, rest: &[&[u8]]) -> Vec<Value> {
    let request = |key: usize| {
        encode(&[&[command.as_bytes(), format!("{{tag}}{key}").as_bytes()], rest].concat())
    };
    let is_done = |reply: &Value| {
        let Value::Error(text) = reply else { return true };
        assert!(text.starts_with("UNKNOWN") || text.contains("timed out"), "{text}");
        false
    };
    let mut replies = Vec::new();
    for first in keys.clone().step_by(PIPELINE) {
        let keys = first..keys.end.min(first + PIPELINE);
        replies.extend(wait_for(command, || {
            client.send(&keys.clone().flat_map(request).collect::<Vec<u8>>());
            let replies: Vec<Value> = keys.clone().map(|_| client.reply()).collect();
            replies.iter().all(is_done).then_some(replies)
        }));
    }
    replies
}

fn count(client: &mut Resp, keys: Range<usize>, value: &[u8]) -> usize {
    let found = for_keys(client, "GET", keys, &[]);
    let hits: Vec<&Value> = found.iter().filter(|it| **it != Value::Null).collect();
    assert!(hits.iter().all(|hit| hit.bytes() == value));
    hits.len()
}

/// As `for_keys`, in a cluster, where a stalled replica also makes requests unavailable.
fn expect_for_keys(client: &mut Resp, command: &str, keys: Range<usize>, expected: &Value) {
    for key in keys {
        let line = command.replace('#', &format!("{{tag}}{key}"));
        assert_eq!(&client.say_with_retries(&line), expected, "{line}");
    }
}

/// Runs a bucket command that every replica must take part in, again if one of them has stalled.
fn bucket_with_retries(node: &Node, code: i32, args: &str) -> String {
    let line = format!("bucket {args} --timeout-ms 30000");
    let output = wait_for(&line, || {
        let output = run(node, &line.split(' ').collect::<Vec<_>>());
        let causes = ["too few replicas", "; retry", "needs every replica", "may or may not"];
        (!causes.iter().any(|cause| printed(&output).contains(cause))).then_some(output)
    });
    expect_exit(code, &output)
}

fn info(node: &Node, name: &str) -> usize {
    let text = String::from_utf8(node.resp().say("INFO").bytes().to_vec()).unwrap();
    let figure = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    figure.unwrap().parse().unwrap()
}

#[test]
fn a_cache_outgrows_the_memory_and_keeps_its_hot_keys_and_other_buckets() {
    let mut node =
        Node::cluster(1, &[SMALL, COMMON, ["--shards", "2", "--segment-bytes", "1MiB"]].concat())
            .remove(0);
    bucket(&node, 0, "create cache --evict");
    for_keys(&mut node.resp(), "SET", DURABLE, &[b"durable"]);
    let (mut cache, hot) = (in_bucket(&node, "cache"), 0..50);
    let written = rounds(2, 2, 10) * NODE_KEYS;
    for first in (0..written).step_by(1_000) {
        // After a restart, the index must know the buckets of the recovered keys.
        if first == 10_000 {
            assert!(node.stop().success());
            node.start();
            node.wait_ready();
            cache = in_bucket(&node, "cache");
            count(&mut cache, hot.clone(), b"cached");
        }
        for_keys(&mut cache, "SET", first..first + 1_000, &[b"cached"]);
        assert_eq!(count(&mut cache, hot.clone(), b"cached"), hot.len(), "after {first} keys");
        let memory = &node.status()["memory"];
        assert!(memory["fill_percent"].as_u64().unwrap() < 100, "{memory}");
    }
    let kept = usize::try_from(cache.say_with_retries("DBSIZE").int()).unwrap();
    assert!((NODE_KEYS / 2..NODE_KEYS).contains(&kept), "{kept}");
    assert!(info(&node, "evicted_keys") > NODE_KEYS);
    assert!(count(&mut cache, 1_000..2_000, b"cached") < 500);
    assert_eq!(count(&mut cache, written - 20..written, b"cached"), 20);
    assert_eq!(count(&mut node.resp(), DURABLE, b"durable"), DURABLE.len());

    // Without the policy the bucket keeps what it has, and fills up.
    bucket(&node, 0, "set cache --evict=false");
    let before = (info(&node, "evicted_keys"), cache.say_with_retries("DBSIZE").int());
    for_keys(&mut cache, "SET", 2 * written..2 * written + 1_000, &[b"cached"]);
    let after = (info(&node, "evicted_keys"), cache.say_with_retries("DBSIZE").int());
    assert_eq!(after, (before.0, before.1 + 1_000));
}

/// The values alone are ten times the budget, and the keys are too many for the index. No write may
/// fail, not even by a timeout, so this needs an optimised binary.
#[test]
fn a_cache_takes_ten_times_the_memory_of_a_node_without_a_refusal() {
    const BUDGET: usize = 64 * 1024 * 1024;
    const VALUE: [u8; 200] = [b'c'; 200];
    if !is_full() {
        return skip("it takes minutes; set PEERAGE_FULL=1");
    }
    let flags = ["--memory-bytes", "64MiB", "--shards", "2"];
    let node = Node::cluster(1, &[flags, COMMON].concat()).remove(0);
    bucket(&node, 0, "create cache --evict");
    for_keys(&mut node.resp(), "SET", DURABLE, &[b"durable"]);
    let mut cache = in_bucket(&node, "cache");
    let set = |key: usize| encode(&[b"SET", key.to_string().as_bytes(), &VALUE]);
    let written = (10 * BUDGET / VALUE.len()).next_multiple_of(PIPELINE);
    for first in (0..written).step_by(PIPELINE) {
        cache.send(&(first..first + PIPELINE).flat_map(set).collect::<Vec<u8>>());
        for key in first..first + PIPELINE {
            let reply = cache.reply();
            assert!(!matches!(reply, Value::Error(_)), "key {key}: {reply:?}");
        }
    }
    let peak = info(&node, "used_memory_peak");
    assert!(peak <= BUDGET, "{peak}");
    let kept = usize::try_from(cache.say_with_retries("DBSIZE").int()).unwrap();
    assert!((written / 10..written / 2).contains(&kept), "{kept} of {written}");
    assert_eq!(cache.say(&format!("GET {}", written - 1)).bytes(), VALUE);
    assert_eq!(count(&mut node.resp(), DURABLE, b"durable"), DURABLE.len());
}

#[test]
fn a_cache_outgrows_the_disk_and_other_buckets_stay_whole() {
    if skip_if_small() {
        return;
    }
    outgrow_disk("SET", &[]);
}

#[test]
fn a_cache_of_large_hashes_frees_their_pages_and_stays_filled() {
    if skip_if_small() {
        return;
    }
    outgrow_disk("HSET", &[b"body"]);
}

/// Writes three disks' worth of values with a command, which has these arguments before the value.
fn outgrow_disk(command: &str, arguments: &[&[u8]]) {
    const MEGABYTES: usize = 32;
    let Some(disk) = SmallDisk::mount(MEGABYTES) else {
        return skip("mounting a small disk needs root");
    };
    let mut node = Node::new("n1");
    node.data = disk.path().join("data");
    node.options(&[&COMMON[..], &["--segment-bytes", "1MiB", "--shards", "2"]].concat());
    node.start();
    node.wait_ready();
    bucket(&node, 0, "create cache --evict");
    for_keys(&mut node.resp(), "SET", DURABLE, &[&[b'd'; 2_000]]);
    let (mut cache, value) = (in_bucket(&node, "cache"), vec![b'c'; 32 * 1024]);
    for first in (0..rounds(3, 3, 10) * MEGABYTES * 32).step_by(16) {
        for_keys(&mut cache, command, first..first + 16, &[arguments, &[&value]].concat());
    }
    assert!(cache.say_with_retries("DBSIZE").int() > 100);
    assert_eq!(count(&mut node.resp(), DURABLE, &[b'd'; 2_000]), DURABLE.len());
}

#[test]
fn a_bucket_is_removed_on_every_node_and_its_name_starts_afresh() {
    if skip_if_small() {
        return;
    }
    let mut nodes = Node::cluster(3, &COMMON);
    let (node, ok) = (&nodes[0], Value::Simple("OK".into()));
    bucket_with_retries(node, 0, "create old --evict --single-partition --level all --search text");
    expect_for_keys(&mut node.resp(), "SET # durable", 0..10, &ok);
    let mut old = in_bucket(&nodes[1], "old");
    expect_for_keys(&mut old, "SET # old", 0..300, &ok);
    // With a request id, a retry returns the result of the first attempt.
    let id = peerage::client::new_request_id().unwrap();
    let added = wait_for("a hash with a binary key", || {
        old.say(&format!("KV.ID {id}"));
        Some(old.call(&[b"HSET", b"\xff", b"field", b"value"])).filter(|it| !it.is_transient())
    });
    assert_eq!(added.int(), 1);
    for (client, policy) in [(&mut old, "allkeys-lfu"), (&mut node.resp(), "noeviction")] {
        let text = String::from_utf8(client.say("INFO").bytes().to_vec()).unwrap();
        has(&text, &format!("maxmemory_policy:{policy}"));
        assert_eq!(client.say("CONFIG GET maxmemory-policy").array()[1].bytes(), policy.as_bytes());
    }
    has(&bucket_with_retries(node, 1, "remove old"), "is not empty");
    has(&bucket(node, 1, "remove default --delete-keys"), "cannot be removed");
    has(&bucket(node, 1, "remove absent"), "bucket");
    has(&bucket(node, 1, "create other --evict --convergent"), "cannot evict");
    assert_eq!(old.say_with_retries("DBSIZE").int(), 301);

    bucket_with_retries(node, 0, "remove old --delete-keys");
    for node in &nodes {
        let set = json!({"cmd": "SET", "bucket": "old", "key": "k", "value": "v"});
        wait_for("the removal", || (node.json().call(&set)["code"] == "no_bucket").then_some(()));
    }
    for name in ["new", "old"] {
        bucket(node, 0, &format!("create {name}"));
    }
    let mut listed = node.json().call(&json!({"cmd": "BUCKETS"}))["buckets"].take();
    listed[2]["name"] = "new".into();
    assert_eq!(listed[2], listed[1]);
    expect_for_keys(&mut in_bucket(&nodes[2], "old"), "GET #", 0..300, &Value::Null);
    expect_for_keys(&mut node.resp(), "GET #", 0..10, &Value::text("durable"));

    nodes[2].kill();
    has(&bucket(&nodes[0], 1, "remove old"), "nothing was changed");
    expect_for_keys(&mut in_bucket(&nodes[0], "old"), "SET # new", 0..1, &ok);

    nodes[1].kill();
    let change = json!({"cmd": "BUCKET_SET", "bucket": "new", "level": "one", "timeout_ms": 300});
    let reply = nodes[0].json().call(&change);
    assert!(reply["ok"] == false && !reply.to_string().contains("the key"), "{reply}");
}
