//! Commands about many keys or a whole database, and what clients read from INFO.

use std::collections::BTreeMap;

use serde_json::json;

use super::{cluster, command, pipeline, replies, text};
use crate::harness::{Node, RedisServer, Resp, Value, cli, printed, skip_if_small, wait_for};

fn primary() -> Vec<Node> {
    Node::cluster(1, &["--mode", "primary-secondary"])
}

/// The lines of `INFO keyspace`, with the names of their fields and without the estimate.
fn databases(client: &mut Resp) -> Vec<String> {
    let info = text(&client.say("INFO keyspace"));
    let lines = info.lines().skip(1).map(|line| line.trim_end_matches(char::is_numeric));
    lines.map(String::from).collect()
}

#[test]
fn a_flush_also_removes_the_keys_that_have_expired() {
    for nodes in [cluster(1, 2), cluster(3, 1), primary()] {
        let mut client = nodes[0].resp();
        for flush in ["FLUSHDB", "FLUSHALL"] {
            let fill =
                "KV.CONSISTENCY LEVEL all | SET k 1 PX 50 | SADD s a | PEXPIRE s 50 | SET kept 1";
            assert_eq!(replies(&mut client, fill), "all | OK | 1 | 1 | OK");
            wait_for("the keys to expire", || {
                (replies(&mut client, "KEYS *") == "[kept]").then_some(())
            });
            assert_eq!(replies(&mut client, &format!("{flush} | DBSIZE")), "OK | 0");
        }
    }
}

#[test]
fn info_counts_the_keys_with_a_ttl_as_redis_does_also_after_a_restart() {
    let Some(reference) = RedisServer::start() else { return };
    let mut nodes = cluster(1, 2);
    let before = "SET a 1 | SET b 1 EX 900 | SET b 2 EX 800 | SET c 1 EX 900 | DEL c | HSET h f 1
        | EXPIRE h 900 | SELECT 4 | SET a 1 | SET b 1 | SELECT 9 | SET a 1 EX 900 | SET b 1 EX 900";
    let after = "PERSIST h | SET b 3 | EXPIRE a 900 | SELECT 9 | DEL a | APPEND b 2";
    for (commands, first) in [(before, "db0:keys=3,expires=2"), (after, "db0:keys=3,expires=1")] {
        let answers = replies(&mut reference.resp(), commands);
        assert_eq!(replies(&mut nodes[0].resp(), commands), answers);
        let expected = databases(&mut reference.resp());
        assert_eq!(expected[0], format!("{first},avg_ttl="));
        assert_eq!(databases(&mut nodes[0].resp()), expected);
        if commands == before {
            nodes[0].kill();
            nodes[0].start();
            nodes[0].wait_ready();
            assert_eq!(databases(&mut nodes[0].resp()), expected);
        }
    }
}

#[test]
fn a_del_that_is_too_large_to_be_atomic_is_refused_where_del_is_atomic() {
    if skip_if_small() {
        return;
    }
    let (with_primary, masterless) = (primary(), cluster(1, 1));
    let created =
        cli(&["bucket", "create", "one", "--single-partition", "--addr", &masterless[0].addr()]);
    assert!(created.status.success(), "{}", printed(&created));
    let delete = |name: &str, count: usize| {
        let keys: Vec<String> = (0..count).map(|number| format!("k{number}")).collect();
        command(&format!("{name} {}", keys.join(" ")))
    };
    for (node, bucket) in [(&with_primary[0], "default"), (&masterless[0], "one")] {
        let mut client = node.resp();
        assert_eq!(replies(&mut client, &format!("KV.BUCKET {bucket}")), "OK");
        let fill = "MSET k0 v k9999 v";
        assert_eq!(text(&client.say_with_retries(fill)), "OK");
        for reply in pipeline(&mut client, &[delete("UNLINK", 500_001)]) {
            let is_refused =
                matches!(&reply, Value::Error(it) if it.contains("at most 500000 keys"));
            assert!(is_refused, "{reply:?}");
        }
        assert_eq!(client.say_with_retries("EXISTS k0 k9999").int(), 2);
        // A DEL that timed out may have been applied, so each attempt writes the keys first.
        let deleted = wait_for("a small DEL", || {
            client.say_with_retries(fill);
            Some(client.say("DEL k0 k9999")).filter(|reply| !reply.is_transient())
        });
        assert_eq!(deleted.int(), 2);
    }
}

#[test]
fn transactions_and_scripts_see_the_value_that_a_merge_rule_gives() {
    let nodes = cluster(1, 2);
    let set = cli(&["policy", "set", "cart/", "union", "--addr", &nodes[0].addr()]);
    assert!(set.status.success(), "{}", printed(&set));
    let mut json = nodes[0].json();
    for value in ["[1]", "[2]"] {
        let request = json!({"cmd": "SET", "key": "cart/1", "value": value, "context": ""});
        assert_eq!(json.call(&request)["ok"], true);
    }
    let mut client = nodes[0].resp();
    let reads =
        "GET cart/1 | MULTI | GET cart/1 | EXEC | EVAL return(redis.call('get',KEYS[1])) 1 cart/1";
    assert_eq!(replies(&mut client, reads), "[1,2] | OK | QUEUED | [[1,2]] | [1,2]");
    let writes = "MULTI | GET cart/1 | SET {cart/1}seen 1 | EXEC";
    assert_eq!(replies(&mut client, writes), "OK | QUEUED | QUEUED | [[1,2] OK]");
}

#[test]
fn the_reported_version_promises_the_ttls_of_fields() {
    let nodes = cluster(1, 1);
    let mut client = nodes[0].resp();
    let info = text(&client.say("INFO server"));
    let fields: BTreeMap<_, _> = info.lines().filter_map(|line| line.split_once(':')).collect();
    let version: Vec<u32> =
        fields["redis_version"].split('.').map(|it| it.parse().unwrap()).collect();
    assert!(text(&client.say("HELLO")).contains(&format!("version {}", fields["redis_version"])));
    assert!(version[..2] >= [7, 4][..], "{version:?}");
    assert_eq!(replies(&mut client, "HSETNX h f 1 | HEXPIRE h 9 FIELDS 1 f"), "1 | [1]");
}

#[test]
fn the_lowest_integer_is_out_of_range_as_a_count_of_random_members() {
    let nodes = cluster(1, 1);
    let mut client = nodes[0].resp();
    assert_eq!(replies(&mut client, "SADD s a | HSET h f 1 | ZADD z 1 a"), "1 | 1 | 1");
    for start in ["SRANDMEMBER s", "HRANDFIELD h", "ZRANDMEMBER z"] {
        let reply = client.say(&format!("{start} {}", i64::MIN));
        assert!(matches!(&reply, Value::Error(it) if it.contains("out of range")), "{reply:?}");
    }
}
