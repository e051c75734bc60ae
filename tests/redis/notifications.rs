//! Keyspace notifications, compared with those of `redis-server`.

use super::{cluster_with, replies, single_partition::done, text};
use crate::harness::{Node, RedisServer, Resp, Value, wait_for};

const ON: [&str; 2] = ["--notify-keyspace-events", "KEA"];

/// One step for each line. All keys have one tag, so that any command may combine them.
const STEPS: &str = "\
    SET {k}s 1 | SET {k}s 2 EX 100 | SET {k}s 3 KEEPTTL | SET {k}s 4 NX | PERSIST {k}s
    INCR {k}s | DECRBY {k}s 2 | INCRBYFLOAT {k}s 1.5 | APPEND {k}s x | SETRANGE {k}s 1 y
    EXPIRE {k}s 100 | INCR {k}s | GETEX {k}s PERSIST | GETSET {k}s 1 | EXPIRE {k}s -1
    SETEX {k}s 100 v | RENAME {k}s {k}t | COPY {k}t {k}s | GETDEL {k}t | DEL {k}s {k}absent
    MSET {k}a 1 {k}b 2 | MSETNX {k}c 1 {k}d 2 | UNLINK {k}a {k}b | DEL {k}a | SETBIT {k}c 9 1
    HSET {k}h a 1 b 2 | HSETNX {k}h a 5 | HINCRBY {k}h a 1 | HDEL {k}h x | HDEL {k}h a b
    SADD {k}x a b c | SADD {k}x a | SMOVE {k}x {k}y a | SUNIONSTORE {k}u {k}x {k}y | SREM {k}y a
    SINTERSTORE {k}u {k}x {k}y | SREM {k}x b | SPOP {k}x | PFADD {k}p a | PFCOUNT {k}p
    RPUSH {k}l a b c d e f | LPUSHX {k}l z | LSET {k}l 0 y | LINSERT {k}l BEFORE a w
    LMOVE {k}l {k}m LEFT RIGHT | RPOPLPUSH {k}l {k}l | LREM {k}l 1 a | LTRIM {k}l 0 2
    BLPOP {k}m 1 | LMPOP 1 {k}l RIGHT | LPOP {k}l 5 | LPOP {k}l
    ZADD {k}z 1 a 2 b 3 c 4 d 5 e | ZINCRBY {k}z 1 a | ZADD {k}z XX INCR 1 b | ZREM {k}z a
    ZUNIONSTORE {k}w 1 {k}z | ZPOPMIN {k}z | ZMPOP 1 {k}z MAX | ZREMRANGEBYSCORE {k}z 0 9
    ZRANGESTORE {k}z {k}w 0 -1 | ZREMRANGEBYRANK {k}z 0 0 | ZREMRANGEBYLEX {k}z - +
    XADD {k}e 1-1 a 1 | XADD {k}e 1-2 a 2 | XGROUP CREATE {k}e g 0 | XACK {k}e g 1-1
    XDEL {k}e 1-1 | XTRIM {k}e MAXLEN 0 | XGROUP DESTROY {k}e g | SET {k}e 1 | GET {k}e
    XGROUP CREATE {k}f g 0 MKSTREAM | XADD {k}f 1 a b | XREADGROUP GROUP g c STREAMS {k}f >
    XCLAIM {k}f g d 0 1 | XGROUP CREATECONSUMER {k}f g e | XADD {k}f MAXLEN 1 2 a b
    SET {k}f 1 PXAT 9999999999999 | SET {k}f 2 XX PXAT 9999999999999 | GEOADD {k}g 1 2 a
    GEORADIUS {k}g 1 2 1 km STORE {k}i | SORT {k}g ALPHA STORE {k}i | SORT {k}none STORE {k}i
    MULTI | SET {k}n 1 | INCR {k}n | DEL {k}n | EXEC
    EVAL redis.call('hset',KEYS[1],'a',1)redis.call('expire',KEYS[1],99) 1 {k}h";

fn subscriber(mut client: Resp) -> Resp {
    client.say("PSUBSCRIBE __key*__:*");
    client
}

/// The next `count` messages, each as its channel and its text, sorted.
fn heard(subscriber: &mut Resp, count: usize) -> Vec<String> {
    let next = |_| subscriber.reply().array()[2..].iter().map(text).collect::<Vec<_>>().join(" ");
    let mut messages: Vec<String> = (0..count).map(next).collect();
    messages.sort();
    messages
}

/// Requires these events next, in any order. Each is `DATABASE KEY EVENT`.
fn expect(subscriber: &mut Resp, events: &[&str]) {
    let both = |event: &&str| {
        let [database, key, name] = event.split(' ').collect::<Vec<_>>()[..] else { panic!() };
        [
            format!("__keyspace@{database}__:{key} {name}"),
            format!("__keyevent@{database}__:{name} {key}"),
        ]
    };
    let mut expected: Vec<String> = events.iter().flat_map(both).collect();
    expected.sort();
    assert_eq!(heard(subscriber, expected.len()), expected);
}

#[test]
fn subscribers_on_every_node_hear_what_those_of_redis_hear() {
    let Some(redis) = RedisServer::start_with(&ON) else { return };
    let nodes = cluster_with(3, 2, &ON);
    let (mut reference, mut expected) = (redis.resp(), subscriber(redis.resp()));
    let mut subscribers: Vec<Resp> = nodes.iter().map(|node| subscriber(node.resp())).collect();
    let setting = "CONFIG GET notify-keyspace-events";
    assert_eq!(replies(&mut nodes[0].resp(), setting), replies(&mut reference, setting));
    for (line, node) in STEPS.lines().zip(nodes.iter().cycle()) {
        let mut client = node.resp();
        for step in line.trim().split(" | ") {
            replies(&mut reference, step);
            replies(&mut client, step);
            // A subscriber of Redis gets the reply to a PING after all earlier messages.
            expected.send(b"PING\r\n");
            let next = || Some(expected.reply()).filter(|it| it.array().len() == 4);
            let shown = |it: Value| it.array()[2..].iter().map(text).collect::<Vec<_>>().join(" ");
            let mut messages: Vec<String> = std::iter::from_fn(next).map(shown).collect();
            messages.sort();
            for subscriber in &mut subscribers {
                assert_eq!(heard(subscriber, messages.len()), messages, "{step}");
            }
        }
    }
}

#[test]
fn an_expired_key_is_announced_once_and_never_deleted_afterwards() {
    let nodes = cluster_with(3, 2, &ON);
    let (mut client, mut subscriber) = (nodes[0].resp(), subscriber(nodes[1].resp()));
    replies(&mut client, "SET short 1 PX 300 | SET kept 1 EX 2 | PERSIST kept");
    let kept = ["0 kept set", "0 kept expire", "0 kept persist"];
    let short = ["0 short set", "0 short expire", "0 short expired"];
    expect(&mut subscriber, &[kept, short].concat());

    let fields: Vec<String> = (0..400).map(|number| format!("f{number} {number:0100}")).collect();
    replies(&mut client, &format!("HSET {{p}}a {}", fields.join(" ")));
    replies(&mut client, "RENAME {p}a {p}b | PEXPIRE {p}b 2500");
    let renamed = ["0 {p}a hset", "0 {p}a rename_from", "0 {p}b rename_to"];
    expect(&mut subscriber, &[&renamed[..], &["0 {p}b expire", "0 {p}b expired"]].concat());

    assert_eq!(replies(&mut client, "HLEN {p}b | DEL {p}b short | FLUSHDB"), "0 | 0 | OK");
    expect(&mut subscriber, &["0 kept del"]);
    replies(&mut client, "SET last 1 PX 200");
    expect(&mut subscriber, &["0 last set", "0 last expire", "0 last expired"]);
}

#[test]
fn convergent_and_named_buckets_have_the_same_events() {
    let nodes = cluster_with(3, 1, &ON);
    done(&nodes[0], "bucket create carts --convergent");
    let (mut client, mut subscriber) = (nodes[0].resp(), subscriber(nodes[2].resp()));
    client.say("KV.BUCKET carts");
    for (step, events) in [
        ("INCR n", &["carts n incrby"][..]),
        ("HSET h a 1 | HINCRBY h b 2", &["carts h hset", "carts h hincrby"]),
        ("SADD s a | SADD s a | SREM s b", &["carts s sadd"]),
        ("SREM s a | DEL h", &["carts s srem", "carts s del", "carts h del"]),
    ] {
        replies(&mut client, step);
        expect(&mut subscriber, events);
    }
}

#[test]
fn only_the_chosen_classes_are_published_and_timers_survive_a_restart() {
    let mut node = Node::new("n1");
    node.options(&["--notify-keyspace-events", "Ex"]);
    node.start();
    node.wait_ready();
    let set = "CONFIG SET notify-keyspace-events";
    let steps = format!("{set} KEA | {set} xE | {set} Em | SET k 1 EX 4");
    assert_eq!(replies(&mut node.resp(), &steps), "OK | OK | ERR | OK");
    node.kill();
    node.start();
    node.wait_ready();
    let (mut client, mut subscriber) = (node.resp(), subscriber(node.resp()));
    // On a slow machine the key may have expired during the restart.
    let is_live = client.say("EXISTS k") == Value::Int(1);
    wait_for("a write", || (replies(&mut client, "SET j 1 PX 1") == "OK").then_some(()));
    let expired = ["__keyevent@0__:expired j", "__keyevent@0__:expired k"];
    let mut messages = heard(&mut subscriber, 1);
    // It may also have expired between the subscription and the read.
    if is_live || messages == expired[1..] {
        messages.extend(heard(&mut subscriber, 1));
        messages.sort();
    }
    assert_eq!(messages, expired[..messages.len()]);
}

#[test]
fn config_set_applies_to_every_node_and_outlasts_a_restart() {
    let mut nodes = cluster_with(3, 2, &[]);
    let (mut client, mut subscriber) = (nodes[0].resp(), subscriber(nodes[1].resp()));
    let steps = "CONFIG SET notify-keyspace-events KEA | SET a 1 PX 200";
    assert_eq!(replies(&mut client, steps), "OK | OK");
    expect(&mut subscriber, &["0 a set", "0 a expire", "0 a expired"]);
    nodes[2].kill();
    nodes[2].start();
    Node::wait_connected(&nodes);
    // The first subscriber is disconnected if that node had published events.
    let mut subscriber = self::subscriber(nodes[1].resp());
    let steps = "SET b 1 | CONFIG GET notify*";
    assert_eq!(replies(&mut nodes[2].resp(), steps), "OK | [notify-keyspace-events AKE]");
    expect(&mut subscriber, &["0 b set"]);
}
