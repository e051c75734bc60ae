//! The change feed over newline-JSON: a consumer that applies it must end equal to a scan.

mod watch;

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::harness::{Json, Node, folder, wait_for};

const OPTIONS: [&str; 6] = ["--durability", "os", "--partitions", "16", "--shards", "2"];

/// A copy of the keys of a feed.
#[derive(Default)]
struct Mirror {
    request: Value,
    /// The slot and the state of each key.
    keys: BTreeMap<String, (u64, Value)>,
    resets: usize,
    events: usize,
}

impl Mirror {
    fn new(mut request: Value) -> Self {
        request["cmd"] = json!("CHANGES");
        Self { request, ..Self::default() }
    }

    /// Applies a reply. Returns whether the feed has caught up.
    fn apply(&mut self, reply: &Value) -> bool {
        let Some(events) = reply["events"].as_array() else {
            assert!(
                ["unavailable", "timed_out"].contains(&reply["code"].as_str().unwrap()),
                "{reply}"
            );
            return false;
        };
        assert!(events.len() as u64 <= self.request["limit"].as_u64().unwrap_or(1000));
        for mut event in events.iter().map(|event| event.as_object().unwrap().clone()) {
            self.events += 1;
            let kind = event.remove("event").unwrap();
            if kind == "reset" {
                self.resets += 1;
                let ranges: Vec<[u64; 2]> = serde_json::from_value(event["slots"].clone()).unwrap();
                self.keys
                    .retain(|_, (slot, _)| !ranges.iter().any(|[a, b]| (*a..=*b).contains(slot)));
                continue;
            }
            let key = event["key"].as_str().unwrap().to_owned();
            let slot = event.remove("slot").unwrap().as_u64().unwrap();
            if kind == "set" {
                self.keys.insert(key, (slot, event.into()));
            } else {
                self.keys.remove(&key);
            }
        }
        self.request["cursor"] = reply["cursor"].clone();
        reply["caught_up"] == true
    }

    fn drain(&mut self, node: &Node) {
        let mut client = node.json();
        wait_for("the end of the feed", || {
            (0..100).any(|_| self.apply(&client.call(&self.request))).then_some(())
        });
    }

    /// Follows the feed until it equals a scan.
    fn converge(&mut self, node: &Node) {
        let (bucket, prefix) = (self.request["bucket"].clone(), self.request["prefix"].clone());
        let scan = json!({"cmd": "SCAN", "bucket": bucket, "prefix": prefix, "values": true,
            "siblings": true, "summarize": true});
        wait_for("a mirror that equals a scan", || {
            self.drain(node);
            let page = node.json().call(&scan);
            let items = page["items"].as_array().filter(|_| page["cursor"] == "0")?;
            let is_held = |item: &Value| {
                self.keys.get(item["key"].as_str().unwrap()).is_some_and(|(_, held)| held == item)
            };
            (items.len() == self.keys.len() && items.iter().all(is_held)).then_some(())
        });
    }
}

fn ok(node: &Node, request: &Value) {
    wait_for(&request.to_string(), || (node.json().call(request)["ok"] == true).then_some(()));
}

fn write(node: &Node, prefix: &str, count: usize, value: &str) {
    for number in 0..count {
        ok(node, &json!({"cmd": "SET", "key": format!("{prefix}{number}"), "value": value}));
    }
}

#[test]
fn a_snapshot_and_every_kind_of_write_reach_a_consumer() {
    let node = Node::cluster(1, &OPTIONS).remove(0);
    write(&node, "a", 40, "old");
    let mut all = Mirror::new(json!({"snapshot": true, "limit": 7}));
    let mut later = Mirror::new(json!({"prefix": "a1"}));
    all.converge(&node);
    later.drain(&node);
    assert_eq!((all.events, later.events), (40, 0));

    let mut redis = node.resp();
    for line in ["SET a1 new", "DEL a2", "MSET b1 x b2 y", "INCR n", "HSET h f v", "EXPIRE a3 900"]
    {
        redis.say(line);
    }
    redis.say("SET a10 brief PX 300");
    all.converge(&node);
    wait_for("the expiry", || {
        all.drain(&node);
        (!all.keys.contains_key("a10")).then_some(())
    });
    assert_eq!((all.keys.len(), &all.keys["h"].1["type"]), (42, &json!("hash")));
    later.drain(&node);
    assert_eq!(later.keys.keys().collect::<Vec<_>>(), ["a1"]);

    redis.say("FLUSHDB");
    all.converge(&node);
    assert_eq!((all.keys.len(), all.resets, later.resets), (0, 0, 0));
}

#[test]
fn every_change_of_a_paged_collection_is_an_event() {
    let node = Node::cluster(1, &OPTIONS).remove(0);
    let (mut redis, mut feed) = (node.resp(), Mirror::new(json!({})));
    for field in 0..40 {
        redis.say(&format!("HSET large {field} {}", "x".repeat(500)));
    }
    feed.drain(&node);
    redis.say(&format!("HSET large 7 {}", "y".repeat(500)));
    feed.drain(&node);
    assert_eq!(feed.events, 1);
    feed.converge(&node);
    for field in 0..3 {
        redis.say(&format!("HSET large {field} {}", "z".repeat(500_000)));
    }
    feed.converge(&node);
    assert_eq!(feed.keys["large"].1["length"], 40);
}

#[test]
fn a_waiting_request_gets_the_next_change_through_any_node() {
    let nodes = Node::cluster(3, &OPTIONS);
    let mut feed = Mirror::new(json!({"prefix": "w"}));
    feed.drain(&nodes[0]);
    feed.request["wait_ms"] = json!(30_000);
    let mut waiting = nodes[1].json();
    waiting.send(format!("{}\n", feed.request).as_bytes());
    write(&nodes[2], "other", 3, "v");
    write(&nodes[2], "w", 1, "v");
    feed.apply(&waiting.reply());
    assert_eq!(feed.keys.keys().collect::<Vec<_>>(), ["w0"]);
}

#[test]
fn a_cursor_resumes_on_another_node_after_a_kill() {
    let mut nodes = Node::cluster(3, &OPTIONS);
    let mut feed = Mirror::new(json!({"snapshot": true}));
    feed.drain(&nodes[0]);
    write(&nodes[0], "k", 30, "first");
    feed.converge(&nodes[0]);
    let everywhere = json!({"cmd": "SET", "key": "k0", "value": "all", "level": "all"});
    ok(&nodes[1], &everywhere);
    nodes[0].kill();
    write(&nodes[1], "k", 10, "second");
    ok(&nodes[1], &json!({"cmd": "DELETE", "key": "k20"}));
    feed.converge(&nodes[2]);
    assert_eq!((feed.keys.len(), feed.resets), (29, 0));
}

#[test]
fn a_restart_resets_only_what_the_consumer_has_missed() {
    let mut node = Node::cluster(1, &OPTIONS).remove(0);
    write(&node, "k", 40, "v");
    let mut feed = Mirror::new(json!({"snapshot": true, "limit": 5}));
    feed.converge(&node);
    ok(&node, &json!({"cmd": "DELETE", "key": "k5"}));
    node.kill();
    node.start();
    node.wait_ready();
    feed.converge(&node);
    assert_eq!((feed.keys.len(), feed.resets), (39, 1));
    assert!(feed.events < 60, "{}", feed.events);
}

#[test]
fn special_buckets_have_feeds() {
    let node = Node::cluster(1, &OPTIONS).remove(0);
    for policy in ["single_partition", "convergent"] {
        let bucket = policy.replace('_', "-");
        ok(&node, &json!({"cmd": "BUCKET_CREATE", "bucket": bucket}));
        let mut feed = Mirror::new(json!({"bucket": bucket}));
        feed.drain(&node);
        ok(&node, &json!({"cmd": "BUCKET_SET", "bucket": bucket, policy: true}));
        for key in ["a", "b", "a"] {
            ok(&node, &json!({"cmd": "INCR", "bucket": bucket, "key": key}));
        }
        feed.converge(&node);
        assert_eq!((feed.keys.len(), &feed.keys["a"].1["value"]), (2, &json!("2")));
    }
}

#[test]
fn bad_requests_and_foreign_cursors_are_refused() {
    let [node, other] = [(); 2].map(|()| Node::cluster(1, &OPTIONS).remove(0));
    let cursor = |node: &Node| node.json().call(&json!({"cmd": "CHANGES"}))["cursor"].clone();
    let own = cursor(&node);
    for (mut request, code) in [
        (json!({"cursor": cursor(&other)}), "bad_cursor"),
        (json!({"cursor": own, "prefix": "a"}), "bad_cursor"),
        (json!({"cursor": own, "bucket": "db1"}), "bad_cursor"),
        (json!({"cursor": own.as_str().unwrap()[4..]}), "bad_cursor"),
        (json!({"cursor": "?"}), "bad_cursor"),
        (json!({"cursor": ""}), "bad_cursor"),
        (json!({"limit": 0}), "bad_request"),
        (json!({"wait_ms": 30_001}), "bad_request"),
        (json!({"bucket": "absent"}), "no_bucket"),
    ] {
        request["cmd"] = json!("CHANGES");
        assert_eq!(node.json().call(&request)["code"], code, "{request}");
    }
}

#[test]
fn a_limited_token_sees_only_its_keys() {
    let (files, mut node) = (folder(), Node::new("n1"));
    let (path, admin, limited) = (files.path().join("tokens"), "a".repeat(32), "b".repeat(32));
    let digest =
        |token: &str| peerage_core::hash::digest(token.as_bytes()).map(|it| format!("{it:02x}"));
    let lines = [(&admin, "admin root"), (&limited, "read app bucket=default prefix=mine:")];
    let lines = lines.map(|(token, rest)| format!("{} {rest}\n", digest(token).concat()));
    std::fs::write(&path, lines.concat()).unwrap();
    node.options(&[&OPTIONS[..], &["--tokens-file", path.to_str().unwrap()]].concat());
    node.start();
    wait_for("the port", || Json::try_open(node.port));
    let [mut root, mut app] = [admin, limited].map(|token| {
        let mut client = node.json();
        assert_eq!(client.call(&json!({"cmd": "AUTH", "token": token}))["ok"], true);
        client
    });
    let mut feed = Mirror::new(json!({"snapshot": true}));
    for key in ["mine:1", "theirs:1", "mine:2", "theirs:2"] {
        let set = json!({"cmd": "SET", "key": key, "value": "v"});
        wait_for("a write", || (root.call(&set)["ok"] == true).then_some(()));
        while key.starts_with("theirs") && !feed.apply(&app.call(&feed.request)) {}
    }
    assert_eq!(feed.keys.keys().collect::<Vec<_>>(), ["mine:1", "mine:2"]);
    assert_eq!(app.call(&json!({"cmd": "CHANGES", "bucket": "db1"}))["code"], "not_permitted");
    assert_eq!(node.json().call(&feed.request)["ok"], false);
}
