//! DUMP and RESTORE exchange every type with Redis, in both directions.

use super::commands::agrees;
use super::{cluster, command, pipeline, replies, text};
use crate::harness::{Node, RedisServer, Resp, skip_if_small};

/// Each key, the command that adds the element `@` with the number `#`, and the one that reads it.
const KINDS: [(&str, &str, &str); 7] = [
    ("string", "APPEND string @", "GET string"),
    ("list", "RPUSH list @ -#000", "LRANGE list 0 -1"),
    ("set", "SADD set #@", "SMEMBERS set"),
    ("integers", "SADD integers # -#00000", "SMEMBERS integers"),
    ("hash", "HSET hash # @", "HGETALL hash"),
    ("zset", "ZADD zset #.1 #@ -inf low", "ZRANGE zset 0 -1 WITHSCORES"),
    (
        "stream",
        "XADD stream #000-9 a @|XADD stream #001-2 b # b 1",
        "XINFO STREAM stream FULL COUNT 0",
    ),
];
const GROUPS: &str = "XGROUP CREATE stream idle $|XGROUP CREATE stream g 0|\
    XREADGROUP GROUP g a COUNT 2 STREAMS stream >|XREADGROUP GROUP g b COUNT 1 STREAMS stream >|\
    XDEL stream 1001-2";

fn copy(key: &str, from: &mut Resp, to: &mut Resp) {
    let payload = from.say(&format!("DUMP {key}"));
    let reply = to.call(&[b"RESTORE", key.as_bytes(), b"0", payload.bytes(), b"REPLACE"]);
    assert_eq!(text(&reply), "OK", "{key}: {reply:?}");
}

#[test]
fn every_type_travels_from_redis_and_back() {
    if skip_if_small() {
        return;
    }
    let Some(reference) = RedisServer::start_with(&["--sanitize-dump-payload", "yes"]) else {
        return;
    };
    let nodes = cluster(3, 1);
    let (mut ours, mut redis) = (nodes[0].resp(), reference.resp());
    // The lengths lie on both sides of the changes of encoding.
    for (count, length) in [(3, 3), (600, 3), (3, 63), (3, 64), (3, 126), (3, 4_096), (3, 16_379)] {
        redis.say("FLUSHALL");
        let element = format!("\"\\\0{}", "x".repeat(length - 3));
        for (_, write, _) in KINDS {
            for number in 1..=count {
                replies(
                    &mut redis,
                    &write.replace('#', &number.to_string()).replace('@', &element),
                );
            }
        }
        replies(&mut redis, GROUPS);
        for (key, _, read) in KINDS {
            let original = redis.say(read);
            copy(key, &mut redis, &mut ours);
            copy(key, &mut nodes[1].resp(), &mut redis);
            let here = ours.say(read);
            for there in [original, redis.say(read)] {
                assert!(agrees(&command(read), &[], &here, &there), "{key} of {count} x {length}");
            }
        }
        assert_eq!(ours.say("XREVRANGE stream + -"), redis.say("XREVRANGE stream + -"));
    }
}

#[test]
fn the_longest_string_is_restored() {
    let nodes = Node::cluster(1, &["--value-bytes-max", "100000"]);
    let (mut client, value) = (nodes[0].resp(), "x".repeat(100_000));
    assert_eq!(replies(&mut client, &format!("SET k {value}")), "OK");
    assert_eq!(client.say("DUMP k").bytes().len(), 100_016);
    copy("k", &mut nodes[0].resp(), &mut client);
    assert_eq!(replies(&mut client, "GET k"), value);
    assert_eq!(replies(&mut client, &format!("HSET h f {value}x")), "ERR");
}

#[test]
fn a_restore_sets_the_expiry_and_a_refused_one_changes_nothing() {
    let nodes = cluster(1, 1);
    let mut client = nodes[0].resp();
    let dumped = pipeline(&mut client, &["SET a new", "SET k old", "DUMP a"].map(command));
    let payload = dumped[2].bytes();
    let mut restore = |ttl: &str, payload: &[u8], option: &str| {
        let words: [&[u8]; 6] =
            [b"RESTORE", b"k", ttl.as_bytes(), payload, b"ABSTTL", option.as_bytes()];
        let reply = client.call(&words);
        format!("{} | {}", text(&reply), replies(&mut client, "GET k | PEXPIRETIME k"))
    };
    assert_eq!(restore("0", payload, "ABSTTL"), "BUSYKEY | old | -1");
    assert_eq!(restore("0", &payload[2..], "REPLACE"), "ERR | old | -1");
    assert_eq!(restore("4102444800000", payload, "REPLACE"), "OK | new | 4102444800000");
    assert_eq!(restore("1", payload, "REPLACE"), "OK | nil | -2");
}
