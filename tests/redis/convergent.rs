//! Convergent buckets on real processes.

use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use serde_json::json;

use super::single_partition::{database, done, run};
use super::{cluster, command, pipeline, replies, text};
use crate::harness::{
    Node, RedisServer, Resp, Value, cli, folder, generator, rounds, skip_if_small, wait_for,
};

/// Commands on the key `$k`, with a name `$n` and a value `$v`.
const TEMPLATES: &str = "INCR $k | DECR $k | INCRBY $k $v | DECRBY $k $v | SET $k $v | GET $k | \
    MSET $k $v $k $v | MGET $k $k | STRLEN $k | DEL $k | DEL $k $k | TYPE $k | EXISTS $k $k | \
    SADD $k $n | SADD $k $n $n $n | SREM $k $n | SREM $k $n $n | SMEMBERS $k | SCARD $k | \
    SISMEMBER $k $n | SUNION $k $k | HSET $k $n $v | HSET $k $n $v $n $v | HSET $k $n $v $n | \
    HMSET $k $n $v | HDEL $k $n $n | HINCRBY $k $n $v | HINCRBY $k $n $v | HGET $k $n | HLEN $k | \
    HKEYS $k | HVALS $k | HMGET $k $n $n | EXPIREAT $k 9000000000 | EXPIRETIME $k | \
    EXPIREAT $k 9000000001 NX | EXPIREAT $k 9000000002 GT | EXPIREAT $k $v | PERSIST $k | \
    SET $k $v EXAT 8000000000 | SET $k $v KEEPTTL | GETEX $k PERSIST | DBSIZE | KEYS *";
const VALUES: [&str; 8] = ["1", "1", "7", "-3", "0", "x", "007", "9223372036854775807"];

fn convergent_cluster(count: usize) -> Vec<Node> {
    let nodes = cluster(count, 2);
    done(&nodes[0], "bucket set db2 --convergent");
    nodes
}

fn at_level(node: &Node, level: &str) -> Resp {
    let mut client = database(node, 2);
    client.say(&format!("KV.CONSISTENCY LEVEL {level}"));
    client
}

/// A reply whose order Redis leaves open, sorted.
fn sorted(name: &str, mut reply: Value) -> Value {
    if let Value::Array(items) = &mut reply
        && !name.ends_with("MGET")
    {
        items.sort_by_key(text);
    }
    reply
}

fn multi(client: &mut Resp, commands: &[Vec<String>]) -> Vec<Value> {
    let block = [&[command("MULTI")], commands, &[command("EXEC")]].concat();
    let reply = pipeline(client, &block).pop();
    let Some(Value::Array(replies)) = reply else { panic!("{commands:?}: {reply:?}") };
    replies
}

#[test]
fn commands_in_turn_through_any_node_get_the_replies_of_redis() {
    let Some(reference) = RedisServer::start() else { return };
    let (nodes, mut random) = (convergent_cluster(4), generator());
    let mut clients: Vec<Resp> = nodes.iter().map(|node| at_level(node, "quorum")).collect();
    let (mut redis, templates) = (reference.resp(), TEMPLATES.split('|').collect::<Vec<_>>());
    // A collection with this member is split.
    let long = "l".repeat(5_000);
    for _ in 0..rounds(100, 500, 10_000) {
        let mut draw = || {
            let mut words = command(templates.choose(&mut random).unwrap());
            for word in &mut words {
                let choices: &[&str] = match word.as_str() {
                    "$k" => &["a", "b", "c", "d"],
                    "$n" => &["m", "n", "", "\0", &long],
                    "$v" => &VALUES,
                    _ => continue,
                };
                *word = String::from(*choices.choose(&mut random).unwrap());
            }
            words
        };
        let commands = [draw(), draw(), draw(), draw()];
        let client = &mut clients[random.random_range(0..nodes.len())];
        let is_alone = |words: &Vec<String>| ["GETEX", "DBSIZE", "KEYS"].contains(&&*words[0]);
        let run = if random.random() || commands.iter().any(is_alone) { pipeline } else { multi };
        let pairs = run(client, &commands).into_iter().zip(run(&mut redis, &commands));
        for (words, (ours, theirs)) in commands.iter().zip(pairs) {
            assert_eq!(sorted(&words[0], ours), sorted(&words[0], theirs), "{words:?}");
        }
    }
}

#[test]
fn what_needs_an_order_is_refused_with_the_way_out() {
    let nodes = convergent_cluster(1);
    let mut client = database(&nodes[0], 2);
    let refused = "SET k v NX | SETNX k v | GETSET k v | GETDEL k | APPEND k v | INCRBYFLOAT k 1 | \
                   SPOP k | SMOVE k l m | HSETNX k f v | RPUSH k v | BLPOP k 1 | ZADD k 1 m | \
                   RENAME k l | EVAL return 0 | WATCH k";
    for line in refused.split(" | ") {
        let Value::Error(error) = client.say(line) else { panic!("{line} was served") };
        let has_reason = error.contains("in a convergent bucket");
        assert!(has_reason && error.contains("ordinary bucket"), "{line}: {error}");
    }
    let block = "UNWATCH | MULTI | INCR k | RPUSH l v | EXEC | DBSIZE | PUBLISH news m";
    assert_eq!(replies(&mut client, block), "OK | OK | QUEUED | QUEUED | ERR | 0 | 0");

    for (change, reason) in [
        ("bucket set db2 --linearizable", "cannot be linearizable"),
        ("bucket set db2 --single-partition", "cannot be a single partition"),
        ("policy set cart/ union --bucket db2", "merge rules"),
        ("bucket create both --convergent --linearizable", "cannot be linearizable"),
    ] {
        let (is_done, printed) = run(&nodes[0], change);
        assert!(!is_done && printed.contains(reason), "{change}: {printed}");
    }
    done(&nodes[0], "bucket set db2 --value-bytes-max 8");
    let growth = "SADD k 1234 5678 | SADD k 9 123456789 | SADD k 1234 | SREM k 1234 | SADD k 9";
    assert_eq!(replies(&mut client, growth), "2 | ERR | 0 | 1 | 1");
    let (is_done, printed) = run(&nodes[0], "bucket set db2 --convergent=false");
    assert!(!is_done && printed.contains("not empty, and convergent"), "{printed}");
    assert_eq!(replies(&mut client, "INCR n | FLUSHDB | DBSIZE"), "1 | OK | 0");
    done(&nodes[0], "bucket set db2 --convergent=false");
    assert_eq!(replies(&mut client, "SETNX k v"), "1");
    assert!(!run(&nodes[0], "bucket set db2 --convergent").0);
}

#[test]
fn a_retry_through_another_node_counts_once() {
    let nodes = convergent_cluster(4);
    let now_ms = nodes[0].status()["clock"]["now_ms"].as_u64().unwrap();
    for (round, node) in nodes.iter().cycle().take(8).enumerate() {
        let id = format!("{now_ms:012x}70008{:015x}", round / 4);
        let line = json!({"cmd": "INCR", "bucket": "db2", "key": "n", "by": 5, "request_id": id});
        assert_eq!(node.json().call(&line)["value"], 5 + round / 4 * 5, "{round}");
    }
}

#[test]
fn writes_that_never_met_merge_and_survive_a_restore() {
    if skip_if_small() {
        return;
    }
    let mut nodes = convergent_cluster(3);
    done(&nodes[0], "bucket set db2 --search text");
    let many: Vec<String> = (0..300).map(|number| format!("m{number}")).collect();
    let first =
        format!("SADD s kept gone | INCRBY n 100 | HSET h f old | SADD l {}", many.join(" "));
    assert_eq!(replies(&mut at_level(&nodes[0], "all"), &first), "2 | 100 | 1 | 300");
    nodes.iter_mut().for_each(Node::kill);
    let most = i64::MAX;
    let sides = [
        format!("INCR n | SADD s kept | HINCRBY h c 2 | SADD t m | INCRBY big {most} | SREM l m0"),
        format!("INCRBY n 10 | SREM s kept gone | HSET h f new | INCR t | INCRBY big {most}"),
        String::from(
            "DECRBY n 3 | SADD s lighthouse | HINCRBY h c 3 | SADD l more | EXPIREAT l 9000000000",
        ),
    ];
    let words = ["anchor", "harbour", "compass"];
    for ((node, commands), word) in nodes.iter_mut().zip(&sides).zip(words) {
        node.start();
        let mut client = wait_for("the node to take writes alone", || {
            let mut client = Resp::try_open(node.port)?;
            let probe = replies(&mut client, "SELECT 2 | KV.CONSISTENCY LEVEL one | SREM none m");
            probe.ends_with("| 0").then_some(client)
        });
        let results = replies(&mut client, commands);
        assert!(!results.contains(char::is_uppercase), "{results}");
        assert_eq!(replies(&mut client, &format!("SET p {word}")), "OK");
        node.stop();
    }
    nodes.iter_mut().for_each(Node::start);
    Node::wait_connected(&nodes);

    let check = |node: &Node| {
        let reads = "GET n | SMEMBERS s | HGETALL h | TYPE t | GET big | SCARD l";
        let merged = "108 | [kept lighthouse] | [c 5 f new] | set | 18446744073709551614 | 300";
        wait_for("the merged values", || {
            (replies(&mut at_level(node, "one"), reads) == merged).then_some(())
        });
    };
    nodes.iter().for_each(check);
    wait_for("verify to pass", || run(&nodes[0], "verify").0.then_some(()));
    assert_eq!(done(&nodes[1], "get s --bucket db2").trim(), r#"["kept","lighthouse"]"#);
    let conflicts = nodes[1].json().call(&json!({"cmd": "CONFLICTS", "bucket": "db2"}));
    let listed = conflicts["conflicts"].as_array().unwrap().iter().map(|it| &it["key"]);
    assert_eq!(listed.collect::<Vec<_>>(), [&json!("p")], "only the concurrent SETs");
    let explained = done(&nodes[1], "explain s --bucket db2 -o table");
    assert!(explained.contains("a set of 2 members") && !explained.contains("sibling"));
    for (query, hit) in [("lighthouse", "kept"), ("more -o jsonl", r#""key":"l""#)] {
        let search = format!("search {query} --bucket db2");
        wait_for(&search, || run(&nodes[1], &search).1.contains(hit).then_some(()));
    }
    for word in words {
        let hits = done(&nodes[1], &format!("search {word} --bucket db2 --fresh -o jsonl"));
        assert_eq!(hits.contains(r#""key":"p""#), word == "compass", "{word}: {hits}");
    }

    let folder = folder();
    let [backup, export] = ["backup", "export"].map(|name| folder.path().join(name));
    done(&nodes[2], &format!("backup create {}", backup.display()));
    let fresh = cluster(1, 1);
    done(&fresh[0], &format!("backup restore {}", backup.display()));
    check(&fresh[0]);
    assert_eq!(replies(&mut database(&fresh[0], 2), "EXPIRETIME l"), "9000000000");
    let more = format!("INCR n | HINCRBY h c 1 | INCR big | DECRBY big {most} | SPOP s | FLUSHDB");
    let expected = format!("109 | 6 | ERR | {most} | ERR | OK");
    assert_eq!(replies(&mut database(&fresh[0], 2), &more), expected);
    let lines = cli(&["export", "--bucket", "db2", "--addr", &nodes[0].addr()]).stdout;
    std::fs::write(&export, lines).unwrap();
    done(&fresh[0], &format!("import {} --bucket db2", export.display()));
    check(&fresh[0]);
}

fn number(client: &mut Resp, line: &str) -> usize {
    replies(client, line).parse().unwrap_or_else(|_| panic!("{line}"))
}

#[test]
fn a_member_of_a_large_set_is_written_alone_and_every_reader_sees_them_all() {
    const MEMBERS: usize = 33_000;
    if skip_if_small() {
        return;
    }
    let mut nodes = convergent_cluster(1);
    let mut client = database(&nodes[0], 2);
    let names: Vec<String> = (0..MEMBERS).map(|number| format!("{number:040}")).collect();
    for some in names.chunks(200) {
        assert_eq!(number(&mut client, &format!("SADD s {}", some.join(" "))), some.len());
    }
    let appended = |node: &Node| {
        let info = text(&node.resp().say("INFO"));
        let line = info.lines().find_map(|line| line.strip_prefix("storage_appended_bytes:"));
        line.unwrap().trim().parse::<usize>().unwrap()
    };
    nodes[0].stop();
    nodes[0].start();
    nodes[0].wait_ready();
    let (mut client, before) = (database(&nodes[0], 2), appended(&nodes[0]));
    let point = "SADD s lighthouse | SMISMEMBER s lighthouse none | SREM s lighthouse | DBSIZE";
    (0..20).for_each(|_| assert_eq!(replies(&mut client, point), "1 | [1 0] | 1 | 1"));
    assert!(appended(&nodes[0]) - before < 40 * 5_000);

    let scanned = |client: &mut Resp| {
        let (mut cursor, mut found) = (String::from("0"), Vec::new());
        while found.is_empty() || cursor != "0" {
            let reply = client.say(&format!("SSCAN s {cursor} COUNT 500"));
            let Value::Array(page) = reply else { panic!("{reply:?}") };
            let [next, Value::Array(members)] = &page[..] else { panic!("{page:?}") };
            assert!(members.len() < 5_000 && found.len() + members.len() > 0);
            cursor = text(next);
            found.extend(members.iter().map(text));
        }
        found.sort();
        found
    };
    assert!(scanned(&mut client) == names);
    assert_eq!(replies(&mut client, "EXPIREAT s 9000000000"), "1");
    let folder = folder();
    let backup = folder.path().join("backup");
    done(&nodes[0], &format!("backup create {}", backup.display()));
    assert_eq!(
        replies(&mut client, "DEL s | SADD s new | SMEMBERS s | DEL s"),
        "1 | 1 | [new] | 1"
    );
    // Each chunk is written about once. The sweeper also removes the former members meanwhile.
    let before = appended(&nodes[0]);
    done(&nodes[0], &format!("backup restore {}", backup.display()));
    let restored = appended(&nodes[0]) - before;
    assert!(restored < 190 * MEMBERS, "{restored} bytes");
    assert!(scanned(&mut client) == names);
    assert_eq!(replies(&mut client, "EXPIRETIME s"), "9000000000");
}
